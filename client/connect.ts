/** The way in: `connect`, and the connection that makes producers and consumers. */
import { TidemarkError } from '../protocol/errors.ts'
import { parseDuration } from '../protocol/units.ts'
import { emitWarning, environmentVariable, nodeClock, nodeRandom, nodeTimers } from '../runtime/node.ts'
import { parseBootstrap } from './addresses.ts'
import { Admin } from './admin/admin.ts'
import { ClusterClient } from './cluster-client.ts'
import { Consumer } from './consumer/consumer.ts'
import { GroupConsumer } from './group/group-consumer.ts'
import type { GroupConsumerOptions } from './group/types.ts'
import { checkKnown, type KnownOptions } from './known-options.ts'
import { Producer } from './producer/producer.ts'
import { Queue } from './queue/queue.ts'
import type { QueueOptions } from './queue/types.ts'
import { isTokenCallbackFailure } from './auth/token-callback.ts'
import type { ReadTopic } from './topic.ts'
import { unreachableReason } from './transport/unreachable.ts'
import type { ConnectOptions, ConsumerOptions, ProducerOptions } from './types.ts'

const KNOWN: KnownOptions<ConnectOptions> = {
  clientId: true,
  requestTimeout: true,
  connectTimeout: true,
  proxy: true,
  tls: true,
  auth: true,
  signal: true,
}

/** An application often starts together with its node, and waits for it. */
const CONNECT_BACKOFF_MAX_MS = 100

/** A connection to a cluster, made by `connect`. Its producers, consumers and `admin` share it. */
export class Tidemark implements AsyncDisposable {
  /** Creates topics, describes and changes them, and looks after consumer groups and the cluster. */
  readonly admin: Admin
  readonly #client: ClusterClient
  readonly #producers = new Set<Producer>()
  readonly #members = new Set<{ close(): Promise<void> }>()
  #shared: Producer | undefined
  #isClosing = false

  constructor(client: ClusterClient) {
    this.#client = client
    this.admin = new Admin(client)
  }

  /**
   * Returns a producer. Without options it is always the same one, which all parts of an application share: its `close` sends what it
   * holds, and leaves it open. With options, `{}` included, it is a new one.
   */
  producer(options?: ProducerOptions): Producer {
    if (options === undefined && this.#shared !== undefined) return this.#shared
    const isShared = (): boolean => producer === this.#shared && !this.#isClosing
    const producer = new Producer(this.#client, options, isShared, () => this.#producers.delete(producer))
    this.#producers.add(producer)
    if (options === undefined) this.#shared = producer
    return producer
  }

  /**
   * Returns a consumer that is a member of `options.group`. The members of a group divide the partitions among them, and the group
   * remembers how far it has read. The consumer joins when the application begins to read.
   */
  consumer<K = Buffer, V = Buffer>(
    topics: ReadTopic<K, V> | readonly ReadTopic<K, V>[] | RegExp,
    options: GroupConsumerOptions,
  ): GroupConsumer<K, V>
  /** Returns a consumer that reads all partitions from a position of your choice. The application keeps track of its offsets itself. */
  consumer<K = Buffer, V = Buffer>(topics: ReadTopic<K, V> | readonly ReadTopic<K, V>[], options: ConsumerOptions): Consumer<K, V>
  consumer<K, V>(
    topics: ReadTopic<K, V> | readonly ReadTopic<K, V>[] | RegExp,
    options: ConsumerOptions | GroupConsumerOptions,
  ): Consumer<K, V> | GroupConsumer<K, V> {
    if (options?.group !== undefined) {
      const member = new GroupConsumer<K, V>(this.#client, topics, options)
      this.#members.add(member)
      void member.ended.then(() => this.#members.delete(member))
      return member
    }
    if (topics instanceof RegExp) throw new TidemarkError('USAGE', 'topics by regular expression need a group')
    return new Consumer<K, V>(this.#client, topics, options)
  }

  /**
   * Returns a topic as a queue. The workers of `options.group` share its records: each record is a job, which one of them has at a time.
   */
  queue<K = Buffer, V = Buffer>(topic: ReadTopic<K, V>, options: QueueOptions): Queue<K, V> {
    return new Queue<K, V>(this.#client, topic, options, {
      opened: (session) => {
        this.#members.add(session)
        void session.ended.then(() => this.#members.delete(session))
      },
      warn: emitWarning,
    })
  }

  /**
   * Sends what producers still hold, for up to 10 s. Closes consumers, and then the connections. Rejects with the first failure of a
   * producer or consumer.
   */
  async close(): Promise<void> {
    // If one member fails to close, the others still need the connections until they are done.
    const members = await Promise.allSettled([...this.#members].map((member) => member.close()))
    this.#isClosing = true
    const producers = await Promise.allSettled([...this.#producers].map((producer) => producer.close()))
    this.#client.close()
    const failed = [...members, ...producers].find((end) => end.status === 'rejected')
    if (failed !== undefined) throw failed.reason
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.close()
  }
}

/**
 * Connects to a cluster. The address of one of its nodes is enough; of several, the first that answers is used. An address is `host`,
 * `host:port` (the default port is 9092), `tidemark://host`, or the port of a node on this machine.
 *
 * Rejects with `UNAVAILABLE` when no node answers within `connectTimeout` (10 s).
 */
export async function connect(bootstrap: string | number | readonly string[], options: ConnectOptions = {}): Promise<Tidemark> {
  checkKnown(options, KNOWN, 'a connection')
  const addresses = parseBootstrap(bootstrap)
  const { createGrpcTransport } = await import('./transport/grpc-transport.ts')
  const runtime = { clock: nodeClock, timers: nodeTimers, random: nodeRandom }
  const transport = createGrpcTransport(nodeClock, {
    clientId: options.clientId,
    proxy: options.proxy ?? environmentVariable('grpc_proxy') !== undefined,
    bootstrap: addresses,
    tls: options.tls,
  })
  const { auth } = options
  const client = new ClusterClient({
    runtime,
    transport: auth === undefined ? transport : (await import('./auth/authenticated-transport.ts')).logIn(transport, auth, runtime),
    bootstrap: addresses,
    requestTimeoutMs: parseDuration(options.requestTimeout ?? '30s', 'requestTimeout'),
    clientId: options.clientId,
  })
  const timeoutMs = parseDuration(options.connectTimeout ?? '10s', 'connectTimeout')
  try {
    // Every address gets its turn, even if nothing ever answers at the first ones.
    const attemptTimeoutMs = Math.max(1, Math.floor(timeoutMs / (addresses.length + 1)))
    await client.describeCluster({ timeoutMs, attemptTimeoutMs, backoffMaxMs: CONNECT_BACKOFF_MAX_MS, signal: options.signal })
  } catch (caught) {
    client.close()
    const error = TidemarkError.from(caught)
    if (error.code !== 'UNAVAILABLE' && error.code !== 'REQUEST_TIMED_OUT') throw error
    if (isTokenCallbackFailure(error)) throw error
    const reason = unreachableReason(error.message) ?? `nothing came within ${timeoutMs} ms`
    throw new TidemarkError('UNAVAILABLE', `no node answered at ${addresses.join(', ')}: ${reason}`, { cause: error })
  }
  return new Tidemark(client)
}
