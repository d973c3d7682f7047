/**
 * Fuzz targets that only decode the messages of every gRPC method. `requests.ts`, `responses.ts` and other targets cover how the messages
 * are handled.
 */
import { decodeRequest } from '../../../broker/transport/grpc/requests.ts'
import { ALL_CALLS, callOf, codecOf, sample, samples } from '../calls.ts'
import { isSameRecord } from '../records.ts'
import { Finding, isProtobufError, isTypedError, must, type Target } from '../target.ts'

/** Checks that a decoded message survives a round trip. */
function readTwice(message: Buffer, read: (message: Buffer) => unknown, write: (value: unknown) => Buffer): void {
  const value = read(message)
  // Copy the output into one buffer, as gRPC does, because the encoder may return a message that consists of several buffers.
  const written = write(value)
  const frame = Buffer.alloc(written.length)
  written.copy(frame)
  let again: unknown
  try {
    again = read(frame)
  } catch (error) {
    throw new Finding('what was taken and written is not taken again', { cause: error })
  }
  must(isSameRecord(again, value), 'what was taken is written as the same')
}

/**
 * Removes empty buffers from the `batches` lists of a fetch response, so that it can be compared after a round trip. An empty field decodes
 * to a list with one empty buffer, whereas an absent field decodes to an empty list.
 */
function withoutEmptyPieces(response: unknown): unknown {
  const { partitions = [] } = response as { partitions?: { batches?: Buffer | Buffer[] }[] }
  for (const result of partitions) if (Array.isArray(result.batches)) result.batches = result.batches.filter(({ length }) => length > 0)
  return response
}

export const messageTargets: readonly Target[] = [
  {
    name: 'request-messages',
    what: 'the requests of every method, as a node decodes them (decodeRequest), with a round trip',
    seeds: (seed) => samples(ALL_CALLS, 'input', seed, 40),
    fresh: (chance) => sample(ALL_CALLS, 'input', chance),
    run(input) {
      const { method, message } = callOf(input, ALL_CALLS)
      const codec = codecOf(method)
      readTwice(message, (bytes) => decodeRequest(codec, bytes), codec.requestSerialize)
    },
  },
  {
    name: 'response-messages',
    what: 'the responses of every method, as clients and nodes decode them, with a round trip',
    seeds: (seed) => samples(ALL_CALLS, 'output', seed, 40),
    fresh: (chance) => sample(ALL_CALLS, 'output', chance),
    // These errors are all valid rejections, because gRPC turns any error of a response decoder into a failed call. The decoder throws a
    // RangeError for an impossible length or number.
    isTyped: (error) => isTypedError(error) || isProtobufError(error) || error instanceof RangeError,
    run(input) {
      const { method, message } = callOf(input, ALL_CALLS)
      const codec = codecOf(method)
      readTwice(message, (bytes) => withoutEmptyPieces(codec.responseDeserialize(bytes)), codec.responseSerialize)
    },
  },
]
