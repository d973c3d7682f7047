/** Webhook administration: create, update, list, pause, resume, test and delete. `../delivery.ts` sends the records. */
import { hash, timingSafeEqual } from 'node:crypto'
import { isDeepStrictEqual } from 'node:util'
import type { Owned } from '../../../controller/metadata/owners.ts'
import type { StoredSubscription } from '../../../controller/metadata/webhooks.ts'
import { TidemarkError } from '../../../protocol/errors.ts'
import * as wire from '../../../protocol/gen/tidemark/v1/push.ts'
import { isInternalTopic } from '../../../protocol/naming/internal-topics.ts'
import { validateGroupId } from '../../../protocol/naming/names.ts'
import { WEBHOOK_DEFAULTS } from '../../../protocol/settings/webhook-defaults.ts'
import { authorize } from '../../access/access.ts'
import { ownerOf } from '../../access/owner-access.ts'
import type { RequestContext } from '../../access/request-context.ts'
import type { AccessServices } from '../../access/services.ts'
import { checkIndirect, mayDescribeReader } from '../../access/topic-visibility.ts'
import { groupConfigOf, setPaused } from '../../groups/group-config.ts'
import { checkRange, invalidRequest } from '../../limits/request-checks.ts'
import { retryOnConflict } from '../../membership/retry-on-conflict.ts'
import type { NodeServices } from '../../membership/services.ts'
import type { JobsDeps } from '../../queues/operations/jobs.ts'
import { beginAtEnd, retryNow } from '../../queues/operations/jobs.ts'
import { findQueue, type ResetQueuesDeps, resetQueue } from '../../queues/operations/reset-queues.ts'
import { WEBHOOK_ADMIN_WORKER } from '../../queues/webhook-queues.ts'
import type { Sent } from '../../records/method.ts'
import type { Router } from '../../records/router.ts'
import { type SpreadDeps, spreadMetadata } from '../../topics/metadata-spread.ts'
import { checkGroupUnused, type GroupNameDeps, precheckGroup } from '../../routes/group-names.ts'
import { Destinations } from '../destinations.ts'
import { Filter, hasComparison } from '../../../protocol/records/filter.ts'
import { isHeaderName } from '../message.ts'
import { blockedReason, ownerProblem, webhookPermissions } from '../permissions.ts'
import { FORMER_SECRET_MS, formatSecret, parseSecret } from '../signature.ts'
import type { Webhooks } from '../webhooks.ts'

export type WebhookOperationDeps = { readonly webhooks: Webhooks; readonly router: Router } & Pick<NodeServices, 'controller'> &
  Pick<AccessServices, 'guard'> &
  GroupNameDeps &
  ResetQueuesDeps &
  SpreadDeps &
  JobsDeps

type Named = Pick<wire.PushSubscription, 'name'>

const URL_LENGTH_MAX = 2000
const HEADERS_MAX = 20
const HEADER_NAME_LENGTH_MAX = 100
const HEADER_LENGTH_MAX = 2000
const CONCURRENCY_MAX = 500
const ATTEMPTS_MAX = 1000
const TIMEOUT_MIN_MS = 100
const TIMEOUT_MAX_MS = 600_000
const BACKOFF_MIN_MS = 10
const BACKOFF_MAX_MS = 3_600_000
const SECRET_BYTES = 32

const PROGRESS_TIMEOUT_MS = 5000

/** Creates a webhook, and resolves when it is durable. All matching records that are produced after that are delivered. */
export async function createWebhook(
  context: RequestContext,
  broker: WebhookOperationDeps,
  request: wire.CreateSubscriptionRequest,
): Promise<wire.CreateSubscriptionResponse> {
  broker.checkServing()
  const settings = settingsOf(request)
  const { name, topic } = settings
  authorize(context.access, webhookPermissions(settings))
  validateGroupId(name)
  if (isInternalTopic(topic)) throw invalidRequest(`cannot create a webhook for the internal topic ${topic}`)
  await broker.catchUp.ensureTopics([topic])
  if (!broker.view.image.topics.has(topic)) throw new TidemarkError('UNKNOWN_TOPIC', `no topic named ${JSON.stringify(topic)}`)
  const given = request.secret === '' ? undefined : parseSecret(request.secret)
  return retryOnConflict(async () => {
    const existing = await findWebhook(broker, name)
    checkSettings(broker, settings, existing)
    if (existing !== undefined) {
      if (isSame(existing, settings))
        return { subscription: redact(existing), secret: given?.equals(existing.secret) ? formatSecret(given) : '' }
      throw new TidemarkError('SUBSCRIPTION_ALREADY_EXISTS', `webhook ${name} already exists with different settings`, {
        outcome: 'failed',
      })
    }
    await checkGroupUnused(broker, 'webhook', name)
    if (hasComparison(settings.filter)) await broker.queues.enable('comparisons')
    await prepareQueue(context, broker, { topic, group: name }, request)
    const created = {
      ...settings,
      secret: given ?? broker.runtime.random.bytes(SECRET_BYTES),
      formerSecret: Buffer.alloc(0),
      formerUntilMs: 0,
      resumedMs: 0,
      ...ownerOf(context),
    }
    if (request.paused === true) await setPaused(broker, name, true)
    await broker.controller.send('alterPush', { name, before: undefined, after: created }, context)
    return { subscription: redact(created), secret: formatSecret(created.secret) }
  })
}

/** Sets the position at which a new webhook starts. */
async function prepareQueue(
  context: RequestContext,
  broker: WebhookOperationDeps,
  queue: { readonly topic: string; readonly group: string },
  { fromStart, existingQueue = wire.ExistingQueue.CONTINUE }: wire.CreateSubscriptionRequest,
): Promise<void> {
  if (existingQueue !== wire.ExistingQueue.CONTINUE && (await findQueue(context, broker, queue, [])).queues.length > 0) {
    if (existingQueue !== wire.ExistingQueue.RESET)
      throw invalidRequest(`group ${queue.group} already has a queue on topic ${queue.topic}`, 'NON_EMPTY_GROUP')
    await resetQueue(context, broker, {
      ...queue,
      partitions: [],
      target: { $case: fromStart ? 'earliest' : 'latest', value: true },
      dryRun: false,
    })
  }
  if (!fromStart) await beginAtEnd(context, broker, { ...queue, worker: WEBHOOK_ADMIN_WORKER })
}

/** Validates a webhook without storing it. Reports which of its write-only settings differ from those of the existing webhook. */
export async function validateWebhook(
  context: RequestContext,
  broker: WebhookOperationDeps,
  request: wire.ValidateSubscriptionRequest,
): Promise<wire.ValidateSubscriptionResponse> {
  broker.checkServing()
  const settings = settingsOf(request)
  const { name, headers } = settings
  authorize(context.access, webhookPermissions(settings))
  validateGroupId(name)
  const given = request.secret === '' ? undefined : parseSecret(request.secret)
  const existing = await findWebhook(broker, name)
  checkSettings(broker, settings, existing)
  if (existing === undefined) {
    await precheckGroup(broker, 'webhook', name)
    return { changedHeaders: [], secretChanged: false }
  }
  checkIndirect(context.access, 'read', existing.topic, topicAlias(name))
  const isSameHeader = (header: string): boolean =>
    Object.hasOwn(existing.headers, header) && isSameSecret(existing.headers[header] ?? '', headers[header] ?? '')
  return {
    changedHeaders: Object.keys(headers).filter((header) => !isSameHeader(header)),
    secretChanged: given !== undefined && !isSameSecret(given, existing.secret),
  }
}

/** Compares in constant time. */
function isSameSecret(one: string | Buffer, other: string | Buffer): boolean {
  return timingSafeEqual(hash('sha256', one, 'buffer'), hash('sha256', other, 'buffer'))
}

/** Returns the requested settings, with the default for each number that is 0. */
function settingsOf({ subscription }: wire.ValidateSubscriptionRequest): wire.PushSubscription {
  if (subscription === undefined) throw invalidRequest('the request has no subscription field')
  const { concurrency, attemptsMax, timeoutMs, backoffMs } = subscription
  return {
    ...subscription,
    concurrency: concurrency || WEBHOOK_DEFAULTS.concurrency,
    attemptsMax: attemptsMax || WEBHOOK_DEFAULTS.attemptsMax,
    timeoutMs: timeoutMs || WEBHOOK_DEFAULTS.timeoutMs,
    backoffMs: backoffMs || WEBHOOK_DEFAULTS.backoffMs,
  }
}

export async function updateWebhook(
  context: RequestContext,
  broker: WebhookOperationDeps,
  request: wire.UpdateSubscriptionRequest,
): Promise<wire.UpdateSubscriptionResponse> {
  broker.checkServing()
  const after = await change(context, broker, request.name, (before) => {
    const changed = updated(broker, before, request)
    checkSettings(broker, changed, before)
    return { ...changed, ...(request.takeOwnership === true ? ownerOf(context) : ownerAfterUpdate(context, broker, before, changed)) }
  })
  await spreadMetadata(broker, context)
  return { subscription: redact(after) }
}

/**
 * An update keeps the owner, unless it changes the destination: nobody may redirect records with the permissions of someone else. Headers
 * are part of the destination, because they can select an account at the same URL. Records that are withheld because of the owner are
 * released only on request.
 */
function ownerAfterUpdate(
  context: RequestContext,
  { guard }: WebhookOperationDeps,
  before: StoredSubscription,
  after: StoredSubscription,
): Owned {
  const { name, url, headers, owner, ownerHost } = before
  if (new URL(after.url).href === URL.parse(url)?.href && isDeepStrictEqual(after.headers, { ...headers })) return { owner, ownerHost }
  if (owner !== context.access.principal && ownerProblem(guard, before) !== undefined)
    throw invalidRequest(
      `cannot change the URL or the headers of webhook ${name}, whose owner was deleted or lacks a permission: pass --take-ownership (takeOwnership) to \`tidemark webhook update\`, which also sends the withheld records`,
    )
  return ownerOf(context)
}

export async function deleteWebhook(context: RequestContext, broker: WebhookOperationDeps, { name }: Named): Promise<void> {
  broker.checkServing()
  await change(context, broker, name, () => undefined)
  await spreadMetadata(broker, context)
  // Clear the group's paused state, so that a new webhook with this name does not start paused.
  if (groupConfigOf(broker.view.image, name).paused) await setPaused(broker, name, false)
}

export async function pauseWebhook(context: RequestContext, broker: WebhookOperationDeps, { name }: Named): Promise<void> {
  broker.checkServing()
  await authorizedWebhook(context, broker, name)
  await setPaused(broker, name, true)
  await spreadMetadata(broker, context)
}

/** Resumes a paused webhook. Also ends the retry backoffs of its records, and resets its circuit breaker on every node. */
export async function resumeWebhook(context: RequestContext, broker: WebhookOperationDeps, { name }: Named): Promise<void> {
  broker.checkServing()
  const { topic } = await authorizedWebhook(context, broker, name)
  await setPaused(broker, name, false)
  await retryNow(context, broker, { topic, group: name, worker: WEBHOOK_ADMIN_WORKER })
  await change(context, broker, name, (before) => ({ ...before, resumedMs: broker.time.now() }))
}

/** Sends a test request without a record, and resolves with the result. */
export async function testWebhook(
  context: RequestContext,
  broker: WebhookOperationDeps,
  { name }: Named,
): Promise<wire.TestSubscriptionResponse> {
  broker.checkServing()
  const webhook = await authorizedWebhook(context, broker, name)
  return { attempt: await broker.webhooks.test(webhook) }
}

/** Returns the webhook `name` or, if `name` is empty, all webhooks that the caller may describe, sorted by name. */
export async function listWebhooks(
  context: RequestContext,
  broker: WebhookOperationDeps,
  { name }: Named,
): Promise<Sent<wire.ListSubscriptionsResponse>> {
  broker.checkServing()
  const { access, isForwarded } = context
  if (name !== '') access.check('describe', 'group', name)
  if (!isForwarded) await broker.catchUp.sync()
  const { image } = broker.view
  const named = image.pushes.get(name)
  if (named !== undefined) checkIndirect(access, 'describe', named.topic, topicAlias(name))
  const requested = [...image.pushes.values()].filter(
    (one) => (name === '' || one.name === name) && mayDescribeReader(access, { group: one.name, topic: one.topic }),
  )
  if (requested.length === 0) {
    if (name !== '') throw unknownWebhook(name)
    return { subscriptions: [] }
  }
  const progress = await progressOf(context, broker, name)
  const subscriptions = requested
    .sort((a, b) => (a.name < b.name ? -1 : 1))
    .map((webhook) => ({
      subscription: redact(webhook),
      owner: webhook.owner,
      paused: groupConfigOf(image, webhook.name).paused,
      trouble: blockedReason(broker.guard, image, webhook) ?? '',
      nodes: progress.get(webhook.name)?.flatMap(({ nodes }) => nodes) ?? [],
    }))
  return { subscriptions }
}

/** Collects the statistics of all nodes, keyed by webhook name. A node that does not respond is omitted. */
async function progressOf(context: RequestContext, { config, view, webhooks, router }: WebhookOperationDeps, name: string) {
  const others = [...view.image.nodes.values()].filter(({ nodeId, fenced }) => !context.isForwarded && nodeId !== config.nodeId && !fenced)
  const responses = await Promise.allSettled(
    others.map(({ nodeId }) => router.callNode(context, nodeId, 'Push/ListSubscriptions', { name }, { timeoutMs: PROGRESS_TIMEOUT_MS })),
  )
  const own = webhooks.progress.map((one) => ({ subscription: one, nodes: [one.progress] }))
  const reported = responses.flatMap((response) => (response.status === 'fulfilled' ? response.value.subscriptions : []))
  return Map.groupBy([...own, ...reported], ({ subscription }) => subscription?.name)
}

/**
 * Changes a webhook by compare-and-set on the controller, and recomputes the change after a conflict. Resolves with the updated webhook or,
 * after a deletion, with the deleted one.
 */
async function change(
  context: RequestContext,
  broker: WebhookOperationDeps,
  name: string,
  changed: (before: StoredSubscription) => StoredSubscription | undefined,
): Promise<StoredSubscription> {
  return retryOnConflict(async () => {
    const before = await authorizedWebhook(context, broker, name)
    const after = changed(before)
    if (after !== undefined && hasComparison(after.filter)) await broker.queues.enable('comparisons')
    await broker.controller.send('alterPush', { name, before, after }, context)
    return after ?? before
  })
}

/** Returns the webhook if it exists and the caller may change it, and throws otherwise. */
async function authorizedWebhook(context: RequestContext, broker: WebhookOperationDeps, name: string): Promise<StoredSubscription> {
  const existing = await findWebhook(broker, name)
  context.access.check('read', 'group', name)
  if (existing === undefined) throw unknownWebhook(name)
  checkIndirect(context.access, 'read', existing.topic, topicAlias(name))
  return existing
}

function topicAlias(webhook: string): string {
  return `the topic of webhook ${JSON.stringify(webhook)}`
}

function updated(broker: WebhookOperationDeps, before: StoredSubscription, request: wire.UpdateSubscriptionRequest): StoredSubscription {
  // Drop the stored headers if the URL's origin changes, because they may contain credentials for the old origin.
  const isNewOrigin = request.url !== undefined && URL.parse(request.url)?.origin !== URL.parse(before.url)?.origin
  const discarded = isNewOrigin ? Object.keys(before.headers).filter((header) => !Object.hasOwn(request.headers, header)) : []
  if (request.requireHeaders === true && discarded.length > 0)
    throw invalidRequest(`a URL with another origin discards the headers ${discarded.join(', ')}: replace or remove each`)
  const headers = Object.entries({ ...(isNewOrigin ? {} : before.headers), ...request.headers }).filter(([, value]) => value !== '')
  const secret = request.newSecret === '' ? before.secret : parseSecret(request.newSecret)
  const formerUntilMs = broker.time.now() + FORMER_SECRET_MS
  return {
    ...before,
    url: request.url ?? before.url,
    filter: request.filter?.conditions ?? before.filter,
    headers: Object.fromEntries(headers),
    concurrency: request.concurrency || before.concurrency,
    attemptsMax: request.attemptsMax || before.attemptsMax,
    timeoutMs: request.timeoutMs || before.timeoutMs,
    backoffMs: request.backoffMs || before.backoffMs,
    // Rotate only if the secret differs. If a retried request rotated again, it would drop the previous secret, which receivers still use.
    ...(secret.equals(before.secret) ? {} : { secret, formerSecret: before.secret, formerUntilMs }),
  }
}

async function findWebhook(broker: WebhookOperationDeps, name: string): Promise<StoredSubscription | undefined> {
  await broker.catchUp.sync()
  return broker.view.image.pushes.get(name)
}

/** Validates the settings now, because during delivery there is no caller to report an error to. */
function checkSettings({ config }: WebhookOperationDeps, settings: wire.PushSubscription, stored: StoredSubscription | undefined): void {
  const { url, filter, headers, ...numbers } = settings
  if (url.length > URL_LENGTH_MAX)
    throw invalidRequest(`the webhook URL has ${url.length} characters, at most ${URL_LENGTH_MAX} are allowed`)
  new Destinations(config.pushAllow).check(url)
  new Filter(filter)
  // Earlier versions stored conditions that are now refused, such as `key==c1`. The webhook keeps those, and they match literally.
  Filter.from(filter.filter((condition) => stored?.filter.includes(condition) !== true))
  const entries = Object.entries(headers)
  if (entries.length > HEADERS_MAX) throw invalidRequest(`the webhook has ${entries.length} headers, at most ${HEADERS_MAX} are allowed`)
  for (const [name, value] of entries) checkHeader(name, value)
  checkRange('concurrency', numbers.concurrency, 1, CONCURRENCY_MAX)
  checkRange('attempts_max', numbers.attemptsMax, 1, ATTEMPTS_MAX)
  checkRange('timeout_ms', numbers.timeoutMs, TIMEOUT_MIN_MS, TIMEOUT_MAX_MS)
  checkRange('backoff_ms', numbers.backoffMs, BACKOFF_MIN_MS, BACKOFF_MAX_MS)
}

function checkHeader(name: string, value: string): void {
  if (name.length > HEADER_NAME_LENGTH_MAX || !isHeaderName(name))
    throw invalidRequest(`invalid header name ${JSON.stringify(name.slice(0, 80))}`)
  if (/^(webhook-|tidemark-|content-length$|transfer-encoding$|connection$|host$)/i.test(name))
    throw invalidRequest(`the header ${name} is reserved: it is set by the node`)
  if (value.length > HEADER_LENGTH_MAX || !/^[\x20-\x7e]*$/.test(value))
    throw invalidRequest(`invalid value for the header ${name}: expected at most ${HEADER_LENGTH_MAX} printable ASCII characters`)
}

/** Returns the webhook's settings without the secrets and the header values. */
function redact(stored: wire.PushSubscription): wire.PushSubscription {
  const { name, topic, url, filter, headers, concurrency, attemptsMax, timeoutMs, backoffMs } = stored
  const hidden = Object.fromEntries(Object.keys(headers).map((header) => [header, '']))
  return { name, topic, url, filter, headers: hidden, concurrency, attemptsMax, timeoutMs, backoffMs }
}

function isSame(existing: StoredSubscription, requested: wire.PushSubscription): boolean {
  const asText = (one: wire.PushSubscription): string => JSON.stringify({ ...redact(one), headers: one.headers })
  return asText(existing) === asText(requested)
}

function unknownWebhook(name: string): TidemarkError {
  return new TidemarkError('UNKNOWN_SUBSCRIPTION', `no webhook named ${JSON.stringify(name)}`, { outcome: 'failed' })
}
