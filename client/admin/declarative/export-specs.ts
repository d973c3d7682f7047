/** Converts the descriptions of resources to their form in a configuration. Settings that have their default value are left out. */
import { isUtf8 } from 'node:buffer'
import type { TopicDescription } from '../../../protocol/gen/tidemark/v1/cluster.ts'
import type { Schedule } from '../../../protocol/gen/tidemark/v1/schedules.ts'
import { fromRecordMessage } from '../../../protocol/records/record-message.ts'
import { settingAmbiguity } from '../../../protocol/settings/setting-spellings.ts'
import { safePeriod } from '../../../protocol/settings/topic-config.ts'
import { formatDuration, formatSize } from '../../../protocol/text/units.ts'
import { WEBHOOK_DEFAULTS } from '../../../protocol/settings/webhook-defaults.ts'
import type { Rule } from '../acl-admin.ts'
import type { QuotaDescription } from '../quota-admin.ts'
import type { RouteDescription } from '../route-admin.ts'
import type { PushDescription } from '../webhook-admin.ts'
import type { ExportedWebhook } from './export-types.ts'
import type { Setting } from './topic-state.ts'
import type { AclSpec, QuotaSpec, RouteSpec, ScheduleSpec, TopicSpec } from './types.ts'

export function topicSpec({ partitions, replicas, hasDefaultReplicas }: TopicDescription, settings: readonly Setting[]): TopicSpec {
  // A topic that stores no partitioner has another one than a new topic would get.
  const own = settings.filter(({ key, source }) => source === 'topic' || key === 'partitioner').sort((a, b) => (a.key < b.key ? -1 : 1))
  const typed = (text: string): unknown => (/^(true|false|-?[1-9]\d{0,14}|0)$/.test(text) ? JSON.parse(text) : text)
  // Another cluster would refuse a stored `6M`, so export what it means here.
  const valueOf = ({ key, value }: Setting): unknown =>
    settingAmbiguity(key, value) === undefined ? typed(value) : safePeriod(key, value).toLowerCase()
  // A replication factor that nobody has chosen would become a choice in the file, and would conflict with it once it is raised.
  const counts = { partitions: partitions.length, ...(!hasDefaultReplicas && { replicas }) }
  return { ...counts, ...Object.fromEntries(own.map((setting) => [setting.key, valueOf(setting)])) }
}

export function aclSpec({ host = '*', denied, ...rule }: Rule): AclSpec {
  return { ...rule, ...(host !== '*' && { host }), ...(denied === true && { denied }) }
}

export function quotaSpec({ user, clientId, produceBytes, consumeBytes }: QuotaDescription): QuotaSpec {
  return {
    ...(user !== undefined && (user === '' ? { eachUser: true } : { user })),
    ...(clientId !== undefined && (clientId === '' ? { eachClient: true } : { clientId })),
    ...(produceBytes !== undefined && { produce: formatSize(produceBytes) }),
    ...(consumeBytes !== undefined && { consume: formatSize(consumeBytes) }),
  }
}

export function scheduleSpec({ cron, zone, topic, record, partition, paused }: Schedule): ScheduleSpec {
  const { key, value, headers } = fromRecordMessage(record)
  const isText = [key, value, ...headers.map(([, bytes]) => bytes)].every((bytes) => bytes === null || isUtf8(bytes))
  const text = (bytes: Buffer | null): string | null => bytes?.toString(isText ? 'utf8' : 'base64') ?? null
  const pairs = headers.map(([name, bytes]) => [name, text(bytes)] as const)
  const byName = Object.fromEntries(pairs)
  const isMapping = Object.keys(byName).length === pairs.length && pairs.every(([, one]) => one !== null)
  return {
    cron,
    ...(zone !== 'UTC' && { zone }),
    to: topic,
    ...(partition !== undefined && { partition }),
    ...(!isText && { encoding: 'base64' }),
    ...(key !== null && { key: text(key) }),
    value: text(value),
    ...(pairs.length > 0 && { headers: isMapping ? byName : pairs }),
    ...(paused && { paused }),
  }
}

/** `variables` holds the names of the environment variables that are in use, and receives the new one. */
export function newReference(name: string, variables: Set<string>): { env: string } {
  const stem = name.replaceAll(/\W/g, '_').toUpperCase()
  let env = stem
  for (let number = 2; variables.has(env); number++) env = `${stem}_${number}`
  variables.add(env)
  return { env }
}

export function webhookSpec(webhook: PushDescription, variables: Set<string>): ExportedWebhook {
  const { name, topic, filter, headers, concurrency, attempts, timeoutMs, backoffMs, paused } = webhook
  const reference = (purpose: string) => newReference(`WEBHOOK_${name}_${purpose}`, variables)
  return {
    topic,
    // Any part of a URL can be its secret, even the host name.
    url: reference('url'),
    ...(filter.length > 0 && { filter }),
    ...(headers.length > 0 && { headers: Object.fromEntries(headers.toSorted().map((header) => [header, reference(header)])) }),
    ...(concurrency !== WEBHOOK_DEFAULTS.concurrency && { concurrency }),
    ...(attempts !== WEBHOOK_DEFAULTS.attemptsMax && { attempts }),
    ...(timeoutMs !== WEBHOOK_DEFAULTS.timeoutMs && { timeout: formatDuration(timeoutMs) }),
    ...(backoffMs !== WEBHOOK_DEFAULTS.backoffMs && { backoff: formatDuration(backoffMs) }),
    ...(paused && { paused }),
  }
}

export function routeSpec({ from, to, filter, state }: RouteDescription): RouteSpec {
  return { from, to, ...(filter.length > 0 && { filter }), ...(state === 'paused' && { paused: true }) }
}
