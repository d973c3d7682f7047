/**
 * A zero-copy codec for replica fetch responses. Encoding passes the batches as separate pieces, and decoding returns slices of the
 * received message. The generated code handles all other fields, and the wire format is identical.
 */
import { BinaryReader, BinaryWriter } from '@bufbuild/protobuf/wire'
import type * as grpc from '@grpc/grpc-js'
import { type ReplicaFetchRequest, ReplicaFetchResponse, ReplicaFetchResult, ReplicaService } from './gen/tidemark/v1/replica.ts'
import { pushBounded, slice } from './log-codec.ts'
import { scatter } from './scatter-message.ts'

/** Each buffer in `batches` holds one or more complete batches. */
export interface ReplicaFetchResultMessage extends Omit<ReplicaFetchResult, 'batches'> {
  readonly batches: readonly Buffer[]
}

export interface ReplicaFetchResponseMessage extends Omit<ReplicaFetchResponse, 'partitions'> {
  readonly partitions: readonly ReplicaFetchResultMessage[]
}

/** Protobuf field numbers. */
const PARTITIONS = 3
const BATCHES = 7

const LENGTH_DELIMITED = 2
const NO_BYTES: Buffer = Buffer.alloc(0)

export function encodeReplicaFetchResponse(message: ReplicaFetchResponseMessage): Buffer {
  const pieces: Uint8Array[] = [ReplicaFetchResponse.encode({ ...message, partitions: [] }).finish()]
  for (const result of message.partitions) {
    const body = ReplicaFetchResult.encode({ ...result, batches: NO_BYTES })
    let batchesBytes = 0
    for (const batch of result.batches) batchesBytes += batch.length
    if (batchesBytes > 0) body.tag(BATCHES, LENGTH_DELIMITED).uint32(batchesBytes)
    const bodyBytes = body.finish()
    const head = new BinaryWriter().tag(PARTITIONS, LENGTH_DELIMITED).uint32(bodyBytes.length + batchesBytes)
    pieces.push(head.finish(), bodyBytes, ...result.batches)
  }
  return scatter(pieces)
}

export function decodeReplicaFetchResponse(bytes: Buffer): ReplicaFetchResponseMessage {
  const { taken, rest } = extractField(bytes, PARTITIONS)
  const partitions = taken.map((result) => {
    const inside = extractField(result, BATCHES)
    return { ...ReplicaFetchResult.decode(inside.rest), batches: inside.taken.slice(-1).filter(({ length }) => length > 0) }
  })
  return { ...ReplicaFetchResponse.decode(rest), partitions }
}

/** Returns all occurrences of field `fieldNumber` as slices of `bytes`, and the rest of the message. */
function extractField(bytes: Buffer, fieldNumber: number): { readonly taken: Buffer[]; readonly rest: Buffer } {
  const reader = new BinaryReader(bytes)
  const taken: Buffer[] = []
  const others: Buffer[] = []
  for (let start = 0; reader.pos < bytes.length; start = reader.pos) {
    const [field, wire] = reader.tag()
    if (field !== fieldNumber || wire !== LENGTH_DELIMITED) {
      reader.skip(wire, field)
      others.push(bytes.subarray(start, reader.pos))
      continue
    }
    pushBounded(taken, slice(reader, bytes))
  }
  return { taken, rest: others.length === 1 ? (others[0] as Buffer) : Buffer.concat(others) }
}

/** The definition of the gRPC `Replica` service, with the zero-copy codec for fetch responses. */
export const replicaService = {
  fetch: { ...ReplicaService.fetch, responseSerialize: encodeReplicaFetchResponse, responseDeserialize: decodeReplicaFetchResponse },
} as const

/** The server-side handlers of `replicaService`. */
export interface ReplicaHandlers extends grpc.UntypedServiceImplementation {
  fetch: grpc.handleBidiStreamingCall<ReplicaFetchRequest, ReplicaFetchResponseMessage>
}
