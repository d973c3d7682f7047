/** Creates parked fetches: long polls on a topic that receives no records. */
import { createGrpcTransport } from '../../client/transport/grpc-transport.ts'
import type { Tidemark } from '../../client/index.ts'
import { nodeClock } from '../../runtime/node.ts'
import type { NodeProcess } from '../../test/support/node-process.ts'

const STREAMS_PER_CONNECTION = 100
const PARTITION = {
  topicId: Buffer.alloc(0),
  partition: 0,
  leaderEpochPlusOne: 0,
  lastEpochPlusOne: 0,
  suspect: false,
  offset: 0,
  maxBytes: 0,
}

/** Sends `count` fetches for partition 0 of an empty topic, `perStream` on each stream. Returns a function that cancels them. */
export function park(address: string, topic: string, count: number, perStream: number): () => void {
  const request = { maxWaitMs: 300_000, minBytes: 1, maxBytes: 0, partitions: [{ topic, ...PARTITION }] }
  const streamCount = Math.ceil(count / perStream)
  const transports = Array.from({ length: Math.ceil(streamCount / STREAMS_PER_CONNECTION) }, () => createGrpcTransport(nodeClock))
  const streams = Array.from({ length: streamCount }, (_, at) =>
    transports[at % transports.length]?.connection(address).openFetch({ message() {}, closed() {} }),
  )
  for (let id = 0; id < count; id++) streams[id % streamCount]?.send({ ...request, correlationId: id + 1 })
  return () => {
    for (const transport of transports) transport.close()
  }
}

const MANY_PER_STREAM = 1000
const POLLS_MAX = 600
const POLL_INTERVAL_MS = 100

/**
 * Parks fetches on few streams, so that per-stream overhead is negligible. Resolves, once all are parked, with a function that cancels
 * them.
 */
export async function parkMany(tm: Tidemark, node: NodeProcess, count: number): Promise<() => void> {
  await tm.admin.createTopic('parked', { partitions: 1 })
  const release = park(node.address, 'parked', count, MANY_PER_STREAM)
  for (let polls = 0; (await node.metric('tidemark_fetch_parked')) < count; polls++) {
    if (polls === POLLS_MAX) throw new Error(`${count} fetches were sent, fewer are parked`)
    await new Promise((resolve) => setTimeout(resolve, POLL_INTERVAL_MS))
  }
  return release
}
