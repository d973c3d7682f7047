/** A running client whose topics change: partitions are added, the record size limit changes, and leaders go offline. */
import { afterEach, beforeEach, describe, expect, it } from 'vitest'
import type { Producer, Tidemark } from '../../client/index.ts'
import { TidemarkError } from '../../protocol/errors.ts'
import { partitionForKey } from '../../protocol/records/partitioner.ts'
import { FakeBroker } from './fake-broker.ts'
import { batchOf, clientOf, codeOf, numbers, patientClientOf, until } from './support.ts'

const KEYS = numbers(20)
const PLACES_AMONG_8 = KEYS.map((key) => partitionForKey('murmur3', Buffer.from(key), 8))

let broker: FakeBroker
let tm: Tidemark
let producer: Producer

beforeEach(async () => {
  broker = await FakeBroker.start()
  broker.createTopic('t', 2)
  tm = clientOf(broker, { speed: 20 })
  producer = tm.producer()
  await producer.send('t', { value: 'known' })
})

afterEach(async () => {
  await tm.close()
  await broker[Symbol.asyncDispose]()
})

const describes = (): number => broker.calls.filter((name) => name === 'describeTopics').length
const placesOfKeys = async (): Promise<number[]> =>
  (
    await producer.send(
      't',
      KEYS.map((key) => ({ key, value: 'x' })),
    )
  ).map(({ partition }) => partition)

describe('after partitions are added', () => {
  it('a producer partitions keys by the new count after its next acknowledgement', async () => {
    broker.growTopic('t', 8)
    await producer.send('t', { value: 'x' })
    expect(await placesOfKeys()).toEqual(PLACES_AMONG_8)
  })

  it('a producer uses the new count immediately if its own client added the partitions', async () => {
    await tm.admin.growTopic('t', 8)
    expect(await placesOfKeys()).toEqual(PLACES_AMONG_8)
  })

  it('the client keeps the new partitions when a node returns stale metadata', async () => {
    await tm.admin.growTopic('t', 8)
    const all = broker.topic('t').partitions.splice(2)
    await tm.admin.offsets('t', { partitions: [0] })
    broker.topic('t').partitions.push(...all)
    expect(await placesOfKeys()).toEqual(PLACES_AMONG_8)
  })

  it('a producer can send to an explicit partition that is not in its cached metadata', async () => {
    broker.growTopic('t', 8)
    expect(await producer.send('t', { value: 'x', partition: 5 })).toMatchObject({ partition: 5 })
  })

  it('a producer can send to a new partition whose leader still has stale metadata', async () => {
    broker.growTopic('t', 8)
    let refusedCount = 0
    broker.refuse = () => (++refusedCount > 3 ? undefined : new TidemarkError('UNKNOWN_PARTITION'))
    expect(await producer.send('t', { value: 'x', partition: 5 })).toMatchObject({ partition: 5 })
  })

  it('a new consumer reads all partitions, even if a leader still has stale metadata', async () => {
    broker.growTopic('t', 3)
    broker.append('t', 2, await batchOf(['new']))
    let refusedCount = 0
    broker.refuseFetch = ({ partition }) => (partition < 2 || ++refusedCount > 3 ? undefined : new TidemarkError('UNKNOWN_PARTITION'))
    const read = await Array.fromAsync(tm.consumer('t', { start: 'earliest', end: 'now' }))
    expect(read.map(({ value }) => String(value)).toSorted()).toEqual(['known', 'new'])
  })

  /**
   * Simulates a leader with stale metadata: hides the new partitions after `lookCount` metadata requests, so that the first `call` fails,
   * and then restores them.
   */
  const leaderLags = (call: string, lookCount = 1): void => {
    const { partitions } = broker.topic('t')
    let unheardOf: typeof partitions | undefined
    let looks = 0
    broker.holdCall = (name) => {
      if (name === 'describeTopics' && ++looks >= lookCount) unheardOf ??= partitions.splice(2)
      else if (name === call) partitions.push(...(unheardOf?.splice(0) ?? []))
      return undefined
    }
  }

  it('a new consumer reads all partitions, even if listOffsets reaches a leader with stale metadata', async () => {
    broker.growTopic('t', 3)
    broker.append('t', 2, await batchOf(['new']))
    leaderLags('listOffsets')
    const read = await Array.fromAsync(tm.consumer('t', { start: 'earliest', end: 'now' }))
    expect(read.map(({ value }) => String(value)).toSorted()).toEqual(['known', 'new'])
  })

  it('deleteRecords succeeds on a new partition whose leader still has stale metadata', async () => {
    broker.growTopic('t', 3)
    broker.append('t', 2, await batchOf(['new']))
    leaderLags('deleteRecords', 2)
    expect(await tm.admin.deleteRecords('t', 2, 1n)).toBe(1n)
  })

  it('a producer can send to a new partition while an older metadata request is in flight', async () => {
    await using steady = clientOf(broker)
    await steady.producer().send('t', { value: 'x' })
    const held = Promise.withResolvers<void>()
    broker.holdCall = () => held.promise
    const before = describes()
    const older = steady.admin.offsets('t')
    await until(() => describes() > before)
    broker.holdCall = undefined
    broker.growTopic('t', 8)
    const sent = steady.producer().send('t', { value: 'x', partition: 5 })
    held.resolve()
    expect(await sent).toMatchObject({ partition: 5 })
    await older
  })
})

it('a consumer resumes after a period of UNKNOWN_PARTITION errors during which metadata was unavailable', async () => {
  await using other = clientOf(broker, { speed: 20, requestTimeoutMs: 2000 })
  const messages = other.consumer('t', { start: 'earliest', maxWait: '50ms' })[Symbol.asyncIterator]()
  expect(String((await messages.next()).value?.value)).toBe('known')
  const next = messages.next()
  const before = describes()
  broker.refuseCall = () => new TidemarkError('UNAVAILABLE')
  broker.refuseFetch = () => new TidemarkError('UNKNOWN_PARTITION')
  // Wait for more `describeTopics` attempts than a single metadata refresh makes.
  await Promise.race([next, until(() => describes() > before + 20)])
  broker.refuseCall = undefined
  broker.refuseFetch = undefined
  await producer.send('t', { value: 'later' })
  expect(String((await next).value?.value)).toBe('later')
  await messages.return?.()
})

it('a record whose partition is deleted while it waits for buffer space reserves no space', async () => {
  broker.createTopic('other')
  const small = tm.producer({ bufferBytes: 2000 })
  await small.send('other', { value: 'known' })
  const held = Promise.withResolvers<void>()
  broker.produceFault = () => ({ until: held.promise })
  const filling = small.send('other', { value: 'x'.repeat(1900) })
  const waiting = codeOf(small.send('t', { value: 'x'.repeat(900), partition: 1 }))
  broker.topics.delete('t')
  broker.createTopic('t', 1)
  await tm.admin.offsets('t')
  held.resolve()
  await filling
  expect(await waiting).toBe('UNKNOWN_PARTITION')
  expect(small.bufferedBytes).toBe(0)
})

describe('records without a key', () => {
  const placesOf = async (count: number): Promise<Set<number>> => {
    const places = new Set<number>()
    for (const value of numbers(count)) places.add((await producer.send('t', { value })).partition)
    return places
  }

  /** Leaves only these partitions with a leader, and refreshes the client's metadata. */
  const lead = async (...led: readonly number[]): Promise<void> => {
    for (const { partition } of broker.topic('t').partitions) broker.moveLeader('t', partition, led.includes(partition) ? 0 : -1)
    await tm.admin.knownOffsets('t', { timeoutMs: 100 })
  }

  beforeEach(() => broker.growTopic('t', 3))

  it('skip a partition that is known to have no leader, and use it again once it has one', async () => {
    await lead(0, 2)
    expect(await placesOf(9)).toEqual(new Set([0, 2]))
    broker.moveLeader('t', 1, 0)
    while (!(await placesOf(1)).has(1)) continue
  })

  it('switch to another partition when the partition of the open batch loses its leader', async () => {
    const slow = tm.producer({ linger: '1h' })
    await lead(1)
    const first = slow.send('t', { value: 'x' })
    await lead(2)
    const second = slow.send('t', { value: 'x' })
    await lead(0, 1, 2)
    await slow.flush()
    expect([await first, await second]).toMatchObject([{ partition: 1 }, { partition: 2 }])
  })

  it('share one batch even while no partition has a leader', async () => {
    const slow = tm.producer({ linger: '1h' })
    await lead()
    const sent = numbers(5).map((value) => slow.send('t', { value }))
    await lead(0, 1, 2)
    await slow.flush()
    expect(new Set((await Promise.all(sent)).map(({ partition }) => partition)).size).toBe(1)
  })
})

describe('a record that is too large', () => {
  const large = { value: 'x'.repeat(2_000_000) }

  it('is rejected until the topic limit is raised', async () => {
    expect(await codeOf(producer.send('t', large))).toBe('RECORD_TOO_LARGE')
    broker.topic('t').maxMessageBytes = 4_000_000
    expect(await producer.send('t', large)).toMatchObject({ topic: 't' })
  })

  it('is accepted by enqueue once ready has fetched the raised limit', async () => {
    // Let the cached metadata age on the client's clock.
    await new Promise((resolve) => setTimeout(resolve, 100))
    broker.topic('t').maxMessageBytes = 4_000_000
    expect(producer.enqueue('t', large)).toBe(false)
    await producer.ready()
    expect(producer.enqueue('t', large)).toBe(true)
    await producer.flush()
  })

  it('for the cached limit stays ahead of records that were sent after it', async () => {
    broker.topic('t').maxMessageBytes = 4_000_000
    const sent = [large, { value: 'later' }].map((record) => producer.send('t', { ...record, partition: 0 }))
    const [first, second] = await Promise.all(sent)
    expect(first?.offset).toBeLessThan(second?.offset ?? 0n)
  })

  it('causes one metadata request, however many are sent concurrently', async () => {
    broker.createTopic('small', 1, { maxMessageBytes: 1000 })
    await using patient = patientClientOf(broker)
    const patientProducer = patient.producer()
    await patientProducer.send('small', { value: 'known' })
    const before = describes()
    const codes = await Promise.all(numbers(50).map(() => codeOf(patientProducer.send('small', { value: 'x'.repeat(1000) }))))
    expect(new Set(codes)).toEqual(new Set(['RECORD_TOO_LARGE']))
    expect(describes() - before).toBe(1)
  })

  it('is not caused by batching small records, once a node has rejected a batch under a lowered limit', async () => {
    broker.topic('t').maxMessageBytes = 1000
    const many = numbers(100).map((value) => ({ value: value.padEnd(50), partition: 0 }))
    expect(await codeOf(producer.send('t', many))).toBe('RECORD_TOO_LARGE')
    await producer.send('t', { value: 'x' })
    expect(await producer.send('t', many)).toHaveLength(100)
  })

  it('fails with RECORD_TOO_LARGE even when no node is reachable', async () => {
    await using other = clientOf(broker, { speed: 20, requestTimeoutMs: 2000 })
    await other.producer().send('t', { value: 'x' })
    broker.setDown(0, true)
    expect(await codeOf(other.producer().send('t', large))).toBe('RECORD_TOO_LARGE')
  })
})
