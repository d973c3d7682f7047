/** Group consumers against a real node. */
import { describe, expect, it } from 'vitest'
import type { GroupConsumer, GroupMessage } from '../../../client/index.ts'
import { codeOf, failureOf, numbers } from '../support.ts'
import { committed, fill, notes, once, start } from './support.ts'
import { NEVER } from '../../support/timeouts.ts'

type Member = GroupConsumer<Buffer, Buffer>

/** Consumes and commits `count` records, and returns their values. */
async function take(member: Member, count: number): Promise<string[]> {
  const values: string[] = []
  for await (const message of member) {
    values.push(String(message.value))
    await message.commit()
    if (values.length === count) break
  }
  return values
}

describe('a group', () => {
  it('resumes from the committed offset when its consumer restarts', async () => {
    const { tm } = await start()
    await tm.admin.createTopic('orders')
    await fill(tm, 'orders', 0, 20)
    const from = { group: 'billing', start: 'earliest' } as const
    expect(await take(tm.consumer('orders', from), 7)).toEqual(numbers(7))
    expect(await take(tm.consumer('orders', from), 5)).toEqual(numbers(5, 7))
    expect(await committed(tm, 'billing')).toEqual({ 'orders-0': 12 })
  })

  it('consumes independently of other groups', async () => {
    const { tm } = await start()
    await tm.admin.createTopic('orders')
    await fill(tm, 'orders', 0, 20)
    expect(await take(tm.consumer('orders', { group: 'one', start: 'earliest' }), 15)).toEqual(numbers(15))
    expect(await take(tm.consumer('orders', { group: 'two', start: 'earliest' }), 20)).toEqual(numbers(20))
  })

  it('rebalances when a member joins or leaves, and repeats nothing', async () => {
    const { tm } = await start()
    await tm.admin.createTopic('orders', { partitions: 4 })
    const seen: string[] = []
    const options = { group: 'billing', start: 'earliest', sessionTimeout: NEVER } as const
    const [a, b] = [tm.consumer('orders', options), tm.consumer('orders', options)]
    const [eventsA, eventsB] = [notes(a), notes(b)]
    const read = (member: Member): Promise<void> => member.run(({ value }) => void seen.push(String(value)))
    const first = once(a, 'assigned')
    const runA = read(a)
    await first
    for (let partition = 0; partition < 4; partition++) await fill(tm, 'orders', partition, 10, partition * 10)
    const second = once(b, 'assigned')
    const runB = read(b)
    await second
    for (let partition = 0; partition < 4; partition++) await fill(tm, 'orders', partition, 10, 40 + partition * 10)
    await expect.poll(() => seen.length).toBe(80)
    const back = once(a, 'assigned')
    await b.close()
    await runB
    await back
    for (let partition = 0; partition < 4; partition++) await fill(tm, 'orders', partition, 5, 80 + partition * 5)
    await expect.poll(() => seen.length).toBe(100)
    await a.close()
    await runA
    expect(seen.map(Number).sort((x, y) => x - y)).toEqual([...Array(100).keys()])
    expect(eventsA).toEqual(['assigned orders-0 orders-1 orders-2 orders-3', 'revoked orders-2 orders-3', 'assigned orders-2 orders-3'])
    expect(eventsB).toEqual(['assigned orders-2 orders-3'])
    expect(await committed(tm, 'billing')).toEqual({ 'orders-0': 25, 'orders-1': 25, 'orders-2': 25, 'orders-3': 25 })
  })

  it('notifies a surplus member when it is idle, and again when it is assigned a partition', async () => {
    const { tm } = await start()
    await tm.admin.createTopic('orders')
    const options = { group: 'billing', start: 'earliest' } as const
    const [a, b] = [tm.consumer('orders', options), tm.consumer('orders', options)]
    const first = once(a, 'assigned')
    const runA = a.run(() => {})
    await first
    const events = notes(b)
    const idle = once(b, 'idle')
    const runB = b.run(() => {})
    expect(await idle).toEqual({ isIdle: true })
    const needed = once(b, 'assigned')
    await a.close()
    await needed
    await b.close()
    await Promise.all([runA, runB])
    expect([...events].sort()).toEqual(['assigned orders-0', 'idle', 'needed'])
  })

  it('emits one waiting event for a duplicate instance id, and admits that member when the first one leaves', async () => {
    const { tm } = await start()
    await tm.admin.createTopic('orders')
    const options = { group: 'billing', start: 'earliest', instanceId: 'one', sessionTimeout: NEVER } as const
    const [a, b] = [tm.consumer('orders', options), tm.consumer('orders', options)]
    const first = once(a, 'assigned')
    const runA = a.run(() => {})
    await first
    const events = notes(b)
    const waiting = once(b, 'waiting')
    const runB = b.run(() => {})
    expect((await waiting).error).toMatchObject({
      code: 'UNRELEASED_INSTANCE_ID',
      message: expect.stringMatching(/^instance id one of group billing is in use by member/),
    })
    const assigned = once(b, 'assigned')
    await a.close()
    await assigned
    await b.close()
    await Promise.all([runA, runB])
    expect(events).toEqual(['waiting: UNRELEASED_INSTANCE_ID', 'assigned orders-0'])
  })

  it('names the duplicate instance id when a waiting member fails with STALLED', async () => {
    const { tm } = await start()
    await tm.admin.createTopic('orders')
    const options = { group: 'billing', start: 'earliest', instanceId: 'one' } as const
    const a = tm.consumer('orders', options)
    const first = once(a, 'assigned')
    const runA = a.run(() => {})
    await first
    const b = tm.consumer('orders', { ...options, stallTimeout: '5s', closeTimeout: '10ms' })
    await expect(b.run(() => {})).rejects.toMatchObject({
      code: 'STALLED',
      message: expect.stringMatching(/has not admitted this member for more than 5s: instance id one of group billing is in use by member/),
    })
    await a.close()
    await runA
  })

  it('subscribes by regular expression, and reads matching topics that are created later from the beginning', async () => {
    const { tm } = await start()
    await tm.admin.createTopic('audit.eu')
    await fill(tm, 'audit.eu', 0, 3)
    const seen: string[] = []
    const member = tm.consumer(/^Audit\.\w+$/i, { group: 'audit', start: 'latest' })
    const first = once(member, 'assigned')
    const run = member.run(({ topic, value }) => void seen.push(`${topic} ${String(value)}`))
    await first
    const second = once(member, 'assigned')
    await tm.admin.createTopic('audit.us')
    await tm.admin.createTopic('other')
    await fill(tm, 'audit.us', 0, 2)
    await second
    await expect.poll(() => seen).toEqual(['audit.us 0', 'audit.us 1'])
    await member.close()
    await run
  })

  it('reads partitions that are added later from the beginning', async () => {
    const { node, tm } = await start()
    await tm.admin.createTopic('orders')
    const member = tm.consumer('orders', { group: 'billing', start: 'latest' })
    const first = once(member, 'assigned')
    const values: string[] = []
    const run = member.run(({ value }) => void values.push(String(value)))
    await first
    await tm.admin.growTopic('orders', 2)
    await fill(await node.connect(), 'orders', 1, 3)
    await expect.poll(() => values).toEqual(numbers(3))
    await member.close()
    await run
  })
})

describe('the start position of a new group', () => {
  it('is committed before the first record is read, and `committed` fails if there is no offset', async () => {
    const { tm } = await start()
    await tm.admin.createTopic('orders')
    await fill(tm, 'orders', 0, 10)
    expect(await failureOf(tm.consumer('orders', { group: 'new', start: 'committed' }).run(() => {}))).toMatchObject({
      code: 'OFFSET_NOT_COMMITTED',
      message: 'group new has no committed offset for orders-0',
    })
    const latest = tm.consumer('orders', { group: 'new', start: 'latest' })
    const first = once(latest, 'assigned')
    const run = latest.run(() => {})
    expect(await first).toMatchObject({ partitions: [{ topic: 'orders', partition: 0, offset: 10n }] })
    await latest.close()
    await run
    // Records that are produced while the group is empty are not skipped.
    await fill(tm, 'orders', 0, 2, 10)
    expect(await take(tm.consumer('orders', { group: 'new', start: 'latest' }), 2)).toEqual(['10', '11'])
    await fill(tm, 'orders', 0, 1, 12)
    expect(await take(tm.consumer('orders', { group: 'new', start: 'committed' }), 1)).toEqual(['12'])
  })

  it('does not suppress UNKNOWN_TOPIC for a missing topic', async () => {
    const { tm } = await start()
    expect(await codeOf(tm.consumer('missing', { group: 'g', start: 'earliest' }).run(() => {}))).toBe('UNKNOWN_TOPIC')
  })
})

describe('a commit', () => {
  it('of a message covers all earlier messages, and uncommitted messages are redelivered', async () => {
    const { tm } = await start()
    await tm.admin.createTopic('orders')
    await fill(tm, 'orders', 0, 10)
    const options = { group: 'billing', start: 'earliest' } as const
    let count = 0
    for await (const message of tm.consumer('orders', options)) {
      count++
      if (count === 4) await message.commit({ metadata: 'mark' })
      if (count === 6) break
    }
    expect(await tm.admin.groups.offsets('billing')).toMatchObject([{ topic: 'orders', partition: 0, offset: 4n, metadata: 'mark' }])
    expect(await take(tm.consumer('orders', options), 1)).toEqual(['4'])
  })

  it('by the consumer covers every message from the iterator, including the last one', async () => {
    const { tm } = await start()
    await tm.admin.createTopic('orders')
    await fill(tm, 'orders', 0, 10)
    const member = tm.consumer('orders', { group: 'billing', start: 'earliest' })
    let count = 0
    for await (const _ of member) {
      if (++count < 3) continue
      await member.commit()
      expect(await committed(tm, 'billing')).toEqual({ 'orders-0': 3 })
      await member.commit([{ topic: 'orders', partition: 0, offset: 1n }])
      expect(await committed(tm, 'billing')).toEqual({ 'orders-0': 1 })
      break
    }
  })

  it('at an interval covers finished records, and closing commits the rest', async () => {
    const { tm } = await start()
    await tm.admin.createTopic('orders')
    await fill(tm, 'orders', 0, 10)
    let count = 0
    for await (const _ of tm.consumer('orders', { group: 'billing', start: 'earliest', commit: { interval: '20ms' } })) {
      if (++count === 5) await expect.poll(() => committed(tm, 'billing')).toEqual({ 'orders-0': 4 })
      if (count === 8) break
    }
    // The message that was in flight when the loop exited does not count as finished.
    expect(await committed(tm, 'billing')).toEqual({ 'orders-0': 7 })
  })

  it('covers a whole batch with batches(), and the handled records with a web stream', async () => {
    const { tm } = await start()
    await tm.admin.createTopic('orders')
    await fill(tm, 'orders', 0, 10)
    for await (const batch of tm.consumer('orders', { group: 'batches', start: 'earliest' }).batches()) {
      expect(batch.messages).toHaveLength(10)
      await batch.commit()
      break
    }
    expect(await committed(tm, 'batches')).toEqual({ 'orders-0': 10 })
    const stream = tm.consumer('orders', { group: 'stream', start: 'earliest', commit: 'handled' }).readable()
    const values: string[] = []
    for await (const { value } of stream) {
      values.push(String(value))
      if (values.length === 3) break
    }
    expect([values, await committed(tm, 'stream')]).toEqual([numbers(3), { 'orders-0': 2 }])
  })

  it('with concurrent handlers covers only the contiguous prefix of finished records', async () => {
    const { tm } = await start()
    await tm.admin.createTopic('orders')
    await fill(tm, 'orders', 0, 14)
    const gates = new Map([0, 3].map((n) => [String(n), Promise.withResolvers<void>()]))
    const done: string[] = []
    const member = tm.consumer('orders', { group: 'billing', start: 'earliest' })
    const run = member.run(
      async ({ value }) => {
        await gates.get(String(value))?.promise
        done.push(String(value))
      },
      { concurrency: 10, ordering: 'key' },
    )
    // A record's key is its value modulo 7. Record 7 therefore waits for record 0, and record 10 waits for record 3.
    await expect.poll(() => done.length).toBe(10)
    expect(await committed(tm, 'billing')).toEqual({ 'orders-0': 0 })
    gates.get('0')?.resolve()
    await expect.poll(() => committed(tm, 'billing')).toEqual({ 'orders-0': 3 })
    gates.get('3')?.resolve()
    await expect.poll(() => committed(tm, 'billing')).toEqual({ 'orders-0': 14 })
    expect(done.indexOf('7')).toBeGreaterThan(done.indexOf('0'))
    await member.close()
    await run
  })
})

describe('closing', () => {
  it('lets handlers finish, starts no new ones, commits and leaves immediately', async () => {
    const { tm } = await start()
    await tm.admin.createTopic('orders')
    await fill(tm, 'orders', 0, 10)
    const gate = Promise.withResolvers<void>()
    const begun: string[] = []
    const stop = new AbortController()
    const member = tm.consumer('orders', { group: 'billing', start: 'earliest' })
    const run = member.run(
      async ({ value }) => {
        begun.push(String(value))
        if (begun.length === 3) {
          stop.abort()
          await gate.promise
        }
      },
      { signal: stop.signal },
    )
    await expect.poll(() => begun).toEqual(numbers(3))
    gate.resolve()
    await run
    expect([begun, await committed(tm, 'billing')]).toEqual([numbers(3), { 'orders-0': 3 }])
    expect(await tm.admin.groups.describe('billing')).toMatchObject({ state: 'empty', members: [] })
  })

  it('aborts the handler after closeTimeout, and its message is redelivered', async () => {
    const { node, tm } = await start()
    await tm.admin.createTopic('orders')
    await fill(tm, 'orders', 0, 3)
    const member = tm.consumer('orders', { group: 'billing', start: 'earliest', closeTimeout: '50ms' })
    const begun = Promise.withResolvers<AbortSignal>()
    const run = member.run((_, { signal }) => {
      begun.resolve(signal)
      return new Promise(() => {})
    })
    const signal = await begun.promise
    await tm.close()
    expect(signal.aborted).toBe(true)
    await run
    await using next = (await node.connect()).consumer('orders', { group: 'billing', start: 'latest' })
    expect((await next[Symbol.asyncIterator]().next()).value).toMatchObject({ offset: 0n })
  })

  it('follows a handler that fails: its record is not committed, and run rejects with its error', async () => {
    const { tm } = await start()
    await tm.admin.createTopic('orders')
    await fill(tm, 'orders', 0, 5)
    const failing = tm.consumer('orders', { group: 'billing', start: 'earliest' }).run(({ value }) => {
      if (String(value) === '2') throw new Error('not that one')
    })
    await expect(failing).rejects.toThrow('not that one')
    expect(await committed(tm, 'billing')).toEqual({ 'orders-0': 2 })
    expect(await tm.admin.groups.describe('billing')).toMatchObject({ members: [] })
  })

  it('by a signal ends the iterator with CANCELLED', async () => {
    const { tm } = await start()
    await tm.admin.createTopic('orders')
    const abort = new AbortController()
    const member = tm.consumer('orders', { group: 'billing', start: 'earliest', signal: abort.signal })
    const assigned = once(member, 'assigned')
    const next = member[Symbol.asyncIterator]().next()
    await assigned
    abort.abort()
    expect(await codeOf(next)).toBe('CANCELLED')
    await member.ended
    expect(await tm.admin.groups.describe('billing')).toMatchObject({ members: [] })
  })
})

describe('while consuming', () => {
  it('a member seeks, pauses and reports its lag', async () => {
    const { tm } = await start()
    await tm.admin.createTopic('orders')
    await fill(tm, 'orders', 0, 10)
    const member = tm.consumer('orders', { group: 'billing', start: 'earliest' })
    const messages = member[Symbol.asyncIterator]()
    const next = async (): Promise<GroupMessage<Buffer, Buffer>> => (await messages.next()).value as GroupMessage<Buffer, Buffer>
    await (await next()).commit()
    expect(await member.lag()).toMatchObject([{ topic: 'orders', partition: 0, committed: 1n, highWatermark: 10n, lag: 9n }])
    member.seek({ topic: 'orders', partition: 0, offset: 7n })
    const seventh = await next()
    expect([String(seventh.value), member.positions()]).toEqual(['7', [{ topic: 'orders', partition: 0, offset: 8n }]])
    member.pause()
    const waiting = next()
    const isEarly = await Promise.race([waiting.then(() => true), fill(tm, 'orders', 0, 1, 10).then(() => false)])
    member.resume()
    expect([isEarly, String((await waiting).value)]).toEqual([false, '8'])
    expect([String((await next()).value), String((await next()).value)]).toEqual(['9', '10'])
    await messages.return()
  })

  it('a member restarts at the new offset after a reset, and its earlier commits are rejected', async () => {
    const { tm } = await start()
    await tm.admin.createTopic('orders')
    await fill(tm, 'orders', 0, 10)
    const member = tm.consumer('orders', { group: 'billing', start: 'earliest' })
    const events = notes(member)
    const values: string[] = []
    for await (const message of member) {
      values.push(String(message.value))
      if (values.length === 8) {
        const [reset] = await tm.admin.groups.resetOffsets('billing', { shift: 2 })
        expect(reset).toMatchObject({ previous: 5n, offset: 7n, memberId: member.memberId })
        await expect(message.commit()).rejects.toMatchObject({ code: 'STALE_MEMBER_EPOCH', outcome: 'failed' })
      } else if (values.length === 5) await message.commit()
      if (values.length === 11) break
    }
    expect(values).toEqual([...numbers(8), '7', '8', '9'])
    expect(events).toEqual(['assigned orders-0', 'lost orders-0', 'assigned orders-0'])
  })

  it.each(['run', 'iterator', 'batches'] as const)(
    'a member (%s) whose next records are deleted finishes its current batch, skips to the log start offset and commits',
    async (way) => {
      const { tm } = await start()
      await tm.admin.createTopic('orders')
      for (let from = 0; from < 100; from += 10) await fill(tm, 'orders', 0, 10, from)
      const member = tm.consumer('orders', {
        group: 'billing',
        start: 'earliest',
        onOutOfRange: 'earliest',
        prefetchBytes: 1,
        fetchBytes: 1,
      })
      const seen: number[] = []
      const take = async (value: Buffer): Promise<void> => {
        seen.push(Number(value))
        if (seen.length === 5) await tm.admin.deleteRecords('orders', 0, 50n)
        // Let the member detect the deletion while half of a batch is still unprocessed.
        if (seen.length >= 5 && seen.length < 10) await new Promise((resolve) => setTimeout(resolve, 20))
        if (seen.at(-1) === 99) void member.close()
      }
      if (way === 'run') await member.run(({ value }) => take(value as Buffer))
      else if (way === 'iterator')
        for await (const message of member) {
          await take(message.value as Buffer)
          await message.commit()
        }
      else
        for await (const batch of member.batches()) {
          for (const { value } of batch.messages) await take(value as Buffer)
          await batch.commit()
        }
      expect(seen.slice(0, 10)).toEqual([...Array(10).keys()])
      expect(seen.slice(-50)).toEqual(Array.from({ length: 50 }, (_, n) => 50 + n))
      expect(await committed(tm, 'billing')).toEqual({ 'orders-0': 100 })
    },
  )

  it('a static member keeps its partitions across a restart, without a rebalance', async () => {
    const { tm } = await start()
    await tm.admin.createTopic('orders', { partitions: 4 })
    const options = { group: 'billing', start: 'earliest' } as const
    const other = tm.consumer('orders', options)
    const events = notes(other)
    const runs = [other.run(() => {})]
    const one = tm.consumer('orders', { ...options, instanceId: 'one' })
    const had = once(one, 'assigned')
    runs.push(one.run(() => {}))
    const partitions = ({ partitions }: Awaited<typeof had>): number[] => partitions.map(({ partition }) => partition)
    const before = partitions(await had)
    await one.close()
    const again = tm.consumer('orders', { ...options, instanceId: 'one' })
    const has = once(again, 'assigned')
    runs.push(again.run(() => {}))
    expect(partitions(await has)).toEqual(before)
    await again.close()
    await other.close()
    await Promise.all(runs)
    expect(events.filter((note) => note.startsWith('assigned')).length).toBeLessThanOrEqual(2)
  })
})

it('a group consumer requires `start` and rejects incompatible options', async () => {
  const { tm } = await start()
  expect(() => tm.consumer('orders', { group: 'g' } as never)).toThrow('requires `start`')
  expect(() => tm.consumer('orders', { group: '', start: 'earliest' })).toThrow('group id')
  expect(() => tm.consumer('orders', { group: 'g', start: 'earliest', offsets: { load: () => 0n } } as never)).toThrow('`offsets`')
  expect(() => tm.consumer('orders', { group: 'g', start: 'earliest', delivery: 'at-most-once', commit: 'handled' })).toThrow(
    'at-most-once',
  )
  expect(() => tm.consumer(/x/, { start: 'earliest' } as never)).toThrow('requires a consumer group')
})
