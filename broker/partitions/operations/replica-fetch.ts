/**
 * The leader's side of replication: followers pull, and say with each fetch how far they are.
 *
 * A long poll. It is answered at once when the leader has records that a follower lacks, when something is wrong, or when the follower's
 * log is not a prefix of the leader's; else when something is written. A request with `maxBytes` 0 only reports progress, and is answered
 * at once. Records that a throttle holds back count as absent until the throttle lets them through.
 */
import { totalBytes } from '../../../protocol/buffers.ts'
import { TidemarkError } from '../../../protocol/errors.ts'
import type { Timer } from '../../../runtime/runtime.ts'
import type { Broker } from '../../broker.ts'
import type { Partition } from '../partition.ts'
import { agreedOf, divergenceOf, noteProgress } from '../replication/leader-rules.ts'
import { ThrottledAnswer } from '../replication/throttled-answer.ts'
import type { RequestContext } from '../../access/request-context.ts'

/** How many bytes of records one answer may have. */
const ANSWER_BYTES_MAX = 8 * 1024 * 1024
const WAIT_MAX_MS = 10_000
/** How many partitions one request may name. */
const PARTITIONS_MAX = 20_000

/** Where a follower is in one partition, and what it wants of it. */
export interface ReplicaFetchPartition {
  readonly topicId: string
  readonly partition: number
  readonly leaderEpoch: number
  /** The log end of the follower. */
  readonly fetchOffset: number
  /** The leader epoch of the last record it has, plus one. 0: it has none. */
  readonly lastFetchedEpochPlusOne: number
  /** Up to where the follower has its log on disk. */
  readonly flushedOffset: number
  readonly logStartOffset: number
  /** 0: only the limit of the whole answer counts. */
  readonly maxBytes: number
  /** The follower got damaged records from this offset before. */
  readonly suspect: boolean
  /** The follower throttles this replica: the limit for all such partitions of the answer together. */
  readonly throttledMaxBytes?: number | undefined
}

export interface ReplicaFetchRequest {
  readonly clusterId: string
  /** The follower, and the run of its process. */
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
   * The leader's last epoch that is not above the follower's, and where it ends. Undefined: the follower's log is a prefix of the leader's.
   */
  readonly diverging: { readonly epoch: number; readonly endOffset: number } | undefined
  readonly batches: readonly Buffer[]
  /** Below this offset compaction may have removed records. */
  readonly sparseBelow: number
  /** Every replica has everything below this offset on disk. */
  readonly replicatedBelow: number
  /** When records that were already old were last appended to the segment of these batches. Retention keeps them from that time on. */
  readonly lateAppendMs?: number | undefined
}

export interface ReplicaFetchAnswer {
  /** Why the whole request is refused. */
  readonly error: TidemarkError | undefined
  /** If the request was parked, only partitions with something new. */
  readonly partitions: readonly ReplicaFetchResult[]
}

/** The part of a node that answers its followers. */
export type ReplicaSource = Pick<Broker, 'view' | 'partitions' | 'runtime' | 'checkServing' | 'damage'>

/** Calls `done` once, perhaps before it returns; never after `cancel`. */
export function replicaFetch(
  _context: RequestContext,
  broker: ReplicaSource,
  request: ReplicaFetchRequest,
  done: (answer: ReplicaFetchAnswer) => void,
): { cancel(): void } {
  const operation = new ReplicaFetch(broker, request, done)
  operation.start()
  return operation
}

class ReplicaFetch {
  readonly #broker: ReplicaSource
  readonly #request: ReplicaFetchRequest
  readonly #done: (answer: ReplicaFetchAnswer) => void
  readonly #maxBytes: number
  readonly #wake = (): void => this.#look()
  /** Partitions of the request for which the progress of the follower could not be noted. They get no records either. */
  readonly #refused = new Map<ReplicaFetchPartition, TidemarkError>()
  #places: Partition[] = []
  #timer: Timer | undefined
  #throttleTimer: Timer | undefined
  #isReading = false
  /** True when something was written while the logs were read. */
  #isStale = false
  #isDue = false
  #isOver = false

  constructor(broker: ReplicaSource, request: ReplicaFetchRequest, done: (answer: ReplicaFetchAnswer) => void) {
    this.#broker = broker
    this.#request = request
    this.#done = done
    this.#maxBytes = Math.min(request.maxBytes, ANSWER_BYTES_MAX)
  }

  start(): void {
    try {
      this.#check()
    } catch (error) {
      this.#answer({ error: TidemarkError.from(error), partitions: [] })
      return
    }
    for (const entry of this.#request.partitions) {
      const failure = this.#noteProgress(entry)
      if (failure !== undefined) this.#refused.set(entry, failure)
    }
    if (this.#maxBytes === 0 || this.#request.maxWaitMs === 0) this.#isDue = true
    this.#look()
    if (this.#isOver || this.#isReading) return
    this.#park()
  }

  cancel(): void {
    this.#isOver = true
    this.#unpark()
  }

  #check(): void {
    const { clusterId, nodeId, nodeEpoch, partitions } = this.#request
    const { image } = this.#broker.view
    this.#broker.checkServing()
    if (clusterId !== image.clusterId)
      throw new TidemarkError('INCONSISTENT_CLUSTER_ID', `node ${nodeId} is of cluster ${clusterId}, this is ${image.clusterId}`)
    // An older epoch belongs to an earlier run of the node, or to a node that has left the cluster. A newer one this node has yet to hear
    // of.
    const known = image.nodes.get(nodeId)?.nodeEpoch ?? 0
    if (nodeEpoch < known)
      throw new TidemarkError('FENCED_NODE_EPOCH', `node ${nodeId} is in its run ${known}, this is a fetch of ${nodeEpoch}`)
    if (partitions.length > PARTITIONS_MAX)
      throw new TidemarkError('LIMIT_EXCEEDED', `${partitions.length} partitions in one fetch, at most ${PARTITIONS_MAX} are allowed`)
  }

  /** Notes how far the follower says it is. Returns an error if that cannot be true. */
  #noteProgress(entry: ReplicaFetchPartition): TidemarkError | undefined {
    try {
      const partition = this.#partitionOf(entry)
      const { nodeId, nodeEpoch } = this.#request
      // The controller may count on less of a run that this node does not know yet: the registration says whether the disk is the same.
      const isKnown = nodeEpoch === this.#broker.view.image.nodes.get(nodeId)?.nodeEpoch
      if (isKnown && partition.lacksCommitted(agreedOf(partition, entry, this.#request)))
        this.#broker.damage()?.lacksRecords(partition, nodeId)
      noteProgress(partition, entry, this.#request)
      const lack = partition.lacksBeginning({ nodeId, logStartOffset: entry.logStartOffset })
      if (lack?.isCountedOn === false) return beginsTooLate(partition, nodeId, entry.logStartOffset)
      // From the next leader epoch on nobody counts on this replica, and it is told to begin anew.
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

  /** Reads the logs, and answers if there is something to say. */
  #look(): void {
    this.#isStale = true
    if (this.#isOver || this.#isReading) return
    this.#isReading = true
    this.#isStale = false
    const throttled = new ThrottledAnswer(this.#broker.partitions.throttles.leader, this.#request.nodeId)
    void this.#read(throttled).then((results) => {
      this.#isReading = false
      if (this.#isOver) return
      this.#wakeAfterThrottle(throttled.waitMs)
      const isNews = results.some(({ error, diverging, batches }) => error !== undefined || diverging !== undefined || batches.length > 0)
      if (isNews || this.#isDue) this.#answer({ error: undefined, partitions: this.#isDue ? results : this.#withChanges(results) })
      else if (this.#isStale) this.#look()
      else this.#park()
    })
  }

  #wakeAfterThrottle(waitMs: number): void {
    this.#throttleTimer?.cancel()
    this.#throttleTimer = waitMs < WAIT_MAX_MS ? this.#broker.runtime.timers.after(waitMs, this.#wake) : undefined
  }

  async #read(throttled: ThrottledAnswer): Promise<ReplicaFetchResult[]> {
    const results: ReplicaFetchResult[] = []
    let budgetBytes = this.#maxBytes
    for (const entry of this.#request.partitions) {
      const result = await this.#readOne(entry, budgetBytes, throttled)
      for (const batch of result.batches) budgetBytes -= batch.length
      results.push(result)
    }
    return results
  }

  async #readOne(entry: ReplicaFetchPartition, budgetBytes: number, throttled: ThrottledAnswer): Promise<ReplicaFetchResult> {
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
      // Records are sent as soon as they are written: followers make them durable at the same time as this node.
      if (wantedBytes <= 0 || entry.fetchOffset >= log.writtenOffset) return known
      const limit = throttled.limitFor(partition, entry.throttledMaxBytes)
      const maxBytes = Math.min(wantedBytes, limit?.bytes ?? wantedBytes)
      if (maxBytes <= 0) return known
      const { fetchOffset, suspect } = entry
      const cached = suspect ? undefined : log.readCached(fetchOffset, maxBytes, log.writtenOffset)
      const batches = cached ?? (await log.read(fetchOffset, maxBytes, log.writtenOffset, suspect))
      // Another node may have begun to lead meanwhile, and what was read may have been cut off.
      partition.checkLeadership(entry.leaderEpoch)
      limit?.charge(totalBytes(batches))
      return { ...known, batches, sparseBelow: log.compactor.sparseBelow, lateAppendMs: log.lateAppendMsAt(fetchOffset) }
    } catch (error) {
      return { ...result, logStartOffset, error: TidemarkError.from(error) }
    }
  }

  /** A new log start is no reason to end the wait, but it has to be included: while other partitions are busy, no fetch ever times out. */
  #withChanges(results: readonly ReplicaFetchResult[]): ReplicaFetchResult[] {
    const asked = this.#request.partitions
    return results.filter((result, at) => saysSomething(result) || result.logStartOffset > (asked[at]?.logStartOffset ?? 0))
  }

  #park(): void {
    if (this.#timer !== undefined) return
    const { timers } = this.#broker.runtime
    this.#timer = timers.after(Math.min(this.#request.maxWaitMs, WAIT_MAX_MS), () => {
      this.#isDue = true
      this.#look()
    })
    for (const entry of this.#request.partitions) {
      const partition = this.#broker.partitions.peekById(entry.topicId, entry.partition)
      if (partition === undefined) continue
      partition.parkedReplicas.add(this.#wake)
      this.#places.push(partition)
    }
    // Something may have been written since the last look.
    this.#look()
  }

  #unpark(): void {
    this.#timer?.cancel()
    this.#throttleTimer?.cancel()
    for (const partition of this.#places) partition.parkedReplicas.delete(this.#wake)
    this.#places = []
  }

  #answer(answer: ReplicaFetchAnswer): void {
    this.#isOver = true
    this.#unpark()
    this.#done(answer)
  }
}

/** On this error the follower begins anew at the log start offset that comes with it. */
function beginsTooLate({ name, log }: Partition, nodeId: number, logStartOffset: number): TidemarkError {
  const detail = `node ${nodeId} has ${name} from offset ${logStartOffset} on, and lacks records from ${log.logStartOffset} on that are kept`
  return new TidemarkError('OFFSET_OUT_OF_RANGE', detail)
}

function saysSomething({ error, diverging, batches }: ReplicaFetchResult): boolean {
  return error !== undefined || diverging !== undefined || batches.length > 0
}
