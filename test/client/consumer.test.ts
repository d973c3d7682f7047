import { getEventListeners } from 'node:events'
import { afterEach, beforeEach, describe, expect, it } from 'vitest'
import { type Message, type OnDecodeError, type Tidemark, topic } from '../../client/index.ts'
import { readBaseOffset } from '../../protocol/records/batch-header.ts'
import { withoutRecords } from '../../protocol/records/batch-rewrite.ts'
import { ERRORS, TidemarkError } from '../../protocol/errors.ts'
import { FakeBroker } from './fake-broker.ts'
import { batchOf, clientOf, codeOf, failureOf, numbers, until } from './support.ts'
import { NEVER } from '../support/timeouts.ts'

let broker: FakeBroker
let tm: Tidemark

beforeEach(async () => {
  broker = await FakeBroker.start()
  broker.createTopic('t')
  tm = clientOf(broker, { speed: 20 })
})

afterEach(async () => {
  await tm.close()
  await broker[Symbol.asyncDispose]()
})

type Messages = AsyncIterator<Message<Buffer, Buffer>>

/** Appends ten batches of ten records. */
async function fill(name = 't', partition = 0): Promise<void> {
  for (let at = 0; at < 100; at += 10) broker.append(name, partition, await batchOf(numbers(10, at), 1000 + at))
}

async function next(messages: Messages): Promise<string> {
  const { done, value } = await messages.next()
  if (done === true) throw new Error('the consumer has ended')
  return String(value.value)
}

async function take(messages: Messages, count: number): Promise<string[]> {
  const values: string[] = []
  while (values.length < count) values.push(await next(messages))
  return values
}

async function valuesOf(messages: AsyncIterable<Message<Buffer, Buffer>>): Promise<string[]> {
  return (await Array.fromAsync(messages)).map(({ value }) => String(value))
}

it('requests a whole batch from each of many partitions, so that a response covers more than one partition', async () => {
  const count = 400
  broker.createTopic('many', count)
  for (let partition = 0; partition < count; partition++) broker.append('many', partition, await batchOf(['x'.repeat(30_000)], 1000))
  let answers = 0
  broker.fetchAnswer = (answer) => {
    answers++
    return answer
  }
  expect(await Array.fromAsync(tm.consumer('many', { start: 'earliest', end: 'now' }))).toHaveLength(count)
  // The first responses are small, until the consumer has measured the throughput of the connection.
  expect(answers).toBeLessThan(count / 4)
})

describe('start and end positions', () => {
  it.each([
    ['the earliest offset', { start: 'earliest' }, 0],
    ['the latest offset', { start: 'latest' }, 100],
    ['a number of records before the end', { start: { last: 15 } }, 85],
    ['a timestamp', { start: { at: 1035 } }, 40],
    ['a timestamp after the last record', { start: { at: 9999 } }, 100],
    ['an offset inside a batch', { start: { offset: () => 33n } }, 33],
  ] as const)('at %s', async (_, options, first) => {
    await fill()
    expect(await valuesOf(tm.consumer('t', { ...options, end: 'now' }))).toEqual(numbers(100 - first, first))
  })

  it('stops before an end offset inside a batch', async () => {
    await fill()
    expect(await valuesOf(tm.consumer('t', { start: 'earliest', end: { offset: () => 27n } }))).toEqual(numbers(27))
  })

  it('stops at the end even if compaction removed the last records of the last batch', async () => {
    await fill()
    const batch = await batchOf(numbers(3, 100))
    // The batch header covers offsets up to 104, but only three of its five records remain.
    broker.append('t', 0, batch)
    const stored = broker.partition('t').batches.at(-1) as Buffer
    stored.writeInt32BE(stored.readInt32BE(23) + 2, 23)
    broker.partition('t').end += 2
    const consumer = tm.consumer('t', { start: 'earliest', end: 'now', checkCrc: false })
    expect(await valuesOf(consumer)).toEqual(numbers(103))
  })
})

describe('in a compacted log', () => {
  /**
   * Simulates a compacted log of ten batches with ten records each. The batches whose base offsets are in `left` stay whole, those in
   * `emptied` keep only their header, and the rest are removed.
   */
  async function fillWithGaps(left: readonly number[], emptied: readonly number[]): Promise<void> {
    await fill()
    const log = broker.partition('t')
    const isOf = (batch: Buffer, firsts: readonly number[]): boolean => firsts.includes(readBaseOffset(batch))
    log.batches = log.batches.flatMap((batch) => (isOf(batch, left) ? [batch] : isOf(batch, emptied) ? [withoutRecords(batch)] : []))
  }

  it('the consumer skips gaps and empty batches', async () => {
    await fillWithGaps([20, 60, 90], [0, 70])
    const consumer = tm.consumer('t', { start: { offset: () => 33n }, end: 'now' })
    expect(await valuesOf(consumer)).toEqual([...numbers(10, 60), ...numbers(10, 90)])
    expect(await consumer.positions()).toEqual([{ topic: 't', partition: 0, offset: 100n }])
  })

  it.each([
    ['with records before it', 45n, numbers(10, 20)],
    ['with no records before it', 15n, []],
  ])('the consumer stops at an end offset in a gap, %s', async (_, end, expected) => {
    await fillWithGaps([20, 60, 90], [])
    const consumer = tm.consumer('t', { start: 'earliest', end: { offset: () => end } })
    expect(await valuesOf(consumer)).toEqual(expected)
    expect(await consumer.positions()).toEqual([{ topic: 't', partition: 0, offset: end }])
  })

  it('the consumer stops when only empty batches remain', async () => {
    await fillWithGaps([], [0, 90])
    expect(await valuesOf(tm.consumer('t', { start: 'earliest', end: 'now' }))).toEqual([])
  })
})

describe('batches()', () => {
  const sizesOf = (batches: AsyncIterable<{ readonly messages: readonly unknown[] }>): Promise<number[]> =>
    Array.fromAsync(batches, ({ messages }) => messages.length)

  it('joins small stored batches up to 500 messages, and splits none', async () => {
    for (const count of [1, 1, 298, 200, 1, 600, 2, 2]) broker.append('t', 0, await batchOf(numbers(count), 1000))
    expect(await sizesOf(tm.consumer('t', { start: 'earliest', end: 'now' }).batches())).toEqual([500, 1, 600, 4])
  })

  it('limits the size of a joined batch', async () => {
    for (let at = 0; at < 5; at++) broker.append('t', 0, await batchOf(['x'.repeat(100_000)], 1000))
    expect(Math.max(...(await sizesOf(tm.consumer('t', { start: 'earliest', end: 'now' }).batches())))).toBe(2)
  })

  it.each([40, 42])('delivers the messages before an undecodable record at offset %i, and then fails', async (offset) => {
    await fill()
    const decode = (bytes: Buffer): string => (String(bytes) === String(offset) ? JSON.parse('{') : String(bytes))
    const consumer = tm.consumer(topic('t', { value: { encode: (text: string) => Buffer.from(text), decode } }), { start: 'earliest' })
    const seen: unknown[] = []
    const error = await failureOf(Array.fromAsync(consumer.batches(), ({ messages }) => seen.push(...messages.map(({ value }) => value))))
    expect([seen, error]).toMatchObject([numbers(offset), { code: 'SERIALIZATION_FAILED', offset: BigInt(offset) }])
  })

  it('neither loses nor repeats a message if the partition is paused while batches are being joined', async () => {
    await fill()
    let hasPaused = false
    const decode = (bytes: Buffer): string => {
      if (String(bytes) === '25' && !hasPaused) {
        hasPaused = true
        consumer.pause()
        setImmediate(() => consumer.resume())
      }
      return String(bytes)
    }
    const Paused = topic('t', { value: { encode: (text: string) => Buffer.from(text), decode } })
    const consumer = tm.consumer(Paused, { start: 'earliest', end: 'now' })
    const batches = await Array.fromAsync(consumer.batches(), ({ messages }) => messages.map(({ value }) => value))
    expect(batches).toEqual([numbers(100)])
  })
})

describe('positions', () => {
  it('count delivered records, not prefetched ones', async () => {
    await fill()
    const consumer = tm.consumer('t', { start: 'earliest' })
    expect(await consumer.positions()).toEqual([{ topic: 't', partition: 0, offset: 0n }])
    await take(consumer[Symbol.asyncIterator](), 10)
    await until(() => broker.parkedCount === 1)
    expect(await consumer.positions()).toEqual([{ topic: 't', partition: 0, offset: 10n }])
    expect(await consumer.lag()).toEqual([{ topic: 't', partition: 0, position: 10n, highWatermark: 100n, lag: 90n }])
    await consumer.close()
  })
})

describe('in the middle of a batch', () => {
  it('the position is the offset of the next message, and pause takes effect immediately', async () => {
    await fill()
    const consumer = tm.consumer('t', { start: 'earliest' })
    const messages = consumer[Symbol.asyncIterator]()
    expect(await take(messages, 3)).toEqual(numbers(3))
    expect(await consumer.positions()).toEqual([{ topic: 't', partition: 0, offset: 3n }])
    expect(await consumer.lag()).toMatchObject([{ position: 3n, lag: 97n }])
    consumer.pause()
    const waiting = next(messages)
    expect(await Promise.race([waiting, consumer.lag().then(() => 'waits')])).toBe('waits')
    consumer.resume()
    expect(await waiting).toBe('3')
    expect(await take(messages, 96)).toEqual(numbers(96, 4))
    expect(await consumer.positions()).toEqual([{ topic: 't', partition: 0, offset: 100n }])
    await consumer.close()
  })
})

describe('the requested end offset', () => {
  it('is reached when the records before it were deleted', async () => {
    await fill()
    broker.deleteRecords('t', 0, 50)
    const options = { start: { offset: () => 0n }, end: { offset: () => 10n }, onOutOfRange: 'earliest' } as const
    expect(await valuesOf(tm.consumer('t', options))).toEqual([])
  })

  it('is reached by a seek while the consumer waits', async () => {
    await fill()
    const consumer = tm.consumer('t', { start: 'latest', end: { offset: () => 105n } })
    const values = valuesOf(consumer)
    await until(() => broker.parkedCount === 1)
    await consumer.seek({ topic: 't', partition: 0, offset: 105n })
    expect(await values).toEqual([])
  })
})

it('consumers remove their listeners from a signal that outlives them', async () => {
  await fill()
  const abort = new AbortController()
  for (let n = 0; n < 3; n++) for await (const _ of tm.consumer('t', { start: 'earliest', signal: abort.signal })) break
  expect(getEventListeners(abort.signal, 'abort')).toHaveLength(0)
})

describe('seek', () => {
  it('takes effect immediately, in the middle of a batch or with a fetch in flight', async () => {
    await fill()
    const consumer = tm.consumer('t', { start: 'earliest' })
    const messages = consumer[Symbol.asyncIterator]()
    expect(await take(messages, 3)).toEqual(numbers(3))
    await consumer.seek({ topic: 't', partition: 0, offset: 95n })
    expect(await take(messages, 5)).toEqual(numbers(5, 95))
    // The consumer now waits at the end of the log. After the seek, it must discard the response to that fetch.
    const waiting = next(messages)
    await until(() => broker.parkedCount === 1)
    await consumer.seek({ topic: 't', partition: 0, offset: 20n })
    expect(await waiting).toBe('20')
    broker.append('t', 0, await batchOf(['100']))
    expect(await take(messages, 80)).toEqual([...numbers(79, 21), '100'])
    await consumer.close()
  })

  it('does not accumulate parked requests on the node', async () => {
    await fill()
    const consumer = tm.consumer('t', { start: 'latest' })
    const waiting = next(consumer[Symbol.asyncIterator]())
    for (let n = 0; n < 2000; n++) {
      await consumer.seek({ topic: 't', partition: 0, offset: 100n })
      if (n % 2 === 0) await new Promise((resolve) => setImmediate(resolve))
    }
    await until(() => broker.parkedCount < 600)
    broker.append('t', 0, await batchOf(['new']))
    expect(await waiting).toBe('new')
    await consumer.close()
  })

  it('rejects unassigned partitions and invalid offsets', async () => {
    const consumer = tm.consumer('t', { start: 'earliest' })
    expect(await codeOf(consumer.seek({ topic: 't', partition: 3, offset: 0n }))).toBe('UNKNOWN_PARTITION')
    expect(await codeOf(consumer.seek({ topic: 't', partition: 0, offset: -1n }))).toBe('USAGE')
    await consumer.close()
  })

  it('overrides an offset reset in progress', async () => {
    await fill()
    broker.deleteRecords('t', 0, 50)
    const consumer = tm.consumer('t', { start: { offset: () => 0n }, onOutOfRange: 'earliest' })
    let isAsked = false
    broker.refuseCall = (name) => {
      if (name !== 'listOffsets') return undefined
      isAsked = true
      return new TidemarkError('BUSY')
    }
    const first = next(consumer[Symbol.asyncIterator]())
    await until(() => isAsked)
    await consumer.seek({ topic: 't', partition: 0, offset: 70n })
    broker.refuseCall = undefined
    expect(await first).toBe('70')
    await consumer.close()
  })
})

describe('pause', () => {
  it('withholds prefetched and in-flight records until resume', async () => {
    broker.createTopic('two', 2)
    await fill('two', 0)
    const consumer = tm.consumer('two', { start: 'earliest' })
    const messages = consumer[Symbol.asyncIterator]()
    expect(await take(messages, 10)).toEqual(numbers(10))
    await until(() => broker.parkedCount === 1)
    consumer.pause([{ topic: 'two', partition: 0 }])
    broker.append('two', 0, await batchOf(['100']))
    broker.append('two', 1, await batchOf(['other']))
    expect(await next(messages)).toBe('other')
    const rest = next(messages)
    await until(() => broker.parkedCount === 1)
    expect(broker.fetched.filter(({ offset }) => offset === 101)).toEqual([])
    consumer.resume()
    expect(await rest).toBe('10')
    expect(await take(messages, 90)).toEqual(numbers(90, 11))
    await consumer.close()
  })
})

describe('a position whose records were deleted', () => {
  it('is an error unless onOutOfRange is set', async () => {
    await fill()
    broker.deleteRecords('t', 0, 50)
    const from = { start: { offset: () => 3n }, end: 'now' } as const
    expect(await codeOf(valuesOf(tm.consumer('t', from)))).toBe('OFFSET_OUT_OF_RANGE')
    expect(await valuesOf(tm.consumer('t', { ...from, onOutOfRange: 'earliest' }))).toEqual(numbers(50, 50))
    const latest = tm.consumer('t', { start: { offset: () => 3n }, onOutOfRange: 'latest' })
    const first = next(latest[Symbol.asyncIterator]())
    await until(() => broker.parkedCount === 1)
    broker.append('t', 0, await batchOf(['100']))
    expect(await first).toBe('100')
    await latest.close()
  })
})

describe('shutdown', () => {
  it('a waiting consumer stops when it is closed, its signal aborts or its client is closed', async () => {
    const closed = tm.consumer('t', { start: 'earliest', maxWait: NEVER })
    const first = closed[Symbol.asyncIterator]().next()
    await until(() => broker.parkedCount === 1)
    await closed.close()
    expect(await first).toEqual({ done: true, value: undefined })
    await until(() => broker.parkedCount === 0)

    const abort = new AbortController()
    const second = tm.consumer('t', { start: 'earliest', maxWait: NEVER, signal: abort.signal })[Symbol.asyncIterator]().next()
    await until(() => broker.parkedCount === 1)
    abort.abort()
    expect(await codeOf(second)).toBe('CANCELLED')

    const third = tm.consumer('t', { start: 'earliest', maxWait: NEVER })[Symbol.asyncIterator]().next()
    await until(() => broker.fetched.length === 3)
    await tm.close()
    expect(await codeOf(third)).toBe('CLOSED')
  })

  it.each([
    ['a consumer', (client: Tidemark) => client.consumer('t', { start: 'earliest' })],
    ['a group member', (client: Tidemark) => client.consumer('t', { start: 'earliest', group: 'g' })],
  ])('%s that is still starting stops immediately, even if no node responds', async (_, make) => {
    for (const node of broker.addresses.keys()) broker.setDown(node, true)
    await using patient = clientOf(broker)
    const closed = make(patient)
    const first = closed[Symbol.asyncIterator]().next()
    await closed.close()
    expect(await first).toEqual({ done: true, value: undefined })

    const abort = new AbortController()
    const run = make(patient).run(() => {}, { signal: abort.signal })
    setImmediate(() => abort.abort())
    await run
  })

  it('run resolves when it is stopped, and rejects when the handler or a fetch fails', async () => {
    await fill()
    const abort = new AbortController()
    const seen: string[] = []
    await tm.consumer('t', { start: 'earliest' }).run(
      ({ value }) => {
        seen.push(String(value))
        if (seen.length === 5) abort.abort()
      },
      { signal: abort.signal },
    )
    expect(seen).toEqual(numbers(5))
    const stop = new AbortController()
    await tm.consumer('t', { start: 'earliest', signal: stop.signal }).run((_, { signal }) => {
      stop.abort()
      signal.throwIfAborted()
    })
    const failing = tm.consumer('t', { start: 'earliest' }).run(() => Promise.reject(new Error('no')))
    await expect(failing).rejects.toThrow('no')
    broker.refuseFetch = () => new TidemarkError('CORRUPT_LOG', 'a segment is damaged')
    expect(await failureOf(tm.consumer('t', { start: 'earliest' }).run(() => {}))).toMatchObject({ code: 'CORRUPT_LOG' })
  })
})

describe('prefetching', () => {
  it('stops at prefetchBytes, and continues as the application consumes', async () => {
    const batch = await batchOf(['x'.repeat(1000)])
    for (let n = 0; n < 50; n++) broker.append('t', 0, batch)
    const consumer = tm.consumer('t', { start: 'earliest', end: 'now', prefetchBytes: 5000, fetchBytes: 1500 })
    const messages = consumer[Symbol.asyncIterator]()
    await next(messages)
    await new Promise((resolve) => setTimeout(resolve, 50))
    // The consumer prefetches at most its byte budget, plus the one response that exceeded the budget.
    expect(broker.fetched.at(-1)?.offset).toBeLessThanOrEqual(8)
    let count = 1
    while ((await messages.next()).done !== true) count++
    expect(count).toBe(50)
  })

  it.each([
    [300, {}, 2],
    [1000, { prefetchBytes: '64MiB' }, 8],
    [300, { fetchBytes: '3MiB' }, 3],
    [300, { minBytes: '3MiB' }, 3],
  ])('with records of %i bytes and the options %j, requests up to %i MiB of a partition', async (recordBytes, options, limitMib) => {
    const batch = await batchOf(Array.from({ length: Math.floor(500_000 / recordBytes) }, () => 'x'.repeat(recordBytes)))
    for (let n = 0; n < 4 * limitMib + 8; n++) broker.append('t', 0, batch)
    // The fetch size adapts to the measured bandwidth. A slow clock keeps that high on a busy machine.
    await using client = clientOf(broker, { speed: 0.02 })
    await Array.fromAsync(client.consumer('t', { start: 'earliest', end: 'now', ...options }))
    expect(Math.max(...broker.fetched.map(({ maxBytes }) => maxBytes))).toBe(limitMib * 1024 * 1024)
  })

  it('stays close to prefetchBytes with many partitions', async () => {
    const count = 400
    const batch = await batchOf(['x'.repeat(10_000)])
    broker.createTopic('many', count)
    for (let partition = 0; partition < count; partition++) for (let n = 0; n < 10; n++) broker.append('many', partition, batch)
    let receivedBytes = 0
    broker.fetchAnswer = (answer) => {
      for (const { batches } of answer.partitions) for (const { length } of batches) receivedBytes += length
      return answer
    }
    const consumer = tm.consumer('many', { start: 'earliest', end: 'now', prefetchBytes: 500_000 })
    const messages = consumer[Symbol.asyncIterator]()
    await next(messages)
    await new Promise((resolve) => setTimeout(resolve, 200))
    expect(receivedBytes).toBeLessThan(1_000_000)
    let left = count * 10 - 1
    while ((await messages.next()).done !== true) left--
    expect(left).toBe(0)
  })

  it('starts with more partitions than fit into one request', async () => {
    const count = 10_001
    broker.createTopic('many', count)
    broker.append('many', count - 1, await batchOf(['last']))
    for await (const { value } of tm.consumer('many', { start: 'earliest', end: 'now' })) expect(String(value)).toBe('last')
  })

  it('refetches only a few of many partitions when one receives a record', async () => {
    const count = 1000
    broker.createTopic('many', count)
    const consumer = tm.consumer('many', { start: 'earliest' })
    const messages = consumer[Symbol.asyncIterator]()
    const first = next(messages)
    await until(() => broker.fetched.length === count)
    broker.append('many', 500, await batchOf(['new']))
    expect(await first).toBe('new')
    const second = messages.next()
    await until(() => broker.fetched.some(({ partition, offset }) => partition === 500 && offset === 1))
    expect(broker.fetched.length - count).toBeLessThanOrEqual(100)
    await consumer.close()
    expect(await second).toMatchObject({ done: true })
  })

  it('starves no partition when all have a backlog', async () => {
    broker.createTopic('many', 8)
    const batch = await batchOf(['x'.repeat(1000)])
    for (let partition = 0; partition < 8; partition++) for (let n = 0; n < 10; n++) broker.append('many', partition, batch)
    const seen = new Set<number>()
    let count = 0
    for await (const { partition } of tm.consumer('many', { start: 'earliest', prefetchBytes: 100, fetchBytes: 100 })) {
      seen.add(partition)
      if (++count === 16) break
    }
    expect(seen.size).toBe(8)
  })
})

describe('errors', () => {
  it.each(['BUSY', 'UNAVAILABLE', 'NOT_LEADER', 'OFFSET_NOT_AVAILABLE', 'STORAGE_FAILED'] as const)(
    'a retriable error (%s) is retried',
    async (code) => {
      expect(ERRORS[code].retriable).toBe(true)
      await fill()
      let refusedCount = 0
      broker.refuseFetch = () => (++refusedCount > 3 ? undefined : new TidemarkError(code))
      expect(await valuesOf(tm.consumer('t', { start: 'earliest', end: 'now' }))).toEqual(numbers(100))
    },
  )

  it('a non-retriable error stops the consumer and names the partition', async () => {
    await fill()
    broker.refuseFetch = () => new TidemarkError('CORRUPT_LOG', 'a segment is damaged')
    const error = await failureOf(valuesOf(tm.consumer('t', { start: 'earliest' })))
    expect(error).toMatchObject({ code: 'CORRUPT_LOG', retriable: false, message: 't-0: a segment is damaged' })
  })

  it('a checksum mismatch is fetched again, and is an error if it persists', async () => {
    await fill()
    let times = 1
    broker.fetchAnswer = (answer) => {
      if (!answer.partitions.some(({ batches }) => batches.length > 0) || times-- <= 0) return answer
      const damage = (batch: Buffer): Buffer => {
        const damaged = Buffer.from(batch)
        damaged.writeUInt8(damaged.readUInt8(damaged.length - 1) ^ 1, damaged.length - 1)
        return damaged
      }
      return { ...answer, partitions: answer.partitions.map((one) => ({ ...one, batches: one.batches.map(damage) })) }
    }
    const whole = await valuesOf(tm.consumer('t', { start: 'earliest', end: 'now' }))
    expect(new Set(whole).size).toBe(whole.length)
    expect(whole.length).toBeGreaterThan(1)
    times = Number.POSITIVE_INFINITY
    expect(await failureOf(valuesOf(tm.consumer('t', { start: { offset: () => 3n } })))).toMatchObject({
      code: 'CORRUPT_BATCH',
      message:
        't-0 cannot be read from offset 3 to 9: the checksum of the batch at offset 0 is wrong; start at offset 10 to skip this batch',
      topic: 't',
      partition: 0,
      offset: 3n,
      nextOffset: 10n,
    })
  })

  it('a decode error names the record and is thrown after all earlier records were delivered', async () => {
    await fill()
    const Picky = topic('t', {
      value: {
        encode: (value: string) => Buffer.from(value),
        decode: (bytes: Buffer) => {
          if (String(bytes) === '42') throw new Error('not that one')
          return String(bytes)
        },
      },
    })
    const seen: (string | null)[] = []
    const error = await failureOf(tm.consumer(Picky, { start: 'earliest' }).run(({ value }) => void seen.push(value)))
    expect(seen).toEqual(numbers(42))
    expect(error).toMatchObject({
      code: 'SERIALIZATION_FAILED',
      message: 'the value of record t-0 at offset 42: not that one; the option `onDecodeError` skips such records',
      topic: 't',
      partition: 0,
      offset: 42n,
    })
    expect(JSON.parse(JSON.stringify(error))).toMatchObject({ code: 'SERIALIZATION_FAILED', message: error.message, offset: 42 })
    const others = numbers(100).filter((value) => value !== '42')
    const read = async (onDecodeError: OnDecodeError): Promise<unknown> =>
      (await Array.fromAsync(tm.consumer(Picky, { start: 'earliest', end: 'now', onDecodeError }))).map(({ value }) => value)
    expect(await read('skip')).toEqual(others)
    const aside: unknown[] = []
    const putAside: OnDecodeError = ({ offset }, { value }) => void aside.push([offset, String(value)])
    expect(await read(putAside)).toEqual(others)
    const portions = await Array.fromAsync(tm.consumer(Picky, { start: 'earliest', end: 'now', onDecodeError: putAside }).batches())
    expect(portions.flatMap(({ messages }) => messages.map(({ value }) => value))).toEqual(others)
    expect(aside).toEqual([
      [42n, '42'],
      [42n, '42'],
    ])
  })

  it('a topic that was recreated with the same name fails with UNKNOWN_TOPIC_ID', async () => {
    await fill()
    const messages = tm.consumer('t', { start: 'earliest' })[Symbol.asyncIterator]()
    await take(messages, 100)
    broker.createTopic('t')
    broker.cut()
    expect(await failureOf(messages.next())).toMatchObject({ code: 'UNKNOWN_TOPIC_ID' })
  })

  it('a lagging partition that makes no progress fails with STALLED', async () => {
    await fill()
    const messages = tm.consumer('t', { start: 'earliest', stallTimeout: '5s' })[Symbol.asyncIterator]()
    broker.refuseFetch = () => new TidemarkError('BUSY')
    expect(await failureOf(messages.next())).toMatchObject({ code: 'STALLED' })
  })
})

it('partitions that are added later are read from the beginning', async () => {
  const messages = tm.consumer('t', { start: 'latest' })[Symbol.asyncIterator]()
  const first = next(messages)
  await until(() => broker.parkedCount === 1)
  broker.growTopic('t', 2)
  broker.append('t', 1, await batchOf(['new']))
  expect(await first).toBe('new')
  await messages.return?.()
})
