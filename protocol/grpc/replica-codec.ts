/**
 * Handwritten codecs for replica fetches, whose messages have an entry for every changed partition. Encoding a response passes the batches
 * as separate pieces, and decoding returns them as slices of the received message. A property test verifies compatibility with the generated code.
 */
import { ErrorDetail } from '../gen/tidemark/v1/errors.ts'
import {
  EpochEnd,
  ForgottenPartition,
  type ReplicaFetchPartition,
  type ReplicaFetchRequest,
  type ReplicaFetchResponse,
  type ReplicaFetchResult,
  ReplicaService,
} from '../gen/tidemark/v1/replica.ts'
import { pushBounded } from './log-codec.ts'
import { bytesTag, FieldReader, FieldWriter, varintTag } from './protobuf-fields.ts'
import { scatter } from './scatter-message.ts'

/** Each buffer in `batches` holds one or more complete batches. */
export interface ReplicaFetchResultMessage extends Omit<ReplicaFetchResult, 'batches'> {
  readonly batches: readonly Buffer[]
}

export interface ReplicaFetchResponseMessage extends Omit<ReplicaFetchResponse, 'partitions'> {
  readonly partitions: readonly ReplicaFetchResultMessage[]
}

/** The typical encoded size of a message's own fields, and of each partition's. */
const ENTRY_BYTES = 80
const NO_BATCHES: readonly Buffer[] = []

export function encodeReplicaFetchRequest(request: ReplicaFetchRequest): Buffer {
  const writer = new FieldWriter(ENTRY_BYTES * (1 + request.partitions.length))
  writer.uint(1, request.correlationId)
  writer.string(2, request.clusterId)
  writer.int32(3, request.nodeId)
  writer.uint(4, request.nodeEpoch)
  writer.uint(5, request.maxWaitMs)
  writer.uint(6, request.minBytes)
  writer.uint(7, request.maxBytes)
  for (const position of request.partitions) {
    const start = writer.beginMessage(8)
    writer.string(1, position.topicId)
    writer.int32(2, position.partition)
    writer.int32(3, position.leaderEpoch)
    writer.uint(4, position.fetchOffset)
    writer.int32(5, position.lastFetchedEpochPlusOne)
    writer.uint(6, position.flushedOffset)
    writer.uint(7, position.logStartOffset)
    writer.uint(8, position.maxBytes)
    writer.uint(9, Number(position.suspect))
    writer.optionalUint(10, position.throttledMaxBytes)
    if (position.hasConsumers !== undefined) writer.optionalUint(11, Number(position.hasConsumers))
    writer.endMessage(start)
  }
  writer.uint(9, request.sessionEpoch)
  for (const forgotten of request.forgotten) writer.bytes(10, ForgottenPartition.encode(forgotten).finish())
  return writer.slice()
}

export function decodeReplicaFetchRequest(bytes: Buffer): ReplicaFetchRequest {
  const reader = new FieldReader(bytes)
  const request: ReplicaFetchRequest = {
    correlationId: 0,
    clusterId: '',
    nodeId: 0,
    nodeEpoch: 0,
    maxWaitMs: 0,
    minBytes: 0,
    maxBytes: 0,
    partitions: [],
    sessionEpoch: 0,
    forgotten: [],
  }
  while (reader.hasMore) {
    const tag = reader.uint()
    if (tag === bytesTag(8)) pushBounded(request.partitions, reader.message(readPosition))
    else if (tag === varintTag(1)) request.correlationId = reader.uint()
    else if (tag === bytesTag(2)) request.clusterId = reader.string()
    else if (tag === varintTag(3)) request.nodeId = reader.int32()
    else if (tag === varintTag(4)) request.nodeEpoch = reader.uint()
    else if (tag === varintTag(5)) request.maxWaitMs = reader.uint32()
    else if (tag === varintTag(6)) request.minBytes = reader.uint32()
    else if (tag === varintTag(7)) request.maxBytes = reader.uint32()
    else if (tag === varintTag(9)) request.sessionEpoch = reader.uint()
    else if (tag === bytesTag(10)) pushBounded(request.forgotten, ForgottenPartition.decode(reader.bytes()))
    else reader.skip(tag)
  }
  return request
}

function readPosition(reader: FieldReader): ReplicaFetchPartition {
  const position: ReplicaFetchPartition = {
    topicId: '',
    partition: 0,
    leaderEpoch: 0,
    fetchOffset: 0,
    lastFetchedEpochPlusOne: 0,
    flushedOffset: 0,
    logStartOffset: 0,
    maxBytes: 0,
    suspect: false,
    throttledMaxBytes: undefined,
    hasConsumers: undefined,
  }
  while (reader.hasMore) {
    const tag = reader.uint()
    if (tag === bytesTag(1)) position.topicId = reader.string()
    else if (tag === varintTag(2)) position.partition = reader.int32()
    else if (tag === varintTag(3)) position.leaderEpoch = reader.int32()
    else if (tag === varintTag(4)) position.fetchOffset = reader.uint()
    else if (tag === varintTag(5)) position.lastFetchedEpochPlusOne = reader.int32()
    else if (tag === varintTag(6)) position.flushedOffset = reader.uint()
    else if (tag === varintTag(7)) position.logStartOffset = reader.uint()
    else if (tag === varintTag(8)) position.maxBytes = reader.uint32()
    else if (tag === varintTag(9)) position.suspect = reader.uint() !== 0
    else if (tag === varintTag(10)) position.throttledMaxBytes = reader.uint32()
    else if (tag === varintTag(11)) position.hasConsumers = reader.uint() !== 0
    else reader.skip(tag)
  }
  return position
}

export function encodeReplicaFetchResponse(response: ReplicaFetchResponseMessage): Buffer {
  const writer = new FieldWriter(ENTRY_BYTES * (1 + response.partitions.length))
  writer.uint(1, response.correlationId)
  if (response.error !== undefined) writer.bytes(2, ErrorDetail.encode(response.error).finish())
  writer.uint(4, Number(response.hasSession))
  for (const result of response.partitions) {
    const start = writer.beginMessage(3)
    writer.string(1, result.topicId)
    writer.int32(2, result.partition)
    if (result.error !== undefined) writer.bytes(3, ErrorDetail.encode(result.error).finish())
    writer.uint(4, result.highWatermark)
    writer.uint(5, result.logStartOffset)
    if (result.diverging !== undefined) writer.bytes(6, EpochEnd.encode(result.diverging).finish())
    writer.uint(8, result.sparseBelow)
    writer.uint(9, result.replicatedBelow)
    writer.optionalUint(10, result.lateAppendMs)
    if (result.producers !== undefined) writer.bytes(11, result.producers)
    writer.optionalUint(12, result.expiredBelow)
    writer.endMessageWith(start, 7, result.batches)
  }
  return scatter(writer.pieces())
}

export function decodeReplicaFetchResponse(bytes: Buffer): ReplicaFetchResponseMessage {
  const reader = new FieldReader(bytes)
  const partitions: ReplicaFetchResultMessage[] = []
  const response = { correlationId: 0, error: undefined as ErrorDetail | undefined, partitions, hasSession: false }
  while (reader.hasMore) {
    const tag = reader.uint()
    if (tag === bytesTag(3)) pushBounded(partitions, reader.message(readResult))
    else if (tag === varintTag(1)) response.correlationId = reader.uint()
    else if (tag === bytesTag(2)) response.error = ErrorDetail.decode(reader.bytes())
    else if (tag === varintTag(4)) response.hasSession = reader.uint() !== 0
    else reader.skip(tag)
  }
  return response
}

function readResult(reader: FieldReader): ReplicaFetchResultMessage {
  const result: Omit<ReplicaFetchResult, 'batches'> & { batches: readonly Buffer[] } = {
    topicId: '',
    partition: 0,
    error: undefined,
    highWatermark: 0,
    logStartOffset: 0,
    diverging: undefined,
    batches: NO_BATCHES,
    sparseBelow: 0,
    replicatedBelow: 0,
    lateAppendMs: undefined,
    producers: undefined,
    expiredBelow: undefined,
  }
  while (reader.hasMore) {
    const tag = reader.uint()
    if (tag === bytesTag(1)) result.topicId = reader.string()
    else if (tag === varintTag(2)) result.partition = reader.int32()
    else if (tag === bytesTag(3)) result.error = ErrorDetail.decode(reader.bytes())
    else if (tag === varintTag(4)) result.highWatermark = reader.uint()
    else if (tag === varintTag(5)) result.logStartOffset = reader.uint()
    else if (tag === bytesTag(6)) result.diverging = EpochEnd.decode(reader.bytes())
    else if (tag === bytesTag(7)) result.batches = listOf(reader.bytes())
    else if (tag === varintTag(8)) result.sparseBelow = reader.uint()
    else if (tag === varintTag(9)) result.replicatedBelow = reader.uint()
    else if (tag === varintTag(10)) result.lateAppendMs = reader.uint()
    else if (tag === bytesTag(11)) result.producers = Buffer.from(reader.bytes())
    else if (tag === varintTag(12)) result.expiredBelow = reader.uint()
    else reader.skip(tag)
  }
  return result
}

function listOf(batches: Buffer): readonly Buffer[] {
  return batches.length > 0 ? [batches] : NO_BATCHES
}

/** The definition of the gRPC `Replica` service, with the handwritten codecs. */
export const replicaService = {
  fetch: {
    ...ReplicaService.fetch,
    requestSerialize: encodeReplicaFetchRequest,
    requestDeserialize: decodeReplicaFetchRequest,
    responseSerialize: encodeReplicaFetchResponse,
    responseDeserialize: decodeReplicaFetchResponse,
  },
} as const
