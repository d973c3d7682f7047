/**
 * Writes responses that contain record batches to the socket without copying the batches.
 *
 * grpc-js copies every message into a new buffer behind its frame header. For a fetch, that costs as much memory and time as reading the
 * batches. The buffers of a `ScatterMessage` are therefore written directly to the call's HTTP/2 stream, which produces the same bytes on
 * the wire. If a new version of grpc-js changes the internals used here, responses are copied again and test/integration/transport/zero-copy.test.ts
 * fails.
 */
import type { Writable } from 'node:stream'
import type * as grpc from '@grpc/grpc-js'
import { frameOf, writeFrame } from '../../../protocol/grpc/grpc-frame.ts'
import { type ServerCallInternals, serverCallInternals } from '../../../protocol/grpc/grpc-inside.ts'
import { logService } from '../../../protocol/grpc/log-codec.ts'
import { replicaService } from '../../../protocol/grpc/replica-codec.ts'
import { inPieces, type ScatterMessage } from '../../../protocol/grpc/scatter-message.ts'

const CARRY_BATCHES: ReadonlySet<string> = new Set([logService.fetch.path, logService.fetchStream.path, replicaService.fetch.path])

type Written = (error?: Error | null) => void

/**
 * A placeholder for the buffer of a serialized gRPC message, which holds the message's pieces without copying them. grpc-js passes it from
 * the patched `serializeMessage` to the patched `stream.write`.
 */
class Frame {
  readonly pieces: readonly Buffer[]
  readonly length: number

  constructor(message: ScatterMessage) {
    this.pieces = frameOf(message)
    this.length = this.pieces.reduce((sum, { length }) => sum + length, 0)
  }
}

/**
 * The interceptor that sends fetch responses without copying their batches. It must be the first interceptor, because only the first
 * receives the original grpc-js call.
 */
export const sendWithoutCopy: grpc.ServerInterceptor = ({ path }, call) => {
  const inside = CARRY_BATCHES.has(path) ? serverCallInternals(call) : undefined
  if (inside !== undefined) patchCall(inside)
  return call as grpc.ServerInterceptingCall
}

function patchCall(inside: ServerCallInternals): void {
  const { stream, handler } = inside
  const copied = inside.serializeMessage.bind(inside)
  inside.serializeMessage = (message) => {
    const pieces = inPieces(handler.serialize, message)
    return pieces === undefined ? copied(message) : (new Frame(pieces) as unknown as Buffer)
  }
  const write = stream.write.bind(stream) as (chunk: Buffer, written?: Written) => boolean
  const plain = { cork: () => stream.cork(), uncork: () => stream.uncork(), write: write as Writable['write'] }
  stream.write = ((chunk: Buffer | Frame, written: Written = () => {}) =>
    chunk instanceof Frame ? writeFrame(plain, chunk.pieces, written) : write(chunk, written)) as Writable['write']
}
