/** Every way of reading highly compressed records works within a small `limits.read_memory`, and releases the memory. */
import { once } from 'node:events'
import http2 from 'node:http2'
import { beforeAll, describe, expect, it, onTestFinished } from 'vitest'
import { QueuesService, WorkRequest } from '../../../protocol/gen/tidemark/v1/queues.ts'
import { fromPartial } from '../../support/partial-messages.ts'
import type { TestNode } from '../cluster-support.ts'
import { post, via } from '../http/http-support.ts'
import { ALLOW_RECEIVERS, Receiver, subscribe } from '../webhooks/push-support.ts'
import { type Deployment, TOPOLOGIES } from '../topologies.ts'

const MIB = 1024 * 1024
const AS_EVENTS = { accept: 'text/event-stream' }

interface Item {
  readonly offset: number
  readonly value: string
  readonly receipt: string
}

describe.each(TOPOLOGIES)('$name', ({ deploy, isSecured }) => {
  let cluster: Deployment
  /** These values are written as one batch, which decompresses to twice the read memory budget. */
  const values = Array.from({ length: 12 }, (_, at) => `${at}`.padEnd(at % 3 === 0 ? 10 : 500_000))
  const isComplete = (found: readonly string[]): boolean[] => values.map((value, at) => found[at] === value)
  const ALL = values.map(() => true)

  async function write(topic: string, records: readonly (string | Buffer)[]): Promise<void> {
    await cluster.createTopic(topic, { partitions: 1, configs: { 'max.message.bytes': String(32 * MIB) } })
    await using producer = cluster.tm.producer({ compression: 'zstd', batchBytes: 32 * MIB })
    await producer.send(
      topic,
      records.map((value) => ({ value })),
    )
  }

  async function metric(name: string, nodes: readonly TestNode[] = cluster.nodes): Promise<number> {
    const texts = await Promise.all(nodes.map(async (node) => (await via(cluster, node).fetch('/metrics')).text()))
    return texts.reduce((sum, text) => sum + Number(new RegExp(`^tidemark_read_memory_${name} (.*)`, 'm').exec(text)?.[1]), 0)
  }

  beforeAll(async () => {
    cluster = await deploy({ shared: true, settings: ALLOW_RECEIVERS, limits: { readMemoryBytes: 2 * MIB } })
    await write('pages', values)
    await write('huge', [Buffer.alloc(8 * MIB)])
    return () => cluster.close()
  })

  it('serves concurrent pages and streams completely', async () => {
    const readPages = async (): Promise<string[]> => {
      const found: string[] = []
      for (let next = '/topics/pages/records?limit=1000'; found.length < values.length;) {
        const response = await cluster.fetch(next)
        const page = (await response.json()) as { records: Item[]; next: string }
        if (response.status === 429) continue
        expect(page.records.length).toBeLessThan(8)
        found.push(...page.records.map(({ value }) => value))
        next = page.next
      }
      return found
    }
    const readStream = async (): Promise<string[]> => {
      const response = await cluster.fetch('/topics/pages/records?from=earliest', { headers: AS_EVENTS })
      const chunks: Uint8Array[] = []
      let breaks = 0
      for await (const chunk of response.body ?? []) {
        chunks.push(chunk)
        breaks += Buffer.from(chunk).toString().split('}').length - 1
        // Each server-sent event contains two closing braces, so this count means that all events have arrived.
        if (breaks === 2 * values.length) break
      }
      const lines = Buffer.concat(chunks).toString().split('\n')
      return lines.filter((line) => line.startsWith('data: ')).map((line) => (JSON.parse(line.slice(6)) as Item).value)
    }
    for (const found of await Promise.all([readPages(), readPages(), readStream(), readStream(), readStream()]))
      expect(isComplete(found)).toEqual(ALL)
    await expect.poll(() => metric('bytes')).toBe(0)
  })

  it('delivers a large batch to the consumer in parts', async () => {
    await write('parts', Array(60).fill(Buffer.alloc(500_000)))
    const parts = await Array.fromAsync(cluster.tm.consumer('parts', { start: 'earliest', end: 'now' }).batches())
    expect(parts.flatMap(({ messages }) => messages.map(({ offset }) => Number(offset)))).toEqual([...Array(60).keys()])
    expect(parts.map(({ messages }) => messages.length)).toEqual([33, 27])
  })

  // This test and the last test of the file are slow, because they wait for the stall timeout. Each therefore runs on only one topology.
  it.runIf(isSecured)('disconnects stalled clients for a waiting reader, and serves small records meanwhile', async () => {
    const stalled = await cluster.fetch('/topics/huge/records?from=earliest', { headers: AS_EVENTS })
    await expect.poll(() => metric('bytes', [cluster.entry])).toBeGreaterThan(2 * MIB)
    expect((await cluster.fetch('/topics/pages/records?limit=1')).status).toBe(200)
    for (let isServed = false; !isServed;) {
      const response = await cluster.fetch('/topics/huge/records?preview=1')
      isServed = response.ok
      const result = [response.status, response.headers.has('retry-after'), await response.json()]
      if (!isServed) expect(result).toMatchObject([429, true, { code: 'BUSY' }])
    }
    await expect(stalled.text()).rejects.toThrow('terminated')
    expect([await metric('disconnects_total'), await metric('bytes')]).toEqual([1, 0])
  })

  it('frees the memory of a stalled stream when its client leaves or loses its permission', async () => {
    const open = async (headers = {}): Promise<ReadableStream> => {
      const response = await cluster.fetch('/topics/huge/records?from=earliest', { headers: { ...AS_EVENTS, ...headers } })
      const body = response.body as ReadableStream<Uint8Array>
      for await (const chunk of body.values({ preventCancel: true })) if (Buffer.from(chunk).includes('u0000')) break
      expect(await metric('bytes')).toBeGreaterThan(2 * MIB)
      return body
    }
    await (await open()).cancel()
    await expect.poll(() => metric('bytes')).toBe(0)
    if (!isSecured) return
    const { name, headers } = await cluster.createUser('stalled', [{ operation: 'read', topic: 'huge' }])
    const stalled = await open(headers)
    await cluster.admin.admin.rules.remove([{ user: name }])
    await expect.poll(() => metric('bytes')).toBe(0)
    await expect(Array.fromAsync(stalled)).rejects.toThrow('terminated')
  })

  it('delivers every job to concurrent groups, to a webhook and to the dead-letter topic', async () => {
    const receiver = await Receiver.start()
    await subscribe({ cluster, topic: 'pages', name: 'hook' }, receiver.url, {}, { fromStart: true })
    const drain = async (group: string, settlement: string): Promise<string[]> => {
      const found: string[] = []
      for (let count = 0; count < values.length;) {
        const { status, body } = await post(cluster, '/queues/pages/receive', { group, max: 1000, wait: '1s' })
        const { jobs } = status === 429 ? { jobs: [] } : (body as { jobs: Item[] })
        for (const { offset, value } of jobs) found[offset] = value
        count += jobs.length
        if (jobs.length > 0) await post(cluster, `/queues/pages/${settlement}`, { receipts: jobs.map(({ receipt }) => receipt) })
      }
      return found
    }
    for (const found of await Promise.all([drain('a', 'ack'), drain('b', 'ack'), drain('c', 'reject')]))
      expect(isComplete(found)).toEqual(ALL)
    await receiver.count(values.length)
    expect(isComplete(receiver.bodies.toSorted((a, b) => Number(a) - Number(b)))).toEqual(ALL)
    const listLetters = async (): Promise<boolean[]> => {
      const found: string[] = []
      const onLetter = ({ origin, value }: { origin: { offset: number | bigint }; value: unknown }): void => {
        found[Number(origin.offset)] = String(value)
      }
      await cluster.tm.admin.queues.deadLetters.list({ topic: 'pages', group: 'c' }, { onLetter })
      return isComplete(found)
    }
    await expect.poll(listLetters).toEqual(ALL)
  })

  it.runIf(!isSecured)('resets the calls of gRPC workers that do not read their jobs', async () => {
    await write('unread', Array(2).fill(Buffer.alloc(1_200_000)))
    const leader = await cluster.leaderOf('unread')
    const session = http2.connect(cluster.url('', leader))
    onTestFinished(() => session.destroy())
    const closed = [QueuesService.work, QueuesService.workStream].map(({ path }, at) => {
      const request = fromPartial(WorkRequest, {
        topic: 'unread',
        group: `g${at}`,
        worker: 'w',
        maxJobs: 1,
        maxBytes: 1,
        maxWaitMs: 30_000,
      })
      const message = WorkRequest.encode(request).finish()
      const call = session.request({ ':method': 'POST', ':path': path, 'content-type': 'application/grpc' })
      call.write(Buffer.concat([Buffer.from([0, 0, 0, 0, message.length]), message]))
      if (path === QueuesService.work.path) call.end()
      return { answered: once(call, 'response'), reset: once(call, 'error') }
    })
    await Promise.all(closed.map(({ answered }) => answered))
    await expect.poll(async () => (await via(cluster, leader).fetch('/topics/huge/records?preview=1')).status).toBe(200)
    await Promise.all(closed.map(({ reset }) => reset))
  })
})
