/** Consumers that request a lot of data and never read the responses. */
import http2 from 'node:http2'
import { afterEach, expect, it } from 'vitest'
import { FetchRequest } from '../../protocol/gen/tidemark/v1/log.ts'
import { startTidemark, type TestTidemark } from '../../testing/index.ts'
import { fromPartial } from '../support/partial-messages.ts'
import { metricOf } from './support.ts'

const MIB = 1024 * 1024
const RECORD = Buffer.alloc(100_000, 7)
/** The number of unread fetches. In total, they request far more than a node buffers for one connection. */
const FETCHES = 200
/** Number of stalled consumers. The node buffers up to three responses for each, and sixteen in total. */
const IDLE = 30

let node: TestTidemark | undefined
const sessions: http2.ClientHttp2Session[] = []

afterEach(async () => {
  for (const session of sessions.splice(0)) session.destroy()
  await node?.close()
})

function framed(message: Uint8Array): Buffer {
  const head = Buffer.alloc(5)
  head.writeUInt32BE(message.length, 1)
  return Buffer.concat([head, message])
}

/** Fetches the whole topic `fetches` times without reading, so that responses stay in the node once the flow control window is full. */
async function takeNothing(address: string, { fetches, maxBytes }: { readonly fetches: number; readonly maxBytes: number }): Promise<void> {
  const session = http2.connect(`http://${address}`)
  sessions.push(session)
  session.on('error', () => {})
  const stream = session.request({
    ':method': 'POST',
    ':path': '/tidemark.v1.Log/FetchStream',
    'content-type': 'application/grpc',
    te: 'trailers',
  })
  stream.on('error', () => {})
  const ask = FetchRequest.encode(fromPartial(FetchRequest, { maxBytes, partitions: [{ topic: 't' }] })).finish()
  for (let i = 0; i < fetches; i++) stream.write(framed(ask))
  await new Promise<void>((resolve) => session.ping(() => resolve()))
}

it('E05 a stalled consumer uses bounded memory, and other consumers continue', async ({ task }) => {
  node = await startTidemark()
  const tm = await node.connect()
  await tm.admin.createTopic('t', { partitions: 1 })
  for (let i = 0; i < 50; i++) await tm.producer().send('t', { value: RECORD })
  const buffersBefore = process.memoryUsage().arrayBuffers
  await takeNothing(node.address, { fetches: FETCHES, maxBytes: 4_000_000 })
  for (let round = 0; round < 5; round++) {
    const messages = await Array.fromAsync(tm.consumer('t', { start: 'earliest', end: 'now' }))
    expect(messages).toHaveLength(50)
  }
  const grownMib = Math.round((process.memoryUsage().arrayBuffers - buffersBefore) / 1024 / 1024)
  // The fetches requested 800 MB in total, so the node must have buffered only a fraction of it.
  expect(grownMib).toBeLessThan(200)
  Object.assign(task.meta, { figures: `${FETCHES} fetches of 4 MB unread, buffers grew by ${grownMib} MiB` })
})

it("E05 many stalled consumers fill the node's budget for unsent responses, and other consumers continue", async ({ task }) => {
  node = await startTidemark({ config: { limits: { fetchBytesMax: MIB } } })
  const { address } = node
  const tm = await node.connect()
  await tm.admin.createTopic('t', { partitions: 1 })
  for (let i = 0; i < 50; i++) await tm.producer().send('t', { value: RECORD })
  await Promise.all(Array.from({ length: IDLE }, () => takeNothing(address, { fetches: 10, maxBytes: MIB })))
  const unsent = (): Promise<number> => metricOf(address, 'tidemark_fetch_unsent_bytes')
  await expect.poll(unsent).toBeGreaterThan(15 * MIB)
  for (let round = 0; round < 5; round++) {
    const messages = await Array.fromAsync(tm.consumer('t', { start: 'earliest', end: 'now' }))
    expect(messages).toHaveLength(50)
  }
  // The limit allows for the node's budget of sixteen 1 MiB responses, one more response that overshoots it, and a small response per
  // consumer.
  const heldMib = (await unsent()) / MIB
  expect(heldMib).toBeLessThan(17 + IDLE / 4)
  Object.assign(task.meta, { figures: `${IDLE} consumers that asked for 10 MiB each, ${Math.round(heldMib)} MiB held` })
})
