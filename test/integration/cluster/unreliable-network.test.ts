import { afterEach, beforeEach, describe, expect, it } from 'vitest'
import { connect, type Receipt, type Tidemark, type TopicDescription } from '../../../client/index.ts'
import { ProxiedNode } from '../proxied-node.ts'
import { NEVER } from '../../support/timeouts.ts'

let node: ProxiedNode
let tm: Tidemark

async function begin(limits?: Record<string, number>): Promise<void> {
  node = await ProxiedNode.start(limits)
  tm = await connect(node.proxy.address)
  await tm.admin.createTopic('t', { partitions: 3 })
}

afterEach(async () => {
  await tm.close()
  await node.close()
})

/** Asserts that every value was written once, in send order per key, at the offset in its receipt. */
async function expectExactlyOnce(
  sent: readonly { readonly key: string; readonly value: string }[],
  receipts: readonly Receipt[],
): Promise<void> {
  const read = await Array.fromAsync(tm.consumer('t', { start: 'earliest', end: 'now' }))
  expect(read).toHaveLength(sent.length)
  for (const [key, messages] of Map.groupBy(read, (message) => String(message.key))) {
    expect(messages.map((message) => String(message.value))).toEqual(
      sent.filter((record) => record.key === key).map((record) => record.value),
    )
  }
  const valueAt = new Map(read.map((message) => [`${message.partition}/${message.offset}`, String(message.value)]))
  expect(receipts.map(({ partition, offset }) => valueAt.get(`${partition}/${offset}`))).toEqual(sent.map(({ value }) => value))
}

function records(count: number): { key: string; value: string }[] {
  return Array.from({ length: count }, (_, n) => ({ key: `k${n % 11}`, value: `v${n} ${'x'.repeat(n % 200)}` }))
}

describe('a producer whose connection is cut', () => {
  beforeEach(() => begin())

  it('repeatedly after a number of bytes still writes each record once and in order', async () => {
    const sent = records(3000)
    const producer = tm.producer({ batchBytes: '4KiB' })
    const receipts: Receipt[] = []
    for (let at = 0; at < sent.length; at += 300) {
      node.proxy.cutAfter(500 + at * 7)
      receipts.push(...(await producer.send('t', sent.slice(at, at + 300))))
    }
    await expectExactlyOnce(sent, receipts)
  })

  it('while responses are in flight still writes each record once', async () => {
    const sent = records(2000)
    const producer = tm.producer({ batchBytes: '2KiB' })
    const sends = producer.send('t', sent)
    for (let round = 0; round < 5; round++) {
      await new Promise((resolve) => setImmediate(resolve))
      node.proxy.cut()
    }
    await expectExactlyOnce(sent, await sends)
  })

  it('by a node restart resumes without loss or duplicates', async () => {
    const sent = records(1500)
    const producer = tm.producer({ batchBytes: '4KiB' })
    const first = await producer.send('t', sent.slice(0, 500))
    const middle = producer.send('t', sent.slice(500, 1000))
    await node.stopNode()
    await node.startNode()
    const receipts = [...first, ...(await middle), ...(await producer.send('t', sent.slice(1000)))]
    await expectExactlyOnce(sent, receipts)
  })
})

describe('E06 a producer that is faster than the node allows', () => {
  it('is slowed by backpressure, without loss or duplicates', async () => {
    await begin({ produceInflightBytesMax: 16 * 1024, produceInflightBytesPerPartitionMax: 8 * 1024 })
    const sent = records(4000)
    await expectExactlyOnce(sent, await tm.producer({ batchBytes: '4KiB' }).send('t', sent))
  })

  it('waits for space in its own buffer, and keeps the send order', async () => {
    await begin()
    const sent = records(2000)
    const producer = tm.producer({ bufferBytes: '8KiB', batchBytes: '2KiB' })
    const receipts = await Promise.all(sent.map((record) => producer.send('t', record)))
    expect(producer.bufferedBytes).toBe(0)
    await expectExactlyOnce(sent, receipts)
  })
})

describe('a producer whose records are refused', () => {
  it('fails those records with an outcome, and delivers the records before and after them', async () => {
    await begin()
    await tm.admin.createTopic('small', { configs: { 'max.message.bytes': '1KiB' } })
    // The producer compresses its batches, so that only the node can detect that the record is too large.
    const producer = tm.producer({ compression: 'gzip' })
    const random = Buffer.from(Array.from({ length: 4000 }, (_, n) => (n * 7919 * (n % 13)) & 255))
    const before = producer.send('small', { value: 'before' })
    const refused = producer.send('small', { value: random }).catch((error: unknown) => error)
    const after = producer.send('small', { value: 'after' })
    await before
    expect(await refused).toMatchObject({ code: 'RECORD_TOO_LARGE', outcome: 'failed' })
    await after
    const read = await Array.fromAsync(tm.consumer('small', { start: 'earliest', end: 'now' }))
    expect(read.map((message) => String(message.value))).toEqual(['before', 'after'])
  })

  it('fails with DELIVERY_TIMED_OUT when no node responds', async () => {
    await begin()
    await tm.producer().send('t', { value: 'x' })
    await node.stopNode()
    await expect(tm.producer({ deliveryTimeout: '1s' }).send('t', { value: 'y' })).rejects.toMatchObject({ code: 'DELIVERY_TIMED_OUT' })
    await node.startNode()
  })
})

describe('a consumer whose connection is cut', () => {
  it('continues without gaps or duplicates', async () => {
    await begin()
    const sent = records(3000)
    await tm.producer().send('t', sent)
    const read: string[] = []
    let count = 0
    for await (const message of tm.consumer('t', { start: 'earliest', end: 'now', fetchBytes: '8KiB', prefetchBytes: '32KiB' })) {
      read.push(`${message.partition}/${message.offset}`)
      if (++count % 400 === 0) node.proxy.cut()
    }
    expect(read).toHaveLength(3000)
    expect(new Set(read).size).toBe(3000)
  })
})

describe('waiting', () => {
  beforeEach(() => begin())

  it('ends when the signal is aborted', async () => {
    const abort = new AbortController()
    const consumer = tm.consumer('t', { start: 'latest', maxWait: NEVER, signal: abort.signal })
    const next = consumer[Symbol.asyncIterator]().next()
    await consumer.positions()
    abort.abort()
    await expect(next).rejects.toMatchObject({ code: 'CANCELLED' })
    await expect(tm.producer().send('t', { value: 'x' }, { signal: abort.signal })).rejects.toMatchObject({ code: 'CANCELLED' })
  })

  it('ends when the client closes', async () => {
    const consumer = tm.consumer('t', { start: 'latest', maxWait: NEVER })
    const next = consumer[Symbol.asyncIterator]().next()
    await consumer.positions()
    await tm.close()
    await expect(next).rejects.toMatchObject({ code: 'CLOSED' })
    await expect(tm.producer().send('t', { value: 'x' })).rejects.toMatchObject({ code: 'CLOSED' })
  })
})

describe('reading', () => {
  beforeEach(() => begin())

  it('seeks, pauses and resumes', async () => {
    await tm.producer().send(
      't',
      Array.from({ length: 100 }, (_, n) => ({ value: `${n}`, partition: n % 2 })),
    )
    await using consumer = tm.consumer('t', { start: 'earliest', partitions: [0, 1] })
    await consumer.positions()
    consumer.pause([{ topic: 't', partition: 1 }])
    await consumer.seek({ topic: 't', partition: 0, offset: 45n })
    const iterator = consumer[Symbol.asyncIterator]()
    const next = async (): Promise<string> => String((await iterator.next()).value?.value)
    expect([await next(), await next(), await next(), await next(), await next()]).toEqual(['90', '92', '94', '96', '98'])
    consumer.resume()
    expect(await next()).toBe('1')
    const lag = await consumer.lag()
    expect(lag.find((one) => one.partition === 0)?.lag).toBe(0n)
  })

  it('with a handler stops at its error, and with a stream yields the same messages', async () => {
    await tm.producer().send('t', [
      { value: 'a', partition: 0 },
      { value: 'b', partition: 0 },
    ])
    await expect(
      tm.consumer('t', { start: 'earliest', end: 'now' }).run((message) => {
        if (String(message.value) === 'b') throw new Error('no b')
      }),
    ).rejects.toThrow('no b')
    const values = (await Array.fromAsync(tm.consumer('t', { start: 'earliest', end: 'now' }).readable())).map((message) =>
      String(message.value),
    )
    expect(values).toEqual(['a', 'b'])
  })

  it('requires a start position', () => {
    expect(() => tm.consumer('t', {} as { start: 'earliest' })).toThrow(expect.objectContaining({ code: 'USAGE' }))
  })
})

describe('a topic change whose response is lost', () => {
  /**
   * Starts `change`, waits until the node has applied it, and cuts the connection before the client receives the response. `lookupCount` is
   * the number of requests that name the topic before the one that changes it.
   */
  async function withLostResponse<T>(
    change: () => Promise<T>,
    isDone: (topics: readonly TopicDescription[]) => boolean,
    lookupCount = 0,
  ): Promise<T> {
    await using direct = await connect(node.directAddress)
    let requestCount = 0
    node.proxy.swallowAnswers((request) => request.includes('again') && requestCount++ === lookupCount)
    const changed = change()
    await expect.poll(async () => isDone(await direct.admin.listTopics())).toBe(true)
    node.proxy.cut()
    return await changed
  }
  const partitionsOf = (topics: readonly TopicDescription[], name: string): number | undefined =>
    topics.find((topic) => topic.name === name)?.partitions.length

  it('is applied once, and the retry succeeds', async () => {
    await begin()
    const made = await withLostResponse(
      () => tm.admin.createTopic('again', { partitions: 2, retention: '3h' }),
      (topics) => partitionsOf(topics, 'again') === 2,
    )
    expect(await tm.admin.describeTopic('again')).toMatchObject({ topicId: made.topicId, partitions: [{}, {}] })
    await withLostResponse(
      () => tm.admin.growTopic('again', 5),
      (topics) => partitionsOf(topics, 'again') === 5,
      1,
    )
    await withLostResponse(
      () => tm.admin.deleteTopic('again'),
      (topics) => partitionsOf(topics, 'again') === undefined,
      1,
    )
    expect((await tm.admin.listTopics()).map(({ name }) => name)).toEqual(['t'])
  })

  it('still fails if it conflicts on the first attempt, or if the existing topic differs from the request', async () => {
    await begin()
    await tm.admin.createTopic('again')
    await expect(tm.admin.createTopic('t')).rejects.toMatchObject({ code: 'TOPIC_ALREADY_EXISTS', outcome: 'failed' })
    await expect(tm.admin.growTopic('t', 3)).rejects.toMatchObject({ code: 'INVALID_PARTITIONS', outcome: 'failed' })
    await expect(tm.admin.deleteTopic('u')).rejects.toMatchObject({ code: 'UNKNOWN_TOPIC', outcome: 'failed' })
    for (const asked of [{ partitions: 7 }, { configs: { 'retention.ms': '5000' } }]) {
      const other = withLostResponse(
        () => tm.admin.createTopic('again', asked),
        () => true,
      )
      await expect(other).rejects.toMatchObject({ code: 'TOPIC_ALREADY_EXISTS', outcome: 'indeterminate' })
    }
  })
})

describe('over a slow link', () => {
  const values = (count: number): { value: string }[] => Array.from({ length: count }, (_, n) => ({ value: String(n).padStart(1000, '.') }))
  beforeEach(() => begin())

  it('a consumer receives the first records while later ones are in transit, and each is transferred once', async () => {
    const sent = values(3000)
    await tm.producer({ batchBytes: '16KiB' }).send('t', sent)
    await using slow = await connect(node.proxy.address)
    node.proxy.slowDown(500_000)
    const read: string[] = []
    let bytesBeforeFirst = 0
    for await (const { value } of slow.consumer('t', { start: 'earliest', end: 'now' })) {
      if (read.length === 0) bytesBeforeFirst = node.proxy.passedBytes
      read.push(String(value))
    }
    expect(read.sort()).toEqual(sent.map(({ value }) => value).sort())
    expect(bytesBeforeFirst).toBeLessThan(1_000_000)
    expect(node.proxy.passedBytes).toBeLessThan(3_500_000)
  }, 60_000)

  it('a producer sends each record once, however long the transfer takes', async () => {
    const sent = values(2000)
    await tm.producer().send('t', { value: 'first' })
    const { connectionCount } = node.proxy
    node.proxy.slowDown(150_000)
    await tm.producer().send('t', sent)
    expect(node.proxy.passedBytes).toBeLessThan(2_500_000)
    expect(node.proxy.connectionCount).toBe(connectionCount)
    node.proxy.slowDown(Number.POSITIVE_INFINITY)
    const read = await Array.fromAsync(tm.consumer('t', { start: 'earliest', end: 'now' }))
    expect(read.map(({ value }) => String(value)).sort()).toEqual([...sent.map(({ value }) => value), 'first'])
  }, 60_000)
})
