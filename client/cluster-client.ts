/** The core shared by producers, consumers and the admin API: calls with retries and node failover, and the topic metadata cache. */
import { fromErrorDetail } from '../protocol/grpc/error-wire.ts'
import { type ErrorCode, TidemarkError } from '../protocol/errors.ts'
import type { DescribeTopicsResponse } from '../protocol/gen/tidemark/v1/cluster.ts'
import type { TopicPartition } from '../protocol/naming/ids.ts'
import { formatAddress } from '../protocol/naming/addresses.ts'
import { ChangeQueue } from './admin/change-queue.ts'
import { KnownNodes } from './known-nodes.ts'
import { LeaderWatch, type WatchedRequests, type Witness } from './leader-watch.ts'
import { type RetryRuntime, untilAborted, withRetries } from '../protocol/retry.ts'
import { type TopicInfo, TopicMetadata, metadataRequest } from './topic-metadata.ts'
import { Tracing } from './tracing/tracing.ts'
import type { Connection, Transport, UnaryCalls } from './transport/transport.ts'
import { linkAbort } from '../runtime/abort.ts'
import { TimeSlice } from './time-slice.ts'
import { Warnings } from './warnings.ts'

export type { PartitionLeader, TopicInfo } from './topic-metadata.ts'

/** A partition that a pending request is for. */
export interface RequestTarget extends TopicPartition {
  /** The request was deliberately sent to a follower. */
  readonly isFollowerRead?: boolean
}

export interface CallControl {
  readonly signal?: AbortSignal | undefined
  /** The timeout of the whole call, including retries. Default: the client's request timeout. */
  readonly timeoutMs?: number
  /** The timeout of one attempt, after which the next node is tried. It doubles each time that a node times out. */
  readonly attemptTimeoutMs?: number
  /**
   * Marks a quick call that is safe to repeat, and on which other requests wait. Its attempts have a short timeout, and are abandoned when the
   * client switches to another node.
   */
  readonly isLookup?: boolean
  /** Marks a call that is safe to repeat and may take long. An attempt is abandoned when its node stops responding to other requests too. */
  readonly isRepeatable?: boolean
  /** The maximum backoff, unless the node requests a longer one. Default: `BACKOFF_MAX_MS`. */
  readonly backoffMaxMs?: number
  /** See `CallOptions.isChange`. */
  readonly isChange?: boolean
  /** Called before each attempt. */
  readonly onAttempt?: () => void
  /** Called after each failed attempt. */
  readonly onFailure?: (error: TidemarkError) => void
  /** Called after each retriable error. Return false to stop retrying before the timeout. */
  readonly shouldRetry?: (error: TidemarkError) => boolean
  /** The node for the first attempt, if its address is known. Default: the preferred node. */
  readonly nodeId?: number | undefined
}

/** The default timeout of one attempt, after which the next node is tried. */
const ATTEMPT_TIMEOUT_MS = 10_000
/**
 * The timeout of one attempt of a lookup. It is short because nodes serve lookups from memory, or within a second if they have to query the
 * controller.
 */
const LOOKUP_ATTEMPT_TIMEOUT_MS = 1500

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
  /** The client id from the `connect` options. Empty if the application did not set one. */
  readonly clientId: string
  readonly rack: string | undefined
  readonly tracing: Tracing
  readonly warnings: Warnings
  readonly slice: TimeSlice
  readonly watch: LeaderWatch
  /** Called when a transaction fails before it starts to commit, so that no enlistment is notified. */
  readonly earlyFailureListeners: Set<(acknowledged: readonly object[]) => void> = new Set()
  readonly #nodes: KnownNodes
  readonly #metadata: TopicMetadata
  #metadataVersion = 0
  #isRefreshingNodes = false
  readonly #closed = new AbortController()

  constructor(parts: {
    readonly runtime: RetryRuntime
    readonly transport: Transport
    readonly bootstrap: readonly string[]
    readonly requestTimeoutMs: number
    readonly clientId?: string | undefined
    readonly rack?: string | undefined
    readonly tracing?: Tracing
    /** Default: warnings are discarded. */
    readonly emitWarning?: (message: string, code: string) => void
  }) {
    this.runtime = parts.runtime
    this.transport = parts.transport
    this.requestTimeoutMs = parts.requestTimeoutMs
    this.changes = new ChangeQueue(parts.runtime.clock, parts.requestTimeoutMs)
    this.clientId = parts.clientId ?? ''
    this.rack = parts.rack || undefined
    this.tracing = parts.tracing ?? new Tracing(false, this.clientId)
    this.warnings = new Warnings(parts.runtime.clock, parts.emitWarning)
    this.slice = new TimeSlice(parts.runtime)
    this.#nodes = new KnownNodes(parts.bootstrap)
    this.watch = new LeaderWatch(parts.runtime, parts.transport, this.#nodes)
    this.#metadata = new TopicMetadata(
      this.runtime.clock,
      (...request) => this.#describe(...request),
      () => this.#listTopics(),
    )
  }

  /** Aborted when the client closes. */
  get closed(): AbortSignal {
    return this.#closed.signal
  }

  /** The highest metadata version in any response so far, or 0 before the first response. */
  get metadataVersion(): number {
    return this.#metadataVersion
  }

  connection(address: string): Connection {
    return this.transport.connection(address)
  }

  /**
   * Sends a request to any node, and retries on other nodes until the deadline. Follows the controller hint in a `NOT_CONTROLLER` error.
   * `check` can throw to treat a response as a failed attempt.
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
    const attemptTimeoutMs = control.attemptTimeoutMs ?? (control.isLookup === true ? LOOKUP_ATTEMPT_TIMEOUT_MS : ATTEMPT_TIMEOUT_MS)
    const { signal, release } = linkAbort(control.signal, this.closed)
    let nextAddress = control.nodeId === undefined ? undefined : this.#nodes.shortcutTo(control.nodeId, clock.monotonic())
    /** The attempt timeout for each node that has timed out. It doubles after every timeout, so that a slow node can eventually respond. */
    const extendedTimeoutsMs = new Map<string, number>()
    try {
      const attempt = async (): Promise<UnaryCalls[Name][1]> => {
        const address = nextAddress ?? this.#nodes.preferred
        nextAddress = undefined
        const timeoutMs = Math.max(1, Math.min(extendedTimeoutsMs.get(address) ?? attemptTimeoutMs, deadlineMs - clock.monotonic()))
        control.onAttempt?.()
        try {
          const send = (own: AbortSignal): Promise<UnaryCalls[Name][1]> =>
            untilAborted(this.connection(address).call(name, request, { timeoutMs, signal: own, isChange: control.isChange }), own)
          const hasMoved = this.#abandonmentOf(address, control)
          const response = await (hasMoved === undefined ? send(signal) : this.watch.during({ address, hasMoved }, signal, send))
          check(response)
          return response
        } catch (caught) {
          const error = TidemarkError.from(caught)
          control.onFailure?.(error)
          if (NODE_FAILURES.has(error.code)) this.#nodes.failed(address)
          if (error.code === 'REQUEST_TIMED_OUT') extendedTimeoutsMs.set(address, 2 * timeoutMs)
          if (error.code === 'NOT_CONTROLLER' && error.leader !== undefined && error.leader.host !== '')
            nextAddress = formatAddress(error.leader.host, error.leader.port)
          throw error
        }
      }
      return await withRetries(this.runtime, deadlineMs, signal, attempt, control)
    } catch (error) {
      this.#checkOpen()
      throw error
    } finally {
      release()
    }
  }

  /** Fetches the list of nodes and updates the known addresses. */
  async describeCluster(control: CallControl = {}): Promise<UnaryCalls['describeCluster'][1]> {
    const failures: TidemarkError[] = []
    const onFailure = (error: TidemarkError): void => {
      failures.push(error)
      control.onFailure?.(error)
    }
    const response = await this.call('describeCluster', {}, { ...control, onFailure }).catch((caught: unknown) => {
      // The last attempt may start just before the deadline. Its timeout must not hide why all earlier attempts failed.
      const earlier = failures.slice(0, -1)
      const isCutShort = TidemarkError.from(caught).code === 'REQUEST_TIMED_OUT' && earlier.every(({ code }) => code === 'UNAVAILABLE')
      throw (isCutShort ? earlier.at(-1) : undefined) ?? caught
    })
    this.#nodes.learnAll(response.nodes)
    this.#metadataVersion = Math.max(this.#metadataVersion, response.metadataVersion)
    return response
  }

  /** The last known address of a node. If there is none, refreshes the addresses in the background. */
  addressOf(nodeId: number): string | undefined {
    const address = this.#nodes.addressOf(nodeId)
    if (address === undefined) this.refreshNodes()
    return address
  }

  /** Refreshes the addresses of the nodes in the background. Topic metadata includes only those of leaders. */
  refreshNodes(): void {
    if (this.#isRefreshingNodes) return
    this.#isRefreshingNodes = true
    const done = (): void => {
      this.#isRefreshingNodes = false
    }
    this.describeCluster().then(done, done)
  }

  /** Returns the cached metadata of a topic, or fetches it. Throws `UNKNOWN_TOPIC`. */
  topic(name: string, control: CallControl = {}): Promise<TopicInfo> | TopicInfo {
    return this.knownTopic(name) ?? untilAborted(this.refresh(name), control.signal)
  }

  /** The cached metadata of a topic. Undefined if there is none or its leaders are stale. */
  knownTopic(name: string): TopicInfo | undefined {
    return this.#metadata.known(name)
  }

  /** The cached metadata of a topic, even if its leaders are stale. Sufficient for choosing a partition. */
  lastKnownTopic(name: string): TopicInfo | undefined {
    return this.#metadata.lastKnown(name)
  }

  /**
   * Returns topic metadata from a request that was sent at or after the monotonic time `sinceMs`. Fetches it if the cached metadata is
   * older.
   */
  topicSince(name: string, sinceMs: number): Promise<TopicInfo> | TopicInfo {
    return this.#metadata.since(name, sinceMs)
  }

  /**
   * Fetches the metadata of a topic. Concurrent calls share a request. `allowAutoCreate` lets the cluster auto-create a missing topic;
   * callers pass it when they first use a topic.
   */
  refresh(name: string, allowAutoCreate = false): Promise<TopicInfo> {
    return this.#metadata.refresh(name, allowAutoCreate)
  }

  /** Marks the leaders of the topic as stale, so that they are fetched before the next request. */
  invalidateLeaders(name: string): void {
    this.#metadata.invalidateLeaders(name)
  }

  /** Updates the cache with a partition count from a response. Ignored if the cached topic has a different id than `topicId`. */
  updatePartitionCount(name: string, partitionCount: number, topicId?: Buffer): void {
    this.#metadata.updatePartitionCount(name, partitionCount, topicId)
  }

  /** Updates a partition's leader from the hint in an error. Without a hint, marks the topic's leaders as stale. */
  updateLeader(topic: string, partition: number, error: TidemarkError): void {
    this.#metadata.updateLeader(topic, partition, error)
  }

  /** Whether the node at `address` has stopped serving one of the partitions. Calls `targets` again after the lookup, which takes time. */
  async hasMoved(witness: Witness, address: string, targets: () => readonly RequestTarget[]): Promise<boolean> {
    const topics = new Set(targets().map(({ topic }) => topic))
    await this.#metadata.update(topics, witness.metadataVersion, (request) => witness.call('describeTopics', request))
    return targets().some(({ topic, partition, isFollowerRead }) => {
      const leader = this.lastKnownTopic(topic)?.partitions[partition]
      if (leader?.address === undefined || leader.address === address) return false
      return isFollowerRead !== true || leader.isr?.every((nodeId) => this.#nodes.addressOf(nodeId) !== address) === true
    })
  }

  /** Makes one attempt of a call to the leader of `targets`. Rejects with `UNAVAILABLE` if that node is unresponsive and gets replaced. */
  callAt<Result>(
    address: string,
    targets: readonly TopicPartition[],
    parent: AbortSignal | undefined,
    send: (connection: Connection, signal: AbortSignal) => Promise<Result>,
  ): Promise<Result> {
    const hasMoved = (witness: Witness): Promise<boolean> => this.hasMoved(witness, address, () => targets)
    return this.watch.during({ address, hasMoved }, parent, (signal) => untilAborted(send(this.connection(address), signal), signal))
  }

  /**
   * Records whether a response had a newer metadata version. This is used to switch away from a node whose metadata never advances, because
   * that node may be cut off from the cluster.
   */
  recordMetadataProgress(hasNewMetadata: boolean): void {
    this.#nodes.onResponse(hasNewMetadata, this.runtime.clock.monotonic())
  }

  close(): void {
    this.#closed.abort(new TidemarkError('CLOSED'))
    this.watch.close()
    this.transport.close()
    this.warnings.flush()
  }

  /** The condition under which an attempt of `call` is abandoned before its timeout. */
  #abandonmentOf(address: string, { isLookup, isRepeatable }: CallControl): WatchedRequests['hasMoved'] | undefined {
    if (isLookup === true && address === this.#nodes.preferred) return () => address !== this.#nodes.preferred
    return isRepeatable === true ? this.watch.whenSilent(address, this.#metadataVersion) : undefined
  }

  async #describe(names: readonly string[], create: readonly string[]): Promise<DescribeTopicsResponse> {
    const asOfVersion = this.#metadataVersion
    const response = await this.call(
      'describeTopics',
      { ...metadataRequest(names, create), asOfVersion },
      { isLookup: true },
      (candidate) => this.#checkFreshness(candidate),
    )
    this.#nodes.learn(response.nodes)
    this.recordMetadataProgress(response.metadataVersion > this.#metadataVersion)
    this.#metadataVersion = Math.max(this.#metadataVersion, response.metadataVersion)
    // A node refuses to auto-create a topic that was deleted after `asOfVersion`, in case the request was delayed and predates the
    // deletion. This request was not delayed, so repeat it with the newer version.
    const isMissing = response.topics.some(({ name, error }) => error?.code === 'UNKNOWN_TOPIC' && create.includes(name))
    return isMissing && asOfVersion < this.#metadataVersion ? this.#describe(names, create) : response
  }

  async #listTopics(): Promise<ReadonlySet<string>> {
    const { topics } = await this.call('describeTopics', metadataRequest(), {}, ({ metadataVersion }) => {
      if (metadataVersion < this.#metadataVersion) throw new TidemarkError('UNAVAILABLE', 'the node has older metadata than another node')
    })
    return new Set(topics.map(({ name }) => name))
  }

  /**
   * Throws a retriable error if the response reports a previously seen topic as unknown and its metadata version is older than the
   * client's.
   */
  #checkFreshness({ metadataVersion, topics }: DescribeTopicsResponse): void {
    if (metadataVersion >= this.#metadataVersion) return
    const missing = topics.find(({ name, error }) => error?.code === 'UNKNOWN_TOPIC' && this.#metadata.lastKnown(name) !== undefined)
    if (missing?.error === undefined) return
    throw fromErrorDetail({ ...missing.error, retriable: true }, 'failed')
  }

  #checkOpen(): void {
    if (this.#closed.signal.aborted) throw new TidemarkError('CLOSED', 'the client is closed')
  }
}
