/**
 * Which partitions to read, and the offsets where reading starts and ends: "earliest", "latest", a time and the like become offsets here.
 */
import { TidemarkError } from '../../protocol/errors.ts'
import { type ListOffsetsPartition, OffsetPosition, type PartitionOffset } from '../../protocol/gen/tidemark/v1/log.ts'
import type { TopicPartition } from '../../protocol/ids.ts'
import { parseTime } from '../../protocol/times.ts'
import { leaderAddress, leaderEpochPlusOne } from '../topic-metadata.ts'
import type { ClusterClient, TopicInfo } from '../cluster-client.ts'
import { refusalOf } from '../leader-calls.ts'
import { inRequests } from '../transport/transport.ts'
import { untilAborted, withRetries } from '../../protocol/retry.ts'
import type { ConsumerOptions, EndPosition, StartPosition } from '../types.ts'

/** A partition to read, and from where to where. */
export interface Span extends TopicPartition {
  readonly start: number
  /** Reading stops before this offset. Infinite: never. */
  readonly end: number
}

/** Throws `UNKNOWN_TOPIC`, `UNKNOWN_PARTITION`, and the errors of the leaders. */
export async function planReading(client: ClusterClient, topics: Iterable<string>, options: ConsumerOptions): Promise<Span[]> {
  const { signal, start, end } = options
  const chosen = options.partitions && [...new Set(options.partitions)]
  const wanted: TopicPartition[] = []
  // The metadata may be older than the last partitions of a topic, and a consumer wants all of them.
  const infos = await Promise.all([...topics].map((topic) => untilAborted(client.refresh(topic, true), signal)))
  for (const info of infos) {
    const topic = info.name
    const numbers = chosen ?? info.partitions.map((_, partition) => partition)
    const missing = numbers.find((partition) => info.partitions[partition] === undefined)
    if (missing !== undefined)
      throw new TidemarkError('UNKNOWN_PARTITION', `topic ${topic} has no partition ${missing}; it has ${info.partitions.length}`)
    wanted.push(...numbers.map((partition) => ({ topic, partition })))
  }
  const starts = await startOffsets(client, wanted, start, signal)
  const ends = await endOffsets(client, wanted, end ?? 'never', signal)
  return wanted.map((one, index) => ({ ...one, start: starts[index] as number, end: ends[index] as number }))
}

async function endOffsets(
  client: ClusterClient,
  wanted: readonly TopicPartition[],
  end: EndPosition,
  signal: AbortSignal | undefined,
): Promise<number[]> {
  if (end === 'never') return wanted.map(() => Number.POSITIVE_INFINITY)
  if (end === 'now') return (await askOffsets(client, wanted, LATEST, signal)).map((offset) => offset ?? 0)
  return wanted.map(({ topic, partition }) => toOffset(end.offset(topic, partition)))
}

/** The offset at which to start each partition. */
export async function startOffsets(
  client: ClusterClient,
  partitions: readonly TopicPartition[],
  start: StartPosition,
  signal?: AbortSignal,
): Promise<number[]> {
  if (start === 'earliest') return certain(await askOffsets(client, partitions, EARLIEST, signal))
  if (start === 'latest') return certain(await askOffsets(client, partitions, LATEST, signal))
  if ('offset' in start) return partitions.map(({ topic, partition }) => toOffset(start.offset(topic, partition)))
  const latest = certain(await askOffsets(client, partitions, LATEST, signal))
  if ('last' in start) {
    if (!Number.isSafeInteger(start.last) || start.last < 0)
      throw new TidemarkError('USAGE', `\`last\` is ${start.last}, expected a number of records`)
    const earliest = certain(await askOffsets(client, partitions, EARLIEST, signal))
    return latest.map((end, index) => Math.max(earliest[index] as number, end - start.last))
  }
  const found = await askOffsets(
    client,
    partitions,
    { $case: 'timestampMs', value: parseTime(start.at, client.runtime.clock.now()) },
    signal,
  )
  return found.map((offset, index) => offset ?? (latest[index] as number))
}

/** How long to wait for one node: another may lead by now. */
const ATTEMPT_TIMEOUT_MS = 5000

type Target = NonNullable<ListOffsetsPartition['target']>

export const EARLIEST: Target = { $case: 'position', value: OffsetPosition.EARLIEST }
export const LATEST: Target = { $case: 'position', value: OffsetPosition.LATEST }

/** Asks the leaders for offsets. Undefined: the time is after the last record. Throws the first error of a partition. */
export async function askOffsets(
  client: ClusterClient,
  partitions: readonly TopicPartition[],
  target: Target,
  signal?: AbortSignal,
): Promise<(number | undefined)[]> {
  const answers = await askPartitions(client, partitions, target, signal)
  return answers.map((answer) => (answer.found ? answer.offset : undefined))
}

/** Asks the leader of each partition, and its successor where the leader has moved, until the client's request timeout. */
export async function askPartitions(
  client: ClusterClient,
  partitions: readonly TopicPartition[],
  target: Target,
  signal?: AbortSignal,
): Promise<PartitionOffset[]> {
  const found = new Map<string, PartitionOffset>()
  const deadlineMs = client.runtime.clock.monotonic() + client.requestTimeoutMs
  await withRetries(client.runtime, deadlineMs, signal, async () => {
    const missing = partitions.filter((one) => !found.has(keyOf(one)))
    const refusal = await askOnce(client, missing, target, found, signal)
    if (refusal !== undefined) throw refusal
  })
  return partitions.map((one) => found.get(keyOf(one)) as PartitionOffset)
}

interface KnownPartition extends TopicPartition {
  readonly leaderEpochPlusOne: number
}

/** Adds the answers of the leaders to `found`. Returns the first refusal. */
async function askOnce(
  client: ClusterClient,
  partitions: readonly TopicPartition[],
  target: Target,
  found: Map<string, PartitionOffset>,
  signal: AbortSignal | undefined,
): Promise<TidemarkError | undefined> {
  const topics = [...new Set(partitions.map(({ topic }) => topic))]
  const infos = new Map(await Promise.all(topics.map(async (topic) => [topic, await client.topic(topic, { signal })] as const)))
  const leaderless = partitions.find(({ topic, partition }) => infos.get(topic)?.partitions[partition]?.address === undefined)
  if (leaderless !== undefined) client.forget(leaderless.topic)
  // The request carries the known leader epoch. Otherwise an old leader that was cut off would be believed once its successor is gone.
  const known = partitions.map(
    (one): KnownPartition => ({ ...one, leaderEpochPlusOne: leaderEpochPlusOne(infos.get(one.topic), one.partition) }),
  )
  const byNode = Map.groupBy(known, ({ topic, partition }) => leaderAddress(infos.get(topic) as TopicInfo, partition))
  const requests = [...byNode].flatMap(([address, group]) => inRequests(group).map((part) => [address, part] as const))
  const refusals = await Promise.all(
    requests.map(async ([address, group]) => {
      try {
        return await askNode(client, address, group, target, found, signal)
      } catch (error) {
        for (const { topic } of group) client.forget(topic)
        throw error
      }
    }),
  )
  return refusals.find((refusal) => refusal !== undefined)
}

async function askNode(
  client: ClusterClient,
  address: string,
  group: readonly KnownPartition[],
  target: Target,
  found: Map<string, PartitionOffset>,
  signal: AbortSignal | undefined,
): Promise<TidemarkError | undefined> {
  const request = { partitions: group.map((one) => ({ ...one, target })) }
  const call = client.connection(address).call('listOffsets', request, { timeoutMs: ATTEMPT_TIMEOUT_MS, signal })
  const { partitions } = await untilAborted(call, signal)
  const answers = new Map(partitions.map((answer) => [keyOf(answer), answer]))
  let refusal: TidemarkError | undefined
  for (const one of group) {
    const answer = answers.get(keyOf(one))
    if (answer !== undefined && answer.error === undefined) {
      found.set(keyOf(one), answer)
      continue
    }
    const error =
      answer?.error === undefined
        ? new TidemarkError('UNAVAILABLE', `no node answered for ${one.topic}-${one.partition}`)
        : refusalOf(answer.error)
    client.learnLeader(one.topic, one.partition, error)
    refusal ??= error
  }
  return refusal
}

function keyOf({ topic, partition }: TopicPartition): string {
  return `${partition} ${topic}`
}

/** Throws `USAGE` for an offset that is negative or beyond 2^53. */
export function toOffset(offset: bigint): number {
  if (offset < 0n || offset > BigInt(Number.MAX_SAFE_INTEGER)) throw new TidemarkError('USAGE', `offset ${offset} is outside 0 to 2^53`)
  return Number(offset)
}

function certain(offsets: readonly (number | undefined)[]): number[] {
  return offsets.map((offset) => offset ?? 0)
}
