/** Delayed records on three node processes, one of which is killed while records are in flight. */
import { mkdtemp, rm } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { afterEach, expect, it } from 'vitest'
import { connect, type Producer } from '../../../client/index.ts'
import { ClusterProcess } from '../../support/cluster-process.ts'
import type { NodeProcess } from '../../support/node-process.ts'
import { numbers } from '../cluster-support.ts'
import { arrivals, deliveredValues } from './schedule-support.ts'

const open: (() => void | Promise<void>)[] = []
afterEach(async () => {
  for (const close of open.splice(0).reverse()) await close()
})

/** The records become due before, during and after the node failure. */
const COUNT = 3000
const DUE_WITHIN_MS = 4000

// Does not use the topology fixture, because SIGKILL needs nodes in separate processes.
it('when the delivering node is killed, each record is delivered once or cancelled, and records with the same delay stay in order', async () => {
  const directory = await mkdtemp(join(tmpdir(), 'tidemark-delays-'))
  open.push(() => rm(directory, { recursive: true, force: true }))
  const cluster = await ClusterProcess.start(directory, 3, {
    TIDEMARK_SESSION_TIMEOUT: '1500ms',
    TIDEMARK_HEARTBEAT_INTERVAL: '200ms',
    TIDEMARK_ELECTION_TIMEOUT: '400ms',
    TIDEMARK_ELECTION_HEARTBEAT_INTERVAL: '50ms',
    TIDEMARK_LIMITS_DISK_MIN_FREE: '0B',
  })
  open.push(() => cluster.stop('SIGKILL'))
  const tm = await connect(cluster.addresses)
  open.push(() => tm.close())
  await tm.admin.createTopic('mail', { partitions: 4, replicas: 3 })
  await tm.producer().send('mail', { key: 'cancelled', value: 'x', delay: '1h' })
  const shard = Number((await tm.admin.delayed.list('mail').next()).value?.id.split('-')[1])
  const producers = Array.from({ length: 6 }, () => tm.producer({}))
  const sent = numbers(COUNT).map((value, at) =>
    (producers[at % producers.length] as Producer).send('mail', { key: `k${at % 50}`, value, delay: 500 + (at * DUE_WITHIN_MS) / COUNT }),
  )
  await Promise.all(sent.slice(0, COUNT / 2))
  await arrivals(tm, 'mail', COUNT / 10)
  const { partitions } = await tm.admin.describeTopic('__scheduled')
  const shardLeader = cluster.nodes[(partitions[shard]?.leader ?? 1) - 1] as NodeProcess
  const ordered = numbers(COUNT).map((value) => `${COUNT + Number(value)}`)
  const sending = tm.producer({}).send(
    'mail',
    ordered.map((value) => ({ key: 'ordered', value, delay: 500 })),
  )
  const cancelling = tm.admin.delayed.cancel('mail', { key: 'cancelled' })
  await shardLeader.stop('SIGKILL')
  await Promise.all([...sent, sending])
  const { cancelled, lowerBound } = await cancelling
  expect(cancelled === 1 || lowerBound).toBe(true)
  await arrivals(tm, 'mail', 2 * COUNT)
  await shardLeader.start()
  const delivered = await deliveredValues(tm, 'mail')
  expect(delivered.toSorted((a, b) => Number(a) - Number(b))).toEqual(numbers(2 * COUNT))
  expect(delivered.filter((value) => Number(value) >= COUNT)).toEqual(ordered)
}, 120_000)
