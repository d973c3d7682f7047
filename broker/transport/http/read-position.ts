/**
 * Determines the offsets at which a read over HTTP starts, and formats the cursor from which the next read continues. The cursor
 * `0:12,1:7@ID` means offset 12 of partition 0 and offset 7 of partition 1 of the topic with that id. A cursor is used as the `from`
 * parameter in a page's `next` URL, and as the id of a server-sent event.
 *
 * A cursor without an id, which is handwritten or from an earlier version, also selects the partitions that it lists.
 */
import { allNodesSupport } from '../../../controller/metadata/feature-levels.ts'
import type { TopicMetadata } from '../../../controller/metadata/image.ts'
import { TidemarkError } from '../../../protocol/errors.ts'
import { parseTime } from '../../../protocol/text/times.ts'
import type { RequestContext } from '../../access/request-context.ts'
import type { Broker } from '../../broker.ts'
import { invalidRequest } from '../../limits/request-checks.ts'
import { lookUpPositions } from '../../records/log-positions.ts'
import type { OffsetTarget } from '../../records/operations/logs.ts'
import type { Positions, ReadStart } from '../../records/topic-reader.ts'
import { describeTopics } from '../../topics/operations/topics.ts'
import { numberOf } from './query.ts'

/** The value of `partition` that selects every partition, including those that are added later. */
export const ALL_PARTITIONS = 'all'

const CURSOR = /^(?<offsets>\d{1,9}:\d{1,15}(?:,\d{1,9}:\d{1,15})*)(?:@(?<topicId>[\w-]{22}))?$/

export interface PositionQuery {
  readonly partition: string | undefined
  readonly from: string
  /** The `Last-Event-ID` header of a reconnecting stream. It replaces the offsets of `from`. */
  readonly lastEventId: string | undefined
  readonly isUncommitted: boolean
}

export interface ReadPosition extends ReadStart {
  readonly formatCursor: (positions: Positions) => string
}

interface Cursor {
  readonly positions: Positions
  readonly topicId: string | undefined
}

export async function resolveStart(context: RequestContext, broker: Broker, name: string, query: PositionQuery): Promise<ReadPosition> {
  const from = query.lastEventId || query.from
  const [cursor, given] = [parseCursor(from), parseCursor(query.from)]
  const isAll = query.partition === ALL_PARTITIONS
  const named = isAll ? undefined : query.partition?.split(',').map((one) => numberOf(one, 'partition', 0, 1e9) ?? 0)
  const requested = (cursor?.topicId === undefined ? undefined : named) ?? (cursor === undefined ? named : [...cursor.positions.keys()])
  const topic = await topicWith(context, broker, name, requested ?? [], cursor?.topicId)
  const isSubset = given !== undefined && given.topicId === undefined && given.positions.size < topic.partitions.length
  const followsGrowth = isAll || (named === undefined && !isSubset)
  const { isUncommitted } = query
  const partitions = [...new Set(requested ?? topic.partitions.keys())]
  const positions =
    cursor === undefined
      ? await positionsAt(context, broker, name, partitions, { from, isUncommitted })
      : new Map(partitions.map((partition) => [partition, cursor.positions.get(partition) ?? 0]))
  // The next request may reach any node.
  const suffix = allNodesSupport(broker.view.image, 'cursor-topic-ids') ? `@${topic.topicId}` : ''
  const formatCursor = (next: Positions): string => {
    let text = ''
    for (const [partition, offset] of next) text += `${text && ','}${partition}:${offset}`
    return text + suffix
  }
  return { topic, positions, followsGrowth, isUncommitted, formatCursor }
}

function parseCursor(text: string): Cursor | undefined {
  const { offsets, topicId } = CURSOR.exec(text)?.groups ?? {}
  if (offsets === undefined) return undefined
  return { positions: new Map(offsets.split(',').map((position) => position.split(':').map(Number) as [number, number])), topicId }
}

/** Returns the metadata of the topic. Rejects if the topic or any of `partitions` does not exist, or if the topic does not have `topicId`. */
async function topicWith(
  context: RequestContext,
  broker: Broker,
  name: string,
  partitions: readonly number[],
  topicId: string | undefined,
): Promise<TopicMetadata> {
  const isMissingIn = (topic: TopicMetadata | undefined) => (partition: number) => topic?.partitions[partition] === undefined
  // A mirror's copy has the offsets of its source.
  const isOther = (topic: TopicMetadata | undefined) =>
    topicId !== undefined && topicId !== topic?.topicId && topicId !== topic?.mirror?.sourceTopicId
  const known = broker.view.image.topics.get(name)
  // If the cursor does not fit, request current metadata: it may come from a node that has newer metadata.
  const current = isOther(known) || partitions.some(isMissingIn(known))
  const request = { topics: [name], create: [], all: false, current, maxWaitMs: 0, afterVersion: 0 }
  const [described] = (await describeTopics(context, broker, request)).topics
  if (described?.topic === undefined) throw described?.error ?? new TidemarkError('UNKNOWN_TOPIC')
  const { topic } = described
  if (isOther(topic))
    throw new TidemarkError(
      'UNKNOWN_TOPIC',
      `the cursor is from another topic, or ${name} was deleted and created again: read with from=earliest`,
    )
  const missing = partitions.find(isMissingIn(topic))
  if (missing === undefined) return topic
  throw new TidemarkError('UNKNOWN_PARTITION', `${name} has no partition ${missing}, only 0 to ${topic.partitions.length - 1}`)
}

async function positionsAt(
  context: RequestContext,
  broker: Broker,
  topic: string,
  partitions: readonly number[],
  { from, isUncommitted }: Pick<PositionQuery, 'from' | 'isUncommitted'>,
): Promise<Positions> {
  const offset = numberOf(/^\d+$/.test(from) ? from : undefined, 'from', 0, Number.MAX_SAFE_INTEGER)
  if (offset !== undefined) return new Map(partitions.map((partition) => [partition, offset]))
  const target = targetOf(from, broker.time.now())
  const positions = new Map<number, number>()
  // A retry looks up only the partitions that have no offset yet. Looking up `latest` again would skip the records that were written
  // meanwhile.
  await broker.router.retry(context, broker.router.failoverMs, async () => {
    const open = partitions
      .filter((partition) => !positions.has(partition))
      .map((partition) => ({ topic, partition, target, isUncommitted }))
    const found = await lookUpPositions(broker, open)
    for (const [at, { partition }] of open.entries()) {
      const position = found[at]
      if (position === undefined || TidemarkError.is(position)) continue
      positions.set(partition, position.found?.offset ?? (isUncommitted ? position.highWatermark : position.stableOffset))
    }
    const error = found.find((position) => TidemarkError.is(position))
    if (error !== undefined) throw error
  })
  return new Map(partitions.map((partition) => [partition, positions.get(partition) as number]))
}

function targetOf(from: string, nowMs: number): OffsetTarget {
  if (from === 'earliest' || from === 'start') return { kind: 'earliest' }
  if (from === 'latest' || from === 'end') return { kind: 'latest' }
  try {
    return { kind: 'timestamp', timestampMs: parseTime(from.replace(/^@/, ''), nowMs) }
  } catch (error) {
    throw invalidRequest(`from: ${(error as Error).message}; from also accepts earliest, latest, an offset, or the cursor in \`next\``)
  }
}
