/**
 * Makes a fixture with the features of level 5 from the current code: `node scripts/run.mjs test/compatibility/make-applications.ts <directory>`.
 * `stored-applications.test.ts` describes its contents.
 */
import { mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join, resolve } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import { connect } from '../../client/index.ts'
import { freePort, NodeProcess } from '../support/node-process.ts'
import { packFixture } from './pack-fixture.ts'

const [target] = process.argv.slice(2).map((path) => resolve(path))
if (target === undefined) throw new Error('give the directory of the fixture')

const work = mkdtempSync(join(tmpdir(), 'tidemark-fixture-'))
const node = new NodeProcess(await freePort(), join(work, 'node-1'), [], {
  TIDEMARK_GROUPS_OFFSETS_PARTITIONS: '1',
  TIDEMARK_QUEUES_STATE_PARTITIONS: '1',
  TIDEMARK_TRANSACTIONS_STATE_PARTITIONS: '1',
})
try {
  await node.start()
  const tm = await connect(node.address)
  const { admin } = tm
  for (const topic of ['jobs', 'copies']) await admin.createTopic(topic, { partitions: 1 })
  await admin.routes.create('copier', { from: 'jobs', to: 'copies', filter: 'key=job-a' })
  const send = (key: string, value: string) => tm.producer().send('jobs', { key, value })
  const endOf = async (topic: string) => (await admin.offsets(topic).catch(() => []))[0]?.highWatermark ?? 0n
  const keys = ['job-a', 'job-a', 'other', 'job-b', 'job-c', 'job-d', 'job-e']
  for (const [offset, key] of keys.entries()) await send(key, `value ${offset}`)
  const queue = tm.queue('jobs', { group: 'workers', filter: 'key=job-*', results: 'string' })
  const jobs = queue.receive({ max: 10, lease: '2s', ordering: 'latest', limits: { rate: '1000/s' } })
  const next = async () => (await jobs.next()).value as Exclude<Awaited<ReturnType<typeof jobs.next>>['value'], void>
  await (await next()).ack('archived')
  await (await next()).reject('bad input')
  const unarchived = await next()
  while ((await endOf('jobs.workers.results')) < 3n || (await endOf('copies')) < 2n) {
    await unarchived.extend('1m')
    await sleep(100)
  }
  await admin.alterConfigs('jobs.workers.results', { set: { 'max.message.bytes': '1KiB' } })
  await unarchived.ack('x'.repeat(2000))
  await queue.cancel(await next())
  await queue.cancel(await send('job-f', 'value 7'))
  await node.stop('SIGKILL')
  packFixture(work, target)
} finally {
  await node.stop('SIGKILL')
  rmSync(work, { recursive: true, force: true })
}
// The worker would keep retrying its requests to the killed node.
process.exit()
