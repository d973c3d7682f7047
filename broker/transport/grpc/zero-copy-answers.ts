/**
 * Answers with record batches go to the socket as the buffers they lie in.
 *
 * grpc-js copies every message behind its frame header, into a buffer of its own. For a fetch that takes as much memory and time as reading
 * the batches did. Messages made of pieces (`ScatterMessage`) are therefore handed to the HTTP/2 stream below the call, one piece after the
 * other. The bytes on the wire are the same. Should a new version of grpc-js hide what is used here, answers are copied again, and
 * test/integration/zero-copy.test.ts fails.
 */
import type { Writable } from 'node:stream'
import type * as grpc from '@grpc/grpc-js'
import { frameOf, writeFrame } from '../../../protocol/grpc-frame.ts'
import { type ServerCallInternals, serverCallInternals } from '../../../protocol/grpc-inside.ts'
import { logService } from '../../../protocol/log-codec.ts'
import { replicaService } from '../../../protocol/replica-codec.ts'
import { inPieces, type ScatterMessage } from '../../../protocol/scatter-message.ts'

const CARRY_BATCHES: ReadonlySet<string> = new Set([logService.fetch.path, logService.fetchStream.path, replicaService.fetch.path])

type Written = (error?: Error | null) => void

/** Stands for the frame of a message between `serializeMessage` and `write`. */
class Frame {
  readonly pieces: readonly Buffer[]
  readonly length: number

  constructor(message: ScatterMessage) {
    this.pieces = frameOf(message)
    this.length = this.pieces.reduce((sum, { length }) => sum + length, 0)
  }
}

/** Has to be the first interceptor: only that one gets the call of grpc-js itself. */
export const sendWithoutCopy: grpc.ServerInterceptor = ({ path }, call) => {
  const inside = CARRY_BATCHES.has(path) ? serverCallInternals(call) : undefined
  if (inside !== undefined) reachInto(inside)
  return call as grpc.ServerInterceptingCall
}

function reachInto(inside: ServerCallInternals): void {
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
