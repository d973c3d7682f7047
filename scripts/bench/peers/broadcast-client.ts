/**
 * The publisher and the subscribers of the broadcast comparison, each with the server's Node.js client in a child process. This file is
 * also that process: `node broadcast-client.ts <library> <port>`. A message carries its send time on the machine's monotonic clock.
 */
import { setTimeout as sleep } from 'node:timers/promises'
import { type ChildCalls, forkCalls, serveCalls } from './child-calls.ts'

const MESSAGE_BYTES = 100

interface Library {
  /** Creates the channel, and returns a function that publishes to it. */
  publisher(channel: string): Promise<(message: Buffer) => Promise<unknown>>
  /** Subscribes on a new connection. Resolves once later messages are certain to be delivered. */
  subscribe(channel: string, receive: (message: Buffer) => void): Promise<void>
}

async function openTidemark(port: number): Promise<Library> {
  const { connect } = await import('../../../client/index.ts')
  return {
    async publisher(channel) {
      const tm = await connect(port)
      await tm.admin.createTopic(channel, { partitions: 1, durability: 'none', retention: '1m' })
      const producer = tm.producer({ acks: 'none' })
      return (value) => producer.send(channel, { value })
    },
    async subscribe(channel, receive) {
      const consumer = (await connect(port)).consumer(channel, { start: 'latest' })
      await consumer.positions()
      void consumer.run(({ value }) => receive(value as Buffer))
    },
  }
}

async function openRedis(port: number): Promise<Library> {
  const { createClient } = await import('redis')
  const connect = () => createClient({ socket: { host: '127.0.0.1', port, reconnectStrategy: false } }).connect()
  return {
    async publisher(channel) {
      const client = await connect()
      return (message) => client.publish(channel, message)
    },
    subscribe: async (channel, receive) => (await connect()).subscribe(channel, receive, true),
  }
}

const LIBRARIES = { tidemark: openTidemark, redis: openRedis }

export type BroadcastLibrary = keyof typeof LIBRARIES

/** The calls that a child process serves. */
class Calls {
  readonly #library: Library
  #publish: ((message: Buffer) => Promise<unknown>) | undefined
  #latenciesMs: number[] = []

  constructor(library: Library) {
    this.#library = library
  }

  async openPublisher(channel: string): Promise<void> {
    this.#publish = await this.#library.publisher(channel)
  }

  /** Publishes at a fixed interval without waiting for the server, so that a slow server cannot lower the rate. */
  async publish(count: number, intervalMs: number): Promise<void> {
    const sends: unknown[] = []
    const startMs = performance.now()
    for (let sent = 0; sent < count; sent++) {
      await sleep(Math.max(0, startMs + sent * intervalMs - performance.now()))
      const message = Buffer.alloc(MESSAGE_BYTES)
      message.writeBigUInt64LE(process.hrtime.bigint())
      sends.push(this.#publish?.(message))
    }
    await Promise.all(sends)
  }

  async subscribe(channel: string, count: number): Promise<void> {
    const receive = (message: Buffer): void =>
      void this.#latenciesMs.push(Number(process.hrtime.bigint() - message.readBigUInt64LE()) / 1e6)
    for (let index = 0; index < count; index++) await this.#library.subscribe(channel, receive)
  }

  /** Waits for `count` deliveries since the last call, and returns their latencies. */
  async takeLatencies(count: number): Promise<number[]> {
    for (let waitedMs = 0; this.#latenciesMs.length < count; waitedMs += 10) {
      if (waitedMs > 20_000) throw new Error(`only ${this.#latenciesMs.length} of ${count} messages were delivered`)
      await sleep(10)
    }
    return this.#latenciesMs.splice(0)
  }
}

export function broadcastClient(library: BroadcastLibrary, port: number): Promise<ChildCalls<Calls>> {
  return forkCalls(import.meta.filename, library, port)
}

if (import.meta.main) {
  const [library, port] = process.argv.slice(2)
  serveCalls(async () => new Calls(await LIBRARIES[library as BroadcastLibrary](Number(port))))
}
