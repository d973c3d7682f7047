/** The outcome of an admin change that a node rejects after applying a part of it. With a real node, that takes a race between partitions. */
import { promisify } from 'node:util'
import * as grpc from '@grpc/grpc-js'
import { expect, it, onTestFinished } from 'vitest'
import { statusOf } from '../../../broker/transport/grpc/status.ts'
import { ClusterClient } from '../../../client/cluster-client.ts'
import { QueueAdmin } from '../../../client/queue/queue-admin.ts'
import { createGrpcTransport } from '../../../client/transport/grpc-transport.ts'
import { TidemarkError } from '../../../protocol/errors.ts'
import { QueuesService } from '../../../protocol/gen/tidemark/v1/queues.ts'
import { nodeClock, nodeRandom, nodeTimers } from '../../../runtime/node.ts'

it.each([
  ['indeterminate', 'indeterminate'],
  ['failed', 'failed'],
  [undefined, 'failed'],
] as const)('a rejection for which the node reports the outcome %s is %s', async (reported, outcome) => {
  const server = new grpc.Server()
  const resetQueue: grpc.handleUnaryCall<unknown, unknown> = (_, respond) =>
    respond(statusOf(new TidemarkError('NON_EMPTY_GROUP', undefined, { outcome: reported })))
  server.addService({ resetQueue: QueuesService.resetQueue }, { resetQueue })
  const port = await promisify(server.bindAsync.bind(server))('127.0.0.1:0', grpc.ServerCredentials.createInsecure())
  const client = new ClusterClient({
    runtime: { clock: nodeClock, timers: nodeTimers, random: nodeRandom },
    transport: createGrpcTransport(nodeClock),
    bootstrap: [`127.0.0.1:${port}`],
    requestTimeoutMs: 60_000,
  })
  onTestFinished(() => {
    client.close()
    server.forceShutdown()
  })
  const reset = new QueueAdmin(client).reset({ topic: 'jobs', group: 'workers' }, 'earliest')
  await expect(reset).rejects.toMatchObject({ code: 'NON_EMPTY_GROUP', outcome })
})
