/** Every result of the public API works with `JSON.stringify`, and positions are accepted back in that form. */
import assert from 'node:assert'
import { subscribe, unsubscribe } from 'node:diagnostics_channel'
import { once } from 'node:events'
import { createServer } from 'node:http'
import type { AddressInfo } from 'node:net'
import { inspect } from 'node:util'
import { describe, expect, it, onTestFinished, vi } from 'vitest'
import { json, type Tidemark, topic, workflow } from '../../../client/index.ts'
import { Bucket, untilArchived } from '../archive/archive-support.ts'
import { OPEN_NODE, TOPOLOGIES } from '../topologies.ts'
import { callsOf, openHandles } from './calls.ts'

/** The calls that return nothing, a boolean, a string or a number. The test must make every other call. */
const WITHOUT_OBJECT_RESULT = Object.entries({
  tm: 'close work',
  'tm.admin': 'deleteTopic growTopic alterConfigs alterClusterConfigs',
  'tm.admin.cluster': 'removeController reassign drainNode undrainNode removeNode',
  'tm.admin.groups': 'pause resume delete',
  'tm.admin.quotas': 'delete',
  'tm.admin.users': 'setPassword delete deleteToken',
  'tm.admin.queues': 'retryNow purge setFilter delete',
  'tm.admin.schedules': 'pause resume delete runNow adopt',
  'tm.admin.push': 'update rotateSecret pause resume delete',
  'tm.admin.routes': 'update pause resume delete',
  'tm.admin.amqp': 'delete',
  'tm.admin.mirrors': 'update pause resume delete',
  producer: 'enqueue ready flush close',
  consumer: 'run seek pause resume',
  member: 'run commit seek pause resume',
  queue: 'add work workBatch cancel retry runNow',
  table: 'has forEach delete close',
}).flatMap(([owner, names]) => names.split(' ').map((name) => `${owner}.${name}`))

const COMPACTED = { partitions: 1, configs: { 'cleanup.policy': 'compact' } }
const QUEUE = { topic: 'orders', group: 'workers' }

type Handles = Awaited<ReturnType<typeof openHandles>>
type Collect = (value: unknown) => void

function roundTrip(value: unknown) {
  return JSON.parse(JSON.stringify(value))
}

/** Asserts that the value, and each object in it on its own, serializes every bigint as the same number. */
function expectJson(value: unknown, path: string): void {
  if (typeof value !== 'object' || value === null || Buffer.isBuffer(value)) return
  assert.doesNotThrow(() => JSON.stringify(value), path)
  const parsed = roundTrip(value)
  for (const [name, field] of Object.entries(value)) {
    if (typeof field === 'bigint') assert.strictEqual(parsed[name], Number(field), `${path}.${name}`)
    else expectJson(field, `${path}.${name}`)
  }
}

async function useRecords({ tm, producer, consumer, member, table }: Handles, collect: Collect): Promise<void> {
  await producer.send('orders', [{ value: '1' }, { value: 'not JSON' }, { value: '3' }])
  await producer.send('orders', { value: '4', delay: '1h' })
  member.on('assigned', collect)
  for (const reader of [consumer, member]) {
    reader.readable()
    for await (const batch of reader.batches()) {
      await reader.trace(batch, () => batch)
      await reader.positions()
      await reader.lag()
      await tm.admin.groups.list()
      break
    }
  }
  const typed = topic('orders', { value: json() })
  collect(await Array.fromAsync(tm.consumer(typed, { start: 'earliest', end: 'now', onDecodeError: collect }).batches()))
  table.on('change', collect)
  await table.set('a', '1')
  collect([table.get('a'), ...table.keys(), ...table.values()])
  collect([tm.producer(), tm.queue('orders', { group: 'unused' }), await tm.table('flags')])
}

async function useQueue({ tm, queue }: Handles, collect: Collect): Promise<void> {
  const { queues } = tm.admin
  for await (const job of queue.receive({ lease: '1h' })) {
    await queue.trace(job, () => job)
    expect(roundTrip(await queues.peek(QUEUE, 0))).toContainEqual(expect.objectContaining({ state: 'leased' }))
    await queue.add('found', { id: 'a', key: 'k', delay: '1d' })
    expect(roundTrip(await queues.find({ key: 'k' }))).toContainEqual(expect.objectContaining({ id: queue.idOf('a') }))
    expect(roundTrip(await queues.backlogsByKey(QUEUE))).not.toEqual([])
    await (job.offset === 0n ? job.ack('done') : job.reject('invalid'))
    if (job.offset === 2n) break
  }
  await Promise.all([queue.result({ partition: 0, offset: 0n }), queue.status({ partition: 0, offset: 0n }), queues.describe()])
  await queue.result({ partition: 0, offset: 1n }).catch(collect)
  await expect.poll(() => queues.deadLetters.list(QUEUE, { onLetter: collect })).toMatchObject({ count: 2 })
  await queues.reset(QUEUE, 'earliest', { dryRun: true })
  const { previews } = tm.admin
  await Promise.all([
    previews.purgeQueue(QUEUE),
    previews.deleteTopic(QUEUE.topic),
    previews.alterConfigs(QUEUE.topic, { reset: ['durability'] }),
  ])
  await queues.purgeCompletely(QUEUE)
  const onLetter = (letter: unknown): void => expect(roundTrip(letter)).toMatchObject({ origin: { topic: 'orders' }, reason: 'invalid' })
  await queues.deadLetters.drop(QUEUE, { max: 1, onLetter })
  await queues.deadLetters.redrive(QUEUE)
}

async function useAdmin({ admin }: Tidemark, collect: Collect): Promise<void> {
  const { cluster, groups, quotas, users, rules, delayed, schedules } = admin
  const configuration = { topics: { declared: { partitions: 1 } } }
  await admin.diff(configuration)
  await admin.apply(configuration)
  await admin.apply({ topics: { declared: { partitions: -1 } } }).catch(collect)
  await Promise.all([
    admin.listTopics(),
    admin.describeTopic('orders'),
    admin.backlog('orders'),
    admin.describeConfigs('orders'),
    admin.describeNodeConfigs(),
  ])
  await Promise.all([
    admin.describeClusterConfigs(),
    admin.describeCluster(),
    admin.offsets('orders'),
    admin.offsetsForTimestamp('orders', '-1h'),
  ])
  await Promise.all([cluster.describeQuorum(), cluster.electLeaders([{ topic: 'orders' }]), cluster.reassignments()])
  await cluster.raiseReplicas()
  await Promise.all([groups.describe('readers'), groups.offsets('readers'), groups.resetOffsets('readers', { shift: 1 })])
  await groups.deleteOffsets('readers', [{ topic: 'orders' }])
  await quotas.set({ user: 'ann' }, { produce: '1MiB' })
  await users.createToken('ann', 'test')
  await users.createAccessKey('ann')
  await rules.add([{ user: 'ann', operation: 'read', topic: 'orders' }])
  await schedules.create('yearly', { cron: '@yearly', to: 'declared', value: '1' })
  await Promise.all([
    quotas.list(),
    users.list(),
    admin.previews.deleteUser('ann'),
    rules.list(),
    rules.check('ann', 'read', { topic: 'orders' }),
    schedules.list(),
    admin.export(),
  ])
  await rules.remove([{ user: 'ann' }])
  collect([await delayed.count(), await Array.fromAsync(delayed.list('orders')), await delayed.cancel('orders', { all: true })])
  // The only result that is a bare bigint.
  expect(await admin.deleteRecords('declared', 0, 0)).toBe(0n)
}

async function useTransactions(tm: Tidemark): Promise<void> {
  const { transactions } = tm.admin
  const aborted = tm.transaction(
    async (tx) => {
      await tx.send('declared', { value: 'x'.repeat(2000) })
      await expect.poll(() => transactions.list({ topic: 'declared' })).toMatchObject({ transactions: [{ openPartitions: [{}] }] })
      for (const { producerId } of (await transactions.list({ topic: 'declared' })).transactions) {
        await transactions.describe({ producerId })
        await transactions.abort({ producerId })
      }
    },
    { bufferBytes: 1000 },
  )
  await expect(aborted).rejects.toMatchObject({ outcome: 'failed' })
  await tm.transaction((tx) => tx)
}

async function useDeliveries({ admin }: Tidemark): Promise<void> {
  const server = createServer((request, response) => request.resume().on('end', () => response.end())).listen(0, '127.0.0.1')
  onTestFinished(() => server.close().closeAllConnections())
  await once(server, 'listening')
  const { push, routes } = admin
  await push.create('hook', { topic: 'orders', url: `http://127.0.0.1:${(server.address() as AddressInfo).port}/`, start: 'earliest' })
  await admin.createTopic('copies', { partitions: 1 })
  await routes.create('copy', { from: 'orders', to: 'copies', start: 'earliest' })
  await expect.poll(async () => (await push.describe('hook')).recent).not.toEqual([])
  await expect.poll(async () => inspect(await routes.describe('copy'), { depth: 5 })).toContain('offset: 4n')
  await Promise.all([push.list(), push.test('hook'), routes.list()])
  await Promise.all([push.delete('hook'), routes.delete('copy')])
}

async function useWorkflows(tm: Tidemark, { queue }: Handles, collect: Collect): Promise<void> {
  const flow = tm.workflow(workflow('order'))
  void flow.work((input, run) => run.step('a', () => run.write(input)).then(() => input))
  const id = await flow.start(2n ** 60n)
  await flow.result(id)
  collect([await flow.status(id), await flow.history(id), await Array.fromAsync(flow.list()), await Array.fromAsync(flow.output(id))])
  const job = await queue.add('cancelled', { delay: '1h' })
  await queue.cancel(job)
  collect([await Array.fromAsync(queue.output(job)), await tm.admin.workflows.list()])
}

async function useMirrors({ admin: { mirrors } }: Tidemark): Promise<void> {
  const source = await OPEN_NODE.deploy()
  await source.createTopic('mirrored', { partitions: 1 })
  await mirrors.create('prod', { from: source.entry.address })
  await mirrors.promote('prod', { force: true })
  await Promise.all([mirrors.list(), mirrors.describe('prod'), mirrors.verify('prod')])
  await mirrors.delete('prod')
}

it('every result, event and error of the public API works with JSON.stringify', async () => {
  const options = new Bucket().options({}, { settings: { pushAllow: ['127.0.0.1'] } })
  const cluster = await OPEN_NODE.deploy(options)
  const { tm } = cluster
  await Promise.all([cluster.createTopic('orders', { partitions: 1 }), cluster.createTopic('flags', COMPACTED)])
  const handles = await openHandles(tm, 'orders', 'flags')
  const spyOn = (objects: object) => callsOf(objects).map(({ path, owner, name }) => ({ path, spy: vi.spyOn(owner, name) }))
  const spies = spyOn(handles)
  const collected: unknown[] = []
  const collect: Collect = (value) => void collected.push(value)
  for (const channel of ['tracing:tidemark:send:start', 'tracing:tidemark:process:start']) {
    subscribe(channel, collect)
    onTestFinished(() => void unsubscribe(channel, collect))
  }

  await useRecords(handles, collect)
  await useQueue(handles, collect)
  await useAdmin(tm, collect)
  await useTransactions(tm)
  await useDeliveries(tm)
  await useMirrors(tm)
  await useWorkflows(tm, handles, collect)
  collect(tm.processor('orders', { group: 'processors' }).partitions())
  await tm.admin.amqp.declare({ kind: 'queue', name: 'tasks', arguments: { 'x-max-length': 5n } })
  await tm.admin.amqp.list()
  await tm.admin.previews.deleteAmqp({ kind: 'queue', name: 'tasks' })
  await untilArchived(cluster)
  await Promise.all([tm.admin.archive.list(), tm.admin.archive.verify(), tm.admin.archive.createPoint()])
  await tm.admin.archive.restoreTopic('orders', { as: 'restored' })
  await untilArchived(cluster)
  await cluster.close()
  const successor = await OPEN_NODE.deploy(options)
  spies.push(...spyOn({ tm: successor.tm }))
  await successor.tm.admin.archive.restoreCluster()

  expectJson(collected, 'collected')
  const covered = new Set(WITHOUT_OBJECT_RESULT)
  for (const { path, spy } of spies)
    for (const { type, value } of spy.mock.settledResults) {
      expectJson(value, path)
      if (type === 'fulfilled') covered.add(path)
    }
  expect(covered).toEqual(new Set(spies.map(({ path }) => path)))
  expect('toJSON' in BigInt.prototype).toBe(false)
})

describe.each(TOPOLOGIES)('$name', ({ deploy }) => {
  it('results equal object literals, and their positions are accepted back without rounding', async () => {
    const cluster = await deploy()
    const { tm } = cluster
    await Promise.all([cluster.createTopic('orders', { partitions: 1 }), cluster.createTopic('flags', COMPACTED)])
    const { producer, consumer, member, queue } = await openHandles(tm, 'orders', 'flags')
    const [, receipt] = await producer.send('orders', [{ value: 'a' }, { value: 'b' }])
    const literal = { topic: 'orders', partition: 0, offset: 1n, timestamp: receipt?.timestamp }
    assert.deepStrictEqual(receipt, literal)
    expect([receipt, structuredClone(receipt), inspect(receipt)]).toStrictEqual([literal, literal, inspect(literal)])

    const position = roundTrip(receipt)
    const reading = member[Symbol.asyncIterator]()
    await reading.next()
    const calls: ((offset: number) => Promise<unknown>)[] = [
      (offset) => queue.status({ ...position, offset }),
      (offset) => consumer.seek({ ...position, offset }),
      async (offset) => member.seek({ ...position, offset }),
      (offset) => member.commit([{ ...position, offset }]),
      (offset) => Array.fromAsync(tm.consumer('orders', { start: { offset: () => offset }, end: 'now' })),
      (offset) => Array.fromAsync(tm.consumer('orders', { start: 'earliest', end: { offset: () => offset } })),
      (offset) => tm.admin.groups.resetOffsets('others', { offsets: [{ ...position, offset }] }),
      (offset) => tm.admin.queues.reset(QUEUE, { offset }),
      (offset) => tm.admin.deleteRecords('orders', 0, offset),
    ]
    for (const call of calls) {
      for (const offset of [0.5, 2 ** 53, '9007199254740993', '', undefined])
        await expect(call(offset as never), `${String(call)} with ${offset}`).rejects.toMatchObject({ code: 'USAGE' })
      await call(position.offset)
      await call(String(position.offset) as never)
    }
    await reading.return()
    assert.deepStrictEqual(await consumer.positions(), [{ topic: 'orders', partition: 0, offset: 1n }])
    for (const group of ['readers', 'others']) expect(await tm.admin.groups.offsets(group)).toMatchObject([{ offset: 1n }])
    consumer.pause()
    await consumer.seek({ ...position, offset: 2n ** 53n - 1n })
    expect(JSON.stringify(await consumer.positions())).toContain('"offset":9007199254740991')

    const table = await tm.table(topic('flags', { key: 'string', value: json({ lossless: true }) }))
    const changed = new Promise((resolve) => table.on('change', resolve))
    await table.set('a', { ids: [2n ** 64n + 1n] })
    expect(JSON.stringify(await changed)).toBe('{"key":"a","value":{"ids":[18446744073709551617]}}')
  })
})
