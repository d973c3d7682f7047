/** Clusters of tidemark and RabbitMQ with default settings, on loopback. They are killed when this process exits. */
import { randomUUID } from 'node:crypto'
import { writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { connect } from '../../../client/index.ts'
import { startRabbitMqNode } from '../../../test/support/rabbitmq.ts'
import { freePort } from '../../../test/support/node-process.ts'
import { processorSecondsOf } from './peer.ts'
import { tidemarkNodes, untilReady } from './tidemark.ts'

export interface AmqpBroker {
  readonly name: string
  /** One for each node. */
  readonly urls: readonly string[]
  /** A node that does not lead the queue, unless there is only one. The queue must have been declared on the first node. */
  followerUrl(queue: string): Promise<string>
  /** The CPU time of all nodes so far. */
  processorSeconds(): number
}

export async function startTidemarkBroker(directory: string, nodeCount: number): Promise<AmqpBroker> {
  const launches = await tidemarkNodes(Array.from({ length: nodeCount }, (_, at) => join(directory, `tidemark-${at}`)))
  const servers = await Promise.all(
    launches.map(async ({ port, start }) => {
      const server = start()
      await server.untilListening(port)
      await untilReady(port)
      return server
    }),
  )
  const urls = launches.map(({ port }) => `amqp://127.0.0.1:${port}`)
  return {
    name: 'tidemark',
    urls,
    followerUrl: async (queue) => {
      await using tm = await connect(`127.0.0.1:${launches[0]?.port}`)
      const leaderId = Number((await tm.admin.describeTopic(queue)).partitions[0]?.leader)
      return urls[leaderId % nodeCount] as string
    },
    processorSeconds: () => servers.reduce((sum, server) => sum + server.processorSeconds, 0),
  }
}

export async function startRabbitMqBroker(directory: string, nodeCount: number): Promise<AmqpBroker> {
  const names = Array.from({ length: nodeCount }, (_, at) => `bench${at}@localhost`)
  const shared = {
    HOME: directory,
    ERL_EPMD_PORT: String(await freePort()),
    RABBITMQ_CONFIG_FILE: join(directory, 'rabbitmq.conf'),
    // Restores the default number of schedulers.
    RABBITMQ_SERVER_ADDITIONAL_ERL_ARGS: '-start_epmd false',
  }
  writeFileSync(join(directory, '.erlang.cookie'), randomUUID(), { mode: 0o400 })
  writeFileSync(
    shared.RABBITMQ_CONFIG_FILE,
    names.map((name, at) => `cluster_formation.classic_config.nodes.${at + 1} = ${name}\n`).join(''),
  )
  const nodes = await Promise.all(names.map((name) => startRabbitMqNode(join(directory, name), { ...shared, RABBITMQ_NODENAME: name })))
  return {
    name: 'RabbitMQ',
    urls: nodes.map(({ url }) => url),
    followerUrl: async () => nodes[1 % nodeCount]?.url as string,
    processorSeconds: () => nodes.reduce((sum, { pid }) => sum + processorSecondsOf(pid), 0),
  }
}
