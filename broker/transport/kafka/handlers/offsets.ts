/** Offset lookups: ListOffsets and OffsetForLeaderEpoch. */
import { TidemarkError } from '../../../../protocol/errors.ts'
import {
  type EpochEnd,
  epochEnds,
  type ListOffsetsPartition,
  type ListOffsetsResult,
  listOffsets,
  type OffsetTarget,
} from '../../../records/operations/logs.ts'
import type { KafkaCall } from '../call.ts'
import { KAFKA_CODE, kafkaCodeOf } from '../errors.ts'
import type { Draft, Message } from '../schema.ts'
import type { LIST_OFFSETS, OFFSET_FOR_LEADER_EPOCH } from '../schemas/data.ts'
import { epochOf, READ_COMMITTED } from './fetch.ts'

/** The negative timestamps with a special meaning, and the first version that supports each. */
const SPECIAL_TIMESTAMPS: ReadonlyMap<number, { readonly since: number; readonly target: OffsetTarget | undefined }> = new Map([
  [-1, { since: 0, target: { kind: 'latest' } }],
  [-2, { since: 0, target: { kind: 'earliest' } }],
  [-3, { since: 7, target: { kind: 'max-timestamp' } }],
  [-4, { since: 8, target: { kind: 'earliest', isLocal: true } }],
  // The latest tiered offset, which is not reported.
  [-5, { since: 9, target: undefined }],
])

/** The first version whose clients understand OFFSET_NOT_AVAILABLE, which a new leader returns until its high watermark is current. */
const OFFSET_NOT_AVAILABLE_SINCE = 5

type Found = Draft<typeof LIST_OFFSETS.response>['topics'][number]['partitions'][number]

export async function handleListOffsets(
  call: KafkaCall,
  { topics, isolationLevel }: Message<typeof LIST_OFFSETS.request>,
): Promise<Draft<typeof LIST_OFFSETS.response>> {
  const requested = topics.flatMap(({ name, partitions }) =>
    partitions.map(({ partitionIndex, currentLeaderEpoch, timestamp }) => ({
      topic: name,
      partition: partitionIndex,
      leaderEpoch: epochOf(currentLeaderEpoch),
      isUncommitted: isolationLevel !== READ_COMMITTED,
      place:
        timestamp >= 0 ? { since: 0, target: { kind: 'timestamp', timestampMs: timestamp } as const } : SPECIAL_TIMESTAMPS.get(timestamp),
    })),
  )
  const lookups = requested.flatMap(({ place, ...entry }) =>
    place?.target === undefined || place.since > call.version ? [] : [{ ...entry, target: place.target }],
  )
  const results = (await lookUp(call, lookups).catch(failEach(lookups))).values()
  const found = requested
    .map(({ partition, place }): Found => {
      if (place === undefined || place.since > call.version) return { partitionIndex: partition, errorCode: KAFKA_CODE.unsupportedVersion }
      if (place.target === undefined) return { partitionIndex: partition, errorCode: KAFKA_CODE.none }
      return offsetOf(call.version, results.next().value as ListOffsetsResult)
    })
    .values()
  return { topics: topics.map(({ name, partitions }) => ({ name, partitions: partitions.map(() => found.next().value as Found) })) }
}

/** The request has no topic ids, so a node with outdated metadata could answer for a deleted topic of the same name. */
async function lookUp({ context, broker }: KafkaCall, lookups: readonly ListOffsetsPartition[]): Promise<readonly ListOffsetsResult[]> {
  if (!broker.hasMetadataLease()) await broker.catchUp.requireSync()
  return listOffsets(context, broker, lookups)
}

/** Repeats a request-level error for each partition, because the response has no top-level error code. */
function failEach<Entry>(entries: readonly Entry[]): (error: unknown) => (Entry & FailedLookup)[] {
  return (error) =>
    entries.map((entry) => ({ ...entry, error: TidemarkError.from(error), found: undefined, leaderEpoch: undefined, end: undefined }))
}

interface FailedLookup {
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
  const isTooNew = error.code === 'OFFSET_NOT_AVAILABLE' && version < OFFSET_NOT_AVAILABLE_SINCE
  return isTooNew ? KAFKA_CODE.leaderNotAvailable : kafkaCodeOf(error)
}

type End = Draft<typeof OFFSET_FOR_LEADER_EPOCH.response>['topics'][number]['partitions'][number]

export async function handleOffsetForLeaderEpoch(
  { broker, context }: KafkaCall,
  { topics }: Message<typeof OFFSET_FOR_LEADER_EPOCH.request>,
): Promise<Draft<typeof OFFSET_FOR_LEADER_EPOCH.response>> {
  const requested = topics.flatMap(({ topic, partitions }) =>
    partitions.map(({ partition, currentLeaderEpoch, leaderEpoch }) => ({
      topic,
      partition,
      leaderEpoch: epochOf(currentLeaderEpoch),
      epoch: leaderEpoch,
    })),
  )
  const ends = (await epochEnds(context, broker, requested).catch(failEach(requested))).values()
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
