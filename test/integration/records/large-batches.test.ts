/** A node's memory use for large produce requests. The node runs in its own process, so that the clients' memory is not counted. */
import { once } from 'node:events'
import { mkdtemp, rm } from 'node:fs/promises'
import net from 'node:net'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import kafkajs from 'kafkajs'
import { beforeAll, expect, it, onTestFinished } from 'vitest'
import { ClusterClient } from '../../../client/cluster-client.ts'
import { connect, Tidemark } from '../../../client/connect.ts'
import { createGrpcTransport } from '../../../client/transport/grpc-transport.ts'
import { DIRECT_PREFACE, messageFrame } from '../../../protocol/grpc/direct-stream.ts'
import { OpenStream } from '../../../protocol/gen/tidemark/v1/log.ts'
import { nodeClock, nodeRuntime } from '../../../runtime/node.ts'
import { heapKib, INSPECTED } from '../../../scripts/bench/heap.ts'
import { NodeProcess } from '../../support/node-process.ts'
import { fromPartial } from '../../support/partial-messages.ts'

const MIB = 1024 * 1024
const SETTINGS = {
  ...INSPECTED,
  TIDEMARK_LIMITS_PRODUCE_INFLIGHT_BYTES: '4MiB',
  TIDEMARK_LIMITS_REQUEST_BYTES: '5MiB',
  TIDEMARK_LIMITS_TAIL_CACHE: '0B',
}

const value = Buffer.alloc(2 * MIB)
let node: NodeProcess

beforeAll(async () => {
  const directory = await mkdtemp(join(tmpdir(), 'tidemark-large-batches-'))
  node = await NodeProcess.start(directory, [], SETTINGS)
  await using tm = await connect(node.address)
  await tm.admin.createTopic('large', { partitions: 1, configs: { 'max.message.bytes': String(3 * MIB) } })
  return async () => {
    await node.stop()
    await rm(directory, { recursive: true })
  }
})

async function sendWithLibrary(direct: boolean): Promise<void> {
  const transport = createGrpcTransport(nodeClock, { direct })
  const bootstrap = [node.address]
  const tm = new Tidemark(new ClusterClient({ runtime: nodeRuntime(), transport, bootstrap, requestTimeoutMs: 30_000 }))
  onTestFinished(() => tm.close())
  await tm.producer().send('large', { value })
}

async function sendWithKafkaClient(): Promise<void> {
  const kafka = new kafkajs.Kafka({ brokers: [node.address], logLevel: kafkajs.logLevel.NOTHING })
  const producer = kafka.producer({ createPartitioner: kafkajs.Partitioners.DefaultPartitioner })
  onTestFinished(() => producer.disconnect())
  await producer.connect()
  await producer.send({ topic: 'large', messages: [{ value }] })
}

it.each([
  ['gRPC', () => sendWithLibrary(false)],
  ['direct streams', () => sendWithLibrary(true)],
  ['the Kafka protocol', sendWithKafkaClient],
])('writes concurrent batches over %s that exceed the budget, and retains none for idle connections', async (_, send) => {
  await send()
  const before = await heapKib(node)
  await Promise.all(Array.from({ length: 4 }, send))
  expect(1024 * ((await heapKib(node)) - before)).toBeLessThan(2 * value.length)
})

it('disconnects a stalled sender on a direct stream whose memory another request needs', async () => {
  const opening = fromPartial(OpenStream, { method: 'ProduceStream' })
  const header = Buffer.alloc(5)
  header.writeUInt32BE(4 * MIB, 1)
  const stalled = net.connect(node.port, node.host)
  const frame = messageFrame((message: OpenStream) => OpenStream.encode(message).finish(), opening)
  stalled.write(Buffer.concat([Buffer.from(DIRECT_PREFACE), ...frame, header]))
  await once(stalled, 'readable')
  await sendWithLibrary(true)
  expect(Buffer.concat(await stalled.toArray()).toString()).toContain('other requests need its memory')
})
