/** A three-node cluster of tidemark or Apache Kafka, driven by the Java client in `ClusterLoad.java`. */
import { execFileSync } from 'node:child_process'
import type { JavaProgram } from './kafka.ts'
import type { Launch, ServerProcess } from './peer.ts'

export interface LoadResult {
  readonly records: number
  /** Megabytes of values per second, from the first send until the last record is consumed. */
  readonly mbs: number
  /** End-to-end latency in ms. */
  readonly p50: number
  readonly p99: number
  readonly longestAckMs: number
  /** The CPU time of the three nodes per record, in microseconds. */
  readonly cpuMicros: number
}

/** A period on the machine's monotonic clock. */
export interface Span {
  readonly startMs: number
  readonly endMs: number
}

export class JavaCluster {
  readonly #launches: readonly Launch[]
  readonly #nodes: ServerProcess[]
  readonly #client: JavaProgram
  readonly #servers: string

  private constructor(launches: readonly Launch[], client: JavaProgram) {
    this.#launches = launches
    this.#nodes = launches.map(({ start }) => start())
    this.#client = client
    this.#servers = launches.map(({ port }) => `127.0.0.1:${port}`).join(',')
  }

  /** Starts the nodes, whose ids must be 1, 2 and 3 in this order. */
  static async start(launches: readonly Launch[], client: JavaProgram): Promise<JavaCluster> {
    const cluster = new JavaCluster(launches, client)
    await Promise.all(cluster.#nodes.map((node, at) => node.untilListening((launches[at] as Launch).port)))
    return cluster
  }

  /** The largest resident memory of any node since it started, in MiB. */
  get peakMib(): number {
    return Math.max(...this.#nodes.map(({ peakMib }) => peakMib))
  }

  async createTopic(topic: string, partitions: number, settings: readonly string[]): Promise<void> {
    await this.#client.run('create', this.#servers, topic, partitions, ...settings)
  }

  async deleteTopic(topic: string): Promise<void> {
    await this.#client.run('delete', this.#servers, topic)
  }

  async activeController(): Promise<number> {
    return Number(await this.#client.run('controller', this.#servers))
  }

  /** Produces and consumes `rate` records per second, or as many as possible if it is 0. */
  async load(topic: string, rate: number, seconds: number): Promise<LoadResult> {
    const cpuSeconds = (): number => this.#nodes.reduce((sum, { processorSeconds }) => sum + processorSeconds, 0)
    const before = cpuSeconds()
    const result = JSON.parse(await this.#client.run('load', this.#servers, topic, rate, seconds)) as Omit<LoadResult, 'cpuMicros'>
    const cpuMicros = ((cpuSeconds() - before) * 1e6) / result.records
    // Flush dirty pages now, so that they are not written during the next measurement.
    execFileSync('sync')
    return { ...result, cpuMicros }
  }

  /** For each record of the topic's last `load`, the time from when it was due until it was consumed. */
  async samples(topic: string): Promise<Span[]> {
    const micros = JSON.parse(await this.#client.run('samples', this.#servers, topic)) as number[]
    const msAt = (at: number): number => (micros[at] as number) / 1000
    return Array.from({ length: micros.length / 2 }, (_, at) => ({ startMs: msAt(2 * at), endMs: msAt(2 * at + 1) }))
  }

  async kill(nodeId: number): Promise<void> {
    await this.#nodes[nodeId - 1]?.stop('SIGKILL')
  }

  async restart(nodeId: number): Promise<void> {
    const { start, port } = this.#launches[nodeId - 1] as Launch
    const node = start()
    this.#nodes[nodeId - 1] = node
    await node.untilListening(port)
  }

  async stop(): Promise<void> {
    await Promise.all(this.#nodes.map((node) => node.stop('SIGKILL')))
  }
}
