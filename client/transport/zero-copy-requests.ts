/**
 * Writes requests with record batches to the socket as the buffers they lie in.
 *
 * grpc-js copies every message behind its frame header into a new buffer, which would be most of a producer's garbage. This writes to the
 * HTTP/2 stream underneath instead, once two things hold: the stream has brought an answer (before that, grpc-js may start it again on
 * another connection), and nothing that grpc-js was given is still on its way. Everything else, from connecting to the end of the call,
 * stays with grpc-js. If a new version of grpc-js hides the stream, requests are copied again, and test/integration/zero-copy.test.ts
 * fails.
 */
import type { Writable } from 'node:stream'
import type * as grpc from '@grpc/grpc-js'
import { frameOf, writeFrame } from '../../protocol/grpc-frame.ts'
import { http2StreamOf } from '../../protocol/grpc-inside.ts'
import { inPieces } from '../../protocol/scatter-message.ts'

/** Writes messages to the call, in order. A message must not change until it is answered. */
export function zeroCopyWriter<Message>(
  call: grpc.ClientDuplexStream<Message, unknown>,
  serialize: (message: Message) => Buffer,
): (message: Message) => void {
  let unwrittenCount = 0
  let isAnswered = false
  let stream: Writable | undefined
  call.once('data', () => {
    isAnswered = true
  })
  return (message) => {
    if (isAnswered && unwrittenCount === 0) stream ??= http2StreamOf(call)
    const inside = stream === undefined ? undefined : inPieces(serialize, message)
    if (stream !== undefined && inside !== undefined) {
      // grpc-js learns by itself how the call ends.
      if (!stream.destroyed) writeFrame(stream, frameOf(inside), () => {})
      return
    }
    unwrittenCount++
    call.write(message, () => {
      unwrittenCount--
    })
  }
}
