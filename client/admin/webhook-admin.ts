/** Administration of push subscriptions, also called webhooks: records that nodes send to an address. */
import { TidemarkError } from '../../protocol/errors.ts'
import type { PushDescription as WireDescription, PushSubscription } from '../../protocol/gen/tidemark/v1/push.ts'
import { type Duration, parseDuration } from '../../protocol/units.ts'
import type { AdminCall } from './admin.ts'
import { Attempts } from './changes.ts'
import type { ClusterClient } from '../cluster-client.ts'
import { checkChoice, checkKnown, type KnownOptions } from '../known-options.ts'
import { nameOf, type TopicName } from '../topic.ts'

/** As long as the hash with which requests are signed. */
const SECRET_BYTES = 32

/** How records are sent. */
export interface PushSettings {
  /**
   * Conditions that a record has to meet, such as `header.type=order.*`, `key=c1` or `value.customer.country=DE`. `*` stands for any text. Of
   * several for one field one has to hold, and of several fields each. Default: all records are sent.
   */
  readonly filter?: readonly string[]
  /** Headers that are added to each request. */
  readonly headers?: Readonly<Record<string, string>>
  /** Requests under way at the same time, from each node that leads partitions of the topic. Default: 10. */
  readonly concurrency?: number
  /** How often a record is sent before it is a dead letter. Default: 10. */
  readonly attempts?: number
  /** How long the address may take to answer. Default: 15 seconds. */
  readonly timeout?: Duration
  /** The pause before the second attempt. Each further one is three times as long, up to 8 hours. Default: 5 seconds. */
  readonly backoff?: Duration
}

export interface CreatePushOptions extends PushSettings, AdminCall {
  readonly topic: TopicName
  /** By https; others only as `push.allow` of the nodes has it. */
  readonly url: string
  /** By which requests are signed: `whsec_` and 24 to 64 bytes in base64. Default: a new one. */
  readonly secret?: string
  /** `latest`: what is written from now on. `earliest`: also what was written before. Default: `latest`. */
  readonly start?: 'latest' | 'earliest'
}

/** Settings that are not named stay as they are, save the headers when `url` is on another host: they may be secret. */
export interface UpdatePushOptions extends PushSettings, AdminCall {
  readonly url?: string
}

/** A push subscription, and how it gets on. Times are milliseconds since 1970. */
export interface PushDescription {
  readonly name: string
  readonly topic: string
  readonly url: string
  readonly filter: readonly string[]
  /** The names of the headers that are added. */
  readonly headers: readonly string[]
  readonly concurrency: number
  readonly attempts: number
  readonly timeoutMs: number
  readonly backoffMs: number
  /** Who made it, or changed it last, such as `User:app`. */
  readonly owner: string
  readonly paused: boolean
  /** Requests that were answered with success, since the nodes were started. */
  readonly delivered: number
  readonly failed: number
  /** Records that did not meet the filter. */
  readonly passedOver: number
  /** Records that were given up: they are dead letters. */
  readonly givenUp: number
  /** Until when the address is left alone, because it failed again and again. Undefined: it is not. */
  readonly heldUntil: number | undefined
  /** Why nothing is sent, or a node sends nothing. Undefined: that is not so. */
  readonly trouble: string | undefined
  /** The latest requests, the newest first. */
  readonly recent: readonly PushAttempt[]
}

/** One request, and what became of it. */
export interface PushAttempt {
  readonly time: number
  readonly partition: number
  readonly offset: bigint
  readonly attempt: number
  /** Undefined: there was no answer. */
  readonly status: number | undefined
  readonly tookMs: number
  /** Why it failed. Undefined: it did not. */
  readonly problem: string | undefined
}

const KNOWN_SETTINGS: KnownOptions<PushSettings & AdminCall> = {
  filter: true,
  headers: true,
  concurrency: true,
  attempts: true,
  timeout: true,
  backoff: true,
  signal: true,
}
const KNOWN_CREATE: KnownOptions<CreatePushOptions> = { ...KNOWN_SETTINGS, topic: true, url: true, secret: true, start: true }
const KNOWN_UPDATE: KnownOptions<UpdatePushOptions> = { ...KNOWN_SETTINGS, url: true }

/** Administration of push subscriptions: `tidemark.admin.push`. */
export class PushAdmin {
  readonly #client: ClusterClient

  constructor(client: ClusterClient) {
    this.#client = client
  }

  /**
   * Makes a subscription. Resolves, when it is durable, with the secret by which its requests are signed; nobody can read that again. Nothing
   * happens when there is the very same already, so that an application may do this at each start: the secret is undefined then. Throws
   * `SUBSCRIPTION_ALREADY_EXISTS` for another one of that name.
   */
  async create(name: string, options: CreatePushOptions): Promise<{ readonly secret: string | undefined }> {
    checkKnown(options, KNOWN_CREATE, 'a push subscription')
    const { topic, url, secret: wanted, start = 'latest', filter = [], headers = {}, signal } = options
    checkChoice(start, ['latest', 'earliest'], 'start')
    const numbers = { concurrency: 0, attemptsMax: 0, timeoutMs: 0, backoffMs: 0, ...numbersOf(options) }
    const subscription = { name, topic: nameOf(topic), url, filter: [...filter], headers: { ...headers }, ...numbers }
    // Made here and not by the node, so that it is known although an answer may be lost.
    const proposed = wanted ?? this.#newSecret()
    const { secret } = await this.#client.call(
      'createSubscription',
      { subscription, secret: proposed, fromStart: start === 'earliest' },
      { signal },
    )
    if (secret === '' && wanted !== undefined)
      throw new TidemarkError('SUBSCRIPTION_ALREADY_EXISTS', `subscription ${name} exists, and is signed with another secret`)
    return { secret: secret || undefined }
  }

  /** Changes what is named. Throws `UNKNOWN_SUBSCRIPTION`, as all below do. */
  async update(name: string, options: UpdatePushOptions): Promise<void> {
    checkKnown(options, KNOWN_UPDATE, 'an update of a push subscription')
    const { url, filter, headers = {}, signal } = options
    const conditions = filter && { conditions: [...filter] }
    const change = { name, url, filter: conditions, headers: { ...headers }, newSecret: '', ...numbersOf(options) }
    await this.#client.call('updateSubscription', change, { signal })
  }

  /** Signs requests with a new secret, and for a day with the one before too. Resolves with it. */
  async rotateSecret(name: string, { signal }: AdminCall = {}): Promise<string> {
    const newSecret = this.#newSecret()
    await this.#client.call('updateSubscription', { name, filter: undefined, headers: {}, newSecret }, { signal })
    return newSecret
  }

  /** Lists all subscriptions by name. */
  async list({ signal }: AdminCall = {}): Promise<PushDescription[]> {
    const { subscriptions } = await this.#client.call('listSubscriptions', { name: '' }, { signal })
    return subscriptions.map(descriptionOf)
  }

  async describe(name: string, { signal }: AdminCall = {}): Promise<PushDescription> {
    const { subscriptions } = await this.#client.call('listSubscriptions', { name }, { signal })
    const [found] = subscriptions
    if (found === undefined) throw new TidemarkError('UNKNOWN_SUBSCRIPTION')
    return descriptionOf(found)
  }

  /** Sends nothing until `resume`. */
  async pause(name: string, { signal }: AdminCall = {}): Promise<void> {
    await this.#client.call('pauseSubscription', { name }, { signal })
  }

  /** Sends again, and at once: also what waits for its next attempt, and to an address that was left alone. */
  async resume(name: string, { signal }: AdminCall = {}): Promise<void> {
    await this.#client.call('resumeSubscription', { name }, { signal })
  }

  /** Sends a request without a record, and resolves with what became of it. */
  async test(name: string, { signal }: AdminCall = {}): Promise<Pick<PushAttempt, 'status' | 'tookMs' | 'problem'>> {
    const { attempt } = await this.#client.call('testSubscription', { name }, { signal })
    const { status = 0, tookMs = 0, problem = '' } = attempt ?? {}
    return { status: status || undefined, tookMs, problem: problem || undefined }
  }

  /** Sends nothing more. A subscription that is made under the same name goes on where this one was. */
  async delete(name: string, { signal }: AdminCall = {}): Promise<void> {
    const attempts = new Attempts({ signal })
    try {
      await this.#client.call('deleteSubscription', { name }, attempts)
    } catch (caught) {
      const error = TidemarkError.from(caught)
      // An earlier attempt has deleted it, and its answer was lost.
      if (error.code !== 'UNKNOWN_SUBSCRIPTION' || attempts.count <= 1) throw error
    }
  }

  #newSecret(): string {
    return `whsec_${this.#client.runtime.random.bytes(SECRET_BYTES).toString('base64')}`
  }
}

/** What is given of them, in the form of the wire. */
function numbersOf({
  concurrency,
  attempts,
  timeout,
  backoff,
}: PushSettings): Partial<Pick<PushSubscription, 'concurrency' | 'attemptsMax' | 'timeoutMs' | 'backoffMs'>> {
  return {
    ...(concurrency !== undefined && { concurrency: positive(concurrency, 'concurrency') }),
    ...(attempts !== undefined && { attemptsMax: positive(attempts, 'attempts') }),
    ...(timeout !== undefined && { timeoutMs: positive(parseDuration(timeout, 'timeout'), 'timeout') }),
    ...(backoff !== undefined && { backoffMs: positive(parseDuration(backoff, 'backoff'), 'backoff') }),
  }
}

/** On the wire 0 means the default, which nobody means who writes it. */
function positive(value: number, what: string): number {
  if (Number.isSafeInteger(value) && value > 0) return value
  throw new TidemarkError('USAGE', `${what} is ${value}, expected more than 0`)
}

function descriptionOf({ subscription, owner, paused, trouble, nodes }: WireDescription): PushDescription {
  const { name, topic, url, filter, headers, concurrency, attemptsMax, timeoutMs, backoffMs } = subscription as PushSubscription
  const sum = (of: (node: (typeof nodes)[number]) => number): number => nodes.reduce((total, node) => total + of(node), 0)
  const recent = nodes.flatMap(({ attempts }) => attempts).sort((a, b) => b.timeMs - a.timeMs)
  return {
    name,
    topic,
    url,
    filter,
    headers: Object.keys(headers),
    concurrency,
    attempts: attemptsMax,
    timeoutMs,
    backoffMs,
    owner,
    paused,
    delivered: sum(({ delivered }) => delivered),
    failed: sum(({ failed }) => failed),
    passedOver: sum(({ passedOver }) => passedOver),
    givenUp: sum(({ givenUp }) => givenUp),
    heldUntil: Math.max(0, ...nodes.map(({ heldUntilMs }) => heldUntilMs)) || undefined,
    trouble: trouble || nodes.find((node) => node.trouble !== '')?.trouble,
    recent: recent.map(({ timeMs, partition, offset, attempt, status, tookMs, problem }) => ({
      time: timeMs,
      partition,
      offset: BigInt(offset),
      attempt,
      status: status || undefined,
      tookMs,
      problem: problem || undefined,
    })),
  }
}
