/** Reads and plans the `quotas` section. */
import { fromErrorDetail } from '../../../protocol/grpc/error-wire.ts'
import { formatSize, parseSize } from '../../../protocol/text/units.ts'
import { QUOTA_KEYS, QuotaAdmin, type QuotaDescription, type QuotaSubject } from '../quota-admin.ts'
import { formatSubject } from '../quota-text.ts'
import type { Field } from './field.ts'
import { inRequests } from '../../transport/transport.ts'
import { BATCH_SIZE, difference, type Planner, type Stage } from './planner.ts'
import type { PlannedChange } from './types.ts'

export interface DesiredQuota {
  readonly field: Field
  readonly subject: QuotaSubject
  readonly produce: number | null | undefined
  readonly consume: number | null | undefined
}

const LIMITS = ['produce', 'consume'] as const

export function readQuotas(section: Field): DesiredQuota[] {
  const seen = new Set<string>()
  return section.items().flatMap((field) => {
    if (!field.required().hasFields(['user', 'eachUser', 'clientId', 'eachClient', ...LIMITS], { client: 'clientId' })) return []
    const before = field.problems.length
    const subject = { user: nameOf(field, 'user', 'eachUser'), clientId: nameOf(field, 'clientId', 'eachClient') }
    const isValid = field.problems.length === before
    const [produce, consume] = LIMITS.map((limit) => limitOf(field.get(limit)))
    if (!LIMITS.some((limit) => field.get(limit).isSet)) field.fail('a quota needs produce, consume or both')
    if (!isValid) return []
    if ((subject.user ?? subject.clientId) === undefined) return field.fail('a quota needs user, eachUser, clientId or eachClient') ?? []
    if (seen.has(keyOf(subject))) return field.fail(`the quota of ${formatSubject(subject)} is listed twice`) ?? []
    seen.add(keyOf(subject))
    return [{ field, subject, produce, consume }]
  })
}

function nameOf(quota: Field, key: string, defaultKey: string): string | undefined {
  const name = quota.get(key).text()
  if (name === '') return quota.get(key).fail(`the name is empty; for the default quota, write ${defaultKey}: true`)
  if (quota.get(defaultKey).boolean() !== true) return name
  return name === undefined ? '' : quota.get(defaultKey).fail(`${defaultKey} cannot be combined with ${key}`)
}

function limitOf(field: Field): number | null | undefined {
  if (field.value === null || field.value === 'none') return null
  const text = field.scalar()
  const bytes = text === undefined ? undefined : field.attempt(() => parseSize(text.replace(/\/s$/, ''), 'the limit'))
  return bytes === 0 ? field.fail('the limit must be at least 1 byte per second; null removes it') : bytes
}

function keyOf({ user, clientId }: QuotaSubject): string {
  return JSON.stringify([user ?? null, clientId ?? null])
}

export async function planQuotas(
  planner: Planner,
  section: Field,
  listed: readonly DesiredQuota[],
  users: ReadonlySet<string>,
): Promise<Stage[]> {
  if (listed.length + users.size === 0) return []
  const { client, call } = planner
  const admin = new QuotaAdmin(client)
  const stored = await (listed.length > 0 ? admin.list(call) : planner.listExtras(section, admin.list(call)))
  const current = new Map(stored.map((quota) => [keyOf(quota), quota]))
  const changed = withPruned(planner, section, listed, stored, users).flatMap((quota) => {
    const { subject } = quota
    const existing = current.get(keyOf(subject))
    const fields = LIMITS.flatMap((limit) =>
      quota[limit] === undefined ? [] : difference(limit, rate(existing?.[`${limit}Bytes`]), rate(quota[limit])),
    )
    const warnings = warningsOf(subject)
    const change: PlannedChange = { action: existing ? 'update' : 'create', kind: 'quota', name: formatSubject(subject), fields, warnings }
    return fields.length === 0 ? [] : [{ quota, change }]
  })
  const quotas = changed.map(({ quota }) => quota)
  for (const batch of inRequests(quotas, BATCH_SIZE)) await validate(planner, batch)
  return [
    changed.map(({ quota, change }) => ({
      changes: [change],
      run: () => admin.set(quota.subject, { produce: quota.produce, consume: quota.consume }, call),
    })),
  ]
}

function rate(bytes: number | null | undefined): string {
  return typeof bytes === 'number' ? `${formatSize(bytes)}/s` : 'unlimited'
}

/** Reports the limits that the configuration omits, of the quotas and the users that it names. Returns the quotas with those to remove. */
function withPruned(
  planner: Planner,
  section: Field,
  listed: readonly DesiredQuota[],
  stored: readonly QuotaDescription[],
  users: ReadonlySet<string>,
): DesiredQuota[] {
  const desired = new Map(listed.map((quota) => [keyOf(quota.subject), quota]))
  const kept = section.isSet ? undefined : 'the configuration has no quotas section'
  for (const existing of stored) {
    const { user, clientId } = existing
    const key = keyOf(existing)
    if (!desired.has(key) && (user === undefined || !users.has(user))) continue
    const quota = { field: section, subject: { user, clientId }, produce: undefined, consume: undefined, ...desired.get(key) }
    for (const limit of LIMITS) {
      const bytes = existing[`${limit}Bytes`]
      if (quota[limit] !== undefined || bytes === undefined) continue
      if (planner.prunes({ kind: 'quota', name: formatSubject(quota.subject), field: limit, value: rate(bytes) }, kept)) quota[limit] = null
    }
    desired.set(key, quota)
  }
  return [...desired.values()]
}

function warningsOf({ clientId = '' }: QuotaSubject): string[] {
  return clientId.endsWith('*') ? ['* is not a wildcard in a quota; for a default quota, use eachClient'] : []
}

async function validate(planner: Planner, batch: readonly DesiredQuota[]): Promise<void> {
  const quotas = batch.map((quota) => ({
    ...quota.subject,
    set: Object.fromEntries(LIMITS.flatMap((limit) => (typeof quota[limit] === 'number' ? [[QUOTA_KEYS[limit], quota[limit]]] : []))),
    reset: [],
  }))
  const response = await planner.client
    .call('alterQuotas', { quotas, validateOnly: true }, planner.call)
    .catch((error: unknown) => planner.rejected((batch[0] as DesiredQuota).field, error))
  for (const [at, { field }] of batch.entries()) {
    const error = response?.quotas[at]?.error
    if (error !== undefined) planner.rejected(field, fromErrorDetail(error))
  }
}
