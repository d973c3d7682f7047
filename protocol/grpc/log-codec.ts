/**
 * Zero-copy codecs for the messages that carry record batches.
 *
 * `ProduceRequest` and `FetchResponse` have handwritten codecs: decoding returns slices of the received message, and encoding passes the
 * batches as separate pieces. A streamed `FetchRequest` has a handwritten encoder, because a consumer at the end of the log sends one per
 * batch. Property tests verify compatibility with the generated code, which all other messages use.
 */
import { BinaryWriter } from '@bufbuild/protobuf/wire'
import { thrownMessage } from '../../runtime/identity.ts'
import { TidemarkError } from '../errors.ts'
import { ErrorDetail } from '../gen/tidemark/v1/errors.ts'
import { type Acks, type FetchRequest, LogService, type ProduceResponse, TombstoneOffsets } from '../gen/tidemark/v1/log.ts'
import { bytesTag, FieldReader, FieldWriter, varintTag } from './protobuf-fields.ts'
import { FIELDS_MAX } from './request-bounds.ts'
import { scatter } from './scatter-message.ts'

export interface PartitionProduceMessage {
  readonly topic: string
  /** The 16-byte topic id, or empty if the topic is identified by name only. */
  readonly topicId: Buffer
  readonly partition: number
  readonly leaderEpochPlusOne: number
  readonly batch: Buffer
  readonly expectedOffset?: number | undefined
}

export interface ProduceRequestMessage {
  readonly correlationId: number
  readonly acks: Acks
  readonly timeoutMs: number
  readonly partitions: readonly PartitionProduceMessage[]
}

export interface PartitionFetchResultMessage {
  readonly topic: string
  readonly partition: number
  readonly error: ErrorDetail | undefined
  readonly highWatermark: number
  readonly logStartOffset: number
  /** Each buffer holds one or more complete batches. */
  readonly batches: readonly Buffer[]
  readonly preferredReplica?: number | undefined
  readonly tombstones?: TombstoneOffsets | undefined
}

export interface FetchResponseMessage {
  readonly correlationId: number
  readonly partitions: readonly PartitionFetchResultMessage[]
  readonly pushed?: boolean | undefined
}

export type ProduceResponseMessage = ProduceResponse
export type FetchRequestMessage = FetchRequest

/** The typical encoded size of a message's own fields, and of each partition's. */
const ENTRY_BYTES = 48
const NO_BYTES: Buffer = Buffer.alloc(0)

export function encodeProduceRequest(message: ProduceRequestMessage): Buffer {
  const pieces: Uint8Array[] = []
  let head = new BinaryWriter()
  if (message.correlationId !== 0) head.uint32(8).uint64(message.correlationId)
  if (message.acks !== 0) head.uint32(16).int32(message.acks)
  if (message.timeoutMs !== 0) head.uint32(24).uint32(message.timeoutMs)
  for (const entry of message.partitions) {
    const body = new BinaryWriter()
    if (entry.topic !== '') body.uint32(10).string(entry.topic)
    if (entry.topicId.length > 0) body.uint32(18).bytes(entry.topicId)
    if (entry.partition !== 0) body.uint32(24).int32(entry.partition)
    if (entry.leaderEpochPlusOne !== 0) body.uint32(32).int32(entry.leaderEpochPlusOne)
    if (entry.expectedOffset !== undefined) body.uint32(48).uint64(entry.expectedOffset)
    if (entry.batch.length > 0) body.uint32(42).uint32(entry.batch.length)
    const bodyBytes = body.finish()
    head.uint32(34).uint32(bodyBytes.length + entry.batch.length)
    pieces.push(head.finish(), bodyBytes, entry.batch)
    head = new BinaryWriter()
  }
  pieces.push(head.finish())
  return scatter(pieces)
}

export function decodeProduceRequest(bytes: Buffer): ProduceRequestMessage {
  return decoding('ProduceRequest', () => {
    const reader = new FieldReader(bytes)
    const message = { correlationId: 0, acks: 0 as Acks, timeoutMs: 0, partitions: [] as PartitionProduceMessage[] }
    while (reader.hasMore) {
      const tag = reader.uint()
      if (tag === varintTag(1)) message.correlationId = reader.uint()
      else if (tag === varintTag(2)) message.acks = reader.int32() as Acks
      else if (tag === varintTag(3)) message.timeoutMs = reader.uint32()
      else if (tag === bytesTag(4)) pushBounded(message.partitions, reader.message(decodePartitionProduce))
      else reader.skip(tag)
    }
    return message
  })
}

function decodePartitionProduce(reader: FieldReader): PartitionProduceMessage {
  const expectedOffset = undefined as number | undefined
  const entry = { topic: '', topicId: NO_BYTES, partition: 0, leaderEpochPlusOne: 0, batch: NO_BYTES, expectedOffset }
  while (reader.hasMore) {
    const tag = reader.uint()
    if (tag === bytesTag(1)) entry.topic = reader.string()
    else if (tag === bytesTag(2)) entry.topicId = reader.bytes()
    else if (tag === varintTag(3)) entry.partition = reader.int32()
    else if (tag === varintTag(4)) entry.leaderEpochPlusOne = reader.int32()
    else if (tag === bytesTag(5)) entry.batch = reader.bytes()
    else if (tag === varintTag(6)) entry.expectedOffset = reader.uint()
    else reader.skip(tag)
  }
  return entry
}

export function encodeFetchRequest(message: FetchRequest): Buffer {
  const writer = new FieldWriter(ENTRY_BYTES * (1 + message.partitions.length))
  writer.uint(1, message.correlationId)
  writer.uint(2, message.maxWaitMs)
  writer.uint(3, message.minBytes)
  writer.uint(4, message.maxBytes)
  for (const entry of message.partitions) {
    const start = writer.beginMessage(5)
    writer.string(1, entry.topic)
    if (entry.topicId.length > 0) writer.bytes(2, entry.topicId)
    writer.int32(3, entry.partition)
    writer.int32(4, entry.leaderEpochPlusOne)
    writer.uint(5, entry.offset)
    writer.uint(6, entry.maxBytes)
    writer.int32(7, entry.lastEpochPlusOne)
    writer.uint(8, Number(entry.suspect))
    writer.endMessage(start)
  }
  if (message.uncommitted !== undefined) writer.optionalUint(6, Number(message.uncommitted))
  if (message.rack !== undefined) writer.bytes(7, Buffer.from(message.rack))
  writer.optionalUint(8, message.pushBytes)
  writer.optionalUint(9, message.pushMs)
  return writer.slice()
}

export function encodeFetchResponse(message: FetchResponseMessage): Buffer {
  const writer = new FieldWriter(ENTRY_BYTES * (1 + message.partitions.length))
  writer.uint(1, message.correlationId)
  if (message.pushed !== undefined) writer.optionalUint(3, Number(message.pushed))
  for (const result of message.partitions) {
    const start = writer.beginMessage(2)
    writer.string(1, result.topic)
    writer.int32(2, result.partition)
    if (result.error !== undefined) writer.bytes(3, ErrorDetail.encode(result.error).finish())
    writer.uint(4, result.highWatermark)
    writer.uint(5, result.logStartOffset)
    writer.optionalUint(7, result.preferredReplica)
    if (result.tombstones !== undefined) writer.bytes(8, TombstoneOffsets.encode(result.tombstones).finish())
    writer.endMessageWith(start, 6, result.batches)
  }
  return scatter(writer.pieces())
}

export function decodeFetchResponse(bytes: Buffer): FetchResponseMessage {
  return decoding('FetchResponse', () => {
    const reader = new FieldReader(bytes)
    const message = { correlationId: 0, partitions: [] as PartitionFetchResultMessage[], pushed: undefined as boolean | undefined }
    while (reader.hasMore) {
      const tag = reader.uint()
      if (tag === varintTag(1)) message.correlationId = reader.uint()
      else if (tag === bytesTag(2)) pushBounded(message.partitions, reader.message(decodePartitionFetchResult))
      else if (tag === varintTag(3)) message.pushed = reader.uint() !== 0
      else reader.skip(tag)
    }
    return message
  })
}

function decodePartitionFetchResult(reader: FieldReader): PartitionFetchResultMessage {
  const result = {
    topic: '',
    partition: 0,
    error: undefined as ErrorDetail | undefined,
    highWatermark: 0,
    logStartOffset: 0,
    batches: [] as Buffer[],
    preferredReplica: undefined as number | undefined,
    tombstones: undefined as TombstoneOffsets | undefined,
  }
  while (reader.hasMore) {
    const tag = reader.uint()
    if (tag === bytesTag(1)) result.topic = reader.string()
    else if (tag === varintTag(2)) result.partition = reader.int32()
    else if (tag === bytesTag(3)) result.error = ErrorDetail.decode(reader.bytes())
    else if (tag === varintTag(4)) result.highWatermark = reader.uint()
    else if (tag === varintTag(5)) result.logStartOffset = reader.uint()
    else if (tag === bytesTag(6)) result.batches = [reader.bytes()]
    else if (tag === varintTag(7)) result.preferredReplica = reader.uint32()
    else if (tag === bytesTag(8)) result.tombstones = TombstoneOffsets.decode(reader.bytes())
    else reader.skip(tag)
  }
  return result
}

export function pushBounded<T>(list: T[], item: T): void {
  if (list.length >= FIELDS_MAX) throw new RangeError(`more than ${FIELDS_MAX} partitions`)
  list.push(item)
}

function decoding<T>(messageType: string, decode: () => T): T {
  try {
    return decode()
  } catch (error) {
    throw new TidemarkError('INVALID_REQUEST', `a ${messageType} cannot be decoded: ${thrownMessage(error)}`, {
      cause: error,
    })
  }
}

/**
 * The definition of the gRPC `Log` service, with zero-copy codecs for produce requests and fetch responses. Used by servers and clients.
 */
export const logService = {
  ...LogService,
  produce: { ...LogService.produce, requestSerialize: encodeProduceRequest, requestDeserialize: decodeProduceRequest },
  produceStream: { ...LogService.produceStream, requestSerialize: encodeProduceRequest, requestDeserialize: decodeProduceRequest },
  fetch: { ...LogService.fetch, responseSerialize: encodeFetchResponse, responseDeserialize: decodeFetchResponse },
  fetchStream: {
    ...LogService.fetchStream,
    requestSerialize: encodeFetchRequest,
    responseSerialize: encodeFetchResponse,
    responseDeserialize: decodeFetchResponse,
  },
} as const
