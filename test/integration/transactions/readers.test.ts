/** Read-committed behaviour of the library, HTTP, consumer groups, queues and webhooks. */
import { beforeAll, describe, expect, it } from 'vitest'
import type { Tidemark } from '../../../client/index.ts'
import { via } from '../http/http-support.ts'
import { type Deployment, TOPOLOGIES } from '../topologies.ts'
import { ALLOW_RECEIVERS, Receiver, subscribe } from '../webhooks/push-support.ts'
import { BLOCKED, COMMITTED, commitAt, finish, httpPage, lagOf, mixedTopic, NO_LAG, read, STORED } from './reader-support.ts'
import { RawTransaction } from './support.ts'
import { NEVER } from '../../support/timeouts.ts'

describe.each(TOPOLOGIES)('$name', ({ deploy }) => {
  let cluster: Deployment
  let tm: Tidemark
  beforeAll(async () => {
    cluster = await deploy({ shared: true, settings: { ...ALLOW_RECEIVERS, transactions: { timeoutMaxMs: 900_000, statePartitions: 1 } } })
    tm = cluster.tm
    return () => cluster.close()
  })

  it('a consumer skips aborted records and stops at an open transaction, unless it reads uncommitted records', async () => {
    const open = await mixedTopic(cluster, 'library')
    expect(await read(tm, 'library')).toEqual(COMMITTED)
    expect(await read(tm, 'library', { start: { last: 3 } })).toEqual(COMMITTED.slice(-3))
    expect(await read(tm, 'library', { start: { last: 4 } })).toEqual(COMMITTED.slice(-4))
    expect(await read(tm, 'library', { start: { last: 6 } })).toEqual(COMMITTED)
    expect(await read(tm, 'library', { uncommitted: true })).toEqual(STORED)
    expect(await read(tm, 'library', { uncommitted: true, start: { last: 4 } })).toEqual(STORED.slice(-4))
    expect(() => tm.consumer('library', { start: 'latest', uncommitted: 'yes' as never })).toThrow('expected true or false')

    for (const [uncommitted, highWatermark, lag] of [
      [false, 11n, 5n],
      [true, 13n, 10n],
    ] as const) {
      await using consumer = tm.consumer('library', { start: 'earliest', uncommitted })
      expect(await consumer.lag()).toMatchObject([{ highWatermark, lag }])
    }

    // The second consumer starts between the last stable offset and the high watermark.
    const end = { offset: () => 14n }
    await using fromLatest = tm.consumer('library', { start: 'latest', end })
    await using fromBlocked = tm.consumer('library', { start: { offset: () => 12n }, end })
    expect(await fromLatest.positions()).toMatchObject([{ offset: 11n }])
    expect(await fromBlocked.lag()).toMatchObject([{ lag: 0n }])
    const reading = Promise.all([fromLatest, fromBlocked].map((consumer) => Array.fromAsync(consumer, ({ value }) => String(value))))
    await open.commit()
    expect(await reading).toEqual([BLOCKED, ['plain-3']])
  })

  it('a parked fetch with minBytes returns when the marker makes enough bytes readable', async () => {
    await cluster.createTopic('parked', { partitions: 1 })
    const tx = await RawTransaction.begin(cluster)
    await tx.send('parked', ['x'.repeat(5000)])
    const leader = via(cluster, await cluster.leaderOf('parked'))
    await using consumer = tm.consumer('parked', { start: 'earliest', minBytes: 4000, maxWait: '10m' })
    const first = consumer[Symbol.asyncIterator]().next()
    await expect.poll(async () => (await leader.fetch('/metrics')).text()).toMatch(/^tidemark_fetch_parked [1-9]/m)
    await tx.commit()
    expect((await first).value?.offset).toBe(0n)
  })

  it('HTTP pages, values and events contain only committed records, unless the query has uncommitted=true', async () => {
    const open = await mixedTopic(cluster, 'http')
    const path = '/topics/http/records'
    let next = `${path}?limit=1`
    for (const value of [...COMMITTED, undefined]) {
      const page = await httpPage(cluster, next)
      expect(page.values).toEqual(value === undefined ? [] : [value])
      next = page.next
    }
    expect(next).toMatch(/from=0:11@/)
    expect(await httpPage(cluster, `${path}?from=12`)).toMatchObject({ values: [] })
    expect((await httpPage(cluster, `${path}?from=latest`)).next).toMatch(/from=0:11@/)
    expect(await httpPage(cluster, `${path}?uncommitted=true`)).toMatchObject({ values: STORED })
    expect((await httpPage(cluster, `${path}?from=latest&uncommitted=true`)).next).toMatch(/uncommitted=true.*from=0:13@/)
    expect((await cluster.fetch(`${path}?uncommitted=1`)).status).toBe(400)
    for (const offset of [3, 7, 11]) {
      const response = await cluster.fetch(`${path}?partition=0&from=${offset}`, { headers: { accept: 'application/octet-stream' } })
      expect(await response.text()).toContain(`there is no record at offset ${offset}`)
    }

    const polling = httpPage(cluster, `${next}&wait=${NEVER}`)
    // Collecting the response would cancel a body that is not being read yet.
    const stream = await cluster.fetch(`${path}?from=earliest`, { headers: { accept: 'text/event-stream' } })
    await open.abort()
    expect(await polling).toMatchObject({ values: ['plain-3'] })
    let events = ''
    for await (const text of stream.body?.pipeThrough(new TextDecoderStream()) ?? []) if ((events += text).includes('plain-3')) break
    expect([...events.matchAll(/"value":"(.*?)"/g)].map(([, value]) => value)).toEqual([...COMMITTED, 'plain-3'])
  })

  it('the lag of a group counts committed records, and is 0 before trailing markers and an open transaction', async () => {
    const open = await mixedTopic(cluster, 'lag')
    for (const [offset, lag] of [
      [0, 5n],
      [2, 3n],
      [3, 2n],
    ] as const) {
      await commitAt(tm, 'lag', 'lag', offset)
      expect(await lagOf(tm, 'lag')).toMatchObject({ lag, highWatermark: 11n, blocked: 2n })
    }
    // Kafka consumers commit the offset after the last record, which is 6.
    for (const offset of [12, 6]) {
      await commitAt(tm, 'lag', 'lag', offset)
      expect(await lagOf(tm, 'lag')).toMatchObject(NO_LAG)
    }
    const metrics = async () =>
      (await Promise.all(cluster.nodes.map(async (node) => (await via(cluster, node).fetch('/metrics')).text()))).join('')
    // A scrape can repeat the lag of an earlier test's scrape for a second.
    await expect.poll(metrics).toMatch(/^tidemark_group_lag_records\{group="lag".*\} 0$/m)
    expect(await metrics()).toMatch(/^tidemark_group_blocked_records\{group="lag".*\} 2$/m)
    expect(await tm.admin.groups.resetOffsets('lag', 'latest', { dryRun: true })).toMatchObject([{ offset: 11n }])
    const future = { at: Date.now() + 60_000 }
    expect(await tm.admin.groups.resetOffsets('lag', future, { dryRun: true })).toMatchObject([{ offset: 11n }])

    const firstValue = async (): Promise<string | undefined> => {
      for await (const { value } of tm.consumer('lag', { group: 'lag-latest', start: 'latest' })) return String(value)
      return undefined
    }
    const first = firstValue()
    await expect.poll(() => tm.admin.groups.offsets('lag-latest')).toHaveLength(1)
    await open.commit()
    expect(await first).toBe('open')
    await expect.poll(() => lagOf(tm, 'lag')).toMatchObject({ lag: 2n, blocked: undefined })
  })

  it('a queue and a webhook count and deliver only committed records', async () => {
    const open = await mixedTopic(cluster, 'jobs')
    const queue = { topic: 'jobs', group: 'workers' }
    const { queues } = tm.admin
    expect(await queues.reset(queue, 'latest')).toMatchObject([{ offset: 11n }])
    expect(await queues.reset(queue, { offset: 12 })).toMatchObject([{ offset: 12n }])
    await queues.reset(queue, { offset: 6 })
    expect(await queues.describe(queue)).toMatchObject([{ ready: 0, oldestMs: 0 }])
    await queues.reset(queue, 'earliest')
    expect(await queues.describe(queue)).toMatchObject([{ ready: 5 }])
    expect((await queues.peek(queue, 0)).map(({ value }) => String(value))).toEqual(COMMITTED)

    const receiver = await Receiver.start()
    await subscribe({ cluster, topic: 'jobs', name: 'hook' }, receiver.url, {}, { fromStart: true })
    const handled: string[] = []
    const stop = new AbortController()
    const working = tm.queue('jobs', { group: 'workers' }).work(({ value }) => void handled.push(String(value)), { signal: stop.signal })
    const expectDelivered = async (values: readonly string[]): Promise<void> => {
      await expect.poll(() => queues.describe(queue)).toMatchObject([{ ready: 0, leased: 0, oldestMs: 0, completed: values.length }])
      await receiver.count(values.length)
      expect([handled.toSorted(), receiver.bodies.toSorted()]).toEqual([values.toSorted(), values.toSorted()])
    }
    await expectDelivered(COMMITTED)
    await finish(cluster, 'jobs', open, 'commit')
    await expectDelivered([...COMMITTED, ...BLOCKED])
    stop.abort()
    await working
  })

  it('a purge keeps the jobs of an open transaction', async () => {
    const open = await mixedTopic(cluster, 'purged')
    const queue = { topic: 'purged', group: 'workers' }
    await tm.admin.queues.purge(queue)
    await finish(cluster, 'purged', open, 'commit')
    expect((await tm.admin.queues.peek(queue, 0)).map(({ value }) => String(value))).toEqual(BLOCKED)
  })
})
