/**
 * The leader's side of replication: serves follower fetches.
 *
 * A fetch is a long poll. It completes immediately if there are records to send, an error, or a log divergence. Otherwise it is parked
 * until records are written. A request with `maxBytes` 0 only reports progress. Throttled records are treated as unavailable until the
 * throttle releases them. If the follower has consumers, a new high watermark also completes the fetch.
 *
 * A fetch reads only the pending partitions of its session (`../replication/leader-session.ts`).
 */
import { totalBytes } from '../../../protocol/bytes/buffers.ts'
import { Loan } from '../../../protocol/bytes/message-pool.ts'
import { TidemarkError } from '../../../protocol/errors.ts'
import type { Timer } from '../../../runtime/runtime.ts'
import type { RequestContext } from '../../access/request-context.ts'
import type { Partition } from '../partition.ts'
import type { FollowerRequest, LeaderSession, SessionFetch, SessionPartition, SessionSource } from '../replication/leader-session.ts'
import type { LeaderSessions } from '../replication/leader-sessions.ts'
import { ThrottledResponse } from '../replication/throttled-response.ts'
import type { PartitionServices } from '../services.ts'

/** Maximum bytes of records per response. */
const RESPONSE_BYTES_MAX = 8 * 1024 * 1024
const WAIT_MAX_MS = 10_000
const NO_BATCHES: readonly Buffer[] = []

export interface ReplicaFetchResult {
  readonly topicId: string
  readonly partition: number
  readonly error: TidemarkError | undefined
  readonly highWatermark: number
  readonly logStartOffset: number
  /**
   * Set if the follower's log has diverged from the leader's: the leader's largest epoch that is not above the follower's last epoch, and
   * the end offset of that epoch. Undefined if the follower's log is a prefix of the leader's.
   */
  readonly diverging: { readonly epoch: number; readonly endOffset: number } | undefined
  readonly batches: readonly Buffer[]
  /** Below this offset compaction may have removed records. */
  readonly sparseBelow: number
  /** See `LogCompactor.expiredBelow`. Set only if the batches may lack tombstones. */
  readonly expiredBelow?: number | undefined
  /** Every replica has fsynced all records below this offset. */
  readonly replicatedBelow: number
  /**
   * The last time that records with old timestamps, such as imported history, were appended to the segment that holds these batches.
   * Retention of the segment is measured from that time.
   */
  readonly lateAppendMs?: number | undefined
  /** The producer state as of `logStartOffset`, for a follower that may have to restart its log there. */
  readonly producers?: Buffer | undefined
}

export interface ReplicaFetchResponse {
  /** Set if the whole request is rejected. */
  readonly error: TidemarkError | undefined
  /** The results by partition. Partitions with nothing new are omitted. */
  readonly partitions: readonly ReplicaFetchResult[]
  /** True if the follower's next fetch may be incremental. */
  readonly hasSession: boolean
  /** Holds the memory of the batches. The caller may end it once the response has been written. */
  readonly loan?: Loan
}

/** The node services that replica fetches depend on. */
export type ReplicaSource = SessionSource & Pick<PartitionServices, 'checkServing'>

/**
 * Serves a follower's request. `context` identifies the stream, which owns the fetch session. Calls `done` with the response once, possibly
 * synchronously, and never after `cancel`. A progress report within a session has no response. Returns undefined if the request has already
 * been handled.
 */
export function replicaFetch(
  context: RequestContext,
  broker: ReplicaSource,
  sessions: LeaderSessions,
  request: FollowerRequest,
  done: (response: ReplicaFetchResponse) => void,
): { cancel(): void } | undefined {
  const isOneWay = request.maxBytes === 0 && request.sessionEpoch > 1
  let session: LeaderSession
  try {
    checkFollower(broker, request)
    session = sessions.accept(context, request)
  } catch (caught) {
    const error = TidemarkError.from(caught)
    if (request.sessionEpoch > 0) sessions.close(context, error)
    if (!isOneWay) done({ error, partitions: [], hasSession: false })
    return undefined
  }
  if (isOneWay) return undefined
  const fetch = new ReplicaFetch(broker, session, request, done)
  fetch.start()
  return fetch.isDone ? undefined : fetch
}

function checkFollower(broker: ReplicaSource, { clusterId, nodeId, nodeEpoch }: FollowerRequest): void {
  const { image } = broker.view
  broker.checkServing()
  if (clusterId !== image.clusterId)
    throw new TidemarkError(
      'INCONSISTENT_CLUSTER_ID',
      `node ${nodeId} belongs to cluster ${clusterId}, but this node belongs to cluster ${image.clusterId}`,
    )
  // Reject an older node epoch: the fetch was sent before the follower restarted, or by a node that has left the cluster. Accept a newer
  // one, because this node's metadata may be behind.
  const known = image.nodes.get(nodeId)?.nodeEpoch ?? 0
  if (nodeEpoch < known)
    throw new TidemarkError(
      'FENCED_NODE_EPOCH',
      `the fetch has node epoch ${nodeEpoch}, but the current epoch of node ${nodeId} is ${known}`,
    )
}

/** The results of one pass over the pending partitions. */
type Results = Map<SessionPartition, ReplicaFetchResult>

class ReplicaFetch implements SessionFetch {
  readonly #broker: ReplicaSource
  readonly #session: LeaderSession
  readonly #done: (response: ReplicaFetchResponse) => void
  readonly #maxBytes: number
  readonly #waitMs: number
  readonly #loan = new Loan()
  #timer: Timer | undefined
  #throttleTimer: Timer | undefined
  /** True while the logs are being read, or a read is scheduled. */
  #isReading = false
  /** True if a partition has changed since the last read started. */
  #isStale = false
  #isDue: boolean
  #isDone = false

  constructor(broker: ReplicaSource, session: LeaderSession, request: FollowerRequest, done: (response: ReplicaFetchResponse) => void) {
    this.#broker = broker
    this.#session = session
    this.#done = done
    this.#maxBytes = Math.min(request.maxBytes, RESPONSE_BYTES_MAX)
    this.#waitMs = Math.min(request.maxWaitMs, WAIT_MAX_MS, session.waitMaxMs)
    this.#isDue = this.#maxBytes === 0 || this.#waitMs === 0
  }

  get isDone(): boolean {
    return this.#isDone
  }

  start(): void {
    this.#session.attach(this)
    void this.#tryComplete()
  }

  /** Schedules a read. All partitions that change in one turn of the event loop share one read and one response. */
  wake(): void {
    this.#isStale = true
    if (this.#isDone || this.#isReading) return
    this.#isReading = true
    this.#broker.runtime.timers.nextTurn(() => void this.#tryComplete())
  }

  fail(error: TidemarkError): void {
    this.cancel()
    this.#done({ error, partitions: [], hasSession: false })
  }

  cancel(): void {
    if (this.#isDone) return
    this.#isDone = true
    this.#timer?.cancel()
    this.#throttleTimer?.cancel()
    this.#session.detach(this)
  }

  /** Reads the pending partitions, and responds if there is anything to return or the wait has expired. Synchronous on cache hits. */
  async #tryComplete(): Promise<void> {
    if (this.#isDone) return
    this.#isReading = true
    this.#isStale = false
    const throttled = new ThrottledResponse(this.#broker.partitions.throttles.leader, this.#session.nodeId)
    const results: Results = new Map()
    let budgetBytes = this.#maxBytes
    let hasUpdates = false
    for (const entry of [...this.#session.pending]) {
      const read = this.#readOne(entry, budgetBytes, throttled)
      const result = read instanceof Promise ? await read : read
      if (this.#isDone) return
      if (result === undefined) continue
      results.set(entry, result)
      budgetBytes -= totalBytes(result.batches)
      hasUpdates ||= result.error !== undefined || result.diverging !== undefined || result.batches.length > 0
      hasUpdates ||= awaitsWatermark(entry, result)
    }
    this.#isReading = false
    if (hasUpdates || this.#isDue) this.#respond(results)
    else this.#park(throttled.waitMs)
  }

  /** Returns undefined if there is nothing to send for the partition, and a promise only if it has to be read from disk. */
  #readOne(
    entry: SessionPartition,
    budgetBytes: number,
    throttled: ThrottledResponse,
  ): ReplicaFetchResult | Promise<ReplicaFetchResult> | undefined {
    const { position, partition, refused, diverging } = entry
    if (partition === undefined || refused !== undefined) return failureOf(entry, refused)
    try {
      partition.checkLeadership(position.leaderEpoch)
      if (diverging !== undefined) return { ...resultOf(partition, NO_BATCHES, 0), diverging, producers: earlierProducers(partition) }
      const { log } = partition
      const { fetchOffset, suspect } = position
      log.checkOffset(fetchOffset)
      // Records are sent as soon as they are written, so that the followers fsync them in parallel with the leader.
      const hasRecords = fetchOffset < log.writtenOffset
      const wantedBytes = hasRecords ? Math.min(budgetBytes, position.maxBytes || budgetBytes) : 0
      const limit = wantedBytes > 0 ? throttled.limitFor(partition, position.throttledMaxBytes) : undefined
      const maxBytes = Math.min(wantedBytes, limit?.bytes ?? wantedBytes)
      if (maxBytes <= 0) {
        // A higher log start offset does not end the long poll by itself, but is repeated in every response until the follower adopts it.
        if (log.logStartOffset > position.logStartOffset || awaitsWatermark(entry, partition)) return resultOf(partition, NO_BATCHES, 0)
        if (!hasRecords) this.#session.pending.delete(entry)
        return undefined
      }
      const complete = (batches: readonly Buffer[]): ReplicaFetchResult => {
        // Leadership may have moved during the read, and the records may have been truncated.
        partition.checkLeadership(position.leaderEpoch)
        limit?.charge(totalBytes(batches))
        return resultOf(partition, batches, fetchOffset)
      }
      const cached = suspect ? undefined : log.readCached(fetchOffset, maxBytes, log.writtenOffset, this.#loan)
      if (cached !== undefined) return complete(cached)
      const read = log.read(fetchOffset, maxBytes, log.writtenOffset, suspect)
      return read.then(complete).catch((error: unknown) => failureOf(entry, error))
    } catch (error) {
      return failureOf(entry, error)
    }
  }

  #park(throttleWaitMs: number): void {
    const { timers } = this.#broker.runtime
    this.#timer ??= timers.after(this.#waitMs, () => {
      this.#isDue = true
      this.wake()
    })
    this.#throttleTimer?.cancel()
    this.#throttleTimer = throttleWaitMs < WAIT_MAX_MS ? timers.after(throttleWaitMs, () => this.wake()) : undefined
    if (this.#isStale) this.wake()
  }

  #respond(results: Results): void {
    const session = this.#session
    for (const [entry, partition] of session.outdated(this.#isDue))
      if (!results.has(entry)) results.set(entry, resultOf(partition, NO_BATCHES, 0))
    for (const [entry, result] of results) session.sent(entry, result)
    this.cancel()
    this.#done({ error: undefined, partitions: [...results.values()], hasSession: session.isRetained, loan: this.#loan })
  }
}

function awaitsWatermark({ position, sentHighWatermark }: SessionPartition, { highWatermark }: Pick<Partition, 'highWatermark'>): boolean {
  return position.hasConsumers === true && highWatermark !== sentHighWatermark
}

function resultOf(source: Partition, batches: readonly Buffer[], fetchOffset: number): ReplicaFetchResult {
  const { topicId, partition, highWatermark, replicatedBelow, log } = source
  const hasBatches = batches.length > 0
  return {
    topicId,
    partition,
    error: undefined,
    highWatermark,
    logStartOffset: log.logStartOffset,
    diverging: undefined,
    batches,
    sparseBelow: hasBatches ? log.compactor.sparseBelow : 0,
    expiredBelow: hasBatches && fetchOffset < log.compactor.expiredBelow ? log.compactor.expiredBelow : undefined,
    replicatedBelow,
    lateAppendMs: hasBatches ? log.lateAppendMsAt(fetchOffset) : undefined,
  }
}

function failureOf({ position, partition }: SessionPartition, caught: unknown): ReplicaFetchResult {
  const error = TidemarkError.from(caught)
  return {
    topicId: position.topicId,
    partition: position.partition,
    error,
    highWatermark: 0,
    logStartOffset: partition?.log.logStartOffset ?? 0,
    diverging: undefined,
    batches: NO_BATCHES,
    sparseBelow: 0,
    replicatedBelow: 0,
    lateAppendMs: undefined,
    producers: error.code === 'OFFSET_OUT_OF_RANGE' ? partition && earlierProducers(partition) : undefined,
  }
}

/**
 * The state that a new replica cannot rebuild: transactions that began in deleted records, and the producers of archived batches, because
 * local retention can be shorter than the time for which producers retry.
 */
function earlierProducers({ archiveState, log }: Partition): Buffer | undefined {
  const isNeeded = archiveState !== undefined || log.transactions?.openAt(log.logStartOffset) !== undefined
  return isNeeded ? log.producersBelow(log.logStartOffset) : undefined
}
