/** Questions about logs: ListOffsets and OffsetForLeaderEpoch. */
import { TidemarkError } from '../../../../protocol/errors.ts'
import { epochEnds, type EpochEnd, listOffsets, type ListOffsetsResult, type OffsetTarget } from '../../../records/operations/logs.ts'
import type { Call } from '../connection.ts'
import { KAFKA_CODE, kafkaCodeOf } from '../errors.ts'
import type { Draft, Message } from '../schema.ts'
import type { LIST_OFFSETS, OFFSET_FOR_LEADER_EPOCH } from '../schemas/data.ts'
import { epochOf } from './fetch.ts'

/** Numbers below 0 that stand in place of a timestamp, and the version that brought each. */
const PLACES: ReadonlyMap<number, { readonly since: number; readonly target: OffsetTarget | undefined }> = new Map([
  [-1, { since: 0, target: { kind: 'latest' } }],
  [-2, { since: 0, target: { kind: 'earliest' } }],
  [-3, { since: 7, target: { kind: 'max-timestamp' } }],
  // What is on this node and not in a remote store: here that is everything.
  [-4, { since: 8, target: { kind: 'earliest' } }],
  // The end of what is in a remote store: there is none.
  [-5, { since: 9, target: undefined }],
])

/** The first version whose clients know that a new leader does not know its high watermark yet. */
const KNOWS_OFFSET_NOT_AVAILABLE = 5

type Found = Draft<typeof LIST_OFFSETS.response>['topics'][number]['partitions'][number]

export async function handleListOffsets(
  call: Call,
  { topics }: Message<typeof LIST_OFFSETS.request>,
): Promise<Draft<typeof LIST_OFFSETS.response>> {
  const asked = topics.flatMap(({ name, partitions }) =>
    partitions.map(({ partitionIndex, currentLeaderEpoch, timestamp }) => ({
      topic: name,
      partition: partitionIndex,
      leaderEpoch: epochOf(currentLeaderEpoch),
      place: timestamp >= 0 ? { since: 0, target: { kind: 'timestamp', timestampMs: timestamp } as const } : PLACES.get(timestamp),
    })),
  )
  const lookups = asked.flatMap(({ place, ...entry }) =>
    place?.target === undefined || place.since > call.version ? [] : [{ ...entry, target: place.target }],
  )
  const results = (await listOffsets(call.context, call.broker, lookups).catch(refusing(lookups))).values()
  const found = asked
    .map(({ partition, place }): Found => {
      if (place === undefined || place.since > call.version) return { partitionIndex: partition, errorCode: KAFKA_CODE.unsupportedVersion }
      if (place.target === undefined) return { partitionIndex: partition, errorCode: KAFKA_CODE.none }
      return offsetOf(call.version, results.next().value as ListOffsetsResult)
    })
    .values()
  return { topics: topics.map(({ name, partitions }) => ({ name, partitions: partitions.map(() => found.next().value as Found) })) }
}

/** A request that is refused as a whole is refused for each partition: Kafka's answer has no other place. */
function refusing<Entry>(entries: readonly Entry[]): (error: unknown) => (Entry & Refusal)[] {
  return (error) =>
    entries.map((entry) => ({ ...entry, error: TidemarkError.from(error), found: undefined, leaderEpoch: undefined, end: undefined }))
}

interface Refusal {
  readonly error: TidemarkError
  readonly found: undefined
  readonly leaderEpoch: undefined
  readonly end: undefined
}

function offsetOf(version: number, { partition, error, found, leaderEpoch }: ListOffsetsResult): Found {
  if (error !== undefined) return { partitionIndex: partition, errorCode: codeFor(version, error) }
  return {
    partitionIndex: partition,
    errorCode: KAFKA_CODE.none,
    offset: found?.offset,
    timestamp: found?.timestampMs,
    leaderEpoch: found && leaderEpoch,
  }
}

function codeFor(version: number, error: TidemarkError): number {
  const isTooNew = error.code === 'OFFSET_NOT_AVAILABLE' && version < KNOWS_OFFSET_NOT_AVAILABLE
  return isTooNew ? KAFKA_CODE.leaderNotAvailable : kafkaCodeOf(error)
}

type End = Draft<typeof OFFSET_FOR_LEADER_EPOCH.response>['topics'][number]['partitions'][number]

export async function handleOffsetForLeaderEpoch(
  { broker, context }: Call,
  { topics }: Message<typeof OFFSET_FOR_LEADER_EPOCH.request>,
): Promise<Draft<typeof OFFSET_FOR_LEADER_EPOCH.response>> {
  const asked = topics.flatMap(({ topic, partitions }) =>
    partitions.map(({ partition, currentLeaderEpoch, leaderEpoch }) => ({
      topic,
      partition,
      leaderEpoch: epochOf(currentLeaderEpoch),
      epoch: leaderEpoch,
    })),
  )
  const ends = (await epochEnds(context, broker, asked).catch(refusing(asked))).values()
  return {
    topics: topics.map(({ topic, partitions }) => ({ topic, partitions: partitions.map(() => endOf(ends.next().value as EpochEnd)) })),
  }
}

function endOf({ partition, error, end }: EpochEnd): End {
  return {
    partition,
    errorCode: error === undefined ? KAFKA_CODE.none : kafkaCodeOf(error),
    leaderEpoch: end?.epoch,
    endOffset: end?.endOffset,
  }
}
