/** Administration of webhooks. The public API calls them `push`, and the gRPC API calls them subscriptions. */
import { TidemarkError } from '../../protocol/errors.ts'
import type { PushDescription as WireDescription, PushSubscription } from '../../protocol/gen/tidemark/v1/push.ts'
import { type Duration, parseDuration } from '../../protocol/text/units.ts'
import { checkNames, showNumber } from '../arguments.ts'
import type { AdminCall } from './admin-call.ts'
import { change } from './changes.ts'
import type { ClusterClient } from '../cluster-client.ts'
import { checkCall, checkChoice, checkKnown, type KnownOptions } from '../known-options.ts'
import { nameOf, type TopicName } from '../topic.ts'
import { withJson } from '../json-form.ts'

/** The size of a generated signing secret. It equals the output size of HMAC-SHA256, which signs the webhook requests. */
const SECRET_BYTES = 32

/** The delivery settings of a webhook. */
export interface PushSettings {
  /**
   * Delivers only records that match these conditions, such as `header.type=order.*`, `key=c1` or `value.customer.country=DE`. `*` matches
   * any text. Conditions on the same field are combined with OR, and different fields with AND. Default: all records are delivered.
   */
  readonly filter?: readonly string[]
  /** Headers that are added to each request. */
  readonly headers?: Readonly<Record<string, string>>
  /** The maximum number of requests in flight from each node that leads partitions of the topic. Default: 10. */
  readonly concurrency?: number
  /** The number of attempts before a record is dead-lettered. Default: 10. */
  readonly attempts?: number
  /** The request timeout. Default: 15 seconds. */
  readonly timeout?: Duration
  /** The delay before the first retry. It triples with each further attempt, up to 8 hours. Default: 5 seconds. */
  readonly backoff?: Duration
}

/** The options for creating a webhook with `admin.push.create`. */
export interface CreatePushOptions extends PushSettings, AdminCall {
  readonly topic: TopicName
  /** The URL that receives the records. It must be a public HTTPS URL, unless the nodes' `push.allow` setting lists its host or network. */
  readonly url: string
  /** The signing secret: `whsec_` followed by 24 to 64 bytes in base64. Default: a random secret. */
  readonly secret?: string
  /** `latest` delivers the records that are produced from now on. `earliest` also delivers the existing records. Default: `latest`. */
  readonly start?: 'latest' | 'earliest'
}

/**
 * The options of `PushAdmin.update`. Omitted settings keep their values, with one exception: changing `url` to a different origin discards
 * the existing headers, because they may contain credentials.
 */
export interface UpdatePushOptions extends PushSettings, AdminCall {
  readonly url?: string
  /**
   * Makes the caller the owner. Changing `url` or `headers` does so too, but is refused without this option while another owner is deleted
   * or lacks a permission.
   */
  readonly takeOwnership?: boolean
}

/** The settings and delivery status of a webhook. Times are milliseconds since 1970. */
export interface PushDescription {
  readonly name: string
  readonly topic: string
  readonly url: string
  readonly filter: readonly string[]
  /** The names of the custom headers. Their values are not returned. */
  readonly headers: readonly string[]
  readonly concurrency: number
  readonly attempts: number
  readonly timeoutMs: number
  readonly backoffMs: number
  /** The principal whose permissions the webhook uses, such as `User:app`. */
  readonly owner: string
  readonly paused: boolean
  /** The number of successful requests since the nodes started. `failed` is the number of failed requests. */
  readonly delivered: number
  readonly failed: number
  /** The number of records that were skipped because they did not match the filter. */
  readonly passedOver: number
  /** The number of records that exhausted their attempts and were dead-lettered. */
  readonly givenUp: number
  /** When delivery resumes, if it is currently backing off because the endpoint is failing. Otherwise undefined. */
  readonly heldUntil: number | undefined
  /** The reason why delivery has stopped, on all nodes or on one. Undefined if it has not. */
  readonly trouble: string | undefined
  /** The most recent requests, newest first. */
  readonly recent: readonly PushAttempt[]
}

/** The result of one webhook request. */
export interface PushAttempt {
  readonly time: number
  readonly partition: number
  readonly offset: bigint
  readonly attempt: number
  /** The HTTP status. Undefined if there was no response. */
  readonly status: number | undefined
  readonly tookMs: number
  /** The reason for the failure. Undefined if the request succeeded. */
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
const KNOWN_UPDATE: KnownOptions<UpdatePushOptions> = { ...KNOWN_SETTINGS, url: true, takeOwnership: true }

/**
 * Administration of webhooks: `tidemark.admin.push`. Methods that refer to an existing webhook throw `UNKNOWN_SUBSCRIPTION` if there is
 * none with that name.
 */
export class PushAdmin {
  readonly #client: ClusterClient

  constructor(client: ClusterClient) {
    this.#client = client
  }

  /**
   * Creates a webhook. Resolves with its signing secret when the webhook is durable. The secret cannot be read again later.
   *
   * If an identical webhook exists, nothing changes and `secret` is undefined, so an application can call this at every startup. Throws
   * `SUBSCRIPTION_ALREADY_EXISTS` if a different webhook has this name.
   */
  async create(name: string, options: CreatePushOptions): Promise<{ readonly secret: string | undefined }> {
    checkNames({ name })
    checkKnown(options, KNOWN_CREATE, 'a webhook')
    const { topic, url, secret: givenSecret, start = 'latest', filter = [], headers = {}, signal } = options
    checkChoice(start, ['latest', 'earliest'], 'start')
    const numbers = { concurrency: 0, attemptsMax: 0, timeoutMs: 0, backoffMs: 0, ...numericSettingsOf(options) }
    const subscription = { name, topic: nameOf(topic), url, filter: [...filter], headers: { ...headers }, ...numbers }
    // The client generates the secret, so that it still has the secret if the response is lost.
    const proposed = givenSecret ?? this.#newSecret()
    const request = { subscription, secret: proposed, fromStart: start === 'earliest' }
    const { secret } = await change(this.#client, 'createSubscription', request, { signal })
    if (secret === '' && givenSecret !== undefined)
      throw new TidemarkError('SUBSCRIPTION_ALREADY_EXISTS', `webhook ${name} already exists with a different signing secret`, {
        outcome: 'failed',
      })
    return { secret: secret || undefined }
  }

  /** Changes the given settings of a webhook. */
  async update(name: string, options: UpdatePushOptions): Promise<void> {
    checkNames({ name })
    checkKnown(options, KNOWN_UPDATE, 'a webhook update')
    const { url, filter, headers = {}, takeOwnership, signal } = options
    const conditions = filter && { conditions: [...filter] }
    const request = { name, url, filter: conditions, headers: { ...headers }, newSecret: '', takeOwnership, ...numericSettingsOf(options) }
    await change(this.#client, 'updateSubscription', request, { signal })
  }

  /** Replaces the signing secret and resolves with the new one. For 24 hours, requests are also signed with the previous secret. */
  async rotateSecret(name: string, options: AdminCall = {}): Promise<string> {
    checkCall(options, 'push.rotateSecret', { name })
    const newSecret = this.#newSecret()
    await change(this.#client, 'updateSubscription', { name, filter: undefined, headers: {}, newSecret }, options)
    return newSecret
  }

  /** Lists the webhooks, sorted by name. */
  async list(options: AdminCall = {}): Promise<PushDescription[]> {
    checkCall(options, 'push.list')
    const { subscriptions } = await this.#client.call('listSubscriptions', { name: '' }, options)
    return subscriptions.map(descriptionOf)
  }

  /** Returns the settings and delivery status of a webhook. */
  async describe(name: string, options: AdminCall = {}): Promise<PushDescription> {
    checkCall(options, 'push.describe', { name })
    const { subscriptions } = await this.#client.call('listSubscriptions', { name }, options)
    const [found] = subscriptions
    if (found === undefined) throw new TidemarkError('UNKNOWN_SUBSCRIPTION')
    return descriptionOf(found)
  }

  /** Pauses delivery until `resume` is called. */
  async pause(name: string, options: AdminCall = {}): Promise<void> {
    checkCall(options, 'push.pause', { name })
    await change(this.#client, 'pauseSubscription', { name }, options)
  }

  /** Resumes delivery. Also cancels all backoffs, so that failed records are retried immediately. */
  async resume(name: string, options: AdminCall = {}): Promise<void> {
    checkCall(options, 'push.resume', { name })
    await change(this.#client, 'resumeSubscription', { name }, options)
  }

  /** Sends a test request without a record, and resolves with the result. */
  async test(name: string, options: AdminCall = {}): Promise<Pick<PushAttempt, 'status' | 'tookMs' | 'problem'>> {
    checkCall(options, 'push.test', { name })
    const { attempt } = await this.#client.call('testSubscription', { name }, options)
    const { status = 0, tookMs = 0, problem = '' } = attempt ?? {}
    return { status: status || undefined, tookMs, problem: problem || undefined }
  }

  /** Deletes a webhook. Its delivery progress is kept, so a new webhook with the same name continues where this one stopped. */
  async delete(name: string, options: AdminCall = {}): Promise<void> {
    checkCall(options, 'push.delete', { name })
    await change(this.#client, 'deleteSubscription', { name }, { ...options, notFound: 'UNKNOWN_SUBSCRIPTION' })
  }

  #newSecret(): string {
    return `whsec_${this.#client.runtime.random.bytes(SECRET_BYTES).toString('base64')}`
  }
}

/** The numeric settings that are set, with their gRPC field names. */
function numericSettingsOf({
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

/**
 * Returns `value` if it is a positive integer, and otherwise throws `USAGE`. 0 is invalid because the gRPC API interprets it as "use the
 * default".
 */
function positive(value: number, optionName: string): number {
  if (Number.isSafeInteger(value) && value > 0) return value
  throw new TidemarkError('USAGE', `${optionName} is ${showNumber(value)}, expected a whole number above 0`)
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
    recent: recent.map(({ timeMs, partition, offset, attempt, status, tookMs, problem }) =>
      withJson({
        time: timeMs,
        partition,
        offset: BigInt(offset),
        attempt,
        status: status || undefined,
        tookMs,
        problem: problem || undefined,
      }),
    ),
  }
}
