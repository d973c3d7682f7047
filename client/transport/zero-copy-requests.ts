/**
 * Writes produce requests to the socket without copying their record batches.
 *
 * grpc-js copies each message into a new buffer to add the frame header, and these copies would be most of a producer's garbage. This
 * module instead writes directly to the underlying HTTP/2 stream when two conditions hold: grpc-js has no pending writes, and the stream
 * has received a response. Before the first response, grpc-js may still restart the call on another connection. grpc-js handles everything
 * else.
 *
 * If a new grpc-js version hides the stream, requests are copied again and test/integration/transport/zero-copy.test.ts fails.
 */
import type { Writable } from 'node:stream'
import type * as grpc from '@grpc/grpc-js'
import { frameOf, writeFrame } from '../../protocol/grpc/grpc-frame.ts'
import { http2StreamOf } from '../../protocol/grpc/grpc-inside.ts'
import { inPieces } from '../../protocol/grpc/scatter-message.ts'

/** Returns a function that writes messages to the call in order. A message must not be modified until its response arrives. */
export function zeroCopyWriter<Message>(
  call: grpc.ClientDuplexStream<Message, unknown>,
  serialize: (message: Message) => Buffer,
): (message: Message) => void {
  let unwrittenCount = 0
  let hasResponse = false
  let stream: Writable | undefined
  call.once('data', () => {
    hasResponse = true
  })
  return (message) => {
    if (hasResponse && unwrittenCount === 0) stream ??= http2StreamOf(call)
    const pieces = stream === undefined ? undefined : inPieces(serialize, message)
    if (stream !== undefined && pieces !== undefined) {
      // Write errors are ignored, because grpc-js reports the end of the call.
      if (!stream.destroyed) writeFrame(stream, frameOf(pieces), () => {})
      return
    }
    unwrittenCount++
    call.write(message, () => {
      unwrittenCount--
    })
  }
}
