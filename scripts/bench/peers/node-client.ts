/** Runs a Node.js client library in a child process. This file is also that process: `node node-client.ts <library> <port>`. */
import { fork } from 'node:child_process'
import { once } from 'node:events'
import { median, timed } from '../harness.ts'
import { valuesOf } from '../workload.ts'
import type { Client, Load } from './peer.ts'

/** The operations of a client library, without timing. */
export interface Library {
  createTopic(topic: string, isDurable: boolean): Promise<unknown>
  deleteTopic(topic: string): Promise<unknown>
  /** Resolves when all records are acknowledged. */
  produce(topic: string, load: Load, values: readonly Buffer[]): Promise<unknown>
  /** Reads `count` records from the start of the topic. */
  consume(topic: string, count: number): Promise<unknown>
  /** Resolves when the record is acknowledged. */
  send(topic: string, value: Buffer): Promise<unknown>
}

/**
 * The client libraries. Each entry loads one and returns its connect function. Loading is a separate step so that it is not timed: it takes
 * longer than some servers need to start.
 */
const LIBRARIES = {
  tidemark: async () => (await import('./tidemark.ts')).openLibrary,
  nats: async () => (await import('./nats.ts')).openLibrary,
  redis: async () => (await import('./redis.ts')).openLibrary,
} satisfies Readonly<Record<string, () => Promise<(port: number) => Promise<Library>>>>

/** Starts a child process that runs `library`, and returns a proxy for it. The library connects to the server on the first call. */
export async function nodeClient(library: keyof typeof LIBRARIES, port: number): Promise<Client> {
  const child = fork(import.meta.filename, [library, String(port)])
  const ended = once(child, 'exit').then(() => [{ error: 'the client ended' }])
  const call = async (method: string, ...words: readonly unknown[]): Promise<number> => {
    child.send([method, ...words])
    const [answer] = (await Promise.race([once(child, 'message'), ended])) as [{ value?: number; error?: string }]
    if (answer.error !== undefined) throw new Error(`${library}, ${method}: ${answer.error}`)
    return answer.value ?? Number.NaN
  }
  await once(child, 'message')
  return {
    createTopic: (topic, isDurable) => call('createTopic', topic, isDurable),
    deleteTopic: (topic) => call('deleteTopic', topic),
    produce: (topic, load) => call('produce', topic, load),
    consume: (topic, load) => call('consume', topic, load),
    send: (topic, count) => call('send', topic, count),
    close: () => child.kill(),
  }
}

/** Adds timing to a library's operations. */
function clientOf(library: Library): Omit<Client, 'close'> {
  const rate = async (count: number, work: () => Promise<unknown>): Promise<number> => (count / (await timed(work))) * 1000
  return {
    createTopic: (topic, isDurable) => library.createTopic(topic, isDurable),
    deleteTopic: (topic) => library.deleteTopic(topic),
    produce: (topic, load) => rate(load.recordCount, () => library.produce(topic, load, valuesOf(load.recordBytes))),
    consume: (topic, { recordCount }) => rate(recordCount, () => library.consume(topic, recordCount)),
    async send(topic, count) {
      const value = Buffer.alloc(1024, 'one record ')
      const times: number[] = []
      for (let sent = 0; sent < count; sent++) times.push(await timed(() => library.send(topic, value)))
      return median(times)
    },
  }
}

if (import.meta.main) {
  process.once('disconnect', () => process.exit())
  const [name, port] = process.argv.slice(2)
  const open = await LIBRARIES[name as keyof typeof LIBRARIES]()
  let client: Omit<Client, 'close'> | undefined
  const answer = async ([method, ...words]: readonly [keyof Omit<Client, 'close'>, ...unknown[]]): Promise<void> => {
    try {
      client ??= clientOf(await open(Number(port)))
      const value = await (client[method] as (...words: readonly unknown[]) => Promise<unknown>)(...words)
      process.send?.({ value: typeof value === 'number' ? value : undefined })
    } catch (error) {
      process.send?.({ error: (error as Error).stack })
    }
  }
  process.on('message', (call: Parameters<typeof answer>[0]) => void answer(call))
  process.send?.('ready')
}
