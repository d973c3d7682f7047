/** Benchmarks each combination of server and client in rounds, and records the result of every round. */
import { execFileSync } from 'node:child_process'
import { mkdirSync } from 'node:fs'
import { join } from 'node:path'
import type { PeerFigure } from '../../performance-tables.ts'
import { MIB, residentMib } from '../harness.ts'
import { nextTurn } from '../turns.ts'
import { sizeOf } from '../workload.ts'
import { KafkaTools, kafka } from './kafka.ts'
import { nats } from './nats.ts'
import { nodeClient } from './node-client.ts'
import { type Client, type Launch, type Peer, type ServerProcess, turns } from './peer.ts'
import { redis, redisBenchmark } from './redis.ts'
import { durabilityOf, tidemark } from './tidemark.ts'

/** A combination of a server and a client, shown as one column of the results. */
export interface Column {
  readonly name: string
  readonly peer: Peer
  /** Duration of each benchmark in a warm-up round. */
  readonly warmSeconds: number
  open(port: number, tools: KafkaTools): Promise<Client> | Client
}

const WARM_SECONDS = 0.3
/** The duration of each warm-up run with a Java client. In total, the JVM needs about half a minute of load to finish JIT compilation. */
const WARM_JAVA_SECONDS = 2.5

export const COLUMNS: readonly Column[] = [
  { name: 'tidemark', peer: tidemark, warmSeconds: WARM_SECONDS, open: (port) => nodeClient('tidemark', port) },
  {
    name: "tidemark, Kafka's client",
    peer: tidemark,
    warmSeconds: WARM_JAVA_SECONDS,
    open: (port, tools) => tools.client(port, (isDurable) => [`durability=${durabilityOf(isDurable)}`]),
  },
  { name: 'Apache Kafka', peer: kafka, warmSeconds: WARM_JAVA_SECONDS, open: (port, tools) => tools.client(port) },
  { name: 'NATS JetStream', peer: nats, warmSeconds: WARM_SECONDS, open: (port) => nodeClient('nats', port) },
  { name: 'Redis Streams, redis-benchmark', peer: redis, warmSeconds: WARM_SECONDS, open: redisBenchmark },
  { name: 'Redis Streams, node-redis', peer: redis, warmSeconds: WARM_SECONDS, open: (port) => nodeClient('redis', port) },
]

/** A running server and the client of one column. */
interface Opened {
  readonly column: Column
  readonly isDurable: boolean
  readonly server: ServerProcess
  readonly client: Client
}

interface Batches {
  readonly recordBytes: number
  readonly batchBytes: number
}

const BATCHES: readonly Batches[] = [1024, 100].flatMap((recordBytes) =>
  [64 * 1024, MIB].map((batchBytes) => ({ recordBytes, batchBytes })),
)
/** The number of warm-up rounds. Their results are not reported, but calibrate how many records a run of the requested duration needs. */
const WARM_ROUNDS = 4
const FIRST_RATE = 30_000
const TOPIC_BYTES_MAX = 1024 * MIB
const SENDS = 500
const IDLE_MS = 4000

export class Comparison {
  readonly #columns: readonly Column[]
  readonly #directory: string
  readonly #seconds: number
  readonly #tools: KafkaTools
  readonly #figures = new Map<string, PeerFigure>()
  /** The latest rate in records/s, by benchmark and column. */
  readonly #rates = new Map<string, number>()
  readonly #servers: ServerProcess[] = []
  readonly #clients: Client[] = []
  #names = 0

  constructor(columns: readonly Column[], directory: string, seconds: number) {
    this.#columns = columns
    this.#directory = directory
    this.#seconds = seconds
    this.#tools = new KafkaTools(directory)
  }

  async run(rounds: number): Promise<readonly PeerFigure[]> {
    try {
      await this.#play(rounds)
      return [...this.#figures.values()]
    } finally {
      await this.#stopAll()
      this.#tools.close()
    }
  }

  async #play(rounds: number): Promise<void> {
    const opened = await this.#open()
    for (let round = -WARM_ROUNDS; round < rounds; round++) {
      const counts = round >= 0
      const inTurns = (isDurable: boolean): readonly Opened[] =>
        turns(
          opened.filter((one) => one.isDurable === isDurable),
          round + WARM_ROUNDS,
        )
      for (const one of inTurns(true)) await this.#send(one, counts)
      for (const isDurable of [true, false])
        for (const batches of BATCHES) for (const one of inTurns(isDurable)) await this.#stream(one, batches, counts)
      process.stderr.write(counts ? `round ${round + 1} of ${rounds}\n` : 'warming up\n')
    }
    await this.#stopAll()
    for (let round = 0; round < rounds; round++) await this.#start(turns(this.#columns, round))
  }

  async #stopAll(): Promise<void> {
    for (const client of this.#clients.splice(0)) client.close()
    for (const server of this.#servers.splice(0)) await server.stop()
  }

  /** Measures each server's time from an empty directory to its first acknowledged record, and then its idle memory. */
  async #start(columns: readonly Column[]): Promise<void> {
    for (const column of columns) {
      const launch = await column.peer.prepare(this.#emptyDirectory(), true)
      const client = await this.#client(column, launch)
      await nextTurn()
      const startedMs = performance.now()
      await this.#started(launch)
      const topic = this.#nextName()
      await client.createTopic(topic, true)
      await client.send(topic, 1)
      this.#note('from its start to the first record, ms', column, performance.now() - startedMs)
    }
    await new Promise((resolve) => setTimeout(resolve, IDLE_MS))
    for (const [at, column] of columns.entries()) {
      const pids = this.#servers[at]?.pids ?? []
      this.#note(
        'memory when idle, MiB',
        column,
        pids.reduce((sum, pid) => sum + residentMib(pid), 0),
      )
    }
    await this.#stopAll()
  }

  /** Starts each server twice, with and without fsync, and opens the clients of its columns. */
  async #open(): Promise<readonly Opened[]> {
    const opened: Opened[] = []
    for (const isDurable of [true, false])
      for (const peer of new Set(this.#columns.map((column) => column.peer))) {
        const launch = await peer.prepare(this.#emptyDirectory(), isDurable)
        const server = await this.#started(launch)
        for (const column of this.#columns.filter((one) => one.peer === peer))
          opened.push({ column, isDurable, server, client: await this.#client(column, launch) })
      }
    return opened
  }

  async #send({ column, client }: Opened, counts: boolean): Promise<void> {
    await nextTurn()
    const topic = this.#nextName()
    await client.createTopic(topic, true)
    const ms = await client.send(topic, SENDS)
    if (counts) this.#note('one synced record of 1 KiB, ms', column, ms)
    await client.deleteTopic(topic)
  }

  /** Measures producing to a new topic and, for the largest batches without fsync, consuming it. */
  async #stream({ column, isDurable, server, client }: Opened, { recordBytes, batchBytes }: Batches, counts: boolean): Promise<void> {
    await nextTurn()
    const topic = this.#nextName()
    const size = sizeOf(recordBytes)
    const row = `write ${size}, ${isDurable ? 'synced' : 'as shipped'}, batches of ${batchBytes / 1024} KiB`
    const rateKey = `${row} ${column.name}`
    const wanted = (this.#rates.get(rateKey) ?? FIRST_RATE) * (counts ? this.#seconds : column.warmSeconds)
    const recordCount = Math.ceil(Math.min(wanted, TOPIC_BYTES_MAX / recordBytes))
    const measure = async (what: string, work: () => Promise<number>): Promise<number> => {
      const before = server.processorSeconds
      const rate = await work()
      const cpuPerGb = (server.processorSeconds - before) / ((recordCount * recordBytes) / 1e9)
      if (counts) this.#note(what, column, (rate * recordBytes) / 1e6, cpuPerGb)
      return rate
    }
    const load = { recordBytes, batchBytes, recordCount }
    await client.createTopic(topic, isDurable)
    this.#rates.set(rateKey, await measure(row, () => client.produce(topic, load)))
    if (!isDurable && batchBytes === MIB) await measure(`read ${size}`, () => client.consume(topic, load))
    await client.deleteTopic(topic)
    // Flush dirty pages now, so that they are not written during the next server's run.
    execFileSync('sync')
  }

  async #client(column: Column, { port }: Launch): Promise<Client> {
    const client = await column.open(port, this.#tools)
    this.#clients.push(client)
    return client
  }

  /** Starts a server, and resolves when it accepts connections. */
  async #started({ port, start }: Launch): Promise<ServerProcess> {
    const server = start()
    this.#servers.push(server)
    await server.untilListening(port)
    return server
  }

  #note(row: string, { name: column }: Column, value: number, cpuPerGb?: number): void {
    const key = `${row} ${column}`
    const figure = this.#figures.get(key) ?? { row, column, rounds: [], cpuPerGb: [] }
    this.#figures.set(key, figure)
    figure.rounds.push(value)
    if (cpuPerGb !== undefined) figure.cpuPerGb.push(cpuPerGb)
  }

  #emptyDirectory(): string {
    const directory = join(this.#directory, this.#nextName())
    mkdirSync(directory)
    return directory
  }

  #nextName(): string {
    return `bench-${++this.#names}`
  }
}
