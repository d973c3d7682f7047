/**
 * The server process for `baselines.ts`: a bare grpc-js server that stores nothing. The first four bytes of a request give the size of the
 * response. It uses the same flow control windows as a node. With HTTP/2's defaults it would be half as fast, and would not be an upper
 * bound for a node's throughput.
 */
import type http2 from 'node:http2'
import * as grpc from '@grpc/grpc-js'

const WINDOW_BYTES = Number(process.argv[2])

const pass = (value: Buffer): Buffer => value

const server = new grpc.Server({ 'grpc.max_receive_message_length': -1, 'grpc.max_send_message_length': -1 })
/**
 * The server's grpc-js internals, needed to set the HTTP/2 window size, for which only clients have an option.
 * broker/transport/grpc/grpc-server.ts does the same.
 */
const inside = server as unknown as { commonServerOptions: http2.ServerOptions; http2Servers: Map<http2.Http2Server, unknown> }
inside.commonServerOptions.settings = { ...inside.commonServerOptions.settings, initialWindowSize: WINDOW_BYTES }
server.addService(
  {
    echo: {
      path: '/bench/Echo',
      requestStream: true,
      responseStream: true,
      requestSerialize: pass,
      requestDeserialize: pass,
      responseSerialize: pass,
      responseDeserialize: pass,
    },
  },
  {
    echo: (call: grpc.ServerDuplexStream<Buffer, Buffer>) => {
      const answers = new Map<number, Buffer>()
      call.on('data', (message: Buffer) => {
        const bytes = message.readUInt32BE(0)
        let answer = answers.get(bytes)
        if (answer === undefined) {
          answer = Buffer.alloc(bytes)
          answers.set(bytes, answer)
        }
        call.write(answer)
      })
      call.on('end', () => call.end())
      call.on('error', () => {})
    },
  },
)
server.bindAsync('127.0.0.1:0', grpc.ServerCredentials.createInsecure(), (error, port) => {
  if (error !== null) throw error
  for (const http2Server of inside.http2Servers.keys()) http2Server.on('session', (session) => session.setLocalWindowSize(WINDOW_BYTES))
  process.send?.(port)
})
