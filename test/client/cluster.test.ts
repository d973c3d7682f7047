/** One client and several nodes, with leader changes and node outages. */
import { afterEach, beforeEach, describe, expect, it } from 'vitest'
import { connect, type Message, type Tidemark } from '../../client/index.ts'
import type { RetryRuntime } from '../../protocol/retry.ts'
import { TidemarkError } from '../../protocol/errors.ts'
import { FakeBroker } from './fake-broker.ts'
import { clientOf, failureOf, fastRuntime, numbers, patientClientOf, until } from './support.ts'

let broker: FakeBroker
let tm: Tidemark
/** The client's runtime, whose clock runs faster than real time. */
let runtime: RetryRuntime

beforeEach(async () => {
  broker = await FakeBroker.start(3)
  broker.createTopic('t')
  runtime = fastRuntime(20)
  tm = clientOf(broker, { runtime })
})

afterEach(async () => {
  broker.hung.clear()
  await tm.close()
  await broker[Symbol.asyncDispose]()
})

const records = (values: readonly string[]): { value: string }[] => values.map((value) => ({ value }))
const describes = (): number => broker.calls.filter((name) => name === 'describeTopics').length
const producerIds = (): Set<number> => new Set(broker.produced.map(({ producerId }) => producerId))
const valueOf = (message: Message<Buffer, Buffer> | undefined): string => String(message?.value)

async function nextOf(iterator: AsyncIterator<Message<Buffer, Buffer>>): Promise<string> {
  const { done, value } = await iterator.next()
  if (done === true) throw new Error('the consumer has ended')
  return valueOf(value)
}

describe('a producer', () => {
  it('follows a leader change during a pipelined send, with the same producer id and sequences', async () => {
    const producer = tm.producer({ batchBytes: 120 })
    await producer.send('t', { value: 'first' })
    let requestCount = 0
    broker.produceFault = () => {
      if (++requestCount === 3) broker.moveLeader('t', 0, 1)
      if (requestCount === 9) broker.moveLeader('t', 0, 2)
      return undefined
    }
    await producer.send('t', records(numbers(100)))
    expect(await broker.values('t')).toEqual(['first', ...numbers(100)])
    expect(broker.produced.at(-1)?.node).toBe(2)
    expect(producerIds().size).toBe(1)
  })

  it('evicts deleted topics after many others were used, and keeps its sequences for existing topics', async () => {
    const producer = tm.producer()
    await producer.send('t', { value: 'a' })
    for (const name of ['again', ...numbers(300)]) {
      broker.createTopic(name)
      await producer.send(name, { value: 'x' })
      broker.topics.delete(name)
    }
    broker.createTopic('again')
    await producer.send('again', { value: 'y' })
    await producer.send('t', { value: 'b' })
    const sentTo = (name: string): number[][] =>
      broker.produced.filter(({ topic }) => topic === name).map(({ producerId, baseSequence }) => [producerId, baseSequence])
    const [[id, first], ...later] = sentTo('t') as [number[], ...number[][]]
    expect([first, later]).toEqual([0, [[id, 1]]])
    // The recreated topic gets a new producer id. With the old id, the node could mistake the new batch for a duplicate.
    expect(sentTo('again')).toEqual([
      [id, 0],
      [expect.not.toSatisfy((other: number) => other === id), 0],
    ])
  })

  it('refreshes the metadata of all partitions with stale leaders together, from any reachable node', async () => {
    for (const name of ['a', 'b', 'c']) broker.createTopic(name, 3)
    await using patient = patientClientOf(broker)
    const producer = patient.producer()
    const spread = ['a', 'b', 'c'].flatMap((name) => [0, 1, 2].map((partition) => ({ name, partition })))
    const sendAll = (value: string): Promise<unknown> =>
      Promise.all(spread.map(({ name, partition }) => producer.send(name, { value, partition })))
    await sendAll('x')
    broker.setDown(0, true)
    for (const { name, partition } of spread) if (broker.partition(name, partition).leader === 0) broker.moveLeader(name, partition, 1)
    const before = describes()
    await sendAll('y')
    expect(describes() - before).toBeLessThanOrEqual(3)
    for (const { name, partition } of spread) expect(await broker.values(name, partition)).toEqual(['x', 'y'])
  })

  it.each(['NOT_ENOUGH_REPLICAS_AFTER_APPEND', 'REQUEST_TIMED_OUT', 'NOT_LEADER', 'LEADER_NOT_AVAILABLE'] as const)(
    'that receives %s after the record was written retries without a duplicate',
    async (code) => {
      let lieCount = 0
      broker.produceFault = () => (++lieCount > 3 ? undefined : { lie: new TidemarkError(code) })
      await tm.producer().send('t', { value: 'x' })
      expect(broker.produced.length).toBe(4)
      expect(await broker.values('t')).toEqual(['x'])
    },
  )

  it.each(['NOT_ENOUGH_REPLICAS', 'FENCED_LEADER_EPOCH', 'UNKNOWN_LEADER_EPOCH', 'UNKNOWN_TOPIC_ID'] as const)(
    'that is rejected with %s refreshes metadata and retries',
    async (code) => {
      const producer = tm.producer()
      await producer.send('t', { value: 'a' })
      const before = describes()
      broker.refuse = () => {
        broker.refuse = undefined
        return new TidemarkError(code)
      }
      await producer.send('t', { value: 'b' })
      expect(await broker.values('t')).toEqual(['a', 'b'])
      expect(describes()).toBeGreaterThan(before)
    },
  )

  it('waits for a partition that has no leader until it has one', async () => {
    const producer = tm.producer()
    await producer.send('t', { value: 'a' })
    broker.moveLeader('t', 0, -1)
    const sent = producer.send('t', { value: 'b' })
    const before = describes()
    await until(() => describes() >= before + 3)
    broker.moveLeader('t', 0, 2)
    await sent
    expect(await broker.values('t')).toEqual(['a', 'b'])
  })

  it('fails with UNAVAILABLE if the metadata of a topic has no partitions', async () => {
    broker.createTopic('empty', 0)
    const refused = await failureOf(tm.producer().send('empty', { key: 'k', value: 'v' }))
    expect(refused).toMatchObject({ code: 'UNAVAILABLE', retriable: true })
  })

  it('continues after an outage of all nodes', async () => {
    const producer = tm.producer({ batchBytes: 120 })
    await producer.send('t', { value: 'first' })
    for (const node of [0, 1, 2]) broker.setDown(node, true)
    const sent = producer.send('t', records(numbers(40)))
    await new Promise<void>((resolve) => void runtime.timers.after(3000, resolve))
    for (const node of [2, 1, 0]) broker.setDown(node, false)
    await sent
    expect(await broker.values('t')).toEqual(['first', ...numbers(40)])
    expect(producerIds().size).toBe(1)
  })

  it('switches from a hung node to the new leader long before the request times out', async () => {
    const producer = tm.producer({ requestTimeout: '10m', deliveryTimeout: '15m' })
    await producer.send('t', { value: 'a' })
    broker.hung.add(0)
    const startedMs = runtime.clock.monotonic()
    const sent = producer.send('t', records(numbers(5)))
    await until(() => broker.produced.length === 2)
    broker.moveLeader('t', 0, 1)
    await sent
    expect(runtime.clock.monotonic() - startedMs).toBeLessThan(60_000)
    expect(await broker.values('t')).toEqual(['a', ...numbers(5)])
    expect(producerIds().size).toBe(1)
  })

  it('keeps using a slow node while it is the leader', async () => {
    const producer = tm.producer({ requestTimeout: '10m', deliveryTimeout: '15m' })
    await producer.send('t', { value: 'a' })
    const answer = Promise.withResolvers<void>()
    broker.produceFault = () => ({ until: answer.promise })
    const sent = producer.send('t', { value: 'b' })
    const before = describes()
    await until(() => describes() >= before + 2)
    answer.resolve()
    await sent
    expect(broker.produced).toHaveLength(2)
  })
})

describe('a consumer', () => {
  it('follows leader changes, sends the leader epoch, and neither loses nor repeats a record', async () => {
    const producer = tm.producer()
    const iterator = tm.consumer('t', { start: 'earliest' })[Symbol.asyncIterator]()
    const seen: string[] = []
    for (let round = 0; round < 6; round++) {
      await producer.send('t', records(numbers(10, round * 10)))
      for (let n = 0; n < 10; n++) seen.push(await nextOf(iterator))
      broker.moveLeader('t', 0, (round + 1) % 3)
      if (round % 2 === 0) broker.cut()
    }
    await iterator.return?.()
    expect(seen).toEqual(numbers(60))
    expect(new Set(broker.fetched.map(({ leaderEpoch }) => leaderEpoch))).toEqual(new Set([1, 2, 3, 4, 5, 6]))
    const offsets = broker.fetched.map(({ offset }) => offset)
    expect(offsets).toEqual(offsets.toSorted((a, b) => a - b))
  })

  it('switches from a hung node to the new leader', async () => {
    const iterator = tm.consumer('t', { start: 'earliest', maxWait: '1h' })[Symbol.asyncIterator]()
    await tm.producer().send('t', { value: 'a' })
    expect(await nextOf(iterator)).toBe('a')
    broker.hung.add(0)
    broker.moveLeader('t', 0, 1)
    await tm.producer({}).send('t', { value: 'b' })
    expect(await nextOf(iterator)).toBe('b')
    await iterator.return?.()
  })

  it('does not rewind when the log end offset is below its position', async () => {
    await tm.producer().send('t', records(numbers(10)))
    const consumer = tm.consumer('t', { start: 'earliest', onOutOfRange: 'latest' })
    const iterator = consumer[Symbol.asyncIterator]()
    for (const value of numbers(10)) expect(await nextOf(iterator)).toBe(value)
    const log = broker.partition('t')
    log.batches = []
    log.end = 4
    broker.cut()
    expect(await failureOf(iterator.next())).toMatchObject({ code: 'OFFSET_OUT_OF_RANGE' })
  })
})

describe('a client', () => {
  it('connects through any bootstrap address that responds, skipping dead and hung nodes', async () => {
    broker.setDown(0, true)
    broker.hung.add(1)
    await using other = await connect(broker.addresses, { connectTimeout: '8s' })
    expect((await other.admin.describeCluster()).nodes).toHaveLength(3)
  })

  it('uses the other nodes when its bootstrap node is down', async () => {
    await using other = await connect([broker.addresses[2] as string])
    broker.setDown(2, true)
    await other.producer().send('t', { value: 'x' })
    expect(await broker.values('t')).toEqual(['x'])
  })

  it('retries on the controller that a NOT_CONTROLLER response names', async () => {
    const asked: number[] = []
    const [host = '', port = ''] = (broker.addresses[2] as string).split(':')
    broker.refuseCall = (name, node) => {
      if (name === 'initProducer') asked.push(node)
      if (name !== 'initProducer' || node === 2) return undefined
      return new TidemarkError('NOT_CONTROLLER', undefined, { leader: { nodeId: 2, leaderEpoch: 0, host, port: Number(port) } })
    }
    await tm.producer().send('t', { value: 'x' })
    // The first request goes to whichever node responded first.
    expect([[0, 2], [1, 2], [2]]).toContainEqual(asked)
  })

  it('reports in one sentence that no node is reachable', async () => {
    const [address = ''] = broker.addresses
    await broker[Symbol.asyncDispose]()
    const error = await failureOf(connect(address, { connectTimeout: '5s' }))
    expect(error.code).toBe('UNAVAILABLE')
    expect(error.message).toBe(`cannot connect to ${address}: ECONNREFUSED`)
    const refused = await failureOf(tm.admin.describeCluster({ timeoutMs: 20_000 }))
    // The remedy is in the help text of the error code, and the message does not repeat it.
    expect(refused.message).toMatch(/^127\.0\.0\.1:\d+ cannot be reached \(ECONNREFUSED\)$/)
  })

  it('reports an unresolvable host name instead of a timeout', async () => {
    const error = await failureOf(connect('nowhere.invalid:9092', { connectTimeout: '5s' }))
    expect(error.message).toBe('cannot connect to nowhere.invalid:9092: the host name cannot be resolved')
  })
})
