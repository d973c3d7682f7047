/**
 * Failover among three node processes with TLS and authentication. The session and election timeouts are longer than the test's timeout, so
 * writes can resume only through crash detection.
 */
import { mkdtemp, rm, writeFile } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { expect, it, onTestFinished } from 'vitest'
import { connect, type Tidemark } from '../../client/index.ts'
import { ClusterProcess } from '../support/cluster-process.ts'
import type { NodeProcess } from '../support/node-process.ts'
import { ADMIN, SECRET } from './auth/auth-support.ts'
import { authority, certificate } from './tls-support.ts'

const PARTITIONS = [0, 1, 2]

async function startCluster(): Promise<{ readonly tm: Tidemark; readonly nodes: readonly NodeProcess[] }> {
  const directory = await mkdtemp(join(tmpdir(), 'tidemark-crash-detection-'))
  const file = async (name: string, text: string): Promise<string> => {
    await writeFile(join(directory, name), text)
    return join(directory, name)
  }
  const { cert, key } = certificate()
  const cluster = await ClusterProcess.start(directory, 3, {
    TIDEMARK_AUTH_MODE: 'required',
    TIDEMARK_AUTH_ADMIN_PASSWORD_FILE: await file('admin', ADMIN.password),
    TIDEMARK_AUTH_CLUSTER_SECRET_FILE: await file('secret', SECRET),
    TIDEMARK_TLS_CERT: await file('node.pem', cert),
    TIDEMARK_TLS_KEY: await file('node.key', key),
    TIDEMARK_TLS_CA: await file('ca.pem', authority.cert),
    // The nodes use TLS with each other. Only the readiness check of the test is plaintext.
    TIDEMARK_TLS_MODE: 'optional',
    TIDEMARK_SESSION_TIMEOUT: '1h',
    TIDEMARK_REPLICA_LAG_MAX: '1h',
    TIDEMARK_ELECTION_TIMEOUT: '10m',
    TIDEMARK_ELECTION_HEARTBEAT_INTERVAL: '500ms',
    TIDEMARK_LIMITS_DISK_MIN_FREE: '0B',
  })
  const tm = await connect(cluster.addresses, { auth: ADMIN, tls: { ca: authority.cert } })
  onTestFinished(async () => {
    await tm.close()
    await cluster.stop('SIGKILL')
    await rm(directory, { recursive: true, force: true })
  })
  return { tm, nodes: cluster.nodes }
}

it('writes resume without a timeout after kill -9 of the active controller, and then of another node', async () => {
  const { tm, nodes } = await startCluster()
  await tm.admin.createTopic('orders', { partitions: PARTITIONS.length, replicas: 3 })
  const write = () => Promise.all(PARTITIONS.map((partition) => tm.producer().send('orders', { value: 'x', partition })))
  const isrSizes = async () => (await tm.admin.describeTopic('orders')).partitions.map(({ isr }) => isr.length)
  const controllerId = async () => (await tm.admin.cluster.describeQuorum()).leaderId
  await write()

  const firstId = await controllerId()
  const first = nodes[firstId - 1] as NodeProcess
  await first.stop('SIGKILL')
  expect((await write()).map(({ offset }) => offset)).toEqual([1n, 1n, 1n])
  await expect.poll(isrSizes).toEqual([2, 2, 2])
  await first.start()
  await expect.poll(isrSizes).toEqual([3, 3, 3])

  const secondId = await controllerId()
  await nodes.find((node, at) => node !== first && at + 1 !== secondId)?.stop('SIGKILL')
  expect((await write()).map(({ offset }) => offset)).toEqual([2n, 2n, 2n])
  await expect.poll(isrSizes).toEqual([2, 2, 2])
})
