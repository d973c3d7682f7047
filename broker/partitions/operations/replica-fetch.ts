/**
 * The leader's side of replication: serves follower fetches and records the progress that they report.
 *
 * A fetch is a long poll. It completes immediately if there are records to send, an error, or a log divergence. Otherwise it is parked
 * until records are written. A request with `maxBytes` 0 only reports progress and completes immediately. Throttled records are treated as
 * unavailable until the throttle releases them.
 */
import { totalBytes } from '../../../protocol/buffers.ts'
import { TidemarkError } from '../../../protocol/errors.ts'
import type { Timer } from '../../../runtime/runtime.ts'
import type { RequestContext } from '../../access/request-context.ts'
import type { Partition } from '../partition.ts'
import { divergenceOf, matchingProgress, noteProgress } from '../replication/leader-rules.ts'
import { ThrottledResponse } from '../replication/throttled-response.ts'
import type { PartitionServices } from '../services.ts'

/** Maximum bytes of records per response. */
const RESPONSE_BYTES_MAX = 8 * 1024 * 1024
const WAIT_MAX_MS = 10_000
/** Maximum number of partitions per request. */
const PARTITIONS_MAX = 20_000

/** The follower's position and fetch limits for one partition. */
export interface ReplicaFetchPartition {
  readonly topicId: string
  readonly partition: number
  readonly leaderEpoch: number
  /** The follower's log end offset. */
  readonly fetchOffset: number
  /** The leader epoch of the follower's last record plus one, or 0 if its log is empty. */
  readonly lastFetchedEpochPlusOne: number
  /** The follower has fsynced all records below this offset. */
  readonly flushedOffset: number
  readonly logStartOffset: number
  /** Maximum bytes to return for this partition. If 0, only the limit of the whole response applies. */
  readonly maxBytes: number
  /** True if the previous fetch at this offset returned corrupt records. */
  readonly suspect: boolean
  /**
   * Set if the follower throttles replication of this partition. The byte limit applies to the total of all throttled partitions in the
   * response.
   */
  readonly throttledMaxBytes?: number | undefined
}

export interface ReplicaFetchRequest {
  readonly clusterId: string
  /** The follower's node id and node epoch. */
  readonly nodeId: number
  readonly nodeEpoch: number
  readonly maxWaitMs: number
  readonly maxBytes: number
  readonly partitions: readonly ReplicaFetchPartition[]
}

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
  /** Every replica has fsynced all records below this offset. */
  readonly replicatedBelow: number
  /**
   * The last time that records with old timestamps, such as imported history, were appended to the segment that holds these batches.
   * Retention of the segment is measured from that time.
   */
  readonly lateAppendMs?: number | undefined
}

export interface ReplicaFetchResponse {
  /** Set if the whole request is rejected. */
  readonly error: TidemarkError | undefined
  /** The results by partition. If the response is sent before `maxWaitMs` expires, partitions with nothing new are omitted. */
  readonly partitions: readonly ReplicaFetchResult[]
}

/** The node services that replica fetches depend on. */
export type ReplicaSource = Pick<PartitionServices, 'view' | 'partitions' | 'runtime' | 'checkServing' | 'damage'>

/** Serves a follower's fetch request. Calls `done` with the response once, possibly synchronously, and never after `cancel`. */
export function replicaFetch(
  _context: RequestContext,
  broker: ReplicaSource,
  request: ReplicaFetchRequest,
  done: (response: ReplicaFetchResponse) => void,
): { cancel(): void } {
  const operation = new ReplicaFetch(broker, request, done)
  operation.start()
  return operation
}

class ReplicaFetch {
  readonly #broker: ReplicaSource
  readonly #request: ReplicaFetchRequest
  readonly #done: (response: ReplicaFetchResponse) => void
  readonly #maxBytes: number
  readonly #wake = (): void => this.#tryComplete()
  /**
   * The partitions for which the follower's reported offsets were rejected. The response has the error for each of them, and no records.
   */
  readonly #refused = new Map<ReplicaFetchPartition, TidemarkError>()
  #parkedOn: Partition[] = []
  #timer: Timer | undefined
  #throttleTimer: Timer | undefined
  #isReading = false
  /** True if records were written while the logs were being read. */
  #isStale = false
  #isDue = false
  #isDone = false

  constructor(broker: ReplicaSource, request: ReplicaFetchRequest, done: (response: ReplicaFetchResponse) => void) {
    this.#broker = broker
    this.#request = request
    this.#done = done
    this.#maxBytes = Math.min(request.maxBytes, RESPONSE_BYTES_MAX)
  }

  start(): void {
    try {
      this.#check()
    } catch (error) {
      this.#respond({ error: TidemarkError.from(error), partitions: [] })
      return
    }
    for (const entry of this.#request.partitions) {
      const failure = this.#noteProgress(entry)
      if (failure !== undefined) this.#refused.set(entry, failure)
    }
    if (this.#maxBytes === 0 || this.#request.maxWaitMs === 0) this.#isDue = true
    this.#tryComplete()
    if (this.#isDone || this.#isReading) return
    this.#park()
  }

  cancel(): void {
    this.#isDone = true
    this.#unpark()
  }

  #check(): void {
    const { clusterId, nodeId, nodeEpoch, partitions } = this.#request
    const { image } = this.#broker.view
    this.#broker.checkServing()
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
    if (partitions.length > PARTITIONS_MAX)
      throw new TidemarkError('LIMIT_EXCEEDED', `${partitions.length} partitions in one fetch, at most ${PARTITIONS_MAX} are allowed`)
  }

  /** Records the follower's reported progress. Returns an error if the report is invalid. */
  #noteProgress(entry: ReplicaFetchPartition): TidemarkError | undefined {
    try {
      const partition = this.#partitionOf(entry)
      const { nodeId, nodeEpoch } = this.#request
      // Report a follower for missing records only if its node epoch matches this node's metadata. With a newer epoch the follower has
      // registered again, which tells the controller whether its disk was replaced, so the controller may already treat the replica as
      // incomplete.
      const isKnown = nodeEpoch === this.#broker.view.image.nodes.get(nodeId)?.nodeEpoch
      if (isKnown && partition.lacksCommitted(matchingProgress(partition, entry, this.#request)))
        this.#broker.damage()?.lacksRecords(partition, nodeId)
      noteProgress(partition, entry, this.#request)
      const lack = partition.lacksBeginning({ nodeId, logStartOffset: entry.logStartOffset })
      if (lack?.isCountedOn === false) return logStartTooHigh(partition, nodeId, entry.logStartOffset)
      // The follower's log starts too late, so report it to the controller, which removes it from the ISR and the eligible leader replicas.
      // In the next leader epoch the follower gets `OFFSET_OUT_OF_RANGE` above and resets its log.
      if (lack !== undefined && isKnown) this.#broker.damage()?.lacksRecords(partition, nodeId)
      return undefined
    } catch (error) {
      return TidemarkError.from(error)
    }
  }

  #partitionOf(entry: ReplicaFetchPartition): Partition {
    const partition = this.#broker.partitions.findById(entry.topicId, entry.partition)
    partition.checkLeadership(entry.leaderEpoch)
    return partition
  }

  /** Reads the logs, and responds if there is anything to return or the wait has expired. */
  #tryComplete(): void {
    this.#isStale = true
    if (this.#isDone || this.#isReading) return
    this.#isReading = true
    this.#isStale = false
    const throttled = new ThrottledResponse(this.#broker.partitions.throttles.leader, this.#request.nodeId)
    void this.#read(throttled).then((results) => {
      this.#isReading = false
      if (this.#isDone) return
      this.#wakeAfterThrottle(throttled.waitMs)
      const hasUpdates = results.some(
        ({ error, diverging, batches }) => error !== undefined || diverging !== undefined || batches.length > 0,
      )
      if (hasUpdates || this.#isDue) this.#respond({ error: undefined, partitions: this.#isDue ? results : this.#withChanges(results) })
      else if (this.#isStale) this.#tryComplete()
      else this.#park()
    })
  }

  #wakeAfterThrottle(waitMs: number): void {
    this.#throttleTimer?.cancel()
    this.#throttleTimer = waitMs < WAIT_MAX_MS ? this.#broker.runtime.timers.after(waitMs, this.#wake) : undefined
  }

  async #read(throttled: ThrottledResponse): Promise<ReplicaFetchResult[]> {
    const results: ReplicaFetchResult[] = []
    let budgetBytes = this.#maxBytes
    for (const entry of this.#request.partitions) {
      const result = await this.#readOne(entry, budgetBytes, throttled)
      for (const batch of result.batches) budgetBytes -= batch.length
      results.push(result)
    }
    return results
  }

  async #readOne(entry: ReplicaFetchPartition, budgetBytes: number, throttled: ThrottledResponse): Promise<ReplicaFetchResult> {
    const { topicId, partition: number } = entry
    const result = {
      topicId,
      partition: number,
      error: undefined,
      highWatermark: 0,
      logStartOffset: 0,
      diverging: undefined,
      batches: [],
      sparseBelow: 0,
      replicatedBelow: 0,
    }
    let logStartOffset = 0
    try {
      const partition = this.#partitionOf(entry)
      const { log } = partition
      logStartOffset = log.logStartOffset
      const refused = this.#refused.get(entry)
      if (refused !== undefined) throw refused
      const { highWatermark, replicatedBelow } = partition
      const known = { ...result, highWatermark, logStartOffset, replicatedBelow }
      const diverging = divergenceOf(partition, entry)
      if (diverging !== undefined) return { ...known, diverging }
      log.checkOffset(entry.fetchOffset)
      const wantedBytes = Math.min(budgetBytes, entry.maxBytes || budgetBytes)
      // Records are sent as soon as they are written, so that the followers fsync them in parallel with the leader.
      if (wantedBytes <= 0 || entry.fetchOffset >= log.writtenOffset) return known
      const limit = throttled.limitFor(partition, entry.throttledMaxBytes)
      const maxBytes = Math.min(wantedBytes, limit?.bytes ?? wantedBytes)
      if (maxBytes <= 0) return known
      const { fetchOffset, suspect } = entry
      const cached = suspect ? undefined : log.readCached(fetchOffset, maxBytes, log.writtenOffset)
      const batches = cached ?? (await log.read(fetchOffset, maxBytes, log.writtenOffset, suspect))
      // Leadership may have moved during the read, and the records may have been truncated.
      partition.checkLeadership(entry.leaderEpoch)
      limit?.charge(totalBytes(batches))
      return { ...known, batches, sparseBelow: log.compactor.sparseBelow, lateAppendMs: log.lateAppendMsAt(fetchOffset) }
    } catch (error) {
      return { ...result, logStartOffset, error: TidemarkError.from(error) }
    }
  }

  /**
   * Keeps only the results that have records, an error, a divergence or a higher log start offset. A higher log start offset does not end
   * the long poll by itself. It must be included here, because the long poll never times out while other partitions are busy.
   */
  #withChanges(results: readonly ReplicaFetchResult[]): ReplicaFetchResult[] {
    const requested = this.#request.partitions
    return results.filter((result, at) => hasUpdate(result) || result.logStartOffset > (requested[at]?.logStartOffset ?? 0))
  }

  #park(): void {
    if (this.#timer !== undefined) return
    const { timers } = this.#broker.runtime
    this.#timer = timers.after(Math.min(this.#request.maxWaitMs, WAIT_MAX_MS), () => {
      this.#isDue = true
      this.#tryComplete()
    })
    for (const entry of this.#request.partitions) {
      const partition = this.#broker.partitions.peekById(entry.topicId, entry.partition)
      if (partition === undefined) continue
      partition.parkedReplicas.add(this.#wake)
      this.#parkedOn.push(partition)
    }
    // Records may have been written since the last read.
    this.#tryComplete()
  }

  #unpark(): void {
    this.#timer?.cancel()
    this.#throttleTimer?.cancel()
    for (const partition of this.#parkedOn) partition.parkedReplicas.delete(this.#wake)
    this.#parkedOn = []
  }

  #respond(response: ReplicaFetchResponse): void {
    this.#isDone = true
    this.#unpark()
    this.#done(response)
  }
}

/**
 * The error for a follower whose log starts after records that must be retained. The follower responds by resetting its log to the leader's
 * log start offset.
 */
function logStartTooHigh({ name, log }: Partition, nodeId: number, logStartOffset: number): TidemarkError {
  const detail = `the replica of ${name} on node ${nodeId} starts at offset ${logStartOffset}, but records from offset ${log.logStartOffset} must be retained`
  return new TidemarkError('OFFSET_OUT_OF_RANGE', detail)
}

function hasUpdate({ error, diverging, batches }: ReplicaFetchResult): boolean {
  return error !== undefined || diverging !== undefined || batches.length > 0
}
