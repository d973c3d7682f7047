/** Node processes for the AMQP suites. They are killed when this process exits. */
import { join } from 'node:path'
import { setTimeout as delay } from 'node:timers/promises'
import { connect as connectAmqp } from 'amqplib'
import { connect, type Tidemark } from '../../client/index.ts'
import { freePort, NodeProcess } from './node-process.ts'
import { ADMIN, authority, startSecuredCluster } from './secured-cluster.ts'

/** Exists on every server, besides `/`. */
export const SECOND_VHOST = 'second'

/** Starts one node without authentication, and resolves with its URL. */
export async function startAmqpNode(directory: string): Promise<string> {
  const node = new NodeProcess(await freePort(), join(directory, 'single'), [], { TIDEMARK_LIMITS_DISK_MIN_FREE: '0B' })
  supervise(node, join(directory, 'single.log'))
  await node.start()
  await using tm = await connect(node.address)
  await createVirtualHost(tm)
  return `amqp://${node.address}`
}

/** Starts three nodes with TLS. The URLs have the credentials of a user with ACLs for all topics and groups. */
export async function startAmqpCluster(directory: string): Promise<{ nodes: readonly NodeProcess[]; urls: readonly string[] }> {
  const { nodes, addresses } = await startSecuredCluster(directory, {
    prepare: (node, nodeId) => supervise(node, join(directory, `node-${nodeId}.log`)),
  })
  const tm = await connect(addresses, { auth: ADMIN, tls: { ca: authority.cert } })
  await tm.admin.rules.add([
    { user: 'app', operation: 'all', topic: '*' },
    { user: 'app', operation: 'all', group: '*' },
  ])
  const token = await tm.admin.users.createToken('app', 'amqp')
  await createVirtualHost(tm)
  await tm.close()
  const urls = nodes.map(({ address }) => `amqps://token:${encodeURIComponent(token)}@${address}`)
  for (const url of urls) await untilAccepted(url)
  return { nodes, urls }
}

async function createVirtualHost({ admin }: Tidemark): Promise<void> {
  await admin.amqp.declare({ kind: 'exchange', vhost: SECOND_VHOST, name: 'unused' })
}

function supervise(node: NodeProcess, logPath: string): void {
  node.logPath = logPath
  process.prependListener('exit', () => node.signal('SIGKILL'))
}

/** Waits for the token to reach a node. */
async function untilAccepted(url: string, attempts = 30): Promise<void> {
  try {
    await (await connectAmqp(url)).close()
  } catch (error) {
    if (attempts === 1) throw error
    await delay(1000)
    await untilAccepted(url, attempts - 1)
  }
}
