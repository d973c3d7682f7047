import { fc } from '../support/properties.ts'
import { expect, it } from 'vitest'
import { ReplicaFetchResponse } from '../../protocol/gen/tidemark/v1/replica.ts'
import { decodeReplicaFetchResponse, encodeReplicaFetchResponse } from '../../protocol/replica-codec.ts'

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
    }),
    { maxLength: 4 },
  ),
})

/** Frames the result of a serialiser as grpc-js does. */
function framed(message: Buffer): Buffer {
  const output = Buffer.alloc(message.length)
  message.copy(output, 0)
  return output
}

it('writes replica fetch responses that the generated code reads, and the other way round', () => {
  fc.assert(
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
])('%s is refused', (_what, hex) => {
  expect(() => decodeReplicaFetchResponse(Buffer.from(hex, 'hex'))).toThrow()
})
