/** Estimates the records that new settings of a topic delete. */
import type { TopicMetadata } from '../../controller/metadata/image.ts'
import { isCompacted, isRetentionLimited, type TopicConfig } from '../../protocol/settings/topic-config.ts'
import { formatDuration, formatSize } from '../../protocol/text/units.ts'
import type { RequestContext } from '../access/request-context.ts'
import { describeLogs } from '../records/operations/logs.ts'
import { type Router, THIS_NODE } from '../records/router.ts'
import { counted, type Effect, undetermined } from './preview.ts'
import { countBelow, type Positions, positionsOf, type Reader, type ReadersDeps, readersOf } from './readers.ts'

export type SettingsEffectsDeps = { readonly router: Router } & ReadersDeps

const TIMEOUT_MS = 2000

/** The records below `ends` in each partition. Without `ends`, all records. */
interface Range {
  readonly positions: Positions
  readonly ends?: readonly number[]
}

/** A setting that removes more than before. */
interface Limit {
  readonly title: string
  readonly find: () => Promise<Range>
  /** Completes the sentence for a number of records. */
  readonly describe: (records: string) => string
  /** Whether it waits for queues, webhooks and routes. */
  readonly isHeld: boolean
}

export async function settingsEffects(
  context: RequestContext,
  broker: SettingsEffectsDeps,
  topic: TopicMetadata,
  after: TopicConfig,
): Promise<Effect[]> {
  const limits = stricterLimits(context, broker, topic, after)
  const others = otherEffects(topic, after)
  if (limits.length === 0) return others
  if (!context.access.allows('describe', 'topic', topic.name))
    return [...limits.map(({ title }) => undetermined(`what ${title} deletes`, 'you may not describe the topic')), ...others]
  const { readers, gaps } = await readersOf(context, broker, topic)
  const effects = (await Promise.all(limits.map((limit) => effectsOf(limit, readers)))).flat()
  return [...effects, ...others, ...(effects.some(({ loss }) => loss !== undefined) ? gaps : [])]
}

async function effectsOf({ title, find, describe, isHeld }: Limit, readers: readonly Reader[]): Promise<Effect[]> {
  const { positions, ends } = await find()
  const records = countBelow(positions, ends)
  if (records === 0) return [{ text: `With ${title}, no record is affected at the moment.` }]
  if (Number.isNaN(records)) return [undetermined(`what ${title} deletes`, 'a partition leader is not responding')]
  const unread = readers.flatMap((reader): Effect[] => {
    const { kind, name } = reader
    const count = countBelow(positions, ends, reader)
    if (count === 0) return []
    if (isHeld && kind !== 'consumer group')
      return [{ text: `Of these, ${counted(count, 'record')} will be kept until the ${kind} ${name} is done.` }]
    return [{ text: `Of these, the ${kind} ${name} has ${counted(count, 'unread record')}.`, loss: `${title} ${kind} ${name}` }]
  })
  return [{ text: `With ${title}, ${describe(counted(records, 'record'))}.`, loss: title }, ...unread]
}

function stricterLimits(context: RequestContext, broker: SettingsEffectsDeps, topic: TopicMetadata, after: TopicConfig): Limit[] {
  const before = topic.config
  const releasesHold = (before.holdsUnfinished && !after.holdsUnfinished) || (before.hasStrictHold && !after.hasStrictHold)
  const isStricter = (field: 'retentionMs' | 'retentionBytes'): boolean =>
    isRetentionLimited(after) &&
    Number.isFinite(after[field]) &&
    (after[field] < before[field] || !isRetentionLimited(before) || releasesHold)
  const limits: Limit[] = []
  if (isStricter('retentionMs'))
    limits.push({
      title: `retention.ms=${formatDuration(after.retentionMs)}`,
      find: () => olderThan(broker, topic, after.retentionMs),
      describe: (records) => `up to ${records} will be deleted`,
      isHeld: after.holdsUnfinished,
    })
  if (isStricter('retentionBytes'))
    limits.push({
      title: `retention.bytes=${formatSize(after.retentionBytes)}`,
      find: () => beyondSize(context, broker, topic, after.retentionBytes),
      describe: (records) => `an estimated ${records} will be deleted, a segment at a time`,
      isHeld: after.hasStrictHold,
    })
  if (isCompacted(after) && !isCompacted(before))
    limits.push({
      title: 'compaction',
      find: async () => ({ positions: await positionsOf(broker, topic, { kind: 'latest' }) }),
      describe: (records) => `up to ${records} will be deleted: those whose key has a newer record, which were not counted`,
      isHeld: false,
    })
  if (after.jobRetentionMs < before.jobRetentionMs)
    limits.push({
      title: `jobs.retention.ms=${formatDuration(after.jobRetentionMs)}`,
      find: () => olderThan(broker, topic, after.jobRetentionMs),
      describe: (records) => `the queues will drop the unfinished jobs among ${records}`,
      isHeld: false,
    })
  return limits
}

function otherEffects({ config: before, archives }: TopicMetadata, after: TopicConfig): Effect[] {
  const effects: Effect[] = []
  const dropsArchive = ({ isArchived, deletesArchiveOnDisable }: TopicConfig): boolean => !isArchived && deletesArchiveOnDisable
  if (dropsArchive(after) && !dropsArchive(before) && (archives?.size ?? 0) > 0)
    effects.push({ text: 'The records that are only in the archive will be deleted.', loss: 'archive' })
  if (isCompacted(after) && !isCompacted(before)) effects.push({ text: 'New records without a key will be refused.' })
  return effects
}

async function olderThan(broker: SettingsEffectsDeps, topic: TopicMetadata, ageMs: number): Promise<Range> {
  const timestampMs = Math.max(0, Math.ceil(broker.time.atMost() - ageMs))
  const positions = await positionsOf(broker, topic, { kind: 'timestamp', timestampMs })
  return { positions, ends: positions.map((position) => position?.found?.offset ?? position?.highWatermark ?? 0) }
}

/** Assumes records of equal size. A leader reports only its local size, so all records of a tiered partition count. */
async function beyondSize(context: RequestContext, broker: SettingsEffectsDeps, topic: TopicMetadata, bytes: number): Promise<Range> {
  const [all, local, sizes] = await Promise.all([
    positionsOf(broker, topic, { kind: 'latest' }),
    positionsOf(broker, topic, { kind: 'earliest', isLocal: true }),
    sizesOf(context, broker, topic),
  ])
  const positions = all.map((position, partition) => (sizes.has(partition) && local[partition] ? position : undefined))
  const ends = positions.map((position, partition) => {
    const { logStartOffset = 0, highWatermark = 0 } = position ?? {}
    if ((local[partition]?.found?.offset ?? 0) > logStartOffset) return highWatermark
    const keptShare = Math.min(1, bytes / Math.max(1, sizes.get(partition) ?? 0))
    return highWatermark - Math.floor((highWatermark - logStartOffset) * keptShare)
  })
  return { positions, ends }
}

/** The size of each partition whose leader responds. */
async function sizesOf(context: RequestContext, broker: SettingsEffectsDeps, topic: TopicMetadata): Promise<ReadonlyMap<number, number>> {
  const { name, partitions } = topic
  const sizes = new Map<number, number>()
  const ask = async (nodeId: number): Promise<void> => {
    const logs = await broker.router.toNode<readonly { readonly partition: number; readonly sizeBytes: number }[]>(THIS_NODE, nodeId, {
      kind: 'read',
      timeoutMs: TIMEOUT_MS,
      local: () => describeLogs(context, broker, [name]),
      remote: async (node) => (await node.call('Log/DescribeLogs', { topics: [name] })).partitions,
    })
    for (const { partition, sizeBytes } of logs) if (partitions[partition]?.leader === nodeId) sizes.set(partition, sizeBytes)
  }
  await Promise.allSettled(Array.from(new Set(partitions.map(({ leader }) => leader)), ask))
  return sizes
}
