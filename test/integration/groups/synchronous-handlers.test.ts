/** Synchronous application code must not starve the event loop. The tests count calls per event loop turn, and do not measure time. */
import { DatabaseSync } from 'node:sqlite'
import { beforeAll, describe, expect, it } from 'vitest'
import { sqliteOffsets, type Tidemark, topic } from '../../../client/index.ts'
import { TOPOLOGIES } from '../topologies.ts'

const COUNT = 8

/** Each call of `block` exceeds the time slice. `signal` aborts after `COUNT` calls. */
function blocker() {
  const stop = new AbortController()
  const calls = { total: 0, inTurn: 0, mostInTurn: 0 }
  const block = (): void => {
    if (calls.inTurn++ === 0) setImmediate(() => (calls.inTurn = 0))
    calls.mostInTurn = Math.max(calls.mostInTurn, calls.inTurn)
    Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 11)
    if (++calls.total === COUNT) stop.abort()
  }
  return { calls, block, signal: stop.signal, done: new Promise((resolve) => stop.signal.addEventListener('abort', resolve)) }
}

type Scene = ReturnType<typeof blocker> & { readonly tm: Tidemark; readonly group: string }

async function iterate(items: AsyncIterable<unknown>, { block, signal }: Scene): Promise<void> {
  for await (const _ of items) {
    block()
    if (signal.aborted) break
  }
}

const start = 'earliest'
const slowTopic = ({ block }: Scene) => topic('one', { value: { encode: () => Buffer.alloc(0), decode: block } })
const records = Array.from({ length: COUNT }, (_, at) => ({ key: `${at}`, value: 'v' }))
const COMPACTED = { partitions: 1, configs: { 'cleanup.policy': 'compact' } } as const

/** The topic `one` has one batch, and `many` has one record in each partition. */
const LOOPS: Record<string, (scene: Scene) => Promise<unknown>> = {
  'run without a group': ({ tm, block, signal }) => tm.consumer('one', { start }).run(block, { signal }),
  'batches without a group': (s) => iterate(s.tm.consumer('many', { start }).batches(), s),
  'the decoder of a consumer': (s) => Array.fromAsync(s.tm.consumer(slowTopic(s), { start, end: 'now' })),
  'the iterator of a group': (s) => iterate(s.tm.consumer('one', { group: s.group, start }), s),
  'the batches of a group': (s) => iterate(s.tm.consumer('many', { group: s.group, start }).batches(), s),
  'run in a group': ({ tm, group, block, signal }) => tm.consumer('one', { group, start }).run(block, { signal }),
  'concurrent handlers of a group': ({ tm, group, block, signal }) =>
    tm.consumer('one', { group, start }).run(block, { signal, concurrency: COUNT, ordering: 'key' }),
  'at-most-once handlers': ({ tm, group, block, signal }) =>
    tm.consumer('many', { group, start, delivery: 'at-most-once' }).run(block, { signal, concurrency: COUNT }),
  'transactional handlers': ({ tm, group, block, signal }) =>
    tm.consumer('one', { group, start, delivery: 'effectively-once' }).run(block, { signal }),
  'concurrent workers': ({ tm, group, block, signal }) => tm.queue('one', { group }).work(block, { signal, concurrency: COUNT }),
  'the decoder of a worker': (s) => s.tm.queue(slowTopic(s), { group: s.group }).work(() => {}, { signal: s.signal, concurrency: COUNT }),
  receive: (s) => iterate(s.tm.queue('one', { group: s.group }).receive({ max: COUNT }), s),
  'the decoder of a table': async (s) => (await s.tm.table(slowTopic(s))).close(),
  'the listener of a table': async ({ tm, group, block, done }) => {
    await tm.admin.createTopic(group, COMPACTED)
    await using table = await tm.table(group)
    table.on('change', block)
    await tm.producer().send(group, records)
    await done
  },
  'the listener of a reloaded table': async ({ tm, group, block, done }) => {
    await tm.admin.createTopic(group, COMPACTED)
    await tm.producer().send(group, records)
    await using table = await tm.table(group)
    table.on('change', block)
    table.on('error', () => {})
    await tm.admin.deleteTopic(group)
    await tm.admin.createTopic(group, COMPACTED)
    await done
  },
  'the claims of a SQLite offset store': async ({ tm, group, block, signal }) => {
    using db = new DatabaseSync(':memory:')
    const exec = (sql: string): void => {
      if (sql === 'COMMIT') block()
      db.exec(sql)
    }
    const offsets = sqliteOffsets({ exec, prepare: (sql) => db.prepare(sql) })
    await tm.consumer('many', { group, start, delivery: 'effectively-once', offsets }).run(() => {}, { signal })
  },
}

describe.each(TOPOLOGIES)('$name', ({ deploy }) => {
  let tm: Tidemark
  beforeAll(async () => {
    const cluster = await deploy({ shared: true })
    tm = cluster.tm
    await tm.admin.createTopic('one', COMPACTED)
    await tm.admin.createTopic('many', { partitions: COUNT })
    await tm.producer().send('one', records)
    await tm.producer().send(
      'many',
      records.map((record, partition) => ({ ...record, partition })),
    )
    return () => cluster.close()
  })

  it.each(Object.entries(LOOPS))('yields to the event loop in %s', async (name, loop) => {
    const scene = { ...blocker(), tm, group: name.replaceAll(' ', '-') }
    await loop(scene)
    expect(scene.calls.total).toBeGreaterThanOrEqual(COUNT)
    // One slice can end and the next can start before the test's own callback runs.
    expect(scene.calls.mostInTurn).toBeLessThanOrEqual(2)
  })

  it('stops an iterator in the middle of a batch when its signal aborts', async () => {
    const stop = new AbortController()
    const consumer = tm.consumer('one', { start, signal: stop.signal })
    await expect(Array.fromAsync(consumer, () => stop.abort())).rejects.toMatchObject({ code: 'CANCELLED' })
    expect(await consumer.positions()).toMatchObject([{ offset: 1n }])
  })

  it('keeps a batch whose partition is paused while it is being decoded', async () => {
    const events: string[] = []
    const decode = (): void => {
      if (events.length > 0) return
      events.push('paused')
      consumer.pause()
      setImmediate(() => {
        events.push('resumed')
        consumer.resume()
      })
    }
    const consumer = tm.consumer(topic('one', { value: { encode: () => Buffer.alloc(0), decode } }), { start, end: 'now' })
    for await (const { messages } of consumer.batches()) events.push(...messages.map(({ offset }) => `${offset}`))
    expect(events).toEqual(['paused', 'resumed', ...records.map(({ key }) => key)])
  })
})
