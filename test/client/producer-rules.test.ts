import { afterEach, beforeEach, describe, expect, it, vi } from 'vitest'
import type { Tidemark } from '../../client/index.ts'
import { PartitionQueue } from '../../client/producer/partition-queue.ts'
import { BATCH_HEADER_BYTES } from '../../protocol/records/batch-header.ts'
import type { RetryRuntime } from '../../protocol/retry.ts'
import { TidemarkError } from '../../protocol/errors.ts'
import { FakeBroker } from './fake-broker.ts'
import { clientOf, codeOf, failureOf, fastRuntime, numbers, patientClientOf, until } from './support.ts'

let broker: FakeBroker
let tm: Tidemark
/** The client's runtime, whose clock runs faster than real time. */
let runtime: RetryRuntime

beforeEach(async () => {
  broker = await FakeBroker.start(2)
  broker.createTopic('t')
  runtime = fastRuntime(20)
  tm = clientOf(broker, { runtime })
})

afterEach(async () => {
  await tm.close()
  await broker[Symbol.asyncDispose]()
})

const records = (values: readonly string[]): { value: string }[] => values.map((value) => ({ value }))
const initCalls = (): number => broker.calls.filter((name) => name === 'initProducer').length

/** Rejects the batch that contains this sequence number, once. */
function refuseOnce(sequence: number, error: TidemarkError): void {
  broker.refuse = ({ baseSequence, recordCount }) => {
    if (sequence < baseSequence || sequence >= baseSequence + recordCount) return undefined
    broker.refuse = undefined
    return error
  }
}

describe('a batch that is rejected', () => {
  it('permanently fails alone, and later batches reuse its sequences with the same producer id', async () => {
    const producer = tm.producer({ batchBytes: 120 })
    await producer.send('t', { value: 'first' })
    refuseOnce(1, new TidemarkError('RECORD_TOO_LARGE'))
    const sends = numbers(30).map((value) => producer.send('t', { value }))
    const results = await Promise.allSettled(sends)
    const failed = numbers(30).filter((_, index) => results[index]?.status === 'rejected')
    expect(failed.length).toBeGreaterThan(0)
    expect(failed).toEqual(numbers(failed.length))
    expect(await failureOf(sends[0] as Promise<unknown>)).toMatchObject({ code: 'RECORD_TOO_LARGE', outcome: 'failed' })
    expect(await broker.values('t')).toEqual(['first', ...numbers(30).slice(failed.length)])
    expect(initCalls()).toBe(1)
  })

  it('permanently after a lost connection fails only the batches that may have been written', async () => {
    await using patient = patientClientOf(broker)
    const producer = patient.producer({ batchBytes: 120, maxInFlight: 8 })
    const send = (name: string) => producer.send('t', { value: name.padEnd(100) })
    await send('first')
    broker.produceFault = () => ({ hang: 'before' })
    const failures = [failureOf(send('large')), failureOf(send('lost'))]
    // This batch stays open while the others are in flight.
    const later = send('later')
    await until(() => broker.produced.length === 3)
    // A send during the retry closes it, so its first attempt follows the refused batch.
    let last: Promise<unknown> | undefined
    broker.produceFault = () => {
      last ??= send('last')
      return undefined
    }
    refuseOnce(1, new TidemarkError('RECORD_TOO_LARGE'))
    broker.cut()
    expect(await Promise.all(failures)).toMatchObject([
      { code: 'RECORD_TOO_LARGE', outcome: 'indeterminate' },
      { code: 'DELIVERY_TIMED_OUT', outcome: 'indeterminate', message: expect.stringContaining('another batch') },
    ])
    await Promise.all([later, last])
    expect((await broker.values('t')).map((value) => value.trim())).toEqual(['first', 'later', 'last'])
  })

  it('temporarily is retried with the same sequence after all in-flight requests have completed', async () => {
    const producer = tm.producer({ batchBytes: 120, maxInFlight: 5 })
    await producer.send('t', { value: 'first' })
    const answered = Promise.withResolvers<void>()
    refuseOnce(1, new TidemarkError('BUSY'))
    broker.produceFault = (attempts) => (attempts[0]?.baseSequence === 1 ? undefined : { until: answered.promise })
    const sent = producer.send('t', records(numbers(40)))
    await until(() => broker.produced.length >= 6)
    const beforeAnswers = broker.produced.length
    await new Promise((resolve) => setTimeout(resolve, 20))
    expect(broker.produced).toHaveLength(beforeAnswers)
    broker.produceFault = undefined
    answered.resolve()
    await sent
    expect(await broker.values('t')).toEqual(['first', ...numbers(40)])
    expect(initCalls()).toBe(1)
  })

  it('is retried only after retryAfterMs', async () => {
    refuseOnce(0, new TidemarkError('BUSY', undefined, { retryAfterMs: 2000 }))
    const startedMs = runtime.clock.monotonic()
    await tm.producer().send('t', { value: 'x' })
    expect(runtime.clock.monotonic() - startedMs).toBeGreaterThanOrEqual(2000)
  })

  it('is retried only after retryAfterMs, even if a metadata refresh completes in the meantime', async () => {
    broker.createTopic('two', 2)
    await using steady = clientOf(broker)
    const producer = steady.producer()
    await producer.send('t', { value: 'known' })
    await producer.send('two', { value: 'known', partition: 0 })
    const answered = Promise.withResolvers<void>()
    const described = Promise.withResolvers<void>()
    refuseOnce(1, new TidemarkError('BUSY', undefined, { retryAfterMs: 300 }))
    broker.produceFault = ([attempt]) => (attempt?.baseSequence === 1 ? { until: answered.promise } : undefined)
    const refused = producer.send('two', { value: 'a', partition: 0 })
    await until(() => broker.refuse === undefined)
    broker.produceFault = undefined
    // The acknowledgement reports the new partition count, which triggers a metadata refresh.
    broker.growTopic('two', 3)
    await producer.send('two', { value: 'x', partition: 1 })
    broker.holdCall = () => described.promise
    const asked = broker.calls.length
    const behind = producer.send('two', { value: 'b', partition: 0 })
    const flushed = producer.flush()
    await until(() => broker.calls.length > asked)
    const startedMs = performance.now()
    answered.resolve()
    // This send uses the same stream, so its response arrives after the rejection.
    await producer.send('t', { value: 'x' })
    described.resolve()
    await Promise.all([refused, behind, flushed])
    expect(performance.now() - startedMs).toBeGreaterThanOrEqual(295)
    expect(await broker.values('two')).toEqual(['known', 'a', 'b'])
  })

  it('by a former leader is sent to the leader named in the response, without a metadata request', async () => {
    await using patient = patientClientOf(broker)
    await patient.producer().send('t', { value: 'a' })
    const asked = broker.calls.length
    broker.moveLeader('t', 0, 1)
    await patient.producer().send('t', { value: 'b' })
    expect(await broker.values('t')).toEqual(['a', 'b'])
    expect(broker.produced.map(({ node }) => node)).toEqual([0, 0, 1])
    expect(broker.calls.slice(asked)).toEqual([])
  })

  it('is retried without visiting the other partitions, if there are many', async () => {
    const partitionCount = 1000
    broker.createTopic('wide', partitionCount)
    await using patient = patientClientOf(broker)
    const producer = patient.producer()
    const refused = new Set<number>()
    using visit = vi.spyOn(PartitionQueue.prototype, 'isSendable')
    const visitsAtRetry: number[] = []
    broker.refuse = ({ partition }) => {
      if (refused.size < refused.add(partition).size) return new TidemarkError('BUSY', undefined, { retryAfterMs: partition >> 3 })
      visitsAtRetry.push(visit.mock.calls.length)
      return undefined
    }
    const receipts = await producer.send(
      'wide',
      Array.from({ length: partitionCount }, (_, partition) => ({ partition, value: 'v' })),
    )
    expect(receipts.map(({ offset }) => offset)).toEqual(Array(partitionCount).fill(0n))
    // With up to 256 partitions, every event visits all of them. At the end, the number of such events depends on the responses' timing.
    expect(visitsAtRetry[700]).toBeLessThan(20 * partitionCount + 256 ** 2)
  })

  it('shares its metadata lookups with the other rejected partitions, if there are many', async () => {
    const attempts = Array<number>(200).fill(0)
    broker.createTopic('wide', attempts.length)
    await using patient = patientClientOf(broker)
    broker.refuse = ({ partition }) =>
      (attempts[partition] = (attempts[partition] ?? 0) + 1) <= 5 ? new TidemarkError('LEADER_NOT_AVAILABLE') : undefined
    const sent = attempts.map((_, partition) => ({ partition, value: 'v' }))
    const receipts = await patient.producer().send('wide', sent)
    expect(receipts.map(({ offset }) => offset)).toEqual(attempts.map(() => 0n))
    expect(broker.calls.filter((name) => name === 'describeTopics').length).toBeLessThan(40)
  })

  it("does not wait for the end of its backoff once another partition's lookup has shown a new leader", async () => {
    broker.createTopic('two', 2)
    await using patient = patientClientOf(broker)
    const producer = patient.producer()
    const send = (partition: number, value: string) => producer.send('two', { value, partition })
    await Promise.all([send(0, 'first'), send(1, 'first')])
    const { node = 0 } = broker.produced.find(({ partition }) => partition === 0) ?? {}
    refuseOnce(1, new TidemarkError('BUSY', undefined, { retryAfterMs: 3_600_000 }))
    const waiting = send(0, 'second')
    await until(() => broker.refuse === undefined)
    broker.moveLeader('two', 0, 1 - node)
    refuseOnce(1, new TidemarkError('LEADER_NOT_AVAILABLE'))
    await Promise.all([send(1, 'second'), waiting])
    expect(await broker.values('two')).toEqual(['first', 'second'])
  })

  it.each(['OUT_OF_ORDER_SEQUENCE', 'INVALID_PRODUCER_EPOCH'] as const)(
    'with %s, because the node lost acknowledged records, fails instead of hiding the loss by retrying with a new producer id',
    async (code) => {
      const producer = tm.producer()
      await producer.send('t', records(numbers(3)))
      refuseOnce(3, new TidemarkError(code))
      expect(await failureOf(producer.send('t', { value: 'x' }))).toMatchObject({ code, outcome: 'failed' })
      expect(await broker.values('t')).toEqual(numbers(3))
      await producer.send('t', { value: '3' })
      expect(await broker.values('t')).toEqual(numbers(4))
      expect(new Set(broker.produced.map(({ producerId }) => producerId)).size).toBe(2)
    },
  )

  it('with OUT_OF_ORDER_SEQUENCE after a lost acknowledgement is indeterminate, because it may have been written', async () => {
    const producer = tm.producer()
    await producer.send('t', records(numbers(3)))
    broker.produceFault = () => {
      broker.produceFault = undefined
      return { lie: new TidemarkError('NOT_LEADER') }
    }
    let attempt = 0
    broker.refuse = () => (++attempt > 1 ? new TidemarkError('OUT_OF_ORDER_SEQUENCE') : undefined)
    expect(await failureOf(producer.send('t', { value: '3' }))).toMatchObject({ code: 'OUT_OF_ORDER_SEQUENCE', outcome: 'indeterminate' })
    expect(await broker.values('t')).toEqual(numbers(4))
  })

  it('with an ambiguous error is indeterminate, and its sequences are never reused', async () => {
    const producer = tm.producer()
    await producer.send('t', { value: 'a' })
    broker.produceFault = () => ({ lie: new TidemarkError('INTERNAL', 'after writing') })
    expect(await failureOf(producer.send('t', { value: 'b' }))).toMatchObject({ code: 'INTERNAL', outcome: 'indeterminate' })
    broker.produceFault = undefined
    await producer.send('t', { value: 'c' })
    expect(await broker.values('t')).toEqual(['a', 'b', 'c'])
    const [, lost, next] = broker.produced
    expect(next?.producerId).not.toBe(lost?.producerId)
    expect(next?.baseSequence).toBe(0)
  })

  it.each(['NOT_LEADER', 'LEADER_NOT_AVAILABLE', 'UNKNOWN_TOPIC_ID', 'NOT_ENOUGH_REPLICAS_AFTER_APPEND'] as const)(
    'with %s may still have been written',
    async (code) => {
      broker.produceFault = () => ({ lie: new TidemarkError(code) })
      const error = await failureOf(tm.producer({ deliveryTimeout: '10s' }).send('t', { value: 'x' }))
      expect(error).toMatchObject({ code: 'DELIVERY_TIMED_OUT', outcome: 'indeterminate' })
      expect(await broker.values('t')).toEqual(['x'])
    },
  )

  it('fails its whole send, as indeterminate if another record of the send was written and as failed otherwise', async () => {
    broker.createTopic('two', 2)
    const producer = tm.producer()
    broker.refuse = ({ partition }) => (partition === 1 ? new TidemarkError('INVALID_RECORD') : undefined)
    const both = [0, 1].map((partition) => ({ value: 'x', partition }))
    expect(await failureOf(producer.send('two', both))).toMatchObject({ code: 'INVALID_RECORD', outcome: 'indeterminate' })
    expect(await broker.values('two', 0)).toEqual(['x'])
    broker.refuse = () => new TidemarkError('INVALID_RECORD')
    expect(await failureOf(producer.send('two', both))).toMatchObject({ code: 'INVALID_RECORD', outcome: 'failed' })
    expect(await broker.values('two', 0)).toEqual(['x'])
  })

  it('stays in order even if it is the first batch of its producer id', async () => {
    refuseOnce(0, new TidemarkError('BUSY'))
    await tm.producer({ batchBytes: 120 }).send('t', records(numbers(40)))
    expect(await broker.values('t')).toEqual(numbers(40))
  })
})

describe('a record that is not acknowledged in time', () => {
  it('is indeterminate if it may have been sent, even if no response ever arrives', async () => {
    broker.produceFault = () => ({ hang: 'after' })
    const error = await failureOf(tm.producer({ deliveryTimeout: '10s' }).send('t', { value: 'x' }))
    expect(error).toMatchObject({ code: 'DELIVERY_TIMED_OUT', outcome: 'indeterminate' })
    expect(await broker.values('t')).toEqual(['x'])
  })

  it('fails at its delivery deadline, without waiting for the request timeout', async () => {
    broker.produceFault = () => ({ hang: 'after' })
    const producer = tm.producer({ deliveryTimeout: '10s', requestTimeout: '60s' })
    const startedMs = runtime.clock.monotonic()
    expect(await failureOf(producer.send('t', { value: 'x' }))).toMatchObject({ code: 'DELIVERY_TIMED_OUT', outcome: 'indeterminate' })
    const tookMs = runtime.clock.monotonic() - startedMs
    expect(tookMs).toBeGreaterThanOrEqual(10_000)
    expect(tookMs).toBeLessThan(50_000)
  })

  it('fails at its delivery deadline even if it has a sequence and is queued behind a hung batch', async () => {
    const producer = tm.producer({ deliveryTimeout: '10s', requestTimeout: '60s', batchBytes: 100 })
    await producer.send('t', { value: 'known' })
    broker.produceFault = ([attempt]) => (attempt?.baseSequence === 1 ? { hang: 'before' } : undefined)
    const startedMs = runtime.clock.monotonic()
    const hanging = failureOf(producer.send('t', { value: 'a'.repeat(60) }))
    const refused = failureOf(producer.send('t', { value: 'b'.repeat(60) }))
    const unsent = failureOf(producer.send('t', { value: 'c'.repeat(60) }))
    // The node never processed the first batch, so it rejects the second as out of order.
    expect(await Promise.all([hanging, refused, unsent])).toMatchObject([
      { code: 'DELIVERY_TIMED_OUT', outcome: 'indeterminate' },
      { code: 'DELIVERY_TIMED_OUT', outcome: 'failed' },
      { code: 'DELIVERY_TIMED_OUT', outcome: 'failed' },
    ])
    expect(runtime.clock.monotonic() - startedMs).toBeLessThan(50_000)
    expect(await broker.values('t')).toEqual(['known'])
  })

  it('is reported as failed if it was never sent', async () => {
    broker.produceFault = () => ({ hang: 'after' })
    const producer = tm.producer({ deliveryTimeout: '10s', batchBytes: 100 })
    const sends = numbers(5).map((value) => producer.send('t', { value: value.repeat(50) }))
    const outcomes = await Promise.all(sends.map(async (sent) => (await failureOf(sent)).outcome))
    expect(outcomes).toEqual(['indeterminate', 'failed', 'failed', 'failed', 'failed'])
  })

  it('is reported as failed, with the reason, if the node rejected every attempt', async () => {
    // With this backoff, the producer makes two attempts and has no request in flight when the delivery timeout expires.
    broker.refuse = () => new TidemarkError('NOT_ENOUGH_REPLICAS', 'only one replica is there', { retryAfterMs: 5500 })
    const error = await failureOf(tm.producer({ deliveryTimeout: '10s' }).send('t', { value: 'x' }))
    expect(error).toMatchObject({ code: 'DELIVERY_TIMED_OUT', outcome: 'failed' })
    expect(error.message).toContain('only one replica is there')
  })

  it('leaves the partition usable with a new producer id', async () => {
    broker.produceFault = () => ({ hang: 'after' })
    const producer = tm.producer({ deliveryTimeout: '10s', requestTimeout: '20s' })
    expect(await failureOf(producer.send('t', { value: 'a' }))).toMatchObject({ outcome: 'indeterminate' })
    broker.produceFault = undefined
    await tm.producer({ deliveryTimeout: '2m' }).send('t', { value: 'other' })
    // The hung request blocks the partition until that request times out.
    let value = ''
    for (let n = 0, isSent = false; !isSent; n++) {
      value = `b${n}`
      isSent = await producer.send('t', { value }).then(
        () => true,
        () => false,
      )
    }
    const values = await broker.values('t')
    expect(values.slice(0, 2)).toEqual(['a', 'other'])
    expect(values.filter((one) => one === value)).toHaveLength(1)
    const ids = new Set(broker.produced.map(({ producerId }) => producerId))
    expect(broker.produced.at(-1)?.baseSequence).toBe(0)
    expect(ids.size).toBeGreaterThanOrEqual(3)
  })
})

describe('batches', () => {
  it('accumulate while requests are in flight, but a single record is sent immediately', async () => {
    const producer = tm.producer()
    await producer.send('t', { value: 'alone' })
    expect(broker.produced).toHaveLength(1)
    const late = Promise.withResolvers<void>()
    broker.produceFault = () => ({ until: late.promise })
    const first = producer.send('t', { value: 'under way' })
    await until(() => broker.produced.length === 2)
    const rest = numbers(50).map((value) => producer.send('t', { value }))
    broker.produceFault = undefined
    late.resolve()
    await Promise.all([first, ...rest])
    expect(broker.produced.map(({ recordCount }) => recordCount)).toEqual([1, 1, 50])
  })

  it('wait for the configured linger time', async () => {
    const producer = tm.producer({ linger: '1s' })
    const sends: Promise<unknown>[] = []
    for (const value of numbers(5)) {
      sends.push(producer.send('t', { value }))
      await new Promise((resolve) => setImmediate(resolve))
    }
    await Promise.all(sends)
    expect(broker.produced.map(({ recordCount }) => recordCount)).toEqual([5])
  })

  it('never exceed the topic limit, even if they are incompressible', async () => {
    broker.createTopic('small', 1, { maxMessageBytes: 2000 })
    const noise = Array.from({ length: 40 }, (_, n) =>
      Buffer.from(Array.from({ length: 400 }, (_byte, i) => ((n + 1) * (i + 7) * 2654435761) >>> 24)),
    )
    await tm.producer({ compression: 'gzip', batchBytes: '1MiB' }).send(
      'small',
      noise.map((value) => ({ value })),
    )
    expect(Math.max(...broker.produced.map(({ bytes }) => bytes))).toBeLessThanOrEqual(2000)
    expect(await broker.records('small')).toHaveLength(40)
  })

  it('of records without a key fill one partition at a time', async () => {
    broker.createTopic('wide', 4)
    await tm.producer({ batchBytes: 200 }).send('wide', records(numbers(200)))
    const filled = broker.produced.filter(({ topic }) => topic === 'wide')
    expect(new Set(filled.map(({ partition }) => partition)).size).toBe(4)
    expect(filled.length).toBeLessThan(60)
    expect((await Promise.all([0, 1, 2, 3].map((one) => broker.values('wide', one)))).flat()).toHaveLength(200)
  })

  it('for partitions on the same node share a request', async () => {
    broker.createTopic('wide', 4)
    const producer = tm.producer()
    await producer.send(
      'wide',
      [0, 1, 2, 3].map((partition) => ({ value: 'x', partition })),
    )
    let requests = 0
    broker.produceFault = () => {
      requests++
      return undefined
    }
    await producer.send(
      'wide',
      [0, 1, 2, 3].map((partition) => ({ value: 'y', partition })),
    )
    expect(requests).toBe(2)
  })
})

describe('invalid input', () => {
  it('is rejected before it is buffered: an oversized record, an unknown partition, or a bad timestamp, topic or option', async () => {
    broker.createTopic('small', 1, { maxMessageBytes: 1000 })
    const producer = tm.producer()
    expect(await failureOf(producer.send('small', { value: 'x'.repeat(1000 - BATCH_HEADER_BYTES) }))).toMatchObject({
      code: 'RECORD_TOO_LARGE',
      outcome: 'failed',
    })
    expect(await codeOf(producer.send('t', { value: 'x', partition: 7 }))).toBe('UNKNOWN_PARTITION')
    expect(await codeOf(producer.send('t', { value: 'x', timestamp: -1 }))).toBe('INVALID_TIMESTAMP')
    for (const [timestamp, unit] of [
      [1_797_292_801, 'seconds'],
      [1_797_292_801_000_123, 'microseconds'],
      [1.797292801e18, 'nanoseconds'],
    ] as const)
      expect(await failureOf(producer.send('t', { value: 'x', timestamp }))).toMatchObject({
        code: 'INVALID_TIMESTAMP',
        message: expect.stringContaining(
          `is in ${unit} since 1970 (2026-12-15T00:00:01.000Z), but record timestamps are in milliseconds: use 1797292801000`,
        ),
      })
    expect(await codeOf(producer.send('nowhere', { value: 'x' }))).toBe('UNKNOWN_TOPIC')
    expect(() => tm.producer({ maxInFlight: 17 })).toThrow(/maxInFlight is 17/)
    expect(() => tm.producer({ acks: 'leader', idempotent: true })).toThrow(/acks all/)
    expect(() => tm.producer({ lingr: '5ms' } as object)).toThrow(/a producer has no option "lingr"; did you mean linger\?/)
    expect(producer.bufferedBytes).toBe(0)
    expect(broker.produced).toEqual([])
  })

  it('prevents the other records of the same call from being sent', async () => {
    expect(await codeOf(tm.producer().send('t', [{ value: 'good' }, { value: 'bad', partition: 9 }]))).toBe('UNKNOWN_PARTITION')
    await tm.producer().send('t', { value: 'later' })
    expect(await broker.values('t')).toEqual(['later'])
  })
})

it('the headers of a consumed record can be produced unchanged', async () => {
  const producer = tm.producer()
  await producer.send('t', { value: 'x', headers: { trace: 'abc', empty: null } })
  broker.createTopic('out')
  for await (const { value, headers } of tm.consumer('t', { start: 'earliest', end: 'now' })) await producer.send('out', { value, headers })
  const [copy] = await Array.fromAsync(tm.consumer('out', { start: 'earliest', end: 'now' }))
  expect(copy?.headers).toEqual(
    new Map([
      ['trace', Buffer.from('abc')],
      ['empty', null],
    ]),
  )
})

it('a receipt has the partition, offset and timestamp, which is the log append time if the topic uses it', async () => {
  broker.createTopic('stamped', 1, { appendTimeMs: 5_000 })
  const producer = tm.producer()
  expect(await producer.send('t', { value: 'x', timestamp: 77 })).toEqual({ topic: 't', partition: 0, offset: 0n, timestamp: 77 })
  expect(await producer.send('stamped', { value: 'x', timestamp: 77 })).toMatchObject({ timestamp: 5_000 })
  expect(await tm.producer({ acks: 'none' }).send('t', { value: 'x' })).toMatchObject({ offset: -1n })
  expect(await producer.send('t', [])).toEqual([])
})
