/** Helpers for table tests: compacted topics, event recording, and a client whose network the test controls. */
import kafkajs from 'kafkajs'
import { expect, onTestFinished } from 'vitest'
import { withAuthentication } from '../../../client/auth/authenticated-transport.ts'
import { ClusterClient } from '../../../client/cluster-client.ts'
import { Tidemark } from '../../../client/connect.ts'
import { type ConnectOptions, type Table, type TidemarkError as Failure, topic, type TopicRef } from '../../../client/index.ts'
import { PROBE_INTERVAL_MS } from '../../../client/table/log-reader.ts'
import { createGrpcTransport } from '../../../client/transport/grpc-transport.ts'
import type { Connection, Transport } from '../../../client/transport/transport.ts'
import { TidemarkError } from '../../../protocol/errors.ts'
import { nodeClock, nodeRandom, nodeTimers } from '../../../runtime/node.ts'
import type { Timers } from '../../../runtime/runtime.ts'
import { clients } from '../cluster-support.ts'
import { authority } from '../tls-support.ts'
import type { Deployment } from '../topologies.ts'

export const COMPACT = { 'cleanup.policy': 'compact' }

/** An unusual value, by which the timer of a write that waits to be read back is recognized. */
const REQUEST_TIMEOUT_MS = 30_001

export type Strings = TopicRef<string, string>

export async function compactedTopic(cluster: Deployment, name: string, partitions = 1, configs = {}): Promise<Strings> {
  await cluster.createTopic(name, { partitions, configs: { ...COMPACT, ...configs } })
  return topic(name, { key: 'string', value: 'string' })
}

/** Produces one record for each property. Null is a tombstone. */
export function produce(tm: Tidemark, to: Strings, values: Readonly<Record<string, string | null>>): Promise<unknown> {
  return tm.producer().send(
    to,
    Object.entries(values).map(([key, value]) => ({ key, value })),
  )
}

/** Starts a transaction, and resolves once its record is in partition 0. */
export async function openTransaction(
  tm: Tidemark,
  to: Strings,
  key: string,
): Promise<{ commit(): Promise<void>; abort(): Promise<void> }> {
  const end = async (): Promise<bigint> => (await tm.admin.offsets(to))[0]?.highWatermark ?? 0n
  const before = await end()
  const decision = Promise.withResolvers<void>()
  const ended = tm.transaction(
    async (tx) => {
      await Promise.all([tx.send(to, { key, value: 'tx', partition: 0 }), decision.promise])
    },
    {
      bufferBytes: 1,
    },
  )
  await expect.poll(end).toBeGreaterThan(before)
  return {
    async commit() {
      decision.resolve()
      await ended
    },
    async abort() {
      decision.reject(new Error('aborted'))
      await expect(ended).rejects.toThrow('aborted')
    },
  }
}

export function kafkaOf({ nodes, user }: Deployment): kafkajs.Kafka {
  return new kafkajs.Kafka({
    brokers: nodes.map(({ address }) => address),
    logLevel: kafkajs.logLevel.NOTHING,
    connectionTimeout: 30_000,
    ...(user && { ssl: { ca: [authority.cert] }, sasl: { mechanism: 'plain', username: 'token', password: user.token } }),
  })
}

/** A connected kafkajs producer with the partitioner of the Java client. */
export async function kafkaProducer(cluster: Deployment, options: kafkajs.ProducerConfig = {}): Promise<kafkajs.Producer> {
  const retry = { retries: 60, initialRetryTime: 20, maxRetryTime: 500 }
  const producer = kafkaOf(cluster).producer({ createPartitioner: kafkajs.Partitioners.DefaultPartitioner, retry, ...options })
  onTestFinished(() => producer.disconnect())
  await producer.connect()
  return producer
}

export function contentsOf<V>(table: Iterable<[string, V]>): Record<string, V> {
  return Object.fromEntries(table)
}

/** Records the events of a table. A change is written as `key: previous -> value`. */
export function eventsOf(table: Table<string, string>): { readonly changes: string[]; readonly errors: Failure[] } {
  const events = { changes: [] as string[], errors: [] as Failure[] }
  table.on('change', ({ key, previous, value }) => events.changes.push(`${key}: ${previous} -> ${value}`))
  table.on('error', (error) => events.errors.push(error))
  return events
}

/** A real client whose tables probe every 50 ms, and whose connections and clocks the test can manipulate. */
export class ControlledClient {
  readonly tm: Tidemark
  /** The number of fetch streams opened so far. Each load of a table opens one to each leader. */
  fetchStreamCount = 0
  /** The number of ListOffsets requests so far. */
  lookupCount = 0
  aheadMs = 0
  readBackTimeoutMs = REQUEST_TIMEOUT_MS
  /** While true, fetch responses are dropped without an error. */
  dropsFetchResponses = false
  /** Called after a fetch response has been delivered. */
  onFetched = (_response: Parameters<Parameters<Connection['openFetch']>[0]['message']>[0]): void => {}
  readonly warnings: string[] = []
  #isDisconnected = false
  readonly #breakStreams = new Set<() => void>()

  constructor(cluster: Deployment, options: Pick<ConnectOptions, 'auth'> & { readonly probeIntervalMs?: number } = {}) {
    const { probeIntervalMs = 50 } = options
    const { tls, auth } = { ...cluster.security, ...options }
    const bootstrap = [cluster.entry.address]
    const delayOf = (ms: number): number =>
      ms === PROBE_INTERVAL_MS ? probeIntervalMs : ms === REQUEST_TIMEOUT_MS ? this.readBackTimeoutMs : ms
    const timers: Timers = { ...nodeTimers, after: (ms, run) => nodeTimers.after(delayOf(ms), run) }
    const clock = { now: () => nodeClock.now() + this.aheadMs, monotonic: () => nodeClock.monotonic() + this.aheadMs }
    const runtime = { clock, timers, random: nodeRandom }
    const real = createGrpcTransport(nodeClock, { timers: nodeTimers, bootstrap, tls })
    const controlled: Transport = { connection: (address) => this.#control(real.connection(address)), close: () => real.close() }
    const transport = auth === undefined ? controlled : withAuthentication(controlled, auth, runtime)
    const emitWarning = (message: string): void => void this.warnings.push(message)
    this.tm = new Tidemark(new ClusterClient({ runtime, transport, bootstrap, requestTimeoutMs: REQUEST_TIMEOUT_MS, emitWarning }))
    clients.push(this.tm)
  }

  /** Fails all calls and fetch streams until `reconnect`. */
  disconnect(): void {
    this.#isDisconnected = true
    for (const breakStream of this.#breakStreams) breakStream()
  }

  /** Resolves when a probe that started after this call has ended. A probe sends two requests to each of at most three leaders. */
  async untilProbed(): Promise<void> {
    await expect.poll(() => this.lookupCount).toBeGreaterThan(this.lookupCount + 12)
  }

  reconnect(): void {
    this.#isDisconnected = false
  }

  #control(connection: Connection): Connection {
    const unreachable = new TidemarkError('UNAVAILABLE', 'the test has disconnected the client')
    return {
      call: (name, request, options) => {
        if (name === 'listOffsets') this.lookupCount++
        return this.#isDisconnected ? Promise.reject(unreachable) : connection.call(name, request, options)
      },
      openProduce: (events, authorization) => connection.openProduce(events, authorization),
      openWork: (events, authorization) => connection.openWork(events, authorization),
      openFetch: (events, authorization) => {
        this.fetchStreamCount++
        const message: typeof events.message = (response) => {
          if (this.dropsFetchResponses || !this.#breakStreams.has(breakStream)) return
          events.message(response)
          this.onFetched(response)
        }
        const stream = connection.openFetch({ message, closed: (error) => breakStream(error) }, authorization)
        const breakStream = (error = unreachable): void => {
          if (!this.#breakStreams.delete(breakStream)) return
          stream.close()
          events.closed(error)
        }
        this.#breakStreams.add(breakStream)
        if (this.#isDisconnected) queueMicrotask(breakStream)
        return stream
      },
    }
  }
}
