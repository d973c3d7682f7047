/**
 * Rejects a connection with an error in the client's own protocol. Kafka's protocol has no such error, so Kafka clients are just
 * disconnected.
 */
import http2 from 'node:http2'
import type net from 'node:net'
import { errorFrame } from '../../protocol/grpc/direct-stream.ts'
import { ERROR_TRAILER, encodeErrorDetail } from '../../protocol/grpc/error-wire.ts'
import { ERRORS, type TidemarkError } from '../../protocol/errors.ts'
import { writeFrame } from '../../protocol/grpc/grpc-frame.ts'
import type { Timers } from '../../runtime/runtime.ts'
import { refusalFrame } from './amqp/frames.ts'
import type { DetectedProtocol } from './port.ts'
import { errorFrame as stompErrorFrame } from './stomp/frames.ts'

/** How long the client has to send its request and read the error. */
const RESPONSE_TIMEOUT_MS = 5000

export function refuse(socket: net.Socket, protocol: DetectedProtocol, error: TidemarkError, timers: Timers): void {
  const deadline = timers.after(RESPONSE_TIMEOUT_MS, () => socket.destroy())
  socket.once('close', () => deadline.cancel())
  if (protocol === 'kafka') socket.destroy()
  else if (protocol === 'grpc') refuseCalls(socket, error)
  else if (protocol === 'direct') writeFrame(socket, errorFrame(error), () => socket.destroySoon())
  else if (protocol === 'amqp') socket.resume().end(refusalFrame(error))
  else if (protocol === 'stomp') socket.resume().end(stompErrorFrame(error))
  else refuseRequest(socket, error)
}

function refuseRequest(socket: net.Socket, { code, message, help }: TidemarkError): void {
  const body = `${code}: ${message}. ${help}\n`
  const head = ['HTTP/1.1 400 Bad Request', 'content-type: text/plain', `content-length: ${Buffer.byteLength(body)}`, 'connection: close']
  // Drain the request. Closing a socket with unread data resets the connection, and the client could miss the response.
  socket.resume()
  socket.end(`${head.join('\r\n')}\r\n\r\n${body}`)
}

function refuseCalls(socket: net.Socket, error: TidemarkError): void {
  const server = http2.createServer()
  server.on('stream', (stream: http2.ServerHttp2Stream) => {
    stream.on('error', () => {})
    stream.respond(
      {
        ':status': 200,
        'content-type': 'application/grpc',
        'grpc-status': String(ERRORS[error.code].grpc),
        'grpc-message': encodeURIComponent(`${error.code}: ${error.message}`),
        [ERROR_TRAILER]: encodeErrorDetail(error).toString('base64'),
      },
      { endStream: true },
    )
    stream.resume()
    stream.session?.close()
  })
  server.on('sessionError', () => socket.destroy())
  server.emit('connection', socket)
}
