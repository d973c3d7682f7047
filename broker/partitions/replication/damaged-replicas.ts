/**
 * Recovers corrupt replicas on this node. The node reports a corrupt replica to the controller with `DistrustReplicas`. If another live
 * replica has all committed records, the controller removes the corrupt one from the ISR and the eligible leader replicas (ELR), and moves
 * leadership away from it. The corrupt log is then quarantined and fetched again from the leader. The request is sent even if the replica
 * appears to be outside the ISR, because it may just have been added (see `mayBeRefetched`).
 *
 * ```
 * corrupt ──request──> outside ISR and ELR, another leader, new leader epoch ──> quarantined and refetched
 *                └───> no other complete replica: kept, intact records are served, request retried later
 * ```
 * A leader sends the same request for a follower that lacks committed records although the controller assumes that it has them all.
 */
import type { ActiveController } from '../../../controller/requests/active-controller.ts'
import type { PartitionMetadata } from '../../../controller/metadata/image.ts'
import type { MetadataView } from '../../../controller/feed/metadata-view.ts'
import type { DistrustedReplica, NodeIncarnation, ResponseOf } from '../../../controller/requests/requests.ts'
import type { DataDir, LogOptions } from '../../../log/directory/data-dir.ts'
import type { PartitionLog } from '../../../log/partition-log.ts'
import { TidemarkError } from '../../../protocol/errors.ts'
import type { Log, Runtime, Timer } from '../../../runtime/runtime.ts'
import type { Partition } from '../partition.ts'
import { OneAtATime } from './one-at-a-time.ts'

const RETRY_MS = 100

/**
 * The interval for reporting a corrupt replica again if the controller had to keep it because no other replica has all committed records.
 * Another replica may have caught up by then.
 */
const KEPT_RETRY_MS = 10_000

/** Maximum number of replicas per request. */
const REPLICAS_MAX = 1000

export interface ReplicaName {
  readonly topic: string
  readonly topicId: string
  readonly partition: number
}

export interface DamagedReplica extends ReplicaName {
  readonly error: TidemarkError
}

interface TrackedReplica extends DamagedReplica {
  /** The corrupt log, or undefined if it could not be opened. */
  readonly log: PartitionLog | undefined
  /**
   * The last leader epoch in which this node may have reported the replica's offsets to a leader. `mayBeRefetched` explains why it matters.
   */
  reportedEpoch: number
  state: 'relinquished' | 'kept' | 'refetched'
}

export interface DamagedReplicasParts {
  readonly controller: Pick<ActiveController, 'send'>
  readonly view: MetadataView
  readonly runtime: Pick<Runtime, 'timers' | 'random' | 'log'>
  readonly node: () => NodeIncarnation
  /** Quarantines the log and refetches it from the leader. Reads from the old log stop immediately. */
  readonly refetch: (replica: ReplicaName) => Promise<void>
}

export class DamagedReplicas {
  /** The total number of corrupt replicas detected. */
  foundCount = 0
  readonly #parts: DamagedReplicasParts
  readonly #tracked = new Map<string, TrackedReplica>()
  readonly #pending = new Map<string, DistrustedReplica>()
  /** Followers that were found to lack records, with the leader epoch of that finding. */
  readonly #incomplete = new Map<string, number>()
  readonly #sender: OneAtATime
  #keptRetry: Timer | undefined

  constructor(parts: DamagedReplicasParts) {
    this.#parts = parts
    this.#sender = new OneAtATime(parts.runtime.timers, () => this.#send())
  }

  /** The replicas that are currently corrupt. */
  list(): readonly DamagedReplica[] {
    return [...this.#tracked.values()]
  }

  has(replica: ReplicaName): boolean {
    return this.#tracked.has(keyOf(replica))
  }

  /** True if leadership is about to move away from this corrupt replica, so that a client should retry on the next leader. */
  isRelinquished({ topic, partition }: Pick<ReplicaName, 'topic' | 'partition'>): boolean {
    return [...this.#tracked.values()].some((one) => one.topic === topic && one.partition === partition && one.state === 'relinquished')
  }

  /** Reports a corrupt replica. `log` is undefined if it could not be opened. */
  found(replica: ReplicaName, log: PartitionLog | undefined, error: TidemarkError): void {
    const before = this.#tracked.get(keyOf(replica))
    if (this.#sender.isClosed || (before !== undefined && before.log === log)) return
    const { topic, topicId, partition } = replica
    this.foundCount++
    this.#parts.runtime.log.error('replica.damaged', { topic, partition, error: error.message })
    const tracked: TrackedReplica = {
      topic,
      topicId,
      partition,
      log,
      error,
      reportedEpoch: Number.POSITIVE_INFINITY,
      state: 'relinquished',
    }
    this.#tracked.set(keyOf(replica), tracked)
    this.#reconcile(tracked)
  }

  /**
   * Reports a follower to the controller. Called on the leader when the follower lacks committed records although the controller assumes
   * that it has them all.
   */
  lacksRecords({ topic, topicId, partition, leaderEpoch, highWatermark }: Partition, replicaId: number): void {
    const replica = { topicId, partition, replicaId, leaderEpoch }
    // Report a follower only once per leader epoch. The controller starts a new epoch when it acts on the report.
    if (this.#incomplete.get(pendingKeyOf(replica)) === leaderEpoch) return
    this.#incomplete.set(pendingKeyOf(replica), leaderEpoch)
    this.#parts.runtime.log.error('replica.incomplete', { topic, partition, replicaId, highWatermark })
    this.#enqueue(replica)
  }

  /** Called when a partition has been opened or its metadata has changed, before the first fetch in a new leader epoch. */
  partitionUpdated(partition: Partition): void {
    const tracked = this.#tracked.get(keyOf(partition))
    if (tracked === undefined) return
    // Stop tracking the replica if its corrupt log has been replaced, or is about to be.
    if (tracked.log !== partition.log || partition.isChanging) this.#tracked.delete(keyOf(partition))
    else this.#reconcile(tracked)
  }

  /** Called when the partition has been removed from this node. */
  forget(partition: ReplicaName): void {
    this.#tracked.delete(keyOf(partition))
  }

  close(): void {
    this.#sender.close()
    this.#keptRetry?.cancel()
  }

  #reconcile(tracked: TrackedReplica): void {
    const { topic, topicId, partition } = tracked
    const metadata = this.#parts.view.image.topics.get(topic)
    const state = metadata?.topicId === topicId ? metadata.partitions[partition] : undefined
    if (state === undefined || tracked.state === 'refetched') return
    const { nodeId } = this.#parts.node()
    const { leaderEpoch } = state
    const canRefetch = tracked.log !== undefined && mayBeRefetched(state, nodeId, tracked.reportedEpoch)
    tracked.reportedEpoch = leaderEpoch
    const replica = { topicId, partition, replicaId: nodeId, leaderEpoch }
    if (!canRefetch) {
      this.#enqueue(replica)
      return
    }
    // Cancel any pending corruption report for this replica, because the refetched records will be intact.
    this.#pending.delete(pendingKeyOf(replica))
    void this.#refetch(tracked)
  }

  async #refetch(tracked: TrackedReplica): Promise<void> {
    const { topic, partition } = tracked
    tracked.state = 'refetched'
    try {
      await this.#parts.refetch(tracked)
      this.#parts.runtime.log.warn('replica.set-aside', { topic, partition, error: tracked.error.message })
    } catch (error) {
      this.#parts.runtime.log.error('replica.refetch-failed', { topic, partition, error: TidemarkError.from(error).message })
    }
    if (this.#tracked.get(keyOf(tracked)) === tracked) this.#tracked.delete(keyOf(tracked))
  }

  #enqueue(replica: DistrustedReplica): void {
    this.#pending.set(pendingKeyOf(replica), replica)
    this.#sender.schedule()
  }

  async #send(): Promise<number | undefined> {
    // A request may contain each partition only once.
    const replicas = [...new Map([...this.#pending.values()].map((replica) => [keyOf(replica), replica])).values()].slice(0, REPLICAS_MAX)
    if (replicas.length === 0) return undefined
    const { controller, node, runtime } = this.#parts
    let delayMs = 0
    try {
      this.#handleResponse(replicas, await controller.send('distrustReplicas', { ...node(), replicas }))
    } catch (error) {
      runtime.log.debug('replica.undecided', { error: TidemarkError.from(error) })
      delayMs = RETRY_MS * (1 + runtime.random.float())
    }
    return this.#pending.size > 0 ? delayMs : undefined
  }

  /**
   * Updates the state of each reported replica from the controller's response. Throws if the response does not match the requested
   * replicas.
   */
  #handleResponse(requested: readonly DistrustedReplica[], { replicas }: ResponseOf<'distrustReplicas'>): void {
    const { nodeId } = this.#parts.node()
    if (requested.some(({ topicId, partition }, at) => replicas[at]?.topicId !== topicId || replicas[at].partition !== partition))
      throw new TidemarkError('UNAVAILABLE', 'the DistrustReplicas response does not match the requested replicas')
    for (const [at, replica] of requested.entries()) {
      this.#pending.delete(pendingKeyOf(replica))
      const tracked = replica.replicaId === nodeId ? this.#tracked.get(keyOf(replica)) : undefined
      const error = replicas[at]?.error
      if (tracked === undefined || tracked.state === 'refetched') continue
      if (error === undefined) {
        // The controller has accepted the report. The log is refetched when the resulting metadata update arrives.
        tracked.state = 'relinquished'
        continue
      }
      if (tracked.state !== 'kept')
        this.#parts.runtime.log.warn('replica.kept', { topic: tracked.topic, partition: tracked.partition, code: error.code })
      tracked.state = 'kept'
      this.#keptRetry ??= this.#parts.runtime.timers.after(KEPT_RETRY_MS, () => {
        this.#keptRetry = undefined
        for (const one of this.#tracked.values()) this.#reconcile(one)
      })
    }
  }
}

function pendingKeyOf(replica: DistrustedReplica): string {
  return `${keyOf(replica)}-${replica.replicaId}`
}

function keyOf({ topicId, partition }: { readonly topicId: string; readonly partition: number }): string {
  return `${topicId}-${partition}`
}

/** The value of `reportedEpoch` if the node has not reported the replica's offsets to any leader since it started. */
export const NEVER_REPORTED = -1

/**
 * True if the local log can safely be discarded and fetched again from the leader, even if `metadata` is stale.
 *
 * The controller may have added the replica to the ISR since that metadata. It does so only on the basis of offsets that the replica
 * reported in the same leader epoch and node epoch. `reportedEpoch` is the last leader epoch in which the node may have reported offsets.
 * The log is therefore discarded only in a later epoch in which the replica is neither in the ISR nor an eligible leader replica (ELR).
 */
function mayBeRefetched({ leader, leaderEpoch, isr, elr }: PartitionMetadata, nodeId: number, reportedEpoch: number): boolean {
  return leaderEpoch > reportedEpoch && leader >= 0 && leader !== nodeId && !isr.includes(nodeId) && !elr.includes(nodeId)
}

/** True if opening a failed log should be retried: the error was transient, or the corrupt log may now be discarded. */
export function mayBeOpenedNow({ code }: TidemarkError, metadata: PartitionMetadata, nodeId: number, reportedEpoch: number): boolean {
  return code === 'DISK_FULL' || code === 'BUSY' || (code === 'CORRUPT_LOG' && mayBeRefetched(metadata, nodeId, reportedEpoch))
}

/**
 * Opens the log of a replica. If its fsynced part is corrupt and the log can safely be fetched again from the leader (`mayBeRefetched`),
 * quarantines it and returns an empty log. On any other failure, leaves the log unchanged and throws the error of `DataDir.openLog`.
 * `metadata` is a function because the metadata can change while the log is being opened.
 */
export async function openOrQuarantine(
  dataDir: DataDir,
  log: Log,
  options: LogOptions,
  nodeId: number,
  reportedEpoch: number,
  metadata: () => PartitionMetadata,
): Promise<PartitionLog> {
  try {
    return await dataDir.openLog(options)
  } catch (error) {
    const current = metadata()
    if (!TidemarkError.is(error) || error.code !== 'CORRUPT_LOG' || !mayBeRefetched(current, nodeId, reportedEpoch)) throw error
    const { topic, partition } = options
    log.error('replica.set-aside', { topic, partition, leaderId: current.leader, error: error.message })
    return dataDir.resetLog(options, 0)
  }
}
