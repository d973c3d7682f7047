/** NATS JetStream: a stream on files, published to in atomic batches, some at a time, read with a consumer. */
import { existsSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { jetstream, jetstreamManager } from '@nats-io/jetstream'
import { connect } from '@nats-io/transport-node'
import { freePort } from '../../../test/support/node-process.ts'
import type { Library } from './node-client.ts'
import { batched, outputOf, type Peer, ServerProcess } from './peer.ts'

/** The server takes no larger ones. Messages published by themselves are synced by themselves: with 4,000 of them under way it was 25 times slower. */
const BATCH_MESSAGES_MAX = 1000
const BATCHES_IN_FLIGHT = 4
/** The client's five seconds are few where a thousand messages wait for a disk. */
const PATIENCE_MS = 60_000
/** Messages that a consumer asks for ahead; the client's 100 is for small ones that take long to handle. */
const PULL_MESSAGES = 4000

/** One built here goes first: Debian's is older than the setting that syncs. */
const built = join(import.meta.dirname, 'bin/nats-server')
const program = existsSync(built) ? built : 'nats-server'

export const nats: Peer = {
  name: 'NATS JetStream',
  version: () => /v(2\.[1-9]\d\.\d+)/.exec(outputOf(program, '--version') ?? '')?.[1],
  syncing: 'sync_interval: always',
  async prepare(directory, isDurable) {
    const port = await freePort()
    const file = join(directory, 'nats.conf')
    const sync = isDurable ? this.syncing : ''
    writeFileSync(file, `listen: 127.0.0.1:${port}\njetstream { store_dir: "${directory}"\n ${sync}\n }\n`)
    return { port, start: () => new ServerProcess(program, '-c', file) }
  },
}

export async function openLibrary(port: number): Promise<Library> {
  const connection = await connect({ servers: `127.0.0.1:${port}`, reconnect: false })
  const manager = await jetstreamManager(connection, { timeout: PATIENCE_MS })
  const stream = jetstream(connection)
  /** A new one each time: the client writes the headers of the message into it. */
  const patiently = (): { timeout: number } => ({ timeout: PATIENCE_MS })
  return {
    createTopic: (topic) => manager.streams.add({ name: topic, subjects: [topic], storage: 'file', allow_atomic: true }),
    deleteTopic: (topic) => manager.streams.delete(topic),
    produce(topic, { recordBytes, batchBytes, recordCount }, [value = Buffer.alloc(0)]) {
      const size = Math.min(BATCH_MESSAGES_MAX, Math.ceil(batchBytes / recordBytes))
      return batched(recordCount, size, BATCHES_IN_FLIGHT, async (count) => {
        if (count === 1) return await stream.publish(topic, value, patiently())
        const batch = await stream.startBatch(topic, value, patiently())
        for (let added = 1; added < count - 1; added++) batch.add(topic, value)
        return await batch.commit(topic, value, patiently())
      })
    },
    async consume(topic, count) {
      const consumer = await stream.consumers.get(topic)
      const messages = await consumer.consume({ max_messages: PULL_MESSAGES })
      let seen = 0
      for await (const _message of messages) if (++seen === count) break
      await messages.close()
    },
    send: (topic, value) => stream.publish(topic, value, patiently()),
  }
}
