/** The entry point of the library: `connect` and the `Tidemark` client that it returns. */
import { isRegExp } from 'node:util/types'
import { TidemarkError } from '../protocol/errors.ts'
import type { DescribeClusterResponse } from '../protocol/gen/tidemark/v1/cluster.ts'
import { type Duration, parseDuration } from '../protocol/text/units.ts'
import { FEATURE_LEVEL_MIN, OLDEST_RELEASE } from '../protocol/version.ts'
import { emitWarning, environmentVariable, nodeClock, nodeRandom, nodeTimers } from '../runtime/node.ts'
import { parseBootstrap } from './addresses.ts'
import { Admin } from './admin/admin.ts'
import { argumentError } from './arguments.ts'
import { ClusterClient } from './cluster-client.ts'
import { Consumer } from './consumer/consumer.ts'
import { GroupConsumer, type TransactionalConsumer } from './group/group-consumer.ts'
import type { GroupConsumerOptions, TransactionalConsumerOptions } from './group/types.ts'
import { checkKnown, type KnownOptions } from './known-options.ts'
import { createProcessor } from './processor/processor.ts'
import type { Processor, ProcessorOptions } from './processor/types.ts'
import { Producer } from './producer/producer.ts'
import { Queue, type QueueSession } from './queue/queue.ts'
import type { JobHandler, PriorityOptions, QueueOptions, TransactionalJobHandler } from './queue/types.ts'
import { isTokenCallbackFailure } from './auth/token-callback.ts'
import type { Table } from './table/table.ts'
import type { TableOptions } from './table/types.ts'
import type { AnyTopic, Codec, CodecOption, KeyOf, ReadBy, ReadTopic, TopicRef, ValueOf, WrittenBy } from './topic.ts'
import { detachedTransport } from './tracing/detached-transport.ts'
import { Tracing } from './tracing/tracing.ts'
import { closeTransactionRunner, transactionRunner } from './transactions/lazy-runner.ts'
import type { Transaction, TransactionOptions } from './transactions/types.ts'
import { unreachableReason } from './transport/unreachable.ts'
import type { ConnectOptions, ConsumerOptions, ProducerOptions } from './types.ts'
import type { EventCodecs, Workflow } from './workflow/definition.ts'
import { WorkflowClient } from './workflow/workflow-client.ts'

const KNOWN_OPTIONS: KnownOptions<ConnectOptions> = {
  clientId: true,
  rack: true,
  requestTimeout: true,
  connectTimeout: true,
  proxy: true,
  tls: true,
  auth: true,
  tracing: true,
  signal: true,
}

/**
 * The maximum backoff between connection attempts. It is short because applications often start at the same time as the node they connect
 * to.
 */
const CONNECT_BACKOFF_MAX_MS = 100

interface Internals {
  readonly client: ClusterClient
  /** Makes `close` end the session first. */
  readonly opened: (session: QueueSession) => void
}

const INTERNALS = new WeakMap<object, Internals>()

/** @internal */
export function internalsOf(tm: Tidemark, subject: string): Internals {
  const internals = INTERNALS.get(tm)
  if (internals === undefined) throw argumentError(subject, tm, 'a client from connect()')
  return internals
}

/** A client for one cluster, created by `connect`. Its producers, consumers and `admin` share its connections. */
export class Tidemark implements AsyncDisposable {
  /** The admin API: topics, consumer groups, security and the cluster. */
  readonly admin: Admin
  readonly #client: ClusterClient
  readonly #producers = new Set<Producer>()
  readonly #members = new Set<{ close(): Promise<void> }>()
  /** The producers of the queues that have a `deliveryTimeout`, by that option. */
  readonly #queueProducers = new Map<Duration, Producer>()
  #shared: Producer | undefined
  #isClosing = false
  #isCloseRequested = false

  /** @internal */
  constructor(client: ClusterClient) {
    this.#client = client
    // For `tidemark/schemas`, which can be another copy of the library.
    Object.defineProperty(this, Symbol.for('tidemark.client'), { value: client })
    this.admin = new Admin(client)
    INTERNALS.set(this, { client, opened: (session) => this.#opened(session) })
  }

  /**
   * Without options, returns the shared producer of this client; closing that producer only flushes it. With options, even `{}`, creates a
   * new producer.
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
   * Creates a member of the consumer group `options.group`. The members share the partitions, and the cluster stores their committed
   * offsets. The consumer joins the group when you start reading. A regular expression must be valid in RE2, and also matches topics that
   * are created later.
   */
  consumer<K = Buffer, V = Buffer>(
    topics: ReadTopic<K, V> | readonly ReadTopic<K, V>[] | RegExp,
    options: GroupConsumerOptions,
  ): GroupConsumer<K, V>
  /** Creates a member of a consumer group whose `run` commits the records that its handler sends together with the offsets. */
  consumer<K = Buffer, V = Buffer>(
    topics: ReadTopic<K, V> | readonly ReadTopic<K, V>[] | RegExp,
    options: TransactionalConsumerOptions,
  ): TransactionalConsumer<K, V>
  /** Creates a consumer without a group. It starts at `options.start` and does not commit offsets. */
  consumer<K = Buffer, V = Buffer>(topics: ReadTopic<K, V> | readonly ReadTopic<K, V>[], options: ConsumerOptions): Consumer<K, V>
  /** Creates a member of a consumer group for topics of different types. Its keys and values have the types of any of them. */
  consumer<Topics extends readonly AnyTopic[]>(
    topics: Topics,
    options: GroupConsumerOptions,
  ): GroupConsumer<KeyOf<Topics[number]>, ValueOf<Topics[number]>>
  /** The same, with a `run` that commits the records that its handler sends together with the offsets. */
  consumer<Topics extends readonly AnyTopic[]>(
    topics: Topics,
    options: TransactionalConsumerOptions,
  ): TransactionalConsumer<KeyOf<Topics[number]>, ValueOf<Topics[number]>>
  /** The same, without a group. */
  consumer<Topics extends readonly AnyTopic[]>(
    topics: Topics,
    options: ConsumerOptions,
  ): Consumer<KeyOf<Topics[number]>, ValueOf<Topics[number]>>
  consumer<K, V>(
    topics: ReadTopic<K, V> | readonly ReadTopic<K, V>[] | RegExp,
    options: ConsumerOptions | GroupConsumerOptions | TransactionalConsumerOptions,
  ): Consumer<K, V> | GroupConsumer<K, V> | TransactionalConsumer<K, V> {
    if (options?.group !== undefined) {
      const member = new GroupConsumer<K, V>(this.#client, topics, options)
      this.#members.add(member)
      void member.ended.then(() => this.#members.delete(member))
      return member
    }
    if (isRegExp(topics)) throw new TidemarkError('USAGE', 'subscribing by regular expression requires a consumer group')
    if (options && ('delivery' in options || 'offsets' in options))
      throw new TidemarkError('USAGE', 'the options `delivery` and `offsets` require `group`')
    return new Consumer<K, V>(this.#client, topics, options)
  }

  /**
   * Creates a member of the group `options.group` that keeps state and timers by key, and commits them together with its output and its
   * offsets. Several topics must have the same number of partitions and the same partitioner.
   */
  processor<Topic extends AnyTopic | string, State = unknown>(
    topics: Topic,
    options: ProcessorOptions<KeyOf<Topic>, ValueOf<Topic>, State>,
  ): Processor<KeyOf<Topic>, ValueOf<Topic>, State>
  /** Creates a processor that merges several topics by event time. */
  processor<Topics extends readonly (AnyTopic | string)[], State = unknown>(
    topics: Topics,
    options: ProcessorOptions<KeyOf<Topics[number]>, ValueOf<Topics[number]>, State>,
  ): Processor<KeyOf<Topics[number]>, ValueOf<Topics[number]>, State>
  processor(
    topics: AnyTopic | string | readonly (AnyTopic | string)[],
    options: ProcessorOptions<unknown, unknown, unknown>,
  ): Processor<unknown, unknown, unknown> {
    return createProcessor(this.#client, topics, options, {
      opened: (session) => this.#opened(session),
      loadFiles: () => import('../runtime/node-sqlite.ts'),
    })
  }

  /** Opens a topic as a job queue. Each record is a job, which is leased to one worker of `options.group` at a time. */
  queue<K = Buffer, V = Buffer, Results extends CodecOption = 'bytes'>(
    topic: ReadTopic<K, V>,
    options: QueueOptions & { readonly results: Results },
  ): Queue<K, V, ReadBy<Results>, WrittenBy<Results>>
  /** Opens a topic as a job queue whose workers store no results. */
  queue<K = Buffer, V = Buffer>(topic: ReadTopic<K, V>, options: QueueOptions): Queue<K, V>
  queue<K, V>(topic: ReadTopic<K, V>, options: QueueOptions): Queue<K, V, unknown> {
    const opened = (session: QueueSession): void => this.#opened(session)
    return new Queue<K, V, unknown>(this.#client, topic, options, {
      opened,
      // The constructor reports missing options.
      deliveryTimeout: options?.deliveryTimeout,
      keepOpen: (ended) => opened({ ended, close: () => ended }),
      send: (name, record, signal) => this.#queueProducer(options.deliveryTimeout).send(name, record, signal && { signal }),
    })
  }

  /** Like the other form of `work`, but commits the records that the handler sends with `tx` together with the job's acknowledgement. */
  work<K, V, Returned>(
    queues: readonly Queue<K, V, unknown, Returned>[],
    handler: TransactionalJobHandler<K, V, NoInfer<Returned>>,
    options: PriorityOptions<K, V> & { readonly delivery: 'effectively-once' },
  ): Promise<void>
  /** Like `Queue.work`, but serves several queues with one `concurrency`: the first queue that has jobs, or all of them by `weights`. */
  work<K, V, Returned>(
    queues: readonly Queue<K, V, unknown, Returned>[],
    handler: JobHandler<K, V, NoInfer<Returned>> | URL,
    options?: PriorityOptions<K, V>,
  ): Promise<void>
  work<K, V>(
    queues: readonly Queue<K, V, unknown>[],
    handler: TransactionalJobHandler<K, V> | URL,
    options: PriorityOptions<K, V> = {},
  ): Promise<void> {
    return Queue.workAll(this.#client, queues, handler, options)
  }

  /** Opens a workflow, to start, signal, inspect and run its runs. */
  workflow<Input extends CodecOption, Result extends CodecOption, Events extends EventCodecs>(
    workflow: Workflow<Input, Result, Events>,
  ): WorkflowClient<Input, Result, Events>
  /** Opens an existing workflow by its name. Its values are JSON, its runs get the version of their first worker, and it has no `work`. */
  workflow(name: string): WorkflowClient<Codec<unknown>, Codec<unknown>, Record<string, Codec<unknown>>>
  workflow(workflow: Workflow | string): WorkflowClient<CodecOption, CodecOption, EventCodecs> {
    return new WorkflowClient(this.#client, workflow, {
      opened: (session) => this.#opened(session),
      isClosing: () => this.#isCloseRequested,
      queue: (name) => this.queue(name, { group: name }),
    })
  }

  #opened(session: QueueSession): void {
    this.#members.add(session)
    void session.ended.then(() => this.#members.delete(session))
  }

  #queueProducer(deliveryTimeout: Duration | undefined): Producer {
    if (deliveryTimeout === undefined) return this.producer()
    const producer = this.#queueProducers.get(deliveryTimeout) ?? this.producer({ deliveryTimeout })
    this.#queueProducers.set(deliveryTimeout, producer)
    return producer
  }

  /**
   * Loads a compacted topic into memory and keeps it up to date. Resolves when the table contains all records that were acknowledged
   * before the call. Rejects with `UNKNOWN_TOPIC`, `TOPIC_NOT_COMPACTED` or `TABLE_TOO_LARGE`, or with `REQUEST_TIMED_OUT` if an open
   * transaction holds back such records for longer than `requestTimeout`.
   */
  table<K, V, KeyWritten, ValueWritten>(
    topic: TopicRef<K, V, KeyWritten, ValueWritten>,
    options?: TableOptions<NoInfer<KeyWritten>>,
  ): Promise<Table<K, V, KeyWritten, ValueWritten>>
  /** Opens a table by topic name. Its keys and values are bytes, and strings are encoded as UTF-8. */
  table(topic: string, options?: TableOptions<Buffer | string>): Promise<Table<Buffer, Buffer, Buffer | string, Buffer | string>>
  async table(topic: TopicRef<unknown, unknown> | string, options: TableOptions = {}): Promise<Table<unknown, unknown>> {
    const tables = await import('./table/table.ts')
    if (this.#isCloseRequested) throw new TidemarkError('CLOSED', 'the client is closed')
    const track = (table: { close(): Promise<void> }): (() => void) => {
      this.#members.add(table)
      return () => void this.#members.delete(table)
    }
    const host = { client: this.#client, admin: this.admin, producer: () => this.producer(), track }
    return this.#client.tracing.detached(() => tables.Table.open(host, topic, options))
  }

  /**
   * Calls `work`, and then commits everything that it has sent and acknowledged through `tx` atomically. Resolves with the result of `work`
   * once the commit is durable. `work` is called only once; if it throws, nothing takes effect and its error is rethrown.
   *
   * Any other failure is a `TidemarkError`. Its `outcome` is `failed` if nothing took effect, and `indeterminate` if the commit was
   * requested but not confirmed.
   *
   * A client commits up to 64 transactions at a time, and further ones wait. A transaction that fits into one batch of one partition and
   * acknowledges nothing is written as an ordinary idempotent send.
   */
  async transaction<Result>(work: (tx: Transaction) => Result | PromiseLike<Result>, options: TransactionOptions = {}): Promise<Result> {
    if (this.#isClosing) throw new TidemarkError('CLOSED', 'the client is closed', { outcome: 'failed' })
    const runner = await transactionRunner(this.#client)
    return this.#client.tracing.transaction(() => runner.run(work, options))
  }

  /**
   * Closes the consumers and tables, waits up to 10 s for producers to flush and transactions to end, and closes the connections. Rejects
   * with the first error from a consumer or producer.
   */
  async close(): Promise<void> {
    this.#isCloseRequested = true
    // Wait for every consumer and queue worker to close even if one fails, because the others still need the connections.
    const members = await Promise.allSettled([...this.#members].map((member) => member.close()))
    this.#isClosing = true
    const producers = await Promise.allSettled([
      ...[...this.#producers].map((producer) => producer.close()),
      closeTransactionRunner(this.#client),
    ])
    this.#client.close()
    const failed = [...members, ...producers].find((result) => result.status === 'rejected')
    if (failed !== undefined) throw failed.reason
  }

  /** Calls `close` at the end of an `await using` block. */
  [Symbol.asyncDispose](): Promise<void> {
    return this.close()
  }
}

/**
 * Connects to a cluster. One bootstrap address is enough; if there are several, the first that responds is used. An address is `host`,
 * `host:port` (the default port is 9092), `tidemark://host`, or a local port.
 *
 * Rejects with `UNAVAILABLE` if no node responds within `connectTimeout` (10 s). Rejects immediately if the credentials are invalid
 * (`UNAUTHENTICATED`), if no node's certificate can be verified, or if a node is too old for this library (`UPGRADE_REQUIRED`).
 */
export async function connect(bootstrap: string | number | readonly string[], options: ConnectOptions = {}): Promise<Tidemark> {
  checkKnown(options, KNOWN_OPTIONS, 'a connection')
  if (options.tracing !== undefined && typeof options.tracing !== 'boolean')
    throw new TidemarkError('USAGE', `tracing is ${JSON.stringify(options.tracing)}, expected true or false`)
  if (typeof (options.rack ?? '') !== 'string') throw argumentError('rack', options.rack, 'a string')
  const addresses = parseBootstrap(bootstrap)
  const { createGrpcTransport } = await import('./transport/grpc-transport.ts')
  const runtime = { clock: nodeClock, timers: nodeTimers, random: nodeRandom }
  const transport = createGrpcTransport(nodeClock, {
    timers: nodeTimers,
    clientId: options.clientId,
    proxy: options.proxy ?? environmentVariable('grpc_proxy') !== undefined,
    bootstrap: addresses,
    tls: options.tls,
  })
  const { auth } = options
  const authenticated =
    auth === undefined ? transport : (await import('./auth/authenticated-transport.ts')).withAuthentication(transport, auth, runtime)
  const tracing = new Tracing(options.tracing ?? true, options.clientId ?? '', addresses[0])
  const client = new ClusterClient({
    runtime,
    transport: detachedTransport(authenticated, tracing),
    tracing,
    emitWarning,
    bootstrap: addresses,
    requestTimeoutMs: parseDuration(options.requestTimeout ?? '30s', 'requestTimeout'),
    rack: options.rack,
    clientId: options.clientId,
  })
  const timeoutMs = parseDuration(options.connectTimeout ?? '10s', 'connectTimeout')
  try {
    // Split the timeout so that every address is tried, even if the first ones hang.
    const attemptTimeoutMs = Math.max(1, Math.floor(timeoutMs / (addresses.length + 1)))
    const control = { timeoutMs, attemptTimeoutMs, backoffMaxMs: CONNECT_BACKOFF_MAX_MS, signal: options.signal }
    checkNodeVersions(await client.describeCluster(control))
  } catch (caught) {
    client.close()
    const error = TidemarkError.from(caught)
    if (error.code !== 'UNAVAILABLE' && error.code !== 'REQUEST_TIMED_OUT') throw error
    if (isTokenCallbackFailure(error)) throw error
    const reason = unreachableReason(error.message) ?? `timed out after ${timeoutMs} ms`
    throw new TidemarkError('UNAVAILABLE', `cannot connect to ${addresses.join(', ')}: ${reason}`, { cause: error })
  }
  return new Tidemark(client)
}

/** Older nodes ignore the request fields that they do not know, so calls would have wrong results. Nodes of 0.1.0 report no level. */
function checkNodeVersions({ featureLevel = 1, nodes }: DescribeClusterResponse): void {
  if (featureLevel >= FEATURE_LEVEL_MIN) return
  const older = nodes.find((node) => node.alive && (node.featureLevel ?? 1) < FEATURE_LEVEL_MIN)
  if (older === undefined) return
  throw new TidemarkError(
    'UPGRADE_REQUIRED',
    `node ${older.nodeId} runs version ${older.version}, but this client needs ${OLDEST_RELEASE} or later; upgrade the nodes first`,
  )
}
