/** Push subscriptions: to make, to change, to look at and to delete. What sends the records is in `broker/webhooks/`. */
import type { StoredSubscription } from '../../../controller/metadata/push.ts'
import { TidemarkError } from '../../../protocol/errors.ts'
import { isInternalTopic } from '../../../protocol/internal-topics.ts'
import { validateGroupId } from '../../../protocol/names.ts'
import { hostOf } from '../../access/access.ts'
import { checkIndirect } from '../../access/topic-visibility.ts'
import type { Broker } from '../../broker.ts'
import { groupConfigOf, setPaused } from '../../groups/group-config.ts'
import type { PushProgress } from '../delivery.ts'
import { Destinations } from '../destinations.ts'
import { Filter } from '../filter.ts'
import type { PushAttempt } from '../history.ts'
import { isHeaderName } from '../message.ts'
import { FORMER_SECRET_MS, formatSecret, parseSecret } from '../signature.ts'
import { beginAtEnd, retryNow } from '../../queues/operations/jobs.ts'
import type { RequestContext } from '../../access/request-context.ts'

const URL_LENGTH_MAX = 2000
const HEADERS_MAX = 20
const HEADER_NAME_LENGTH_MAX = 100
const HEADER_LENGTH_MAX = 2000
const CONCURRENCY_DEFAULT = 10
const CONCURRENCY_MAX = 500
const ATTEMPTS_DEFAULT = 10
const ATTEMPTS_MAX = 1000
const TIMEOUT_DEFAULT_MS = 15_000
const TIMEOUT_MIN_MS = 100
const TIMEOUT_MAX_MS = 600_000
const BACKOFF_DEFAULT_MS = 5000
const BACKOFF_MIN_MS = 10
const BACKOFF_MAX_MS = 3_600_000
const SECRET_BYTES = 32

/** Speaks to the queue for whoever makes or resumes a subscription, and takes no jobs. */
const WORKER = 'push-begins'

/** How long to wait for another node. */
const ASK_TIMEOUT_MS = 5000

/** How often a change is worked out again, because somebody else has made another one meanwhile. */
const TRIES_MAX = 5

/** What is sent where, and how. */
export interface PushSubscription {
  /** Also the name of the group. */
  readonly name: string
  readonly topic: string
  readonly url: string
  readonly filter: readonly string[]
  readonly headers: Readonly<Record<string, string>>
  /** 0, as in the next three: what is usual. */
  readonly concurrency: number
  readonly attemptsMax: number
  readonly timeoutMs: number
  readonly backoffMs: number
}

export interface CreatePush {
  readonly subscription: PushSubscription
  /** Empty: the node makes one. */
  readonly secret: string
  /** Also sends what was written before. */
  readonly fromStart: boolean
}

/** Undefined: it stays. */
export interface UpdatePush {
  readonly name: string
  readonly url?: string | undefined
  readonly filter?: readonly string[] | undefined
  /** Those to set; an empty value takes one away. */
  readonly headers: Readonly<Record<string, string>>
  readonly concurrency?: number | undefined
  readonly attemptsMax?: number | undefined
  readonly timeoutMs?: number | undefined
  readonly backoffMs?: number | undefined
  /** Empty: it stays. */
  readonly newSecret: string
}

export interface CreatedPush {
  readonly subscription: PushSubscription
  /** Empty: there was the very same subscription already, with another secret than that of the request. */
  readonly secret: string
}

export interface PushDescription {
  readonly subscription: PushSubscription
  readonly owner: string
  readonly paused: boolean
  /** Why nothing is sent at all; empty: that is not so. */
  readonly trouble: string
  readonly nodes: readonly PushProgress[]
}

/** Resolves when the subscription is durable: what is written from then on is sent. */
export async function createSubscription(context: RequestContext, broker: Broker, request: CreatePush): Promise<CreatedPush> {
  broker.checkServing()
  const { subscription: wanted, secret, fromStart } = request
  const { name, topic } = wanted
  checkRights(context, wanted)
  validateGroupId(name)
  if (isInternalTopic(topic)) throw wrong(`topic ${topic} is internal: its records are not sent`)
  await broker.catchUp.knowing([topic])
  if (!broker.view.image.topics.has(topic)) throw new TidemarkError('UNKNOWN_TOPIC', `no topic named ${JSON.stringify(topic)}`)
  const given = secret === '' ? undefined : parseSecret(secret)
  const { concurrency, attemptsMax, timeoutMs, backoffMs } = wanted
  const settings = {
    ...wanted,
    filter: [...wanted.filter],
    headers: { ...wanted.headers },
    concurrency: concurrency || CONCURRENCY_DEFAULT,
    attemptsMax: attemptsMax || ATTEMPTS_DEFAULT,
    timeoutMs: timeoutMs || TIMEOUT_DEFAULT_MS,
    backoffMs: backoffMs || BACKOFF_DEFAULT_MS,
  }
  checkSettings(broker, settings)
  const present = await presentOf(broker, name)
  if (present !== undefined) {
    if (isSame(present, settings))
      return { subscription: shownOf(present), secret: given?.equals(present.secret) ? formatSecret(given) : '' }
    throw new TidemarkError('SUBSCRIPTION_ALREADY_EXISTS', `subscription ${name} exists, and is not the same`, { outcome: 'failed' })
  }
  // A group that has worked on the topic under this name goes on where it was.
  if (!fromStart) await beginAtEnd(context, broker, { topic, group: name, worker: WORKER })
  const made = {
    ...settings,
    secret: given ?? broker.runtime.random.bytes(SECRET_BYTES),
    formerSecret: Buffer.alloc(0),
    formerUntilMs: 0,
    resumedMs: 0,
    ...ownerOf(context),
  }
  await broker.controller.ask('alterPush', { name, before: undefined, after: made }, context)
  return { subscription: shownOf(made), secret: formatSecret(made.secret) }
}

export async function updateSubscription(context: RequestContext, broker: Broker, request: UpdatePush): Promise<PushSubscription> {
  broker.checkServing()
  const after = await change(context, broker, request.name, (before) => {
    const changed = updated(broker, before, request)
    checkSettings(broker, changed)
    return { ...changed, ...ownerOf(context) }
  })
  return shownOf(after)
}

export async function deleteSubscription(context: RequestContext, broker: Broker, name: string): Promise<void> {
  broker.checkServing()
  await change(context, broker, name, () => undefined)
  // It was paused for what is deleted now. Who makes another one of this name wants it to send.
  if (groupConfigOf(broker.view.image, name).paused) await setPaused(broker, name, false)
}

export async function pauseSubscription(context: RequestContext, broker: Broker, name: string): Promise<void> {
  broker.checkServing()
  await allowed(context, broker, name)
  await setPaused(broker, name, true)
}

/** Also ends the pauses between attempts, and the time for which an address is left alone. */
export async function resumeSubscription(context: RequestContext, broker: Broker, name: string): Promise<void> {
  broker.checkServing()
  const { topic } = await allowed(context, broker, name)
  await setPaused(broker, name, false)
  await retryNow(context, broker, { topic, group: name, worker: WORKER })
  await change(context, broker, name, (before) => ({ ...before, resumedMs: broker.runtime.clock.now() }))
}

/** Sends a request without a record. Resolves with what became of it. */
export async function testSubscription(context: RequestContext, broker: Broker, name: string): Promise<PushAttempt> {
  broker.checkServing()
  const subscription = await allowed(context, broker, name)
  return (await broker.lazyPushes.load()).test(subscription)
}

/** By name. Empty: all that the caller may see. */
export async function listSubscriptions(context: RequestContext, broker: Broker, name: string): Promise<readonly PushDescription[]> {
  broker.checkServing()
  const { access, isForwarded } = context
  if (name !== '') access.check('describe', 'group', name)
  if (!isForwarded) await broker.catchUp.present()
  const { image } = broker.view
  const named = image.pushes.get(name)
  if (named !== undefined) checkIndirect(access, 'describe', named.topic, topicAlias(name))
  const wanted = [...image.pushes.values()].filter(
    (one) =>
      (name === '' || one.name === name) && access.allows('describe', 'group', one.name) && access.allows('describe', 'topic', one.topic),
  )
  if (wanted.length === 0) {
    if (name !== '') throw unknown(name)
    return []
  }
  const progress = await progressOf(context, broker, name)
  return wanted
    .sort((a, b) => (a.name < b.name ? -1 : 1))
    .map((subscription) => ({
      subscription: shownOf(subscription),
      owner: subscription.owner,
      paused: groupConfigOf(image, subscription.name).paused,
      trouble: image.topics.has(subscription.topic) ? '' : `there is no topic ${subscription.topic}`,
      nodes: progress.get(subscription.name) ?? [],
    }))
}

/** What each node has sent, by the name of the subscription. A node that does not answer is left out. */
async function progressOf(context: RequestContext, broker: Broker, wanted: string): Promise<ReadonlyMap<string, PushProgress[]>> {
  const { config, view, lazyPushes, router } = broker
  const others = [...view.image.nodes.values()].filter(({ nodeId, fenced }) => !context.isForwarded && nodeId !== config.nodeId && !fenced)
  const answers = await Promise.allSettled(
    [config, ...others].map(({ nodeId }) =>
      router.toNode(context, nodeId, {
        kind: 'read',
        timeoutMs: ASK_TIMEOUT_MS,
        local: () => (lazyPushes.present?.progress ?? []).map(({ name, progress }) => ({ name, nodes: [progress] })),
        remote: async (node) =>
          (await node.listSubscriptions(wanted)).map((one) => ({ name: one.subscription.name, nodes: [...one.nodes] })),
      }),
    ),
  )
  const found = answers.flatMap((answer) => (answer.status === 'fulfilled' ? answer.value : []))
  return new Map([...Map.groupBy(found, ({ name }) => name)].map(([name, its]) => [name, its.flatMap(({ nodes }) => nodes)]))
}

/** Works a change out from the subscription as it is, again where somebody else was faster. Resolves with what it is now, or was. */
async function change(
  context: RequestContext,
  broker: Broker,
  name: string,
  changed: (before: StoredSubscription) => StoredSubscription | undefined,
): Promise<StoredSubscription> {
  for (let tries = 1; ; tries++) {
    const before = await allowed(context, broker, name)
    const after = changed(before)
    try {
      await broker.controller.ask('alterPush', { name, before, after }, context)
      return after ?? before
    } catch (error) {
      if (tries === TRIES_MAX || !TidemarkError.is(error) || error.code !== 'INVALID_UPDATE_VERSION') throw error
    }
  }
}

/** The subscription, for who may change it. */
async function allowed(context: RequestContext, broker: Broker, name: string): Promise<StoredSubscription> {
  const present = await presentOf(broker, name)
  context.access.check('read', 'group', name)
  if (present === undefined) throw unknown(name)
  checkIndirect(context.access, 'read', present.topic, topicAlias(name))
  return present
}

function topicAlias(subscription: string): string {
  return `the topic of subscription ${JSON.stringify(subscription)}`
}

function updated(broker: Broker, before: StoredSubscription, request: UpdatePush): StoredSubscription {
  // They may be secret, and are for whoever has the address they were given for.
  const isMoved = request.url !== undefined && URL.parse(request.url)?.origin !== URL.parse(before.url)?.origin
  const headers = Object.entries({ ...(isMoved ? {} : before.headers), ...request.headers }).filter(([, value]) => value !== '')
  const secret = request.newSecret === '' ? before.secret : parseSecret(request.newSecret)
  const formerUntilMs = broker.runtime.clock.now() + FORMER_SECRET_MS
  return {
    ...before,
    url: request.url ?? before.url,
    filter: [...(request.filter ?? before.filter)],
    headers: Object.fromEntries(headers),
    concurrency: request.concurrency || before.concurrency,
    attemptsMax: request.attemptsMax || before.attemptsMax,
    timeoutMs: request.timeoutMs || before.timeoutMs,
    backoffMs: request.backoffMs || before.backoffMs,
    // A request that comes twice must not push the secret out that receivers still know.
    ...(secret.equals(before.secret) ? {} : { secret, formerSecret: before.secret, formerUntilMs }),
  }
}

async function presentOf(broker: Broker, name: string): Promise<StoredSubscription | undefined> {
  await broker.catchUp.present()
  return broker.view.image.pushes.get(name)
}

/** Who sends records elsewhere must be able to read them. */
function checkRights({ access }: RequestContext, { name, topic }: { readonly name: string; readonly topic: string }): void {
  access.check('read', 'group', name)
  access.check('read', 'topic', topic)
}

function ownerOf({ access, peer }: RequestContext): Pick<StoredSubscription, 'owner' | 'ownerHost'> {
  return { owner: access.principal, ownerHost: hostOf(peer) }
}

/** Throws what would keep records from being sent, when nobody is there to hear it. */
function checkSettings({ config }: Broker, { url, filter, headers, ...numbers }: PushSubscription): void {
  if (url.length > URL_LENGTH_MAX) throw wrong(`an address of ${url.length} characters, at most ${URL_LENGTH_MAX} are allowed`)
  new Destinations(config.pushAllow).check(url)
  new Filter(filter)
  const entries = Object.entries(headers)
  if (entries.length > HEADERS_MAX) throw wrong(`${entries.length} headers, at most ${HEADERS_MAX} are allowed`)
  for (const [name, value] of entries) checkHeader(name, value)
  within('concurrency', numbers.concurrency, 1, CONCURRENCY_MAX)
  within('attempts_max', numbers.attemptsMax, 1, ATTEMPTS_MAX)
  within('timeout_ms', numbers.timeoutMs, TIMEOUT_MIN_MS, TIMEOUT_MAX_MS)
  within('backoff_ms', numbers.backoffMs, BACKOFF_MIN_MS, BACKOFF_MAX_MS)
}

function checkHeader(name: string, value: string): void {
  if (name.length > HEADER_NAME_LENGTH_MAX || !isHeaderName(name))
    throw wrong(`${JSON.stringify(name.slice(0, 80))} cannot be the name of a header`)
  if (/^(webhook-|tidemark-|content-length$|transfer-encoding$|connection$|host$)/i.test(name))
    throw wrong(`the header ${name} is set by the node`)
  if (value.length > HEADER_LENGTH_MAX || !/^[\x20-\x7e]*$/.test(value))
    throw wrong(`the value of the header ${name} is longer than ${HEADER_LENGTH_MAX}, or has characters that no header has`)
}

function within(field: string, value: number, min: number, max: number): void {
  if (!(value >= min && value <= max)) throw wrong(`${field} is ${value}, allowed are ${min} to ${max}`)
}

/** Without what is secret. */
function shownOf(stored: StoredSubscription): PushSubscription {
  const { name, topic, url, filter, headers, concurrency, attemptsMax, timeoutMs, backoffMs } = stored
  const hidden = Object.fromEntries(Object.keys(headers).map((header) => [header, '']))
  return { name, topic, url, filter, headers: hidden, concurrency, attemptsMax, timeoutMs, backoffMs }
}

function isSame(present: StoredSubscription, wanted: PushSubscription): boolean {
  const asText = (one: PushSubscription): string => JSON.stringify({ ...shownOf(one as StoredSubscription), headers: one.headers })
  return asText(present) === asText(wanted)
}

function unknown(name: string): TidemarkError {
  return new TidemarkError('UNKNOWN_SUBSCRIPTION', `no push subscription named ${JSON.stringify(name)}`, { outcome: 'failed' })
}

function wrong(problem: string): TidemarkError {
  return new TidemarkError('INVALID_REQUEST', problem, { outcome: 'failed' })
}
