/** Delayed records in three nodes with processes of their own, one of which is killed while records are on their way. */
import { mkdtemp, rm } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { afterEach, expect, it } from 'vitest'
import { connect, type Producer } from '../../../client/index.ts'
import { ClusterProcess } from '../../../scripts/cluster-process.ts'
import type { NodeProcess } from '../../../scripts/node-process.ts'
import { numbers, valuesIn } from '../cluster-support.ts'
import { arrivals } from './schedule-support.ts'

const open: (() => void | Promise<void>)[] = []
afterEach(async () => {
  for (const close of open.splice(0).reverse()) await close()
})

/** Records that become due while the cluster has lost a node, and before and after that. */
const COUNT = 3000
const DUE_WITHIN_MS = 4000

// Not on the fixture: SIGKILL needs nodes that are processes.
it('every record comes once although the node that moves it is killed', async () => {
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
  // Each producer has a place of its own in `__scheduled`.
  const producers = Array.from({ length: 6 }, () => tm.producer({}))
  const sent = numbers(COUNT).map((value, at) =>
    (producers[at % producers.length] as Producer).send('mail', { key: `k${at % 50}`, value, delay: 500 + (at * DUE_WITHIN_MS) / COUNT }),
  )
  await Promise.all(sent.slice(0, COUNT / 2))
  await arrivals(tm, 'mail', COUNT / 10)
  const { partitions } = await tm.admin.describeTopic('__scheduled')
  const mover = cluster.nodes[(partitions[0]?.leader ?? 1) - 1] as NodeProcess
  await mover.stop('SIGKILL')
  await Promise.all(sent)
  await arrivals(tm, 'mail', COUNT)
  await mover.start()
  // A copy would come behind the records that are left, so one more record is waited for.
  await Promise.all(producers.map((producer, at) => producer.send('mail', { key: 'last', value: `${COUNT + at}`, delay: 100 })))
  await arrivals(tm, 'mail', COUNT + producers.length)
  expect(await valuesIn(tm, 'mail')).toEqual(numbers(COUNT + producers.length))
}, 120_000)
