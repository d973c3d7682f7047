import { Server, ServerCredentials } from '@grpc/grpc-js'
import { expect, it, onTestFinished } from 'vitest'
import { ClusterClient } from '../../../client/cluster-client.ts'
import { createGrpcTransport } from '../../../client/transport/grpc-transport.ts'
import { DeadLetterAdmin } from '../../../client/queue/dead-letter-admin.ts'
import { nodeRuntime } from '../../../runtime/node.ts'

it('names the upgrade that is needed when the node has no DeadLetters service', async () => {
  const server = new Server()
  const port = await new Promise((resolve) =>
    server.bindAsync('127.0.0.1:0', ServerCredentials.createInsecure(), (_, bound) => resolve(bound)),
  )
  const runtime = nodeRuntime()
  const transport = createGrpcTransport(runtime.clock)
  const client = new ClusterClient({ runtime, transport, bootstrap: [`127.0.0.1:${Number(port)}`], requestTimeoutMs: 30_000 })
  onTestFinished(() => {
    client.close()
    server.forceShutdown()
  })
  await expect(new DeadLetterAdmin(client).list({ topic: 'orders', group: 'g' })).rejects.toMatchObject({
    code: 'UPGRADE_REQUIRED',
    message: expect.stringContaining('upgrade every node') as unknown,
  })
})
