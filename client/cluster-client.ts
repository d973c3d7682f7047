/** What producers, consumers and administration share: calls to whichever node answers, and the metadata of the topics in use. */
import { fromErrorDetail } from '../protocol/error-wire.ts'
import { type ErrorCode, TidemarkError } from '../protocol/errors.ts'
import type { DescribeTopicsResponse } from '../protocol/gen/tidemark/v1/cluster.ts'
import { formatAddress } from '../protocol/addresses.ts'
import { ChangeQueue } from './admin/changes.ts'
import { KnownNodes } from './known-nodes.ts'
import { backoffMs, pause, type RetryRuntime, untilAborted, withRetries } from '../protocol/retry.ts'
import { type TopicInfo, TopicMetadata, topicsNow } from './topic-metadata.ts'
import type { Connection, Transport, UnaryCalls } from './transport/transport.ts'
import { linkAbort } from '../runtime/abort.ts'

export type { PartitionLeader, TopicInfo } from './topic-metadata.ts'

export interface CallControl {
  readonly signal?: AbortSignal | undefined
  /** Default: the client's request timeout. */
  readonly timeoutMs?: number
  /** How long one attempt may take before the next node is asked. A node that took too long gets twice the time when it is asked again. */
  readonly attemptTimeoutMs?: number
  /** The longest pause between two attempts, unless a node asks for more. Default: `BACKOFF_MAX_MS`. */
  readonly backoffMaxMs?: number
  /** Called before each attempt. */
  readonly onAttempt?: () => void
}

/** How long one attempt may take before another node is asked. */
const ATTEMPT_TIMEOUT_MS = 10_000
/** Every node answers requests for metadata at once from memory, or within a second when it has to ask the controller. */
const METADATA_ATTEMPT_TIMEOUT_MS = 1500

/** Errors after which another node may succeed. */
const NODE_FAILURES: ReadonlySet<ErrorCode> = new Set([
  'UNAVAILABLE',
  'REQUEST_TIMED_OUT',
  'SHUTTING_DOWN',
  'NOT_CONTROLLER',
  'UNKNOWN_TOPIC',
])

export class ClusterClient {
  readonly runtime: RetryRuntime
  readonly transport: Transport
  readonly requestTimeoutMs: number
  readonly changes: ChangeQueue
  /** The name of the application. Empty: it gave none. */
  readonly clientId: string
  readonly #nodes: KnownNodes
  readonly #metadata: TopicMetadata
  /** See `metadataVersion`. */
  #metadataVersion = 0
  readonly #closed = new AbortController()

  constructor(parts: {
    readonly runtime: RetryRuntime
    readonly transport: Transport
    readonly bootstrap: readonly string[]
    readonly requestTimeoutMs: number
    readonly clientId?: string | undefined
  }) {
    this.runtime = parts.runtime
    this.transport = parts.transport
    this.requestTimeoutMs = parts.requestTimeoutMs
    this.changes = new ChangeQueue(parts.runtime.clock, parts.requestTimeoutMs)
    this.clientId = parts.clientId ?? ''
    this.#nodes = new KnownNodes(parts.bootstrap)
    this.#metadata = new TopicMetadata(
      this.runtime.clock,
      (names, create) => this.#describe(names, create),
      () => this.#listTopics(),
    )
  }

  /** Aborted when the client closes. */
  get closed(): AbortSignal {
    return this.#closed.signal
  }

  /** The newest version of the metadata that a node has answered with. 0: none has answered yet. */
  get metadataVersion(): number {
    return this.#metadataVersion
  }

  /** The connection to a node. */
  connection(address: string): Connection {
    return this.transport.connection(address)
  }

  /**
   * Calls one node after the other until one answers or time is up. If a node names the controller, that is called next. `check` may throw,
   * which makes an answer a failed attempt.
   */
  async call<Name extends keyof UnaryCalls>(
    name: Name,
    request: UnaryCalls[Name][0],
    control: CallControl = {},
    check: (response: UnaryCalls[Name][1]) => void = () => {},
  ): Promise<UnaryCalls[Name][1]> {
    this.#checkOpen()
    const { clock } = this.runtime
    const deadlineMs = clock.monotonic() + (control.timeoutMs ?? this.requestTimeoutMs)
    const longestMs = control.attemptTimeoutMs ?? ATTEMPT_TIMEOUT_MS
    const { signal, release } = linkAbort(control.signal, this.closed)
    let named: string | undefined
    /** More time for nodes that took too long before: a busy node would otherwise never answer. */
    const patienceMs = new Map<string, number>()
    try {
      const attempt = async (): Promise<UnaryCalls[Name][1]> => {
        const address = named ?? this.#nodes.preferred
        named = undefined
        const timeoutMs = Math.max(1, Math.min(patienceMs.get(address) ?? longestMs, deadlineMs - clock.monotonic()))
        control.onAttempt?.()
        try {
          const response = await untilAborted(this.connection(address).call(name, request, { timeoutMs, signal }), signal)
          check(response)
          return response
        } catch (caught) {
          const error = TidemarkError.from(caught)
          if (NODE_FAILURES.has(error.code)) this.#nodes.failed(address)
          if (error.code === 'REQUEST_TIMED_OUT') patienceMs.set(address, 2 * timeoutMs)
          if (error.code === 'NOT_CONTROLLER' && error.leader !== undefined && error.leader.host !== '')
            named = formatAddress(error.leader.host, error.leader.port)
          throw error
        }
      }
      return await withRetries(this.runtime, deadlineMs, signal, attempt, { backoffMaxMs: control.backoffMaxMs })
    } catch (error) {
      this.#checkOpen()
      throw error
    } finally {
      release()
    }
  }

  /** Asks which nodes there are. */
  async describeCluster(control: CallControl = {}): Promise<UnaryCalls['describeCluster'][1]> {
    const response = await this.call('describeCluster', {}, control)
    this.#nodes.learnAll(response.nodes)
    this.#metadataVersion = Math.max(this.#metadataVersion, response.metadataVersion)
    return response
  }

  /** The metadata of a topic, from memory or from a node. Throws `UNKNOWN_TOPIC`. */
  topic(name: string, control: CallControl = {}): Promise<TopicInfo> | TopicInfo {
    return this.knownTopic(name) ?? untilAborted(this.refresh(name), control.signal)
  }

  /** The metadata of a topic from memory. Undefined also while its leaders are in doubt. */
  knownTopic(name: string): TopicInfo | undefined {
    return this.#metadata.known(name)
  }

  /** The metadata of a topic from memory, even if its leaders may have moved. That is enough to choose a partition. */
  lastKnownTopic(name: string): TopicInfo | undefined {
    return this.#metadata.lastKnown(name)
  }

  /** The metadata of a topic, from memory if it was asked for at `sinceMs` (monotonic) or later. */
  topicSince(name: string, sinceMs: number): Promise<TopicInfo> | TopicInfo {
    return this.#metadata.since(name, sinceMs)
  }

  /**
   * Asks a node for the metadata of a topic. Simultaneous requests for the same topic are joined. `begins`: a first use, for which nodes
   * may create the topic.
   */
  refresh(name: string, begins = false): Promise<TopicInfo> {
    return this.#metadata.refresh(name, begins)
  }

  /** Puts the leaders of the topic in doubt: they are asked for again before the next request. */
  forget(name: string): void {
    this.#metadata.forget(name)
  }

  /**
   * A node told how many partitions the topic has, perhaps more than were known. Ignored if the topic now has another id than `topicId`.
   */
  learnGrowth(name: string, partitionCount: number, topicId?: Buffer): void {
    this.#metadata.learnGrowth(name, partitionCount, topicId)
  }

  /** Learns the new leader of a partition from an error. If the error names none, the leaders are in doubt. */
  learnLeader(topic: string, partition: number, error: TidemarkError): void {
    this.#metadata.learnLeader(topic, partition, error)
  }

  /** Notes whether the node that was asked had news. A node that never has any may be cut off from the others. */
  toldNews(isNews: boolean): void {
    this.#nodes.answered(isNews, this.runtime.clock.monotonic())
  }

  /** Waits as long as before retry number `attempt`. Rejects when the client closes. */
  backoff(attempt: number, retryAfterMs?: number): Promise<void> {
    return pause(backoffMs(attempt, this.runtime.random, retryAfterMs), this.runtime.timers, this.#closed.signal)
  }

  close(): void {
    this.#closed.abort(new TidemarkError('CLOSED'))
    this.transport.close()
  }

  async #describe(names: readonly string[], create: readonly string[]): Promise<DescribeTopicsResponse> {
    const asOfVersion = this.#metadataVersion
    const response = await this.call(
      'describeTopics',
      { ...topicsNow(names, create), asOfVersion },
      { attemptTimeoutMs: METADATA_ATTEMPT_TIMEOUT_MS },
      (answer) => this.#checkAge(answer),
    )
    this.#nodes.learn(response.nodes)
    this.toldNews(response.metadataVersion > this.#metadataVersion)
    this.#metadataVersion = Math.max(this.#metadataVersion, response.metadataVersion)
    // Nodes do not create a topic that was deleted after `asOfVersion`, because the request may be an old one. This one is not: it is
    // repeated, knowing of the deletion.
    const isMissing = response.topics.some(({ name, error }) => error?.code === 'UNKNOWN_TOPIC' && create.includes(name))
    return isMissing && asOfVersion < this.#metadataVersion ? this.#describe(names, create) : response
  }

  async #listTopics(): Promise<ReadonlySet<string>> {
    const { topics } = await this.call('describeTopics', topicsNow(), {}, ({ metadataVersion }) => {
      if (metadataVersion < this.#metadataVersion) throw new TidemarkError('UNAVAILABLE', 'the node has older metadata than another node')
    })
    return new Set(topics.map(({ name }) => name))
  }

  /** A node with older metadata than another is not believed when it says that a topic does not exist. */
  #checkAge({ metadataVersion, topics }: DescribeTopicsResponse): void {
    if (metadataVersion >= this.#metadataVersion) return
    const missing = topics.find(({ name, error }) => error?.code === 'UNKNOWN_TOPIC' && this.#metadata.lastKnown(name) !== undefined)
    if (missing?.error === undefined) return
    throw fromErrorDetail({ ...missing.error, retriable: true }, 'failed')
  }

  #checkOpen(): void {
    if (this.#closed.signal.aborted) throw new TidemarkError('CLOSED', 'the client is closed')
  }
}
