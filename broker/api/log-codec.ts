/** Converts the messages of produce, fetch and offset lookups, whose operations serve every protocol and have their own types. */
import { fromErrorDetail, toErrorDetail } from '../../protocol/grpc/error-wire.ts'
import { TidemarkError } from '../../protocol/errors.ts'
import {
  Acks,
  type ListOffsetsPartition as ListOffsetsPartitionMessage,
  type ListOffsetsRequest,
  type ListOffsetsResponse,
  OffsetPosition,
} from '../../protocol/gen/tidemark/v1/log.ts'
import { topicIdOf } from '../../protocol/naming/ids.ts'
import type {
  FetchRequestMessage,
  FetchResponseMessage,
  ProduceRequestMessage,
  ProduceResponseMessage,
} from '../../protocol/grpc/log-codec.ts'
import type { FetchRequest, FetchResult, PushCredit } from '../records/operations/fetch.ts'
import type { ListOffsetsPartition, ListOffsetsResult, OffsetTarget } from '../records/operations/logs.ts'
import type { ProduceRequest, ProduceResult } from '../records/operations/produce.ts'
import type { InvalidRecord } from '../records/schema-check.ts'

const NO_ID: Buffer = Buffer.alloc(0)

/** Decodes a produce request. Throws `INVALID_ACKS` for an unknown `acks` value. */
export function decodeProduceRequest(message: ProduceRequestMessage): ProduceRequest {
  return {
    acks: decodeAcks(message.acks),
    timeoutMs: message.timeoutMs,
    partitions: message.partitions.map((entry) => ({
      topic: entry.topic,
      topicId: topicIdOf(entry.topicId),
      partition: entry.partition,
      leaderEpoch: decodeEpoch(entry.leaderEpochPlusOne),
      batch: entry.batch,
      expectedOffset: entry.expectedOffset,
    })),
  }
}

function decodeAcks(acks: Acks): ProduceRequest['acks'] {
  switch (acks) {
    case Acks.ALL:
      return 'all'
    case Acks.LEADER:
      return 'leader'
    case Acks.NONE:
      return 'none'
    default:
      throw new TidemarkError('INVALID_ACKS', `acks is ${String(acks)}, expected 0 (all), 1 (leader) or 2 (none)`)
  }
}

export function encodeProduceResults(correlationId: number, results: readonly ProduceResult[]): ProduceResponseMessage {
  return {
    correlationId,
    partitions: results.map((result) => ({
      ...result,
      error: toErrorDetail(result.error),
      invalidRecords: result.invalidRecords && bitmapOf(result.invalidRecords),
    })),
  }
}

function bitmapOf(sorted: readonly InvalidRecord[]): Buffer {
  const bitmap = Buffer.alloc(((sorted.at(-1)?.index ?? 0) >> 3) + 1)
  for (const { index } of sorted) bitmap[index >> 3] = (bitmap[index >> 3] as number) | (1 << (index & 7))
  return bitmap
}

/** Encodes a produce request that this node forwards to the partition leader. */
export function encodeProduceRequest({ timeoutMs, partitions }: ProduceRequest): ProduceRequestMessage {
  const entries = partitions.map(({ topic, topicId, partition, batch, expectedOffset }) => ({
    topic,
    partition,
    batch,
    expectedOffset,
    topicId: topicId === undefined ? NO_ID : Buffer.from(topicId, 'base64url'),
    leaderEpochPlusOne: 0,
  }))
  return { correlationId: 0, acks: Acks.ALL, timeoutMs, partitions: entries }
}

export function decodeFetchRequest(message: FetchRequestMessage, push?: PushCredit): FetchRequest {
  return {
    ...(message.uncommitted === true && { isolation: 'uncommitted' }),
    rack: message.rack,
    push,
    maxWaitMs: message.maxWaitMs,
    minBytes: message.minBytes,
    maxBytes: message.maxBytes,
    partitions: message.partitions.map((entry) => ({
      topic: entry.topic,
      topicId: topicIdOf(entry.topicId),
      partition: entry.partition,
      leaderEpoch: decodeEpoch(entry.leaderEpochPlusOne),
      lastEpoch: decodeEpoch(entry.lastEpochPlusOne),
      offset: entry.offset,
      maxBytes: entry.maxBytes,
      isSuspect: entry.suspect,
    })),
  }
}

export function encodeFetchRequest({ partitions, isolation, ...limits }: FetchRequest): FetchRequestMessage {
  const entries = partitions.map(({ topic, partition, offset, maxBytes, leaderEpoch, lastEpoch, isSuspect }) => ({
    topic,
    partition,
    offset,
    maxBytes,
    topicId: NO_ID,
    leaderEpochPlusOne: encodeEpoch(leaderEpoch),
    lastEpochPlusOne: encodeEpoch(lastEpoch),
    suspect: isSuspect,
  }))
  return { correlationId: 0, ...limits, ...(isolation === 'uncommitted' && { uncommitted: true }), partitions: entries }
}

export function encodeFetchResults(correlationId: number, results: readonly FetchResult[], isPushed = false): FetchResponseMessage {
  const partitions = results.map((result) => ({ ...result, error: toErrorDetail(result.error) }))
  return { correlationId, partitions, pushed: isPushed || undefined }
}

export function decodeListOffsetsRequest({ partitions }: ListOffsetsRequest): ListOffsetsPartition[] {
  return partitions.map(({ topic, topicId, partition, leaderEpochPlusOne, target, uncommitted, forRead }) => ({
    topic,
    ...(topicId !== undefined && { topicId: topicIdOf(topicId) }),
    partition,
    leaderEpoch: decodeEpoch(leaderEpochPlusOne),
    target: decodeTarget(target),
    ...(forRead === true && { isForRead: true }),
    ...(uncommitted === true && { isUncommitted: true }),
  }))
}

export function encodeListOffsetsRequest(partitions: readonly ListOffsetsPartition[]): ListOffsetsRequest {
  return {
    partitions: partitions.map(({ topic, topicId, partition, leaderEpoch, target, isUncommitted }) => ({
      topic,
      ...(topicId !== undefined && { topicId: Buffer.from(topicId, 'base64url') }),
      partition,
      leaderEpochPlusOne: encodeEpoch(leaderEpoch),
      target: encodeTarget(target),
      ...(isUncommitted === true && { uncommitted: true }),
    })),
  }
}

type TargetMessage = ListOffsetsPartitionMessage['target']

function decodeTarget(target: TargetMessage): OffsetTarget {
  switch (target?.$case) {
    case undefined:
      return { kind: 'earliest' }
    case 'timestampMs':
      return { kind: 'timestamp', timestampMs: target.value }
    case 'atOffset':
      return { kind: 'offset', offset: target.value }
    case 'lastRecords':
      return { kind: 'last', ...target.value }
    case 'position': {
      const kind = KIND_OF_POSITION[target.value]
      return kind === undefined ? { kind: 'unknown', name: String(target.value) } : { kind }
    }
  }
}

const KIND_OF_POSITION: Readonly<Record<number, 'earliest' | 'latest' | 'max-timestamp'>> = {
  [OffsetPosition.EARLIEST]: 'earliest',
  [OffsetPosition.LATEST]: 'latest',
  [OffsetPosition.MAX_TIMESTAMP]: 'max-timestamp',
}

function encodeTarget(target: OffsetTarget): TargetMessage {
  switch (target.kind) {
    case 'earliest':
      return { $case: 'position', value: OffsetPosition.EARLIEST }
    case 'latest':
      return { $case: 'position', value: OffsetPosition.LATEST }
    case 'max-timestamp':
      return { $case: 'position', value: OffsetPosition.MAX_TIMESTAMP }
    case 'timestamp':
      return { $case: 'timestampMs', value: target.timestampMs }
    case 'offset':
      return { $case: 'atOffset', value: target.offset }
    case 'last':
      return { $case: 'lastRecords', value: { count: target.count, beforeOffset: target.beforeOffset } }
    case 'unknown':
      return { $case: 'position', value: Number(target.name) as OffsetPosition }
  }
}

export function encodeListOffsetsResults(results: readonly ListOffsetsResult[]): ListOffsetsResponse {
  return {
    partitions: results.map(({ topic, partition, error, found, leaderEpoch, ...details }) => ({
      topic,
      partition,
      error: toErrorDetail(error),
      found: found !== undefined,
      offset: found?.offset ?? 0,
      timestampMs: Math.max(0, found?.timestampMs ?? 0),
      leaderEpoch: leaderEpoch ?? 0,
      ...details,
    })),
  }
}

export function decodeListOffsetsResults({ partitions }: ListOffsetsResponse): ListOffsetsResult[] {
  return partitions.map(({ topic, partition, error, found, offset, timestampMs, leaderEpoch, highWatermark, recordCount, gaps }) => ({
    topic,
    partition,
    error: fromErrorDetail(error),
    found: found ? { offset, timestampMs } : undefined,
    leaderEpoch,
    highWatermark,
    recordCount,
    gaps,
  }))
}

/** Epochs are sent as epoch + 1, because 0 is a valid epoch and protobuf uses 0 for an absent field. */
function decodeEpoch(epochPlusOne: number): number | undefined {
  return epochPlusOne === 0 ? undefined : epochPlusOne - 1
}

function encodeEpoch(epoch: number | undefined): number {
  return epoch === undefined ? 0 : epoch + 1
}
