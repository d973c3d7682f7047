/** Finds the queues, webhooks, routes and consumer groups that read a topic, and how far they are. */
import type { TopicMetadata } from '../../controller/metadata/image.ts'
import { TidemarkError } from '../../protocol/errors.ts'
import { CONSUMER_OFFSETS_TOPIC } from '../../protocol/naming/internal-topics.ts'
import { countOffsets } from '../../protocol/records/offset-gaps.ts'
import { NODE_ACCESS } from '../access/access.ts'
import type { RequestContext } from '../access/request-context.ts'
import { committedProgress, type ProgressDeps } from '../backlogs/progress.ts'
import { listOnCoordinators, type TopicGroupsDeps } from '../groups/topic-groups.ts'
import { type DescribeQueuesDeps, describeQueues } from '../queues/operations/describe-queues.ts'
import type { LogPosition } from '../records/log-position.ts'
import { lookUpPositions } from '../records/log-positions.ts'
import type { OffsetTarget } from '../records/operations/logs.ts'
import { THIS_NODE } from '../records/router.ts'
import { type Effect, sum, undetermined } from './preview.ts'

export type ReadersDeps = DescribeQueuesDeps & ProgressDeps & TopicGroupsDeps

/** One entry per partition. Undefined if its leader has not responded. */
export type Positions = readonly (LogPosition | undefined)[]

export interface Reader {
  readonly kind: 'queue' | 'webhook' | 'route' | 'consumer group'
  readonly name: string
  /** The first offset that it still needs, by partition. It needs all of a partition that has no entry. */
  readonly offsets: ReadonlyMap<number, number>
  /** The unfinished jobs of a queue or webhook, or NaN if they could not be counted. Undefined for a reader without queue state. */
  readonly jobs?: number
}

export interface Readers {
  readonly readers: readonly Reader[]
  /** Says which readers may be missing. */
  readonly gaps: readonly Effect[]
}

/** Bounds the concurrent requests to the group coordinators. */
const GROUPS_AT_ONCE = 50
const LOADING_WAIT_MS = 2000

/** Returns only the readers that the caller may describe. A failed lookup becomes a gap. */
export async function readersOf(context: RequestContext, broker: ReadersDeps, topic: TopicMetadata): Promise<Readers> {
  const gaps: Effect[] = []
  const orGap = (subject: string, lookup: Promise<Reader[]>): Promise<Reader[]> =>
    lookup.catch((error: unknown) => {
      gaps.push(undetermined(subject, TidemarkError.from(error).code))
      return []
    })
  const [queues, groups] = await Promise.all([
    orGap('the queues', queuesOf(context, broker, topic)),
    orGap('the consumer groups', groupsOf(broker, topic)),
  ])
  const { pushes, routes } = broker.view.image
  const unstarted = (kind: Reader['kind'], name: string): Reader[] =>
    [...queues, ...groups].some((reader) => reader.kind === kind && reader.name === name) ? [] : [{ kind, name, offsets: new Map() }]
  const all = [
    ...queues,
    ...pushes.values().flatMap(({ name, topic: source }) => (source === topic.name ? unstarted('webhook', name) : [])),
    ...routes.values().flatMap(({ name, source }) => (source === topic.name ? unstarted('route', name) : [])),
    ...groups,
  ]
  const mayDescribe = (name: string): boolean => context.access.allows('describe', 'group', name)
  const readers = all.filter(({ name }) => mayDescribe(name))
  // Only a wildcard ACL matches `*`. Without one, the remark does not reveal whether there are other readers.
  if (readers.length < all.length || !mayDescribe('*'))
    gaps.push({ text: 'Queues, webhooks, routes and consumer groups that you may not describe are not listed.' })
  return { readers, gaps }
}

async function queuesOf(context: RequestContext, broker: ReadersDeps, { name: topic }: TopicMetadata): Promise<Reader[]> {
  const described = await describeQueues({ ...context, access: NODE_ACCESS }, broker, { topic, group: '' })
  return Array.from(
    Map.groupBy(described, ({ group }) => group),
    ([name, partitions]) => ({
      kind: broker.view.image.pushes.get(name)?.topic === topic ? 'webhook' : 'queue',
      name,
      offsets: new Map(partitions.map(({ partition, startOffset }) => [partition, startOffset])),
      jobs: sum(partitions.map(({ error, ready, delayed, leased, dead }) => (error ? Number.NaN : ready + delayed + leased + dead))),
    }),
  )
}

async function groupsOf(broker: ReadersDeps, { name: topic, topicId }: TopicMetadata): Promise<Reader[]> {
  if (!broker.view.image.topics.has(CONSUMER_OFFSETS_TOPIC)) return []
  const lists = await broker.router.retry(THIS_NODE, LOADING_WAIT_MS, async () => {
    const found = await listOnCoordinators(broker)
    if (found.every(({ loadingPartitions }) => loadingPartitions.length === 0)) return found
    throw new TidemarkError('COORDINATOR_NOT_AVAILABLE', 'a group coordinator is loading', { retryAfterMs: 50 })
  })
  const names = new Set(lists.flatMap(({ groups }) => groups.flatMap(({ group, topics }) => (topics.includes(topic) ? [group] : []))))
  const readerOf = async (name: string): Promise<Reader> => {
    const progress = await committedProgress(broker, name, topicId)
    const offsets = new Map(progress.entries().map(([partition, { nextOffset }]) => [partition, nextOffset]))
    return { kind: broker.view.image.routes.has(name) ? 'route' : 'consumer group', name, offsets }
  }
  const sorted = [...names].sort()
  const readers: Reader[] = []
  while (sorted.length > 0) readers.push(...(await Promise.all(sorted.splice(0, GROUPS_AT_ONCE).map(readerOf))))
  return readers
}

export async function positionsOf(broker: ReadersDeps, { name, partitions }: TopicMetadata, target: OffsetTarget): Promise<Positions> {
  const queries = partitions.map((_, partition) => ({ topic: name, partition, target, isUncommitted: true }))
  return (await lookUpPositions(broker, queries)).map((position) => (TidemarkError.is(position) ? undefined : position))
}

/** Counts the offsets below `ends`, or those of them that `reader` still needs. NaN if a position is unknown. */
export function countBelow(positions: Positions, ends: readonly number[] | undefined, reader?: Reader): number {
  return sum(
    positions.map((position, partition) => {
      if (position === undefined) return Number.NaN
      const from = Math.max(position.logStartOffset, reader?.offsets.get(partition) ?? 0)
      return countOffsets(position.gaps, from, Math.max(from, ends?.[partition] ?? position.highWatermark))
    }),
  )
}
