/**
 * Failover among three node processes with TLS and authentication. The session and election timeouts are longer than the test's timeout, so
 * writes can resume only through crash detection.
 */
import { expect, it } from 'vitest'
import type { NodeProcess } from '../../support/node-process.ts'
import { startSecuredProcesses } from '../secured-processes.ts'

const PARTITIONS = [0, 1, 2]

it('writes resume without a timeout after kill -9 of the active controller, and then of another node', async () => {
  const { tm, nodes } = await startSecuredProcesses({
    TIDEMARK_SESSION_TIMEOUT: '1h',
    TIDEMARK_REPLICA_LAG_MAX: '1h',
    TIDEMARK_ELECTION_TIMEOUT: '10m',
    TIDEMARK_ELECTION_HEARTBEAT_INTERVAL: '500ms',
  })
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
