import { getEventListeners } from 'node:events'
import { afterEach, beforeEach, describe, expect, it } from 'vitest'
import { type Tidemark, topic } from '../../client/index.ts'
import { TidemarkError } from '../../protocol/errors.ts'
import { FakeBroker } from './fake-broker.ts'
import { clientOf, codeOf, failureOf, numbers, until } from './support.ts'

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

/** Withholds all produce responses until `release` is called. */
function holdAnswers(): { release(): void } {
  const held = Promise.withResolvers<void>()
  broker.produceFault = () => ({ until: held.promise })
  return {
    release() {
      broker.produceFault = undefined
      held.resolve()
    },
  }
}

describe('enqueue', () => {
  it('shares a batch with sends, which receive their own offsets and timestamps', async () => {
    const producer = tm.producer()
    await producer.ready({ topic: 't' })
    producer.enqueue('t', { value: 'a' })
    const one = producer.send('t', { value: 'b', timestamp: 11 })
    producer.enqueue('t', { value: 'c' })
    const many = producer.send('t', [
      { value: 'd', timestamp: 13 },
      { value: 'e', timestamp: 14 },
    ])
    expect([await one, ...(await many)]).toMatchObject([
      { offset: 1n, timestamp: 11 },
      { offset: 3n, timestamp: 13 },
      { offset: 4n, timestamp: 14 },
    ])
    expect(broker.produced).toHaveLength(1)
  })

  it('accepts records without waiting, and ready waits for topic metadata and buffer space', async () => {
    const producer = tm.producer({ bufferBytes: 1000 })
    expect(producer.enqueue('t', { value: 'too early' })).toBe(false)
    await producer.ready()
    const answers = holdAnswers()
    const taken = numbers(100).filter((value) => producer.enqueue('t', { value }))
    expect(taken.length).toBeGreaterThan(5)
    expect(taken.length).toBeLessThan(40)
    let isReady = false
    const ready = producer.ready().then(() => (isReady = true))
    await until(() => broker.produced.length > 0)
    expect(isReady).toBe(false)
    answers.release()
    await ready
    expect(producer.enqueue('t', { value: 'next' })).toBe(true)
    await producer.flush()
    expect(await broker.values('t')).toEqual([...taken, 'next'])
  })

  it('accepts records during a leader lookup', async () => {
    const producer = tm.producer()
    await producer.send('t', { value: 'a' })
    let isRefused = false
    broker.refuse = () => {
      if (isRefused) return undefined
      isRefused = true
      return new TidemarkError('LEADER_NOT_AVAILABLE')
    }
    const sent = producer.send('t', { value: 'b' })
    await until(() => isRefused)
    await new Promise((resolve) => setImmediate(resolve))
    expect(producer.enqueue('t', { value: 'c' })).toBe(true)
    await sent
    await producer.flush()
    expect(await broker.values('t')).toEqual(['a', 'b', 'c'])
  })

  it('to an unknown topic makes ready fail instead of looping forever', async () => {
    const producer = tm.producer()
    expect(producer.enqueue('nowhere', { value: 'x' })).toBe(false)
    expect(await codeOf(producer.ready())).toBe('UNKNOWN_TOPIC')
  })

  it('reports lost records once to onFailure and to the next flush', async () => {
    const lost: unknown[] = []
    const producer = tm.producer({ onFailure: (error, what) => lost.push([error.code, what]) })
    await producer.ready({ topic: 't' })
    broker.refuse = () => new TidemarkError('INVALID_RECORD')
    producer.enqueue('t', { value: 'x' })
    producer.enqueue('t', { value: 'y' })
    expect(await codeOf(producer.flush())).toBe('INVALID_RECORD')
    expect(lost).toEqual([['INVALID_RECORD', { topic: 't', partition: 0, recordCount: 2 }]])
    await producer.flush()
  })

  it('rejects asynchronous codecs', async () => {
    const Slow = topic('t', { value: { encode: async (value: string) => Buffer.from(value), decode: (bytes: Buffer) => bytes.toString() } })
    const producer = tm.producer()
    await producer.ready({ topic: Slow })
    expect(() => producer.enqueue(Slow, { value: 'x' })).toThrow(/synchronous codecs/)
  })
})

describe('a full buffer', () => {
  it('blocks sends in order and never exceeds its limit', async () => {
    const producer = tm.producer({ bufferBytes: 500, batchBytes: 150 })
    let mostBytes = 0
    broker.produceFault = () => {
      mostBytes = Math.max(mostBytes, producer.bufferedBytes)
      return undefined
    }
    await Promise.all(numbers(100).map((value) => producer.send('t', { value })))
    expect(mostBytes).toBeLessThanOrEqual(500)
    expect(await broker.values('t')).toEqual(numbers(100))
  })

  it('fails a send after maxBlock, and admits later records that fit', async () => {
    const producer = tm.producer({ bufferBytes: 400, maxBlock: '1s' })
    await producer.send('t', { value: 'warm' })
    const answers = holdAnswers()
    const first = producer.send('t', { value: 'x'.repeat(300) })
    expect(await failureOf(producer.send('t', { value: 'y'.repeat(300) }))).toMatchObject({ code: 'BUFFER_FULL', outcome: 'failed' })
    const third = producer.send('t', { value: 'small' })
    answers.release()
    await Promise.all([first, third])
    expect(await broker.values('t')).toEqual(['warm', 'x'.repeat(300), 'small'])
  })

  it('accepts one record larger than its limit when it is empty', async () => {
    expect(await tm.producer({ bufferBytes: 100 }).send('t', { value: 'x'.repeat(1000) })).toMatchObject({ offset: 0n })
  })
})

describe('order', () => {
  it('follows the order of the calls, even if they wait for metadata, a codec or buffer space', async () => {
    const delays = new Map([
      ['0', 3],
      ['1', 0],
      ['2', 1],
    ])
    const Slow = topic('t', {
      value: {
        encode: async (value: string) => {
          for (let turn = 0; turn < (delays.get(value) ?? 0); turn++) await new Promise((resolve) => setImmediate(resolve))
          return Buffer.from(value)
        },
        decode: (bytes: Buffer) => bytes.toString(),
      },
    })
    const producer = tm.producer({ bufferBytes: 120 })
    await Promise.all(
      numbers(20).map((value) => (Number(value) % 3 === 2 ? producer.send('t', { value }) : producer.send(Slow, { value }))),
    )
    expect(await broker.values('t')).toEqual(numbers(20))
  })
})

describe('signals', () => {
  it('sends that share a signal share one listener, which is removed with the last of them', async () => {
    const producer = tm.producer()
    await producer.ready({ topic: 't' })
    const abort = new AbortController()
    const { signal } = abort
    const sendAll = () => numbers(100).map((value) => producer.send('t', { value }, { signal }))
    const acknowledged = sendAll()
    expect(getEventListeners(signal, 'abort')).toHaveLength(1)
    await Promise.all(acknowledged)
    expect(getEventListeners(signal, 'abort')).toHaveLength(0)

    const responses = holdAnswers()
    // The first send is abandoned. Its failure must not be an unhandled rejection.
    const failures = sendAll().slice(1).map(failureOf)
    abort.abort()
    for (const failure of await Promise.all(failures)) expect(failure).toMatchObject({ code: 'CANCELLED', outcome: 'failed' })
    expect(getEventListeners(signal, 'abort')).toHaveLength(0)
    responses.release()
  })

  it('cancel the wait for metadata, buffer space or the acknowledgement, and report whether the record may have been written', async () => {
    const producer = tm.producer({ bufferBytes: 200 })
    const abort = new AbortController()
    broker.refuseCall = (name) => (name === 'describeTopics' ? new TidemarkError('BUSY') : undefined)
    const early = producer.send('t', { value: 'a' }, { signal: abort.signal })
    abort.abort()
    expect(await failureOf(early)).toMatchObject({ code: 'CANCELLED', outcome: 'failed' })
    broker.refuseCall = undefined
    await producer.send('t', { value: 'b' })

    const answers = holdAnswers()
    const [sending, waiting, flushing, getting] = [
      new AbortController(),
      new AbortController(),
      new AbortController(),
      new AbortController(),
    ]
    const sent = failureOf(producer.send('t', { value: 'c'.repeat(120) }, { signal: sending.signal }))
    const blocked = failureOf(producer.send('t', { value: 'd'.repeat(120) }, { signal: waiting.signal }))
    await until(() => broker.produced.length === 2)
    sending.abort()
    expect(await sent).toMatchObject({ code: 'CANCELLED', outcome: 'indeterminate' })
    waiting.abort()
    expect(await blocked).toMatchObject({ code: 'CANCELLED', outcome: 'failed' })
    const flushed = codeOf(producer.flush({ signal: flushing.signal }))
    flushing.abort()
    expect(await flushed).toBe('CANCELLED')
    expect(producer.enqueue('t', { value: 'e'.repeat(120) })).toBe(false)
    const ready = codeOf(producer.ready({ signal: getting.signal }))
    getting.abort()
    expect(await ready).toBe('CANCELLED')
    answers.release()
    await producer.flush()
    expect(await broker.values('t')).toEqual(['b', 'c'.repeat(120)])
    expect(await codeOf(producer.send('t', { value: 'x' }, { signal: abort.signal }))).toBe('CANCELLED')
  })
})

describe('batches in flight', () => {
  it.each([
    ['as many small batches as the node can deduplicate', 100, 16],
    ['five large batches', 600_000, 5],
  ])('%s', async (_, valueBytes, expected) => {
    broker.createTopic('large', 1, { maxMessageBytes: 1_000_000 })
    const producer = tm.producer({ batchBytes: valueBytes })
    await producer.send('large', { value: 'known' })
    const answers = holdAnswers()
    const sends = numbers(20).map(() => producer.send('large', { value: 'x'.repeat(valueBytes) }))
    await until(() => broker.produced.length === 1 + expected)
    for (let turn = 0; turn < 20; turn++) await new Promise((resolve) => setImmediate(resolve))
    expect(broker.produced).toHaveLength(1 + expected)
    answers.release()
    await Promise.all(sends)
    expect(broker.produced).toHaveLength(21)
  })
})

describe('requests', () => {
  it('combine batches of many partitions, up to the request size limit', async () => {
    broker.createTopic('wide', 12, { maxMessageBytes: 2_000_000 })
    const producer = tm.producer({ bufferBytes: '32MiB' })
    const requests: number[] = []
    broker.produceFault = (attempts) => {
      requests.push(attempts.reduce((sum, { bytes }) => sum + bytes, 0))
      return undefined
    }
    await producer.send(
      'wide',
      numbers(12).map((value, partition) => ({ value, partition })),
    )
    expect(requests).toHaveLength(1)
    const value = Buffer.alloc(1_000_000)
    await producer.send(
      'wide',
      numbers(12).map((_, partition) => ({ value, partition })),
    )
    expect(requests.slice(1).map((bytes) => Math.round(bytes / value.length))).toEqual([4, 4, 4])
  })
})

describe('a buffer that the application reuses immediately', () => {
  it.each([
    ['with a topic name', 't'],
    ['with a typed topic', topic('t', { key: 'bytes', value: 'bytes' })],
  ])('is sent with its original content, even if the send waits for buffer space, %s', async (_, where) => {
    const producer = tm.producer({ bufferBytes: 300 })
    await producer.send(where, { value: Buffer.from('first') })
    const answers = holdAnswers()
    const bytes = Buffer.alloc(100)
    const sends = numbers(9).map((digit) => {
      bytes.fill(digit)
      return producer.send(where, { key: bytes, value: bytes, headers: { copy: bytes } })
    })
    bytes.fill('x')
    answers.release()
    await Promise.all(sends)
    expect(await broker.values('t')).toEqual(['first', ...numbers(9).map((digit) => digit.repeat(100))])
  })
})

describe('flush', () => {
  it('waits for a batch that was requeued while later batches are in flight', async () => {
    const producer = tm.producer({ linger: '1h' })
    await producer.ready({ topic: 't' })
    producer.enqueue('t', { value: 'known' })
    await producer.flush()
    const [early, late] = [Promise.withResolvers<void>(), Promise.withResolvers<void>()]
    broker.produceFault = ([attempt]) => ({ until: attempt?.baseSequence === 1 ? early.promise : late.promise })
    broker.refuse = ({ baseSequence }) => (baseSequence === 1 ? new TidemarkError('BUSY') : undefined)
    producer.enqueue('t', { value: 'refused' })
    let isFlushed = false
    const flushed = producer.flush().then(() => (isFlushed = true))
    await until(() => broker.produced.length === 2)
    producer.enqueue('t', { value: 'behind' })
    const second = producer.flush()
    await until(() => broker.produced.length === 3)
    early.resolve()
    for (let turn = 0; turn < 20; turn++) await new Promise((resolve) => setImmediate(resolve))
    expect(isFlushed).toBe(false)
    broker.refuse = undefined
    broker.produceFault = undefined
    late.resolve()
    await Promise.all([flushed, second])
    expect(await broker.values('t')).toEqual(['known', 'refused', 'behind'])
  })

  it('waits only for records that were sent before it', async () => {
    const producer = tm.producer({ linger: '1h' })
    await producer.ready({ topic: 't' })
    producer.enqueue('t', { value: 'before' })
    const flushed = producer.flush()
    await until(() => broker.produced.length === 1)
    producer.enqueue('t', { value: 'after' })
    await flushed
    expect(await broker.values('t')).toEqual(['before'])
  })
})

describe('close', () => {
  it('waits for a send that is still looking up its topic', async () => {
    let isAsked = false
    broker.refuseCall = (name) => {
      if (name !== 'describeTopics') return undefined
      isAsked = true
      return new TidemarkError('BUSY')
    }
    const producer = tm.producer()
    const sent = producer.send('t', { value: 'x' })
    await until(() => isAsked)
    const closed = producer.close()
    broker.refuseCall = undefined
    await closed
    expect((await sent).offset).toBe(0n)
    expect(await broker.values('t')).toEqual(['x'])
  })

  it('fails a send that is still looking up its topic after ten seconds', async () => {
    broker.refuseCall = (name) => (name === 'describeTopics' ? new TidemarkError('BUSY') : undefined)
    const producer = tm.producer({})
    const sent = failureOf(producer.send('t', { value: 'x' }))
    await producer.close()
    expect(await sent).toMatchObject({ code: 'CLOSED', outcome: 'failed' })
    broker.refuseCall = undefined
    await tm.producer({}).send('t', { value: 'y' })
    expect(await broker.values('t')).toEqual(['y'])
  })

  it('of the shared producer flushes it and keeps it open for its other users', async () => {
    const mine = tm.producer()
    let isTold = false
    {
      await using theirs = tm.producer()
      void theirs.send('t', { value: 'theirs' }).then(() => (isTold = true))
    }
    expect(isTold).toBe(true)
    await mine.send('t', { value: 'mine' })
    expect(await broker.values('t')).toEqual(['theirs', 'mine'])
    await tm.close()
    expect(await codeOf(mine.send('t', { value: 'late' }))).toBe('CLOSED')
  })

  it('delivers all accepted records, including those not yet in a batch', async () => {
    const producer = tm.producer({ linger: '1h' })
    const sent = producer.send(
      't',
      numbers(10).map((value) => ({ value })),
    )
    await producer.close()
    expect(await sent).toHaveLength(10)
    expect(await broker.values('t')).toEqual(numbers(10))
    expect(await failureOf(producer.send('t', { value: 'x' }))).toMatchObject({ code: 'CLOSED', outcome: 'failed' })
    expect(() => producer.enqueue('t', { value: 'x' })).toThrow(/closed/)
  })

  it('times out after ten seconds and reports the outcome of every record', async () => {
    const producer = tm.producer({ bufferBytes: 300 })
    await producer.send('t', { value: 'warm' })
    broker.produceFault = () => ({ hang: 'after' })
    const sent = failureOf(producer.send('t', { value: 'x'.repeat(200) }))
    const blocked = failureOf(producer.send('t', { value: 'y'.repeat(200) }))
    await until(() => broker.produced.length === 2)
    await producer.close()
    expect(await sent).toMatchObject({ code: 'CLOSED', outcome: 'indeterminate' })
    expect(await blocked).toMatchObject({ code: 'CLOSED', outcome: 'failed' })
  })

  it('rejects with the number of dropped enqueued records, unless onFailure reports them', async () => {
    let reportedCount = 0
    const producers = [tm.producer(), tm.producer({ onFailure: (_, { recordCount }) => void (reportedCount += recordCount) })]
    for (const producer of producers) await producer.send('t', { value: 'warm' })
    broker.produceFault = () => ({ hang: 'after' })
    broker.refuseCall = (name) => (name === 'initProducer' ? new TidemarkError('BUSY') : undefined)
    for (const producer of producers)
      for (const record of [{ value: 'a' }, { value: 'b' }, { value: 'c', delay: '1h' }]) expect(producer.enqueue('t', record)).toBe(true)
    const [, closed] = await Promise.all([producers[1]?.close(), failureOf(tm.close())])
    expect(closed).toMatchObject({ code: 'CLOSED', outcome: 'indeterminate', message: expect.stringContaining('3 enqueued records') })
    expect(reportedCount).toBe(3)
  })

  it('of the client closes its producers', async () => {
    const sent = tm.producer().send('t', { value: 'x' })
    await tm.close()
    expect((await sent).offset).toBe(0n)
    expect(await codeOf(tm.admin.describeCluster())).toBe('CLOSED')
  })

  it('of the client flushes every producer, even if another one has failed', async () => {
    broker.createTopic('bad')
    broker.refuse = ({ topic: name }) => (name === 'bad' ? new TidemarkError('INVALID_RECORD') : undefined)
    const held = Promise.withResolvers<void>()
    broker.produceFault = ([attempt]) => (attempt?.topic === 't' ? { until: held.promise } : undefined)
    const failing = tm.producer({})
    await failing.ready({ topic: 'bad' })
    failing.enqueue('bad', { value: 'x' })
    const sent = tm.producer({}).send('t', { value: 'y' })
    const closed = codeOf(tm.close())
    expect(await codeOf(failing.close())).toBe('INVALID_RECORD')
    held.resolve()
    expect((await sent).offset).toBe(0n)
    expect(await closed).toBe('INVALID_RECORD')
  })
})
