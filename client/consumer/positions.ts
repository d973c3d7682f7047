/** Resolves start and end positions (`earliest`, `latest`, a timestamp and so on) to offsets. */
import { TidemarkError } from '../../protocol/errors.ts'
import { type ListOffsetsPartition, OffsetPosition, type PartitionOffset } from '../../protocol/gen/tidemark/v1/log.ts'
import type { TopicPartition } from '../../protocol/naming/ids.ts'
import { countOffsets, stepBack } from '../../protocol/records/offset-gaps.ts'
import { parseTime } from '../../protocol/text/times.ts'
import { leaderAddress, leaderEpochPlusOne } from '../topic-metadata.ts'
import type { ClusterClient, TopicInfo } from '../cluster-client.ts'
import { partitionError } from '../leader-calls.ts'
import { inRequests } from '../transport/transport.ts'
import { untilAborted, withRetries } from '../../protocol/retry.ts'
import type { ConsumerOptions, EndPosition, OffsetLike, PositionLike, StartPosition } from '../types.ts'
import { argumentError, isObject, showNumber } from '../arguments.ts'

/** A partition in an offset lookup. */
export interface LookupPartition extends TopicPartition {
  /** Includes the records of open and aborted transactions. */
  readonly uncommitted?: boolean | undefined
  /** Fails without the permission to read the topic. */
  readonly forRead?: boolean
  /** Replaces the lookup's target for this partition. */
  readonly target?: Target
}

/** The offset range to read from a partition. */
export interface PartitionRange extends TopicPartition {
  readonly start: number
  /** The offset at which reading stops (exclusive). Infinity if there is no end position. */
  readonly end: number
}

/**
 * Resolves the consumer options to a start and an end offset for each selected partition. Throws `UNKNOWN_TOPIC` or `UNKNOWN_PARTITION` if
 * a topic or partition does not exist, and rethrows errors from the leaders.
 */
export async function planReading(client: ClusterClient, topics: Iterable<string>, options: ConsumerOptions): Promise<PartitionRange[]> {
  const { signal, start, end } = options
  const chosen = options.partitions && [...new Set(options.partitions)]
  const selected: LookupPartition[] = []
  // Refresh the metadata, because the cache may be missing recently added partitions.
  const infos = await Promise.all([...topics].map((topic) => untilAborted(client.refresh(topic, true), signal)))
  for (const info of infos) {
    const topic = info.name
    const numbers = chosen ?? info.partitions.map((_, partition) => partition)
    const missing = numbers.find((partition) => info.partitions[partition] === undefined)
    if (missing !== undefined)
      throw new TidemarkError('UNKNOWN_PARTITION', `topic ${topic} has no partition ${missing}; it has ${info.partitions.length}`)
    selected.push(...numbers.map((partition) => ({ topic, partition, uncommitted: options.uncommitted || undefined })))
  }
  const starts = await startOffsets(client, selected, start, signal)
  const ends = await endOffsets(client, selected, end ?? 'never', signal)
  return selected.map(({ topic, partition }, index) => ({ topic, partition, start: starts[index] as number, end: ends[index] as number }))
}

async function endOffsets(
  client: ClusterClient,
  selected: readonly LookupPartition[],
  end: EndPosition,
  signal: AbortSignal | undefined,
): Promise<number[]> {
  if (end === 'never') return selected.map(() => Number.POSITIVE_INFINITY)
  if (end === 'now') {
    // An empty range is never fetched, so only this lookup can tell a consumer that it is denied.
    const lookups = selected.map((entry) => ({ ...entry, forRead: true }))
    return withDefaultZero(await listOffsets(client, lookups, LATEST, signal))
  }
  return selected.map(({ topic, partition }) => toReadOffset(end.offset(topic, partition)))
}

/** The offset at which to start each partition. */
export async function startOffsets(
  client: ClusterClient,
  partitions: readonly LookupPartition[],
  start: StartPosition,
  signal?: AbortSignal,
): Promise<number[]> {
  if (start === 'earliest') return withDefaultZero(await listOffsets(client, partitions, EARLIEST, signal))
  if (start === 'latest') return withDefaultZero(await listOffsets(client, partitions, LATEST, signal))
  if ('offset' in start) return partitions.map(({ topic, partition }) => toReadOffset(start.offset(topic, partition)))
  if ('last' in start) return startsOfLast(client, partitions, start.last, signal)
  const latest = withDefaultZero(await listOffsets(client, partitions, LATEST, signal))
  const found = await listOffsets(
    client,
    partitions,
    { $case: 'timestampMs', value: parseTime(start.at, client.runtime.clock.now()) },
    signal,
  )
  return found.map((offset, index) => offset ?? (latest[index] as number))
}

/** The offset at which the last `count` records of each partition start. */
async function startsOfLast(
  client: ClusterClient,
  partitions: readonly LookupPartition[],
  count: number,
  signal: AbortSignal | undefined,
): Promise<number[]> {
  if (!Number.isSafeInteger(count) || count < 0)
    throw new TidemarkError('USAGE', `\`last\` is ${showNumber(count)}, expected a number of records`)
  const ends = await listPartitionOffsets(client, partitions, LATEST, signal)
  // Markers and aborted records occupy offsets, so the leader of a partition with transactions has to count the records.
  const lookups = partitions.map((entry, index): LookupPartition => {
    const end = ends[index] as PartitionOffset
    return hasTransactions(end) ? { ...entry, target: { $case: 'lastRecords', value: { count, beforeOffset: end.offset } } } : entry
  })
  const starts = withDefaultZero(await listOffsets(client, lookups, EARLIEST, signal))
  return ends.map((end, index) => Math.max(starts[index] as number, hasTransactions(end) ? 0 : stepBack(end.gaps, end.offset, count)))
}

/** Returns the end offset of each partition, and the number of records from `position` to there. */
export async function unreadCounts(
  client: ClusterClient,
  partitions: readonly (LookupPartition & { readonly position: number })[],
  signal: AbortSignal | undefined,
): Promise<{ readonly end: number; readonly count: number }[]> {
  const ends = await listPartitionOffsets(client, partitions, LATEST, signal)
  const lookups = partitions.flatMap((entry, index): LookupPartition[] =>
    hasTransactions(ends[index] as PartitionOffset) ? [{ ...entry, target: { $case: 'atOffset', value: entry.position } }] : [],
  )
  const counted = (lookups.length === 0 ? [] : await listPartitionOffsets(client, lookups, LATEST, signal)).values()
  return partitions.map(({ position }, index) => {
    const end = ends[index] as PartitionOffset
    const offsetCount = countOffsets(end.gaps, position, end.offset)
    const recordCount = hasTransactions(end) ? counted.next().value?.recordCount : undefined
    return { end: end.offset, count: Math.min(offsetCount, recordCount ?? offsetCount) }
  })
}

/** A leader adds the high watermark to a result only if the partition has had transactions. */
function hasTransactions({ highWatermark }: PartitionOffset): boolean {
  return highWatermark !== undefined
}

/** The timeout of one attempt, after which the leader is looked up again. */
const ATTEMPT_TIMEOUT_MS = 5000

type Target = NonNullable<ListOffsetsPartition['target']>

export const EARLIEST: Target = { $case: 'position', value: OffsetPosition.EARLIEST }
export const LATEST: Target = { $case: 'position', value: OffsetPosition.LATEST }

/** Looks up offsets on the leaders. An entry is undefined if the timestamp is after the last record. Throws the first partition error. */
export async function listOffsets(
  client: ClusterClient,
  partitions: readonly LookupPartition[],
  target: Target,
  signal?: AbortSignal,
): Promise<(number | undefined)[]> {
  const results = await listPartitionOffsets(client, partitions, target, signal)
  return results.map((result) => (result.found ? result.offset : undefined))
}

/** Sends ListOffsets to the leader of each partition, and retries across failovers until the client's request timeout. */
export async function listPartitionOffsets(
  client: ClusterClient,
  partitions: readonly LookupPartition[],
  target: Target,
  signal?: AbortSignal,
): Promise<PartitionOffset[]> {
  const found = new Map<string, PartitionOffset>()
  const deadlineMs = client.runtime.clock.monotonic() + client.requestTimeoutMs
  await withRetries(client.runtime, deadlineMs, signal, async () => {
    const missing = partitions.filter((entry) => !found.has(keyOf(entry)))
    const failure = await listOnce(client, missing, target, found, signal)
    if (failure !== undefined) throw failure
  })
  return partitions.map((entry) => found.get(keyOf(entry)) as PartitionOffset)
}

interface KnownPartition extends LookupPartition {
  readonly topicId: Buffer
  readonly leaderEpochPlusOne: number
}

/** Makes one attempt to list the offsets of these partitions, and adds the results to `found`. Returns the first partition error. */
async function listOnce(
  client: ClusterClient,
  partitions: readonly LookupPartition[],
  target: Target,
  found: Map<string, PartitionOffset>,
  signal: AbortSignal | undefined,
): Promise<TidemarkError | undefined> {
  const topics = [...new Set(partitions.map(({ topic }) => topic))]
  const infos = new Map(await Promise.all(topics.map(async (topic) => [topic, await client.topic(topic, { signal })] as const)))
  const leaderless = partitions.find(({ topic, partition }) => infos.get(topic)?.partitions[partition]?.address === undefined)
  if (leaderless !== undefined) client.invalidateLeaders(leaderless.topic)
  // Send the cached leader epoch, so that a former leader rejects the request. Otherwise a former leader that is cut off from the cluster
  // could return stale offsets while the new leader is down.
  const known = partitions.map((entry): KnownPartition => {
    const info = infos.get(entry.topic) as TopicInfo
    return { ...entry, topicId: info.topicId, leaderEpochPlusOne: leaderEpochPlusOne(info, entry.partition) }
  })
  const byNode = Map.groupBy(known, ({ topic, partition }) => leaderAddress(infos.get(topic) as TopicInfo, partition))
  const requests = [...byNode].flatMap(([address, group]) => inRequests(group).map((part) => [address, part] as const))
  const failures = await Promise.all(
    requests.map(async ([address, group]) => {
      try {
        return await listOnNode(client, address, group, target, found, signal)
      } catch (error) {
        for (const { topic } of group) client.invalidateLeaders(topic)
        throw error
      }
    }),
  )
  return failures.find((failure) => failure !== undefined)
}

async function listOnNode(
  client: ClusterClient,
  address: string,
  group: readonly KnownPartition[],
  target: Target,
  found: Map<string, PartitionOffset>,
  signal: AbortSignal | undefined,
): Promise<TidemarkError | undefined> {
  const request = { partitions: group.map((entry) => ({ target, ...entry })) }
  const { partitions } = await client.callAt(address, group, signal, (connection, own) =>
    connection.call('listOffsets', request, { timeoutMs: ATTEMPT_TIMEOUT_MS, signal: own }),
  )
  const results = new Map(partitions.map((result) => [keyOf(result), result]))
  let failure: TidemarkError | undefined
  for (const entry of group) {
    const result = results.get(keyOf(entry))
    if (result !== undefined && result.error === undefined) {
      found.set(keyOf(entry), result)
      continue
    }
    const error =
      result?.error === undefined
        ? new TidemarkError('UNAVAILABLE', `the response does not include ${entry.topic}-${entry.partition}`)
        : partitionError(result.error)
    client.updateLeader(entry.topic, entry.partition, error)
    failure ??= error
  }
  return failure
}

function keyOf({ topic, partition }: TopicPartition): string {
  return `${partition} ${topic}`
}

/** Converts a bigint, a number or a decimal string to a number. Returns NaN for other values, and instead of rounding. */
export function exactInteger(value: unknown): number {
  const isNumeric = typeof value === 'bigint' || typeof value === 'number' || (typeof value === 'string' && /^\s*-?\d+\s*$/.test(value))
  return isNumeric && Number.isSafeInteger(Number(value)) ? Number(value) : Number.NaN
}

/** Converts an offset from the application to a number. Throws `USAGE` unless it is a whole number from 0 to 2^53 - 1. */
export function toOffset(given: OffsetLike): number {
  const offset = exactInteger(given)
  if (offset >= 0) return offset
  throw new TidemarkError('USAGE', `offset ${String(given)} is not a whole number from 0 to 2^53 - 1`)
}

/** Like `toOffset`, for a read position. Null, which a database returns for a missing offset, means 0. */
export function toReadOffset(given: OffsetLike | null): number {
  return given === null ? 0 : toOffset(given)
}

/** Throws `USAGE` unless `position` is valid for `seek`. */
export function checkPosition(position: PositionLike): void {
  if (!isObject(position)) throw argumentError('the position', position, '{ topic, partition, offset }')
  toReadOffset(position.offset)
}

function withDefaultZero(offsets: readonly (number | undefined)[]): number[] {
  return offsets.map((offset) => offset ?? 0)
}
