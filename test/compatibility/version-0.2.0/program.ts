/**
 * A program written against the library and the HTTP API of 0.2.0. It covers what that version added. It is never changed: if it no longer
 * type-checks or runs, the library is no longer compatible.
 */
import assert from 'node:assert/strict'
import { DatabaseSync } from 'node:sqlite'
import {
  type ArchiveStatus,
  type Configuration,
  connect,
  type DelayedCount,
  type JobStatus,
  json,
  type RouteDescription,
  sqliteOffsets,
  type TableChange,
  type Tidemark,
  topic,
  type Transaction,
  type TransactionList,
} from '../../../client/index.ts'

const Orders = topic('v02.orders', { key: 'string', value: json<{ total: number }>() })
const Invoices = topic('v02.invoices', { key: 'string', value: json<{ total: number }>() })
const Large = topic('v02.large', { key: 'string', value: json<{ total: number }>() })
const Flags = topic('v02.flags', { key: 'string', value: json<{ on: boolean }>() })

export async function program(address: string): Promise<void> {
  await using tm = await connect(address, { tracing: false })
  const configuration: Configuration = { topics: [Orders, Invoices, Large].map((typed) => ({ ...typed, partitions: 1 })) }
  assert.equal((await tm.admin.apply(configuration, { confirm: () => true })).length, 3)
  assert.deepEqual((await tm.admin.diff(configuration)).changes, [])
  await transactions(tm)
  await offsetStore(tm)
  await routes(tm)
  await jobResults(tm, address)
  await tables(tm)
  await delayedRecords(tm)
  const archive: ArchiveStatus = await tm.admin.archive.status({ topics: [Orders] })
  assert.deepEqual([archive.enabled, archive.url], [false, undefined])
}

async function totalsIn(tm: Tidemark, source: typeof Orders, filter: readonly string[] = []): Promise<unknown[]> {
  const totals = []
  for await (const { value } of tm.consumer(source, { start: 'earliest', end: 'now', filter })) totals.push(value?.total)
  return totals
}

async function transactions(tm: Tidemark): Promise<void> {
  const aborted = tm.transaction(async (tx) => {
    await tx.send(Orders, { key: 'a', value: { total: 0 } })
    throw new Error('declined')
  })
  await assert.rejects(aborted, /declined/)
  await tm.transaction(async (tx: Transaction) => {
    await tx.send(Orders, { key: 'a', value: { total: 1 } })
    await tx.send(Orders, { key: 'b', value: { total: 200 } })
  })
  assert.deepEqual(await totalsIn(tm, Orders), [1, 200])
  assert.deepEqual(await totalsIn(tm, Orders, ['key=b']), [200])

  const copier = tm.consumer(Orders, { group: 'billing', start: 'earliest', delivery: 'effectively-once' })
  const copying = copier.run(({ key, value }, { tx }) => tx.send(Invoices, { key, value }))
  for await (const { value } of tm.consumer(Invoices, { start: 'earliest' })) if (value?.total === 200) break
  await copier.close()
  await copying
  assert.deepEqual(await totalsIn(tm, Invoices), [1, 200])
  const open: TransactionList = await tm.admin.transactions.list({ topic: Large.name })
  assert.deepEqual(open.transactions, [])
}

async function offsetStore(tm: Tidemark): Promise<void> {
  const db = new DatabaseSync(':memory:')
  db.exec('CREATE TABLE totals (total INTEGER)')
  const offsets = sqliteOffsets(db)
  for await (const message of tm.consumer(Orders, { group: 'totals', start: 'earliest', delivery: 'effectively-once', offsets })) {
    offsets.transaction(message, () => db.prepare('INSERT INTO totals VALUES (?)').run(message.value?.total ?? 0))
    if (message.key === 'b') break
  }
  assert.equal(db.prepare('SELECT sum(total) AS sum FROM totals').get()?.['sum'], 201)
  db.close()
}

async function routes(tm: Tidemark): Promise<void> {
  const { routes } = tm.admin
  const { created } = await routes.create('large', { from: Orders, to: Large, filter: 'value.total=200', start: 'earliest' })
  assert.equal(created, true)
  for await (const { key } of tm.consumer(Large, { start: 'earliest' })) {
    assert.equal(key, 'b')
    break
  }
  await routes.pause('large')
  const route: RouteDescription = await routes.describe('large')
  assert.equal(route.state, 'paused')
  await routes.update('large', { filter: 'value.total=300' })
  await routes.resume('large')
  await routes.delete('large')
  assert.deepEqual(await routes.list(), [])
}

async function jobResults(tm: Tidemark, address: string): Promise<void> {
  const Videos = topic('v02.videos', { key: 'string', value: 'string' })
  await tm.admin.createTopic(Videos.name, { partitions: 1 })
  const encoders = tm.queue(Videos, { group: 'encoders', results: json<{ url: string }>() })
  const receipt = await tm.producer().send(Videos, { key: 'a', value: 'holiday' })
  const stop = new AbortController()
  const working = encoders.work(
    (job) => {
      job.progress({ percent: 50 })
      return { url: `/${job.value}` }
    },
    { ordering: 'latest', limits: { rate: '600/m' }, signal: stop.signal },
  )
  assert.deepEqual(await encoders.result(receipt, { timeout: '5m' }), { url: '/holiday' })
  stop.abort()
  await working
  const response = await fetch(`http://${address}/queues/v02.videos/result?group=encoders&partition=0&offset=0`)
  assert.deepEqual(await response.json(), { url: '/holiday' })

  const body = JSON.stringify({ records: [{ topic: Videos.name, value: 'unwanted' }] })
  const written = await fetch(`http://${address}/transactions`, { method: 'POST', headers: { 'content-type': 'application/json' }, body })
  assert.deepEqual(await written.json(), { records: [{ topic: Videos.name, partition: 0, offset: 1 }], settled: 0 })
  assert.equal(await encoders.cancel({ partition: 0, offset: 1 }), true)
  const status: JobStatus<{ url: string }> = await encoders.status({ partition: 0, offset: 1n })
  assert.equal(status.state, 'cancelled')
}

async function tables(tm: Tidemark): Promise<void> {
  await tm.admin.createTopic(Flags.name, { configs: { 'cleanup.policy': 'compact' } })
  await using flags = await tm.table(Flags)
  const changes: TableChange<string, { on: boolean }>[] = []
  flags.on('change', (change) => void changes.push(change))
  await flags.set('dark-mode', { on: true })
  assert.deepEqual([...flags.entries()], [['dark-mode', { on: true }]])
  await flags.delete('dark-mode')
  assert.deepEqual([flags.has('dark-mode'), changes.at(-1)?.previous], [false, { on: true }])
}

async function delayedRecords(tm: Tidemark): Promise<void> {
  await tm.producer().send(Orders, { key: 'later', value: { total: 3 }, delay: '1d' })
  const waiting: DelayedCount = await tm.admin.delayed.count(Orders)
  assert.equal(waiting.waiting, 1)
  const keys = []
  for await (const { rawKey } of tm.admin.delayed.list(Orders)) keys.push(String(rawKey))
  assert.deepEqual(keys, ['later'])
  assert.equal((await tm.admin.delayed.cancel(Orders, { key: 'later' })).cancelled, 1)
}
