/** Plans the creation of webhooks, and updates in place. A plan shows no secret, no header value, and only the origin of a URL. */
import { TidemarkError } from '../../../protocol/errors.ts'
import type { PushDescription, PushSubscription, ValidateSubscriptionResponse } from '../../../protocol/gen/tidemark/v1/push.ts'
import { formatDuration } from '../../../protocol/text/units.ts'
import { WEBHOOK_DEFAULTS } from '../../../protocol/settings/webhook-defaults.ts'
import { mapConcurrently } from '../../../runtime/concurrently.ts'
import { CONCURRENT_CHANGES_MAX } from '../change-queue.ts'
import { PushAdmin } from '../webhook-admin.ts'
import { difference, filterDifference, isDenial, ownerWarning, pausedDifference, type Planner, type Stage, type Step } from './planner.ts'
import type { PlannedChange } from './types.ts'
import type { DesiredWebhook } from './webhook-specs.ts'

const HIDDEN = '(hidden)'

/** Finds the field that a node's error message is about. */
const FIELD_OF_ERROR: readonly (readonly [RegExp, string])[] = [
  [/URL|push\.allow/, 'url'],
  [/header/, 'headers'],
  [/signing secret/, 'secret'],
  [/concurrency/, 'concurrency'],
  [/attempts_max/, 'attempts'],
  [/timeout_ms/, 'timeout'],
  [/backoff_ms/, 'backoff'],
]

export async function planWebhooks(planner: Planner, desired: readonly DesiredWebhook[]): Promise<Stage[]> {
  if (desired.length === 0) return []
  const { subscriptions } = await planner.client.call('listSubscriptions', { name: '' }, planner.call)
  const current = new Map(subscriptions.map((webhook) => [webhook.subscription?.name, webhook]))
  const steps = await mapConcurrently(desired, CONCURRENT_CHANGES_MAX, (webhook) => {
    const existing = current.get(webhook.name)
    return existing === undefined ? creationStep(planner, webhook) : updateStep(planner, webhook, existing)
  })
  return [steps.filter((step) => step !== undefined)]
}

async function creationStep(planner: Planner, desired: DesiredWebhook): Promise<Step> {
  const { client, call } = planner
  const { field, name, topic, secret = '', fromStart, paused } = desired
  const subscription = subscriptionOf(desired)
  planner.requireTopic(field.get('topic'), topic)
  await validate(planner, desired, false)
  const fields = [
    ...difference('topic', undefined, topic),
    ...visibleDifferences(undefined, desired),
    ...Object.keys(subscription.headers).map((header) => ({ field: `headers.${header}`, to: HIDDEN })),
    ...difference('secret', undefined, secret === '' ? undefined : HIDDEN),
    ...difference('start', undefined, fromStart ? 'earliest' : undefined),
    ...pausedDifference(undefined, paused),
  ]
  const warnings =
    secret === '' ? [`the signing secret is random and not shown: set secret, or run \`tidemark webhook rotate-secret\``] : []
  return {
    changes: [{ action: 'create', kind: 'webhook', name, fields, warnings }],
    async run() {
      const created = await client.call('createSubscription', { subscription, secret, fromStart, paused }, call)
      if (secret !== '' && created.secret === '')
        throw new TidemarkError('SUBSCRIPTION_ALREADY_EXISTS', `webhook ${name} was created concurrently with another signing secret`)
      // The webhook is not paused yet if it was created concurrently, or by a node of version 0.4.0.
      if (paused === true) await new PushAdmin(client).pause(name, call)
    },
  }
}

/** Reports the settings that the configuration omits, and returns the webhook with those to reset. The signing secret is not one of them. */
function withPruned(planner: Planner, desired: DesiredWebhook, existing: PushDescription): DesiredWebhook {
  const { name } = desired
  const current = existing.subscription as PushSubscription
  const prunes = (field: string, value: string): boolean => planner.prunes({ kind: 'webhook', name, field, value })
  const setting = (key: keyof typeof WEBHOOK_DEFAULTS, field: string, format: (value: number) => string): number | undefined =>
    desired[key] ?? (current[key] !== WEBHOOK_DEFAULTS[key] && prunes(field, format(current[key])) ? WEBHOOK_DEFAULTS[key] : undefined)
  const named = new Set(desired.headers.keys().map((header) => header.toLowerCase()))
  const headers = Object.keys(current.headers).filter((header) => !named.has(header.toLowerCase()) && prunes(`headers.${header}`, HIDDEN))
  planner.listPause('webhook', name, existing.paused, desired.paused)
  return {
    ...desired,
    filter: planner.prunesFilter('webhook', name, current.filter, desired.filter) ? [] : desired.filter,
    headers: new Map([...desired.headers, ...headers.map((header) => [header, null] as const)]),
    concurrency: setting('concurrency', 'concurrency', String),
    attemptsMax: setting('attemptsMax', 'attempts', String),
    timeoutMs: setting('timeoutMs', 'timeout', formatDuration),
    backoffMs: setting('backoffMs', 'backoff', formatDuration),
  }
}

async function updateStep(planner: Planner, listed: DesiredWebhook, existing: PushDescription): Promise<Step | undefined> {
  const { client, call } = planner
  const desired = withPruned(planner, listed, existing)
  const { field, name, url, filter, secret = '', paused, concurrency, attemptsMax, timeoutMs, backoffMs } = desired
  const current = existing.subscription as PushSubscription
  if (desired.topic !== current.topic)
    return field.get('topic').fail(`the webhook delivers ${current.topic}, which cannot be changed: use a new name, or delete it first`)
  const { headers } = subscriptionOf(desired)
  const removed = removedHeaders(desired, current)
  const visible = [...visibleDifferences(current, desired), ...removed.map((header) => ({ field: `headers.${header}`, to: '(removed)' }))]
  const pausing = pausedDifference(existing, paused)
  const hasSecrets = secret !== '' || Object.keys(headers).length > 0
  const hidden = hasSecrets || visible.length > 0 ? await validate(planner, desired, hasSecrets) : undefined
  const changed = [
    ...visible,
    ...(hidden?.changedHeaders ?? []).map((header) => ({ field: `headers.${header}`, to: HIDDEN })),
    ...(hidden?.secretChanged === true ? [{ field: 'secret', to: HIDDEN }] : []),
  ]
  if (changed.length + pausing.length === 0) return undefined
  const isRedirected = changed.some(({ field: key }) => key === 'url' || key.startsWith('headers.'))
  const warnings = [
    ...(filter === listed.filter ? [] : [planner.requireConfirmation(field, `delivers every record of ${current.topic} to the URL`)]),
    ...(hidden?.secretChanged === true ? ['rotates the signing secret; the previous one stays valid for 24 hours'] : []),
    ...(isRedirected && existing.owner !== 'User:ANONYMOUS' ? [ownerWarning(existing.owner)] : []),
  ]
  const update = {
    ...{ name, url, concurrency, attemptsMax, timeoutMs, backoffMs, newSecret: secret },
    filter: filter && { conditions: [...filter] },
    headers: { ...Object.fromEntries(removed.map((header) => [header, ''])), ...headers },
  }
  const admin = new PushAdmin(client)
  return {
    changes: [{ action: 'update', kind: 'webhook', name, fields: [...changed, ...pausing], warnings }],
    async run() {
      if (pausing.length > 0 && paused === true) await admin.pause(name, call)
      if (changed.length > 0) await client.call('updateSubscription', update, call)
      if (pausing.length > 0 && paused === false) await admin.resume(name, call)
    },
  }
}

/** The current headers that the configuration sets to null, or replaces with a name that differs only in case. */
function removedHeaders({ field, url, headers }: DesiredWebhook, current: PushSubscription): string[] {
  const named = new Set([...headers.keys()].map((name) => name.toLowerCase()))
  const names = Object.keys(current.headers)
  const unnamed = names.filter((name) => !named.has(name.toLowerCase()))
  if (unnamed.length > 0 && URL.parse(url)?.origin !== URL.parse(current.url)?.origin)
    field.get('url').fail(`a URL with another origin discards the headers ${unnamed.join(', ')}: set each to a value or to null`)
  return names.filter((name) => named.has(name.toLowerCase()) && typeof headers.get(name) !== 'string')
}

function subscriptionOf(desired: DesiredWebhook): PushSubscription {
  const { name, topic, url, filter = [], concurrency = 0, attemptsMax = 0, timeoutMs = 0, backoffMs = 0 } = desired
  const headers = Object.fromEntries([...desired.headers].flatMap(([header, value]) => (value === null ? [] : [[header, value]])))
  return { name, topic, url, filter: [...filter], headers, concurrency, attemptsMax, timeoutMs, backoffMs }
}

function visibleDifferences(current: PushSubscription | undefined, desired: DesiredWebhook): PlannedChange['fields'] {
  const duration = (ms: number | undefined): string | undefined => (ms === undefined ? undefined : formatDuration(ms))
  const [from, to] = [URL.parse(current?.url ?? ''), new URL(desired.url)]
  const url = { field: 'url', ...(from && { from: `${from.origin}/...` }), to: `${to.origin}/...` }
  return [
    ...(from?.href === to.href ? [] : [url.from === url.to ? { field: 'url', to: `${url.to} (another path or query)` } : url]),
    ...filterDifference(current?.filter, desired.filter),
    ...difference('concurrency', current?.concurrency, desired.concurrency),
    ...difference('attempts', current?.attemptsMax, desired.attemptsMax),
    ...difference('timeout', duration(current?.timeoutMs), duration(desired.timeoutMs)),
    ...difference('backoff', duration(current?.backoffMs), duration(desired.backoffMs)),
  ]
}

/** With `mustCompare`, a missing permission is a problem, because the plan would otherwise omit a changed secret. */
async function validate(
  planner: Planner,
  desired: DesiredWebhook,
  mustCompare: boolean,
): Promise<ValidateSubscriptionResponse | undefined> {
  const { field, secret = '' } = desired
  try {
    return await planner.client.call('validateSubscription', { subscription: subscriptionOf(desired), secret }, planner.call)
  } catch (caught) {
    const error = TidemarkError.from(caught)
    if (mustCompare && isDenial(error.code)) return field.fail(`cannot compare the secret and the headers: ${error.message}`)
    const key = error.code === 'INVALID_REQUEST' ? FIELD_OF_ERROR.find(([pattern]) => pattern.test(error.message))?.[1] : undefined
    return planner.rejected(key === undefined ? field : field.get(key), error)
  }
}
