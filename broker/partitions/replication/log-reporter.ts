/**
 * Describes this node's logs to the active controller, which compares them before it elects a leader outside the ISR (see
 * `controller/metadata/log-comparison.ts`). Heartbeats carry the reports, so the heartbeat that unfences a node also reports its damage.
 */
import type { PartitionMetadata } from '../../../controller/metadata/image.ts'
import type { MetadataView } from '../../../controller/feed/metadata-view.ts'
import type { LogReport } from '../../../controller/requests/requests.ts'
import type { ReplicaInventory } from '../../../log/directory/replica-inventory.ts'
import type { Log } from '../../../runtime/runtime.ts'
import { durableOffset, type Partition } from '../partition.ts'
import type { PartitionRegistry } from '../partition-registry.ts'
import type { DamagedReplicas } from './damaged-replicas.ts'

/** Maximum number of reports per heartbeat. If there are more, consecutive heartbeats take turns. */
const REPORTS_MAX = 5000

/** The number of a log's newest leader epochs that a report lists. */
const EPOCHS_MAX = 8

/** A partition whose log on this node was damaged while no other replica was known to be complete. */
export interface LostRecords {
  readonly name: string
  /** Records from this offset on may have been lost. */
  readonly endOffset: number
  readonly cause: string
}

export interface LogReporterParts {
  readonly nodeId: number
  readonly view: MetadataView
  readonly log: Log
  readonly inventory: ReplicaInventory
  readonly damage: Pick<DamagedReplicas, 'has'>
  readonly partitions: () => PartitionRegistry
  /** Called when the controller needs a new report in order to elect a leader. */
  readonly reportDue: () => void
  /** Called when the end of a replica's loss is saved, which may change the result of `mayFetch`. */
  readonly lossCleared: (partition: Partition) => void
}

export class LogReporter {
  readonly #parts: LogReporterParts
  /** The partitions that have been in the ISR since their logs were opened. */
  readonly #wasInSync = new WeakSet<Partition>()
  /** The partitions whose loss is cleared in memory, but not on disk yet. */
  readonly #clearing = new Set<Partition>()
  readonly #lost = new Map<string, LostRecords>()
  #nextAt = 0

  constructor(parts: LogReporterParts) {
    this.#parts = parts
  }

  /** The losses since this node started that no other replica could repair. */
  get lost(): readonly LostRecords[] {
    return [...this.#lost.values()]
  }

  /** Called when a partition has been opened or its metadata has changed. */
  partitionUpdated(partition: Partition): void {
    const { nodeId, inventory, log, reportDue } = this.#parts
    const { leader, isr, elr } = partition.metadata
    if (leader < 0) reportDue()
    const cause = inventory.lossOf(partition)
    if (isr.includes(nodeId)) this.#wasInSync.add(partition)
    if (cause === undefined) return
    // A replica outside the ELR is not counted on until it has caught up with the leader.
    if (isr.includes(nodeId) || (leader >= 0 && !elr.includes(nodeId))) void this.#clearLoss(partition)
    if (this.#lost.has(partition.name)) return
    // Another member of the ISR or ELR has all committed records.
    if ([...isr, ...elr].some((id) => id !== nodeId)) return
    const endOffset = partition.log.logEndOffset
    this.#lost.set(partition.name, { name: partition.name, endOffset, cause })
    log.warn('partition.records-lost', { topic: partition.topic, partition: partition.partition, endOffset, cause })
  }

  /**
   * False while the replica must not catch up, because its loss is still stored. If it rejoined the ISR and then crashed, it would report
   * that loss again, and the controller would remove a complete replica from the ELR.
   */
  mayFetch(partition: Partition): boolean {
    const { nodeId, inventory } = this.#parts
    if (this.#clearing.has(partition)) return false
    const awaitsRemoval = partition.metadata.elr.includes(nodeId) && inventory.lossOf(partition) !== undefined
    return !awaitsRemoval
  }

  async #clearLoss(partition: Partition): Promise<void> {
    this.#clearing.add(partition)
    await this.#parts.inventory.clearLoss(partition)
    this.#clearing.delete(partition)
    this.#parts.lossCleared(partition)
  }

  /** Returns the reports for the next heartbeat. */
  reports(): LogReport[] {
    const all = [...this.#ofOpenLogs(), ...this.#ofUnreadableLogs()]
    if (all.length <= REPORTS_MAX) return all
    const from = this.#nextAt < all.length ? this.#nextAt : 0
    this.#nextAt = from + REPORTS_MAX
    if (this.#nextAt < all.length) this.#parts.reportDue()
    return all.slice(from, this.#nextAt)
  }

  *#ofOpenLogs(): Iterable<LogReport> {
    for (const replica of this.#parts.partitions().open()) {
      const { metadata } = replica
      if (!this.#mayBeElected(metadata) || replica.isChanging || replica.isRetired) continue
      // A leader epoch from the future is corrupt, and would win every comparison.
      const isCorrupt = this.#parts.damage.has(replica) || replica.log.latestEpoch > metadata.leaderEpoch
      const isDamaged = isCorrupt || this.#parts.inventory.lossOf(replica) !== undefined
      if (metadata.leader >= 0 && !isDamaged) continue
      const { topicId, partition, leaderEpoch } = replica
      const wasInSync = this.#wasInSync.has(replica)
      yield { topicId, partition, leaderEpoch, isDamaged, wasInSync, log: isCorrupt ? undefined : describeLog(replica) }
    }
  }

  *#ofUnreadableLogs(): Iterable<LogReport> {
    for (const { topic, partition, error } of this.#parts.partitions().failures()) {
      const known = this.#parts.view.image.topics.get(topic)
      const state = known?.partitions[partition]
      if (known === undefined || state === undefined || !this.#mayBeElected(state)) continue
      // After other errors, such as a full disk, the log is opened again.
      if (error.code !== 'CORRUPT_LOG' && error.code !== 'DATA_DIR_INVALID') continue
      yield { topicId: known.topicId, partition, leaderEpoch: state.leaderEpoch, isDamaged: true, wasInSync: false, log: undefined }
    }
  }

  /** Whether the replica could become the leader without catching up first. */
  #mayBeElected({ leader, elr }: PartitionMetadata): boolean {
    return leader < 0 || elr.includes(this.#parts.nodeId)
  }
}

/** Describes the part of a log that meets the topic's `durability`. */
function describeLog({ log, config }: Partition): LogReport['log'] {
  const endOffset = durableOffset(log, config)
  const entries = log.leaderEpochs.entries.filter(({ startOffset }) => startOffset < endOffset || endOffset === log.logEndOffset)
  const epochs = entries.slice(-EPOCHS_MAX).map(({ epoch }, at, newest) => ({ epoch, endOffset: newest[at + 1]?.startOffset ?? endOffset }))
  return { startOffset: log.logStartOffset, endOffset, epochs }
}
