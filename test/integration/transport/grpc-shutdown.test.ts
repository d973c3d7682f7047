import { once } from 'node:events'
import http2 from 'node:http2'
import net from 'node:net'
import { expect, it, onTestFinished } from 'vitest'
import { defaultNodeConfig } from '../../../broker/config/config.ts'
import { createGrpcServer } from '../../../broker/transport/grpc/grpc-server.ts'
import { http2ServersOf } from '../../../protocol/grpc/grpc-inside.ts'
import { nodeRuntime } from '../../../runtime/node.ts'

it('the gRPC server shuts down although a connection has just failed', async () => {
  const grpc = createGrpcServer(defaultNodeConfig().limits, nodeRuntime(), 1)
  const listener = net.createServer((socket) => grpc.inject(socket, 0))
  await once(listener.listen(0, '127.0.0.1'), 'listening')
  const client = http2.connect(`http://127.0.0.1:${(listener.address() as net.AddressInfo).port}`).on('error', () => {})
  onTestFinished(() => {
    client.destroy()
    listener.close()
  })
  const [server] = http2ServersOf<http2.Http2Server>(grpc.server)
  const [session] = (await once(server as http2.Http2Server, 'session')) as [http2.Http2Session]
  session.destroy()
  await expect(grpc.shutdown(10)).resolves.toBeUndefined()
})
