/** Queue filters, `ordering: 'latest'` and limits, through the library and HTTP. */
import { beforeAll, describe, expect, it } from 'vitest'
import type { Job, QueueOptions, Tidemark, WorkOptions } from '../../../client/index.ts'
import { murmur2 } from '../../../protocol/records/partitioner.ts'
import { type Deployment, TOPOLOGIES } from '../topologies.ts'

type Options = WorkOptions<Buffer, Buffer> & Pick<QueueOptions, 'filter'>

/** Starts a worker of the group `g`. `values` lists the jobs that it has started. */
function startWorker(tm: Tidemark, topic: string, { filter = [], ...options }: Options, handler?: (job: Job<Buffer, Buffer>) => unknown) {
  const values: string[] = []
  const controller = new AbortController()
  const ended = tm.queue(topic, { group: 'g', filter }).work(
    (job) => {
      values.push(String(job.value))
      return handler?.(job)
    },
    { ...options, signal: controller.signal },
  )
  const stop = (): Promise<void> => {
    controller.abort()
    return ended
  }
  return { values, ended, stop }
}

async function totalsOf(tm: Tidemark, topic: string) {
  const partitions = await tm.admin.queues.describe({ topic, group: 'g' })
  const names = ['ready', 'unchecked', 'leased', 'completed', 'filtered', 'superseded'] as const
  return Object.fromEntries(names.map((name) => [name, partitions.reduce((sum, one) => sum + one[name], 0)]))
}

/** Two keys with the same 32-bit hash. */
function collidingKeys(): [string, string] {
  const seen = new Map<number, string>()
  for (let number = 0; ; number++) {
    const key = `${number}-customer-${number * 7919}`
    const other = seen.get(murmur2(Buffer.from(key)))
    if (other !== undefined) return [other, key]
    seen.set(murmur2(Buffer.from(key)), key)
  }
}

const times = <Item>(length: number, itemAt: (at: number) => Item): Item[] => Array.from({ length }, (_, at) => itemAt(at))

describe.each(TOPOLOGIES)('$name', ({ deploy }) => {
  let cluster: Deployment
  let tm: Tidemark
  beforeAll(async () => {
    cluster = await deploy({ shared: true })
    tm = cluster.tm
    return () => cluster.close()
  })

  async function receive(topic: string, body: object) {
    const init = { method: 'POST', headers: { 'content-type': 'application/json' }, body: JSON.stringify({ group: 'g', ...body }) }
    const response = await cluster.fetch(`/queues/${topic}/receive`, init)
    const text = await response.text()
    const { jobs = [] } = JSON.parse(text) as { jobs?: { offset: number | string }[] }
    return { status: response.status, text, offsets: jobs.map(({ offset }) => Number(offset)) }
  }

  it('delivers only matching records, also in a new partition and to a worker without a filter', async () => {
    await cluster.createTopic('orders', { partitions: 1 })
    const send = (partition: number, ...keys: string[]) =>
      tm.producer().send(
        'orders',
        keys.map((key) => ({ key, value: key, partition })),
      )
    await send(0, ...times(25_000, () => 'us'), 'de', 'us', 'at')
    const first = startWorker(tm, 'orders', { filter: ['key=de', 'key=at'] })
    await expect.poll(() => totalsOf(tm, 'orders')).toMatchObject({ completed: 2, filtered: 25_001, ready: 0 })
    await first.stop()
    expect(first.values).toEqual(['de', 'at'])

    await cluster.admin.admin.growTopic('orders', 2)
    await cluster.untilInSync()
    const other = await cluster.connect()
    await other.producer().send(
      'orders',
      ['us', 'de'].map((key) => ({ key, value: key, partition: 1 })),
    )
    expect(await totalsOf(other, 'orders')).toMatchObject({ ready: 2, unchecked: 2 })
    expect((await other.admin.queues.peek({ topic: 'orders', group: 'g' }, 1)).map(({ offset }) => offset)).toEqual([1n])
    const second = startWorker(other, 'orders', {})
    await expect.poll(() => totalsOf(tm, 'orders')).toMatchObject({ completed: 3, filtered: 25_002 })
    await second.stop()
    expect(second.values).toEqual(['de'])
  })

  it('refuses a different filter until an operator changes it, and forgets the filter with the queue', async () => {
    const name = { topic: 'mails', group: 'g' }
    await cluster.createTopic('mails', { partitions: 2 })
    const send = () =>
      tm.producer().send(
        'mails',
        ['a', 'b', 'c'].map((key) => ({ key, value: key })),
      )
    await send()
    const first = startWorker(tm, 'mails', { filter: ['key=a', 'key=b'] })
    await expect.poll(() => totalsOf(tm, 'mails')).toMatchObject({ completed: 2, filtered: 1 })
    expect(await receive('mails', { filter: ['key=b', 'key=a', 'key=b'] })).toMatchObject({ status: 200 })
    await expect(startWorker(tm, 'mails', { filter: 'key=c' }).ended).rejects.toMatchObject({
      code: 'QUEUE_SETTINGS_CONFLICT',
      message: expect.stringMatching(/\["key=a","key=b"\].*\["key=c"\]/),
    })
    expect((await receive('mails', { filter: 'key=c' })).text).toContain('QUEUE_SETTINGS_CONFLICT')
    await expect(tm.admin.queues.setFilter(name, 'key=c')).rejects.toMatchObject({ code: 'NON_EMPTY_GROUP' })
    await first.stop()

    await tm.admin.queues.setFilter(name, 'key=c')
    expect(await tm.admin.queues.describe(name)).toMatchObject([{ filter: ['key=c'] }, { filter: ['key=c'] }])
    await send()
    const second = startWorker(tm, 'mails', {})
    await expect.poll(() => totalsOf(tm, 'mails')).toMatchObject({ completed: 3, filtered: 3 })
    await second.stop()
    expect(second.values).toEqual(['c'])

    await tm.admin.queues.delete(name)
    const third = startWorker(tm, 'mails', {})
    await expect.poll(() => totalsOf(tm, 'mails')).toMatchObject({ completed: 6, filtered: 0 })
    await third.stop()
    await expect(startWorker(tm, 'mails', { filter: 'key=c' }).ended).rejects.toThrow('has no filter')
  })

  it('runs only the newest of 10,000 queued records of a key, and tells keys with the same hash apart', async () => {
    const [one, other] = collidingKeys()
    await cluster.createTopic('products', { partitions: 1 })
    const changes = times(10_000, (at) => ({ key: one, value: `${at}` }))
    await tm.producer().send('products', [{ key: other, value: 'other' }, { value: 'x' }, { value: 'y' }, ...changes])
    const worker = startWorker(tm, 'products', { ordering: 'latest' })
    await expect.poll(() => totalsOf(tm, 'products')).toMatchObject({ completed: 4, superseded: 9999 })
    await worker.stop()
    expect(worker.values.sort()).toEqual(['9999', 'other', 'x', 'y'])
  })

  it('supersedes nothing while workers disagree on the ordering', async () => {
    await cluster.createTopic('mixed', { partitions: 1 })
    await receive('mixed', { ordering: 'key' })
    await tm.producer().send(
      'mixed',
      times(5, (at) => ({ key: 'k', value: `${at}` })),
    )
    const warnings: string[] = []
    const worker = startWorker(tm, 'mixed', { ordering: 'latest', onWarning: (message) => warnings.push(message) })
    await expect.poll(() => totalsOf(tm, 'mixed')).toMatchObject({ completed: 5, superseded: 0 })
    await worker.stop()
    expect(warnings).toEqual([expect.stringContaining('disagree on ordering')])
  })

  it('limits the leases of a key across workers, and serves the keys behind it', async () => {
    await cluster.createTopic('tenants', { partitions: 1 })
    await tm
      .producer()
      .send('tenants', [...times(3000, () => ({ key: 'big', value: 'big' })), ...times(5, () => ({ key: 'small', value: 'small' }))])
    const gate = Promise.withResolvers<void>()
    const handler = ({ key }: Job<Buffer, Buffer>) => (String(key) === 'big' ? gate.promise : undefined)
    const workers = times(2, () => startWorker(tm, 'tenants', { concurrency: 8, limits: { perKey: 2 } }, handler))
    await expect.poll(() => totalsOf(tm, 'tenants')).toMatchObject({ completed: 5, leased: 2 })
    expect((await receive('tenants', { max: 10 })).offsets).toEqual([])
    expect(workers.flatMap(({ values }) => values).filter((value) => value === 'big')).toHaveLength(2)
    const stopped = workers.map(({ stop }) => stop())
    gate.resolve()
    await Promise.all(stopped)
  })

  it('applies a filter, the ordering and the limits to HTTP workers', async () => {
    await cluster.createTopic('web', { partitions: 1 })
    await tm.producer().send(
      'web',
      'aaabbc'.split('').map((key) => ({ key, value: key })),
    )
    const offsetsOf = async (body: object) => (await receive('web', { max: 10, wait: '30s', ...body })).offsets
    expect(await offsetsOf({ group: 'filter', filter: 'key=b' })).toEqual([3, 4])
    expect(await offsetsOf({ group: 'latest', ordering: 'latest' })).toEqual([2, 4, 5])
    expect(await offsetsOf({ group: 'per-key', limits: { perKey: 2 } })).toEqual([0, 1, 3, 4, 5])
    expect(await offsetsOf({ group: 'rate', limits: { rate: '1/h' } })).toEqual([0])
    expect(await offsetsOf({ group: 'rate', limits: { rate: '1/h' }, wait: 0 })).toEqual([])
    for (const [body, message] of [
      [{ filter: 'total>5' }, 'invalid filter condition'],
      [{ filter: 5 }, 'filter must be'],
      [{ limits: { rate: 60 } }, 'limits.rate is 60'],
      [{ limits: { perKey: 2 }, ordering: 'latest' }, 'cannot be combined'],
    ] as const)
      expect(await receive('web', body)).toMatchObject({ status: 400, text: expect.stringContaining(message) })
  })
})
