/** Timeouts of concurrent sends. Runs on virtual time. */
import { beforeEach, describe, expect, it } from 'vitest'
import { ClusterClient } from '../../client/cluster-client.ts'
import { Tidemark } from '../../client/connect.ts'
import type { Connection, UnaryCalls } from '../../client/transport/transport.ts'
import { TidemarkError } from '../../protocol/errors.ts'
import { chanceOf } from '../support/random.ts'
import { VirtualTime } from '../sim/virtual-time.ts'
import { failureOf, numbers } from './support.ts'

const REQUEST_TIMEOUT_MS = 30_000

let time: VirtualTime
/** The simulated behaviour of the cluster's only node: whether it is down, and how long its responses take. */
let node: { isAway: boolean; answerAfterMs: number; tellAfterMs: number }
let tm: Tidemark

beforeEach(() => {
  time = new VirtualTime()
  node = { isAway: false, answerAfterMs: 1, tellAfterMs: 0 }
  const chance = chanceOf(1)
  const runtime = { clock: time, timers: time, random: { float: chance, bytes: (count: number) => Buffer.alloc(count) } }
  const transport = { connection: () => CONNECTION, close() {} }
  tm = new Tidemark(new ClusterClient({ runtime, transport, bootstrap: ['node:9092'], requestTimeoutMs: REQUEST_TIMEOUT_MS }))
})

const NODE = {
  nodeId: 1,
  host: 'node',
  port: 9092,
  rack: '',
  alive: true,
  version: '',
  roles: [],
  shuttingDown: false,
  draining: false,
  directoryId: '',
  nodeEpoch: 1,
}

const PARTITION = {
  partition: 0,
  leader: 1,
  leaderEpoch: 0,
  replicas: [1],
  isr: [1],
  partitionEpoch: 0,
  eligible: [],
  adding: [],
  removing: [],
}

const TOPIC = {
  name: 't',
  error: undefined,
  topicId: Buffer.alloc(16),
  internal: false,
  partitions: [PARTITION],
  partitioner: 'murmur3',
  replicas: 1,
  maxMessageBytes: 1_000_000,
  configs: {},
}

const ANSWERS: { readonly [Name in keyof UnaryCalls]?: UnaryCalls[Name][1] } = {
  initProducer: { producerId: 1, producerEpoch: 0 },
  describeTopics: { metadataVersion: 1, nodes: [NODE], topics: [TOPIC] },
}

const CONNECTION: Connection = {
  async call(name) {
    const answer = ANSWERS[name]
    if (node.isAway || answer === undefined) throw new TidemarkError('UNAVAILABLE', 'the node is away')
    if (node.tellAfterMs > 0) await new Promise<void>((resolve) => time.after(node.tellAfterMs, resolve))
    return answer
  },
  openProduce: ({ message }) => ({
    send({ correlationId, partitions }) {
      const result = { error: undefined, baseOffset: 0, logStartOffset: 0, invalidRecords: [], logAppendTimeMs: 0, partitionCount: 0 }
      const results = partitions.map(({ topic, partition }) => ({ ...result, topic, partition }))
      time.after(node.answerAfterMs, () => message({ correlationId, partitions: results }))
    },
    close() {},
  }),
  openFetch: () => ({ send() {}, close() {} }),
  openWork: () => ({ send() {}, close() {} }),
}

/** Returns the error code of a failed send and the time of the failure, in milliseconds since the start of the test. */
async function endOf(sent: Promise<unknown>): Promise<{ readonly code: string; readonly atMs: number }> {
  const { code, outcome } = await failureOf(sent)
  expect(outcome).toBe('failed')
  return { code, atMs: time.elapsedMs }
}

describe('a metadata lookup while the node is down', () => {
  it('times out one request timeout after each send call, however many sends are queued before it', async () => {
    node.isAway = true
    const producer = tm.producer()
    const early = numbers(20).map((value) => endOf(producer.send('t', { value })))
    await time.advance(10_000)
    const late = endOf(producer.send('t', { value: 'late' }))
    await time.advance(10 * REQUEST_TIMEOUT_MS)
    for (const { code, atMs } of await Promise.all(early)) {
      expect(code).toBe('UNAVAILABLE')
      expect(atMs).toBeGreaterThan(REQUEST_TIMEOUT_MS - 1000)
      expect(atMs).toBeLessThanOrEqual(REQUEST_TIMEOUT_MS)
    }
    expect(await late).toMatchObject({ code: 'UNAVAILABLE' })
    expect((await late).atMs).toBeGreaterThan(10_000 + REQUEST_TIMEOUT_MS - 1000)
    expect((await late).atMs).toBeLessThanOrEqual(10_000 + REQUEST_TIMEOUT_MS)
  })

  it('succeeds for sends that have not timed out when the node comes back', async () => {
    node.isAway = true
    const producer = tm.producer()
    const early = endOf(producer.send('t', { value: 'early' }))
    await time.advance(10_000)
    const late = producer.send('t', { value: 'late' })
    await time.advance(REQUEST_TIMEOUT_MS - 5000)
    node.isAway = false
    await time.advance(5000)
    expect(await early).toMatchObject({ code: 'UNAVAILABLE' })
    expect(await late).toMatchObject({ partition: 0 })
  })
})

it('enqueue rejects an unknown partition even when metadata responses are slow', async () => {
  const producer = tm.producer()
  await producer.ready({ topic: 't' })
  node.tellAfterMs = 1200
  await time.advance(5000)
  const record = { value: 'x', partition: 9 }
  expect(producer.enqueue('t', record)).toBe(false)
  const ready = producer.ready()
  await time.advance(1200)
  await ready
  expect(() => producer.enqueue('t', record)).toThrow(/no partition 9/)
})

describe('maxBlock', () => {
  it('is measured from each send call, however many sends are queued before it', async () => {
    const producer = tm.producer({ bufferBytes: 100, maxBlock: '20s' })
    node.answerAfterMs = 25_000
    const first = producer.send('t', { value: 'x'.repeat(100) })
    const waiting = numbers(20).map((value) => endOf(producer.send('t', { value })))
    await time.advance(30_000)
    for (const end of await Promise.all(waiting)) expect(end).toEqual({ code: 'BUFFER_FULL', atMs: 20_000 })
    await first
  })

  it('does not limit a send of many records as long as it makes progress', async () => {
    const producer = tm.producer({ bufferBytes: 1000, maxBlock: '20s' })
    node.answerAfterMs = 15_000
    const sent = producer.send(
      't',
      numbers(50).map((value) => ({ value: value.padEnd(100) })),
    )
    await time.advance(500_000)
    expect(await sent).toHaveLength(50)
  })
})
