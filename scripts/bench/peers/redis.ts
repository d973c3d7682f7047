/** Redis Streams, written with XADD by two clients: `redis-benchmark`, which is written in C, and node-redis. */
import { execFile } from 'node:child_process'
import { promisify } from 'node:util'
import { createClient, RESP_TYPES } from 'redis'
import { freePort } from '../../../test/support/node-process.ts'
import { valuesOf } from '../workload.ts'
import { batched, type Client, outputOf, type Library, type Peer, ServerProcess } from './peer.ts'

/** The number of `redis-benchmark` connections. Each has one batch in flight, so five match the in-flight requests of a Kafka producer. */
const CONNECTIONS = 5
/** Maximum commands per batch. Larger batches are no faster. */
const BATCH_COMMANDS_MAX = 1000
/** Outstanding commands of node-redis, which coalesces the commands of one event loop turn into one write. */
const IN_FLIGHT = 2000
const READ_COUNT = 1000

export const redis: Peer = {
  name: 'Redis Streams',
  version: () => /v=(\d+\.\d+\.\d+)/.exec(outputOf('redis-server', '--version') ?? '')?.[1],
  syncing: 'appendfsync always',
  async prepare(directory, isDurable) {
    const port = await freePort()
    const durable = ['--appendonly', 'yes', '--appendfsync', 'always', '--save', '']
    const args = ['--bind', '127.0.0.1', '--port', String(port), '--dir', directory, ...(isDurable ? durable : [])]
    return { port, start: () => new ServerProcess('redis-server', ...args) }
  },
}

const run = promisify(execFile)

export function redisBenchmark(port: number): Client {
  /** Runs `redis-benchmark`. Returns requests/s, then the mean, minimum and median latency in ms. */
  const benchmark = async (count: number, connections: number, pipelined: number, ...command: string[]): Promise<number[]> => {
    const flags = ['-p', port, '-n', count, '-c', connections, '-P', pipelined].map(String)
    const { stdout } = await run('redis-benchmark', [...flags, '--csv', ...command], { maxBuffer: 1 << 24 })
    const found = /"([\d.]+)","([\d.]+)","([\d.]+)","([\d.]+)"(,"[\d.]+")+\s*$/.exec(stdout)
    if (found === null) throw new Error(`redis-benchmark: ${stdout.slice(-200)}`)
    return found.slice(1, 5).map(Number)
  }
  const add = (topic: string, recordBytes: number): string[] => ['XADD', topic, '*', 'value', String(valuesOf(recordBytes)[0])]
  return {
    createTopic: () => Promise.resolve(),
    deleteTopic: (topic) => run('redis-cli', ['-p', String(port), 'UNLINK', topic]),
    async produce(topic, { recordBytes, batchBytes, recordCount }) {
      const size = Math.min(BATCH_COMMANDS_MAX, Math.ceil(batchBytes / recordBytes))
      const [rate] = await benchmark(recordCount, CONNECTIONS, size, ...add(topic, recordBytes))
      return rate ?? Number.NaN
    },
    async consume(topic, { recordCount }) {
      const reads = Math.ceil(recordCount / READ_COUNT)
      const [rate = Number.NaN] = await benchmark(reads, 2, 1, 'XREAD', 'COUNT', String(READ_COUNT), 'STREAMS', topic, '0')
      return rate * READ_COUNT
    },
    async send(topic, count) {
      const [, , , median] = await benchmark(count, 1, 1, ...add(topic, 1024))
      return median ?? Number.NaN
    },
    close: () => {},
  }
}

export async function openLibrary(port: number): Promise<Library> {
  const client = createClient({ socket: { host: '127.0.0.1', port, reconnectStrategy: false } })
  client.on('error', () => {}) // errors surface as rejected commands
  await client.connect()
  const binary = client.withTypeMapping({ [RESP_TYPES.BLOB_STRING]: Buffer })
  return {
    createTopic: () => Promise.resolve(),
    deleteTopic: (topic) => client.unlink(topic),
    produce: (topic, { recordCount }, [value = Buffer.alloc(0)]) =>
      batched(recordCount, 1, IN_FLIGHT, () => client.xAdd(topic, '*', { value })),
    async consume(topic, count) {
      let last = '0'
      for (let seen = 0; seen < count;) {
        const [stream] = (await binary.xRead({ key: topic, id: last }, { COUNT: READ_COUNT })) as unknown as {
          messages: { id: Buffer }[]
        }[]
        const messages = stream?.messages ?? []
        seen += messages.length
        last = messages.at(-1)?.id.toString() ?? last
      }
    },
    send: (topic, value) => client.xAdd(topic, '*', { value }),
  }
}
