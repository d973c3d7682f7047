/** NATS JetStream: a file-backed stream, written in pipelined atomic batches and read with a pull consumer. */
import { existsSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { jetstream, jetstreamManager } from '@nats-io/jetstream'
import { connect } from '@nats-io/transport-node'
import { freePort } from '../../../test/support/node-process.ts'
import { batched, outputOf, type Library, type Peer, ServerProcess } from './peer.ts'

/** The server's maximum batch size. Without batches, each message has its own fsync, which is 25 times slower with 4,000 in flight. */
const BATCH_MESSAGES_MAX = 1000
const BATCHES_IN_FLIGHT = 4
/** The request timeout. The client's default of five seconds is too short when a thousand messages are waiting for the disk. */
const TIMEOUT_MS = 60_000
/** Number of messages to prefetch. The client's default of 100 suits small messages that take long to process. */
const PULL_MESSAGES = 4000

/** Prefer a locally built server, because Debian's predates `sync_interval: always`. */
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
  const manager = await jetstreamManager(connection, { timeout: TIMEOUT_MS })
  const stream = jetstream(connection)
  /** Returns new publish options for each message, because the NATS client stores the message's headers in the options object. */
  const publishOptions = (): { timeout: number } => ({ timeout: TIMEOUT_MS })
  return {
    createTopic: (topic) => manager.streams.add({ name: topic, subjects: [topic], storage: 'file', allow_atomic: true }),
    deleteTopic: (topic) => manager.streams.delete(topic),
    produce(topic, { recordBytes, batchBytes, recordCount }, [value = Buffer.alloc(0)]) {
      const size = Math.min(BATCH_MESSAGES_MAX, Math.ceil(batchBytes / recordBytes))
      return batched(recordCount, size, BATCHES_IN_FLIGHT, async (count) => {
        if (count === 1) return await stream.publish(topic, value, publishOptions())
        const batch = await stream.startBatch(topic, value, publishOptions())
        for (let added = 1; added < count - 1; added++) batch.add(topic, value)
        return await batch.commit(topic, value, publishOptions())
      })
    },
    async consume(topic, count) {
      const consumer = await stream.consumers.get(topic)
      const messages = await consumer.consume({ max_messages: PULL_MESSAGES })
      let seen = 0
      for await (const _message of messages) if (++seen === count) break
      await messages.close()
    },
    send: (topic, value) => stream.publish(topic, value, publishOptions()),
  }
}
