/** Runs a Node.js client library in a child process. This file is also that process: `node node-client.ts <library> <port>`. */
import { median, timed } from '../harness.ts'
import { valuesOf } from '../workload.ts'
import { forkCalls, serveCalls } from './child-calls.ts'
import type { Client, Library } from './peer.ts'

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
  const { call, close } = await forkCalls<Omit<Client, 'close'>>(import.meta.filename, library, port)
  return {
    createTopic: (topic, isDurable) => call('createTopic', topic, isDurable),
    deleteTopic: (topic) => call('deleteTopic', topic),
    produce: (topic, load) => call('produce', topic, load),
    consume: (topic, load) => call('consume', topic, load),
    send: (topic, count) => call('send', topic, count),
    close,
  }
}

/** Adds timing to a library's operations. */
function clientOf(library: Library): Omit<Client, 'close'> {
  const rate = async (count: number, work: () => Promise<unknown>): Promise<number> => (count / (await timed(work))) * 1000
  return {
    createTopic: (topic, isDurable) => library.createTopic(topic, isDurable).then(() => {}),
    deleteTopic: (topic) => library.deleteTopic(topic).then(() => {}),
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
  const [name, port] = process.argv.slice(2)
  const open = await LIBRARIES[name as keyof typeof LIBRARIES]()
  serveCalls(async () => clientOf(await open(Number(port))))
}
