/** Dead letters: the names and settings of dead-letter topics, and the headers of their records. */
import type { HeaderEntry } from '../records/batch-builder.ts'
import type { RecordView } from '../records/batch-reader.ts'
import { companionSources, companionTopics } from './companion-topics.ts'
import { TidemarkError } from '../errors.ts'
import { DEFAULT_TOPIC_CONFIG, parseTopicConfig, safePeriod } from '../settings/topic-config.ts'

/** The headers of a dead letter. All values are text. */
export const DEAD_HEADERS = {
  topic: 'tidemark-dead-topic',
  partition: 'tidemark-dead-partition',
  offset: 'tidemark-dead-offset',
  /** On a redriven record, the only group that processes it. */
  group: 'tidemark-dead-group',
  /** Delivery attempts. */
  attempts: 'tidemark-dead-attempts',
  reason: 'tidemark-dead-reason',
  /** The timestamp of the original record, in milliseconds since 1970. */
  timestamp: 'tidemark-dead-timestamp',
  /** How often the record was dead-lettered, including before a redrive. */
  count: 'tidemark-dead-count',
  /** `partition-offset` of the record when it was first dead-lettered. It identifies the record after a redrive. */
  first: 'tidemark-dead-first',
  /** Set only in dead letters that a node wrote. Distinguishes the source topic from a recreated topic with the same name. */
  topicId: 'tidemark-dead-topic-id',
  stack: 'tidemark-dead-stack',
} as const

const DEAD_HEADER_NAMES: ReadonlySet<string> = new Set(Object.values(DEAD_HEADERS))

/** The dead-letter headers that remain on a redriven record. */
export const KEPT_HEADERS: readonly string[] = [DEAD_HEADERS.count, DEAD_HEADERS.first, DEAD_HEADERS.group]

/** The reasons why a redrive or drop can skip a dead letter. */
export const SKIP_REASONS = [
  'exhausted',
  'superseded',
  'unverifiable',
  'no-key',
  'no-schema',
  'too-large',
  'no-partition',
  'leased',
] as const
export type SkipReason = (typeof SKIP_REASONS)[number]

/** The maximum partition count of a dead-letter topic. Dead letters should be rare, so few partitions are needed. */
const PARTITIONS_MAX = 12

/** Returns `<topic>.<group>.dead`, or a name with a hash if that is not a valid topic name. */
export function deadLetterTopic(topic: string, group: string): string {
  return companionTopics(topic, group, 'dead')[0]
}

/** The candidate dead-letter topics of a queue. New dead letters go to the first one that exists. */
export function deadLetterTopics(topic: string, group: string): string[] {
  return companionTopics(topic, group, 'dead')
}

/** The possible source topics of the dead-letter topic `name`. Empty if `name` is not a dead-letter topic name. */
export function deadLetterSources(name: string): string[] {
  return companionSources(name, ['dead'])
}

export interface SourceTopic {
  readonly partitions: readonly { readonly replicas: readonly number[] }[]
  /** The settings that differ from the defaults. */
  readonly configs: Readonly<Record<string, string>>
}

/**
 * The creation options for the dead-letter topic of `source`. It inherits only settings that improve durability: `min.insync.replicas`, and
 * a `retention.ms` above the default. Others, such as `retention.bytes` or `durability`, could make it lose or reject records.
 */
export function deadLetterTopicOptions(source: SourceTopic): { partitions: number; replicas: number; configs: Record<string, string> } {
  const { 'min.insync.replicas': minInsync } = source.configs
  const replicas = source.partitions[0]?.replicas.length ?? 1
  // Allow large messages, because a decompressed record may be larger than the compressed batch that contained it.
  const configs: Record<string, string> = { 'max.message.bytes': '64MiB', ...longerRetention(source.configs) }
  if (minInsync !== undefined) configs['min.insync.replicas'] = String(Math.min(Number(minInsync), replicas))
  return { partitions: Math.min(PARTITIONS_MAX, source.partitions.length), replicas, configs }
}

/**
 * Selects the cluster-wide defaults that apply to a dead-letter topic: `min.insync.replicas`, and a `retention.ms` above the built-in
 * default.
 */
export function deadLetterDefaults(defaults: Readonly<Record<string, string>>): Record<string, string> {
  const { 'min.insync.replicas': minInsync } = defaults
  return { ...longerRetention(defaults), ...(minInsync !== undefined && { 'min.insync.replicas': minInsync }) }
}

/** The `retention.ms` of `configs`, if it exceeds the built-in default. */
function longerRetention({ 'retention.ms': text }: Readonly<Record<string, string>>): Record<string, string> {
  if (text === undefined) return {}
  const retention = { 'retention.ms': safePeriod('retention.ms', text) }
  return parseTopicConfig(retention).retentionMs > DEFAULT_TOPIC_CONFIG.retentionMs ? retention : {}
}

/**
 * Tries to create each of `names` in turn, skipping a name that collides with another topic. Resolves with the first name that was created
 * or already exists.
 */
export async function createDeadLetterTopic(names: readonly string[], create: (name: string) => Promise<unknown>): Promise<string> {
  let collision: unknown
  for (const name of names) {
    try {
      await create(name)
      return name
    } catch (error) {
      const { code } = TidemarkError.from(error)
      if (code === 'TOPIC_ALREADY_EXISTS') return name
      if (code !== 'INVALID_TOPIC_NAME') throw error
      collision = error
    }
  }
  throw collision
}

/** Whether a batch was not written because a setting of the topic, such as a size limit, forbids one of its records. */
export function isRecordRefusal({ code }: TidemarkError): boolean {
  return code === 'RECORD_TOO_LARGE' || code === 'INVALID_RECORD' || code === 'INVALID_TIMESTAMP'
}

type Headers = RecordView['headers']

/** The earlier redrives of a record. */
export interface RedriveHistory {
  /** `partition-offset` of the original record. Undefined if it is unknown or this is the original. */
  readonly first: string | undefined
  readonly redriven: number
}

export const NO_HISTORY: RedriveHistory = { first: undefined, redriven: 0 }

/** Returns the redrive history only for records that a node wrote. The headers of other records are not trusted. */
export function verifiedHistory({ headers, isFromNode }: Pick<RecordView, 'headers' | 'isFromNode'>): RedriveHistory {
  // A dead letter is also written by a node, but its headers describe a record in another topic, so it has no history of its own.
  return isFromNode === true && textOf(headers, 'topic') === undefined ? claimedHistory(headers) : NO_HISTORY
}

/**
 * The group for which a node has redriven the record. Undefined for any other record, including one that was redriven for all groups.
 * Compaction keeps the original of such a copy, because the other groups skip the copy.
 */
export function redrivenFor({ headers, isFromNode }: Pick<RecordView, 'headers' | 'isFromNode'>): string | undefined {
  return isFromNode === true && textOf(headers, 'topic') === undefined ? textOf(headers, 'group') : undefined
}

/** Whether `group` must skip the record, because it was redriven for another group. */
export function isForOtherGroup(record: Pick<RecordView, 'headers' | 'isFromNode'>, group: string): boolean {
  return record.isFromNode === true && (redrivenFor(record) ?? group) !== group
}

/** Reads the redrive history from a record's headers without verification. A producer may have copied or forged them. */
export function claimedHistory(headers: Headers): RedriveHistory {
  return { first: textOf(headers, 'first'), redriven: countOf(headers, 'count') }
}

export interface DeadLetterCause {
  readonly topic: string
  readonly topicId?: string
  readonly partition: number
  readonly offset: number
  readonly group: string
  readonly attempts: number
  readonly reason: string
  readonly stack?: string | undefined
  readonly timestampMs: number
}

/** Builds the headers of a dead letter: the record's application headers plus new dead-letter headers. */
export function deadHeaders(
  headers: Headers,
  { timestampMs, ...cause }: DeadLetterCause,
  { first, redriven }: RedriveHistory,
): HeaderEntry[] {
  const values = { ...cause, timestamp: timestampMs, count: redriven + 1, first: first ?? `${cause.partition}-${cause.offset}` }
  const all = applicationHeaders(headers)
  for (const [field, name] of Object.entries(DEAD_HEADERS)) {
    const value = values[field as keyof typeof DEAD_HEADERS]
    if (value !== undefined) all.push([name, Buffer.from(String(value))])
  }
  return all
}

/** The headers with which a dead letter is redriven. The history is that of the record before this redrive. See `redrivenFor`. */
export function redrivenHeaders(headers: Headers, { first, redriven }: RedriveHistory, group: string | undefined): HeaderEntry[] {
  const all = applicationHeaders(headers)
  all.push([DEAD_HEADERS.count, Buffer.from(String(redriven + 1))])
  if (first !== undefined) all.push([DEAD_HEADERS.first, Buffer.from(first)])
  if (group !== undefined) all.push([DEAD_HEADERS.group, Buffer.from(group)])
  return all
}

/** All headers except the dead-letter headers. */
export function applicationHeaders(headers: Headers): HeaderEntry[] {
  return headers.filter(([name]) => !DEAD_HEADER_NAMES.has(name))
}

/** The origin of a dead letter according to its headers. Unverified unless a node wrote the record. */
export interface DeadLetterOrigin {
  readonly topic: string
  readonly topicId: string | undefined
  readonly partition: number
  readonly offset: number
  readonly group: string
  readonly attempts: number
  readonly reason: string
  /** The history of the record before this failure. */
  readonly history: RedriveHistory
}

/** Reads the origin of a dead letter from its headers. Returns undefined if the record is not a dead letter. */
export function originOf(headers: Headers): DeadLetterOrigin | undefined {
  const [topic, group] = [textOf(headers, 'topic'), textOf(headers, 'group')]
  const [partition, offset] = [numberOf(headers, 'partition', INT31_MAX), numberOf(headers, 'offset', Number.MAX_SAFE_INTEGER)]
  if (topic === undefined || group === undefined || partition === undefined || offset === undefined) return undefined
  return {
    topic,
    topicId: textOf(headers, 'topicId'),
    partition,
    offset,
    group,
    attempts: countOf(headers, 'attempts'),
    reason: textOf(headers, 'reason') ?? '',
    history: { first: textOf(headers, 'first'), redriven: Math.max(0, countOf(headers, 'count') - 1) },
  }
}

const INT31_MAX = 2 ** 31 - 1

function textOf(headers: Headers, field: keyof typeof DEAD_HEADERS): string | undefined {
  const wanted = DEAD_HEADERS[field]
  return headers.find(([name]) => name === wanted)?.[1]?.toString()
}

function numberOf(headers: Headers, field: keyof typeof DEAD_HEADERS, max: number): number | undefined {
  const text = textOf(headers, field) ?? ''
  return /^\d{1,16}$/.test(text) && Number(text) <= max ? Number(text) : undefined
}

function countOf(headers: Headers, field: 'attempts' | 'count'): number {
  return numberOf(headers, field, INT31_MAX) ?? 0
}
