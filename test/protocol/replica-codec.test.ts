import { fc } from '../support/properties.ts'
import { expect, it } from 'vitest'
import { ReplicaFetchRequest, ReplicaFetchResponse } from '../../protocol/gen/tidemark/v1/replica.ts'
import {
  decodeReplicaFetchRequest,
  decodeReplicaFetchResponse,
  encodeReplicaFetchRequest,
  encodeReplicaFetchResponse,
} from '../../protocol/grpc/replica-codec.ts'

const uint53 = fc.maxSafeNat()
const error = fc.option(
  fc.record({ code: fc.string(), message: fc.string(), retriable: fc.boolean(), retryAfterMs: fc.nat(), leader: fc.constant(undefined) }),
  { nil: undefined },
)
const response = fc.record({
  correlationId: uint53,
  hasSession: fc.boolean(),
  error,
  partitions: fc.array(
    fc.record({
      topicId: fc.string(),
      partition: fc.integer(),
      error,
      highWatermark: uint53,
      logStartOffset: uint53,
      diverging: fc.option(fc.record({ epoch: fc.integer(), endOffset: uint53 }), { nil: undefined }),
      batches: fc.array(
        fc.uint8Array({ maxLength: 60 }).map((array) => Buffer.from(array)),
        { maxLength: 3 },
      ),
      sparseBelow: uint53,
      replicatedBelow: uint53,
      lateAppendMs: fc.option(uint53, { nil: undefined }),
      producers: fc.option(
        fc.uint8Array({ minLength: 1, maxLength: 300 }).map((bytes) => Buffer.from(bytes)),
        { nil: undefined },
      ),
    }),
    { maxLength: 4 },
  ),
})

const uint32 = fc.nat(2 ** 32 - 1)
const topicId = fc.oneof(fc.constantFrom('a', 'b', 'ä'), fc.string({ maxLength: 300, size: 'max' }))
const request = fc.record({
  correlationId: uint53,
  clusterId: topicId,
  nodeId: fc.integer(),
  nodeEpoch: uint53,
  maxWaitMs: uint32,
  minBytes: uint32,
  maxBytes: uint32,
  partitions: fc.array(
    fc.record({
      topicId,
      partition: fc.integer(),
      leaderEpoch: fc.integer(),
      fetchOffset: uint53,
      lastFetchedEpochPlusOne: fc.integer(),
      flushedOffset: uint53,
      logStartOffset: uint53,
      maxBytes: uint32,
      suspect: fc.boolean(),
      hasConsumers: fc.option(fc.boolean(), { nil: undefined }),
      throttledMaxBytes: fc.constantFrom(undefined, 0, 70_000),
    }),
  ),
  sessionEpoch: uint53,
  forgotten: fc.array(fc.record({ topicId, partition: fc.integer() })),
})

it('writes replica fetch requests that the generated code reads, and the other way round', async () => {
  await fc.assert(
    fc.property(request, (message) => {
      expect(ReplicaFetchRequest.decode(encodeReplicaFetchRequest(message))).toEqual(message)
      expect(decodeReplicaFetchRequest(Buffer.from(ReplicaFetchRequest.encode(message).finish()))).toEqual(message)
    }),
  )
})

it('skips the fields of a newer version, of every wire type', () => {
  const unknown = 'a001ff01' + 'a1010102030405060708' + 'a201026162' + 'a50101020304'
  const nested = `42${(unknown.length / 2 + 2).toString(16)}${unknown}1007`
  const decoded = decodeReplicaFetchRequest(Buffer.from(`${unknown}${nested}4803`, 'hex'))
  expect(decoded).toMatchObject({ partitions: [{ partition: 7 }], sessionEpoch: 3 })
})

/** Frames the result of a serialiser as grpc-js does. */
function framed(message: Buffer): Buffer {
  const output = Buffer.alloc(message.length)
  message.copy(output, 0)
  return output
}

it('writes replica fetch responses that the generated code reads, and the other way round', async () => {
  await fc.assert(
    fc.property(response, (message) => {
      const joined = { ...message, partitions: message.partitions.map((one) => ({ ...one, batches: Buffer.concat(one.batches) })) }
      expect(ReplicaFetchResponse.decode(framed(encodeReplicaFetchResponse(message)))).toEqual(joined)
      const decoded = decodeReplicaFetchResponse(Buffer.from(ReplicaFetchResponse.encode(joined).finish()))
      expect({ ...decoded, partitions: decoded.partitions.map((one) => ({ ...one, batches: Buffer.concat(one.batches) })) }).toEqual(joined)
    }),
  )
})

it('batches that a follower gets are slices of the message', () => {
  const result = { topicId: 't', partition: 0, error: undefined, highWatermark: 1, logStartOffset: 0, diverging: undefined }
  const partitions = [{ ...result, batches: [Buffer.from('ab'), Buffer.from('c')], sparseBelow: 0, replicatedBelow: 0 }]
  const message = framed(encodeReplicaFetchResponse({ correlationId: 1, error: undefined, hasSession: false, partitions }))
  const [batches] = decodeReplicaFetchResponse(message).partitions[0]?.batches ?? []
  expect(String(batches)).toBe('abc')
  expect(batches?.buffer).toBe(message.buffer)
})

it.each([
  ['a length beyond the end', '1a0a0a0161'],
  ['a length of 4 GiB', '1affffffff0f'],
  ['half a number', '08ff'],
  ['a number above 2^53', '08ffffffffffffffff7f'],
  ['a number that continues beyond its nested message', '1a0220ff01'],
  ['the field number 0', '0000'],
])('%s is refused', (_what, hex) => {
  expect(() => decodeReplicaFetchResponse(Buffer.from(hex, 'hex'))).toThrow()
})
