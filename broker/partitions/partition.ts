/**
 * One partition replica on this node: its log, its role (leader or follower) and its high watermark.
 *
 * Records below the high watermark are committed: all in-sync replicas have stored them as the topic's `durability` requires. Consumers
 * read only below it, acknowledgements wait for it, and it never decreases. The leader computes it (`replication/leader-state.ts`), and
 * followers receive it in fetch responses.
 */

import { type ArchiveState, isTiered } from '../../controller/metadata/archives.ts'
import type { PartitionMetadata } from '../../controller/metadata/image.ts'
import { establishedReplicas, minInsyncOf, requiredIsrSize } from '../../controller/metadata/lookup.ts'
import type { BatchInspector } from '../../log/append-checks.ts'
import { isProgressTopic } from '../../log/directory/reserve.ts'
import type { Appended, LogListener, PartitionLog } from '../../log/partition-log.ts'
import { isTransactionalBatch, patchBatch, readBaseOffset } from '../../protocol/records/batch-header.ts'
import type { StoredMarker } from '../../protocol/records/control-batch.ts'
import { TidemarkError } from '../../protocol/errors.ts'
import { gapsBelow, mergeGaps } from '../../protocol/records/offset-gaps.ts'
import { isCompacted, type TopicConfig } from '../../protocol/settings/topic-config.ts'
import type { Clock } from '../../runtime/runtime.ts'
import type { ByteBudget } from '../limits/backpressure.ts'
import { type AckCondition, Acknowledgements } from './acknowledgements.ts'
import type { Reached } from './offset-waiters.ts'
import * as errors from './partition-errors.ts'
import type { FetchWatcher, ParkingPlace } from './purgatory.ts'
import { type IsrProposal, type IsrState, LeaderState, type ReplicaFetched } from './replication/leader-state.ts'
import { ReplicaStarts } from './replication/replica-starts.ts'
import { continuesArchive, type LedArchive, type PartitionRecords, TieredLog } from './tiered-log.ts'
import { mirroredError } from '../../controller/metadata/mirror-state.ts'

/** The node services that a partition depends on. */
export interface PartitionHost {
  readonly nodeId: number
  readonly clock: Clock
  readonly replicaLagMaxMs: number
  /** True if the node is alive, is not shutting down, and still has the epoch `nodeEpoch`. */
  isEligible(nodeId: number, nodeEpoch: number): boolean
  /** False if the node's disk is full. */
  hasRoom(nodeId: number): boolean
  isDegraded(nodeId: number): boolean
  /** True if the local replica is corrupt, and leadership is about to move away from it. */
  isRelinquished(replica: { readonly topic: string; readonly partition: number }): boolean
  machineOf(nodeId: number): number
  /** The address at which clients reach a node. */
  addressOf(nodeId: number): { readonly host: string; readonly port: number } | undefined
  /** Called when the partition gets its first pending acknowledgement. The node must then call `expireWaiters` periodically. */
  waiting(partition: Partition): void
  /** Sends an ISR change to the controller. */
  proposeIsr(partition: Partition, proposal: IsrProposal): void
  /** Called whenever the offsets of a follower's log change, and when its truncation or reset starts or ends. */
  flushed(partition: Partition): void
}

/** Connects the partitions to the node's archive service, which is loaded on demand. */
export interface ArchiveLink {
  /** True if the node has an `archive.url`. */
  readonly isConfigured: boolean
  /** Returns the archive of a partition. Rejects unless this node leads it. */
  of(partition: Partition): Promise<LedArchive>
  /** Called when this node is elected, but cannot lead until the log continues the archive. */
  behind(partition: Partition): void
  /** True while a restore point holds the node's high watermarks. `advanced` is then called when the hold ends. */
  defers(partition: Partition): boolean
}

const UNKNOWN_AGE_MS = 2 ** 31

export class Partition implements LogListener, ParkingPlace {
  readonly budget: ByteBudget
  readonly parked: Set<FetchWatcher> = new Set()
  /** Notified when there may be something new to send to followers: records, a log start offset or a leadership error. */
  readonly replicaWatchers: ReplicaWatchers = new ReplicaWatchers()
  /** True while only a mirror may append. The registry sets it from the metadata. */
  isMirrored = false
  readonly #host: PartitionHost
  #log: PartitionLog
  #config: TopicConfig
  #metadata: PartitionMetadata
  #leader: LeaderState | undefined
  #starts: ReplicaStarts = new ReplicaStarts()
  #highWatermark: number
  /** On the leader, only open and aborted transactions have records at or above this offset. */
  #acknowledgedEnd = 0
  /** The log end offset when this replica became the leader. */
  #leadershipOffset = 0
  /** On a follower, the approximate size of the records above the high watermark. */
  #replicatedBytes = 0
  #isChanging = false
  #resignedEpoch = -1
  #sealedEpoch = -1
  readonly #acks = new Acknowledgements()
  #retired: TidemarkError | undefined
  readonly #archive: ArchiveLink | undefined
  #archiveState: ArchiveState | undefined
  #tiered: TieredLog | undefined

  constructor(parts: {
    readonly log: PartitionLog
    readonly config: TopicConfig
    readonly metadata: PartitionMetadata
    readonly budget: ByteBudget
    readonly host: PartitionHost
    readonly archive?: ArchiveLink | undefined
    readonly archiveState?: ArchiveState | undefined
  }) {
    this.#log = parts.log
    this.budget = parts.budget
    this.#config = parts.config
    this.#metadata = parts.metadata
    this.#host = parts.host
    this.#archive = parts.archive
    this.setArchiveState(parts.archiveState)
    // Recovery has made the whole log durable, but the progress of the other replicas is not known yet.
    this.#highWatermark = parts.metadata.replicas.length === 1 ? parts.log.logEndOffset : parts.log.logStartOffset
    parts.log.setListener(this)
    this.#takeRole(parts.metadata)
  }

  /** The local log. Readers use `records` instead. */
  get log(): PartitionLog {
    return this.#log
  }

  /** All retained records, including those that are only in the archive. */
  get records(): PartitionRecords {
    return this.#tiered ?? this.#log
  }

  get isRelinquished(): boolean {
    return this.#host.isRelinquished(this)
  }

  get archiveState(): ArchiveState | undefined {
    return this.#archiveState
  }

  /** The offsets that restores have skipped, here or in the source of a mirror. */
  get gaps(): ArchiveState['gaps'] {
    return mergeGaps(this.#archiveState?.gaps, this.#log.wideGaps)
  }

  /**
   * The gaps to store with an archive that ends at `endOffset`. Readers skip those, so the log must be unable to lose the batch after one.
   * In a compacted log, a wide gap can have had records.
   */
  archivedGaps(endOffset: number): ArchiveState['gaps'] {
    return mergeGaps(this.#archiveState?.gaps, isCompacted(this.#config) ? undefined : gapsBelow(this.#log.wideGaps, endOffset))
  }

  /** True if some retained records are only in the archive, or are about to be. */
  get isTiered(): boolean {
    const state = this.#archiveState
    return state !== undefined && (isTiered(state) || this.records.logStartOffset < this.#log.logStartOffset)
  }

  /** True if this node is the elected leader, but does not lead yet because its log does not continue the archive. */
  get isBehindArchive(): boolean {
    const state = this.#archiveState
    const isWaiting = this.#metadata.leader === this.#host.nodeId && this.#leader === undefined && !this.#isChanging
    return state !== undefined && isWaiting && !continuesArchive(this.#log, state)
  }

  get topic(): string {
    return this.#log.topic
  }

  get partition(): number {
    return this.#log.partition
  }

  get name(): string {
    return `${this.topic}-${this.partition}`
  }

  get topicId(): string {
    return this.#log.topicId
  }

  get config(): TopicConfig {
    return this.#config
  }

  get metadata(): PartitionMetadata {
    return this.#metadata
  }

  get leaderEpoch(): number {
    return this.#metadata.leaderEpoch
  }

  get isLeader(): boolean {
    return this.#leader !== undefined
  }

  /** True while the log is being truncated or reset. It can be neither read nor appended to meanwhile. */
  get isChanging(): boolean {
    return this.#isChanging
  }

  get isRetired(): boolean {
    return this.#retired !== undefined
  }

  get highWatermark(): number {
    return this.#highWatermark
  }

  /**
   * The last stable offset, up to which read-committed consumers read: the high watermark, or the first offset of the oldest transaction
   * whose marker is not committed yet.
   */
  get stableOffset(): number {
    const { transactions } = this.#log
    if (transactions === undefined) return this.#highWatermark
    return Math.min(this.#highWatermark, Math.max(this.#log.logStartOffset, transactions.stableOffset(this.#highWatermark)))
  }

  /**
   * On the leader, an upper bound on how long an open transaction has hidden records that are committed or not transactional: its age.
   * 0 if it hides none.
   */
  heldBackMs(nowMs: number): number {
    if (this.stableOffset >= Math.min(this.#acknowledgedEnd, this.#highWatermark)) return 0
    // This replica may have been down for any part of an earlier leader's transaction.
    if (this.stableOffset < this.#leadershipOffset) return UNKNOWN_AGE_MS
    return Math.max(1, Math.ceil(nowMs - (this.#log.transactions?.oldestOpen?.startedMs ?? nowMs)))
  }

  /** The offset below which every replica has reported all records as fsynced. 0 on a follower. */
  get replicatedBelow(): number {
    return this.#leader?.replicatedOffset(this.#log.flushedOffset) ?? 0
  }

  /** True if this node leads the partition and some replicas are eligible leader replicas (ELR). */
  get hasEligibleLeaderReplicas(): boolean {
    return this.#leader?.hasEligibleLeaderReplicas === true
  }

  /** True if this node leads the partition, all replicas are in the ISR, and all records are committed. */
  get isFullyReplicated(): boolean {
    return this.#leader?.isr.length === this.#metadata.replicas.length && this.#highWatermark === this.#log.logEndOffset
  }

  /** True on a follower that has all committed records, if too few of the other in-sync replicas have disk space to commit without it. */
  get isNeededFollower(): boolean {
    const { nodeId } = this.#host
    const { isr, minIsr } = this.#insync()
    if (this.#metadata.leader === nodeId || !(isr.includes(nodeId) || this.#metadata.elr.includes(nodeId))) return false
    return isr.filter((id) => id !== nodeId && this.#host.hasRoom(id)).length < minIsr
  }

  get isWaiting(): boolean {
    return this.#acks.size > 0
  }

  configure(config: TopicConfig): void {
    this.#config = config
    this.#log.configure(config)
    // The new settings may commit pending records, or make it impossible to commit them.
    this.advanced()
    this.#failIfUnderMinIsr()
  }

  setArchiveState(state: ArchiveState | undefined): void {
    const archive = this.#archive
    this.#archiveState = state
    if (archive !== undefined && (state !== undefined || archive.isConfigured)) this.#tiered ??= new TieredLog(this, () => archive.of(this))
  }

  /**
   * Downloads the batch at `offset` into the cache. Returns undefined if it is in the local log. Call it before taking a permit that
   * other readers need, so that a slow object store does not delay them.
   */
  download(offset: number): Promise<void> | undefined {
    return offset < this.#log.logStartOffset ? this.#tiered?.download(offset) : undefined
  }

  /** Like `download`, but may decline. See `ArchivedRecords.downloadAhead`. */
  async downloadAhead(offset: number, mayStart: boolean): Promise<boolean> {
    return offset >= this.#log.logStartOffset || this.#tiered === undefined || this.#tiered.downloadAhead(offset, mayStart)
  }

  /** The timestamp of an archived record, if it is known without a download. Returns undefined if the record is in the local log. */
  indexedTimestamp(offset: number): Promise<number | undefined> | undefined {
    return offset < this.#log.logStartOffset ? this.#tiered?.indexedTimestamp(offset) : undefined
  }

  /** Starts leading if this node is elected and its log has caught up with the archive. */
  reviewRole(): void {
    if (this.#retired === undefined) this.#takeRole(this.#metadata)
  }

  /** Stops leading until the controller starts a later leader epoch. */
  resign(leaderEpoch: number): void {
    this.#resignedEpoch = leaderEpoch
    this.reviewRole()
  }

  /** Refuses records, but not transaction markers, until the current leader epoch ends. */
  seal(): void {
    this.#sealedEpoch = this.leaderEpoch
  }

  /** Applies new partition metadata from the controller. Stale metadata is ignored. */
  applyMetadata(metadata: PartitionMetadata): void {
    if (metadata.partitionEpoch <= this.#metadata.partitionEpoch) return
    this.#metadata = metadata
    this.#takeRole(metadata)
  }

  /** Throws unless this node is the leader in `leaderEpoch`. An undefined epoch matches any. */
  checkLeadership(leaderEpoch: number | undefined): void {
    if (this.#retired !== undefined) throw this.#retired
    if (this.#leader === undefined) throw this.#notLeader()
    if (leaderEpoch !== undefined && leaderEpoch !== this.leaderEpoch) throw errors.wrongEpoch(this.name, leaderEpoch, this.leaderEpoch)
  }

  /**
   * Throws a retriable error while a new leader's high watermark is below the start offset of its epoch. Until then, an earlier leader may
   * have committed records above that high watermark.
   */
  checkWatermarkKnown(): void {
    if (!this.isWatermarkKnown) throw errors.watermarkUnknown(this.name, this.#host.nodeId)
  }

  get isWatermarkKnown(): boolean {
    return this.#leader === undefined || this.#highWatermark >= this.#leader.epochStartOffset
  }

  /** Throws if the ISR is smaller than `min.insync.replicas`. */
  checkEnoughReplicas(): void {
    const { isr, minIsr } = this.#insync()
    if (isr.length < minIsr) throw errors.notEnoughReplicas(this.name, isr.length, minIsr)
  }

  /**
   * Appends one batch, and the log takes ownership of the buffer. If this throws a `TidemarkError`, nothing was appended. With
   * `usesReserve`, the batch may use the reserve of a full disk.
   */
  append(batch: Buffer, inspector?: BatchInspector, usesReserve = false): Appended {
    if (this.#sealedEpoch === this.leaderEpoch) throw errors.sealed(this.name)
    if (this.isMirrored) throw mirroredError(this.topic)
    if (!usesReserve) this.#checkFollowerSpace()
    const appended = this.#log.append(batch, { leaderEpoch: this.leaderEpoch, inspector, usesReserve })
    if (!appended.duplicate) {
      if (!isTransactionalBatch(batch)) this.#acknowledgedEnd = appended.lastOffset + 1
      this.#acks.appended(appended.lastOffset + 1, batch.length)
      if (this.#config.durability === 'none') this.advanced()
    }
    return appended
  }

  /** Appends a batch of a mirror's source at its own offset, which may leave a gap. The topic's limits do not apply. */
  appendMirrored(batch: Buffer, lateAppendMs = 0): void {
    if (this.#sealedEpoch === this.leaderEpoch) throw errors.sealed(this.name)
    this.#checkFollowerSpace()
    const baseOffset = readBaseOffset(batch)
    patchBatch(batch, 0, baseOffset, this.leaderEpoch)
    // The mirror has verified the checksum.
    this.#log.appendAsFollower(batch, this.leaderEpoch, baseOffset, lateAppendMs, false)
    this.#acknowledgedEnd = this.#log.logEndOffset
    this.#acks.appended(this.#log.logEndOffset, batch.length)
    if (this.#config.durability === 'none') this.advanced()
  }

  /** Appends a transaction marker. If this throws a `TidemarkError`, nothing was appended. */
  appendMarker(marker: StoredMarker): void {
    const bytes = this.#log.appendMarker(marker, this.leaderEpoch)
    if (marker.committed) this.#acknowledgedEnd = this.#log.logEndOffset
    this.#acks.appended(this.#log.logEndOffset, bytes)
    if (this.#config.durability === 'none') this.advanced()
  }

  /** Calls `reached` once `condition` holds for all records below `offset`, or with an error at `deadlineMs` (monotonic). */
  when(condition: AckCondition, offset: number, deadlineMs: number, reached: Reached): void {
    if (this.#reachedBy(condition) >= offset) {
      reached(undefined)
      return
    }
    if (!this.isWaiting) this.#host.waiting(this)
    this.#acks.add(condition, offset, deadlineMs, reached)
  }

  /** Fails acknowledgements whose deadline (monotonic) has passed. Their records may still be committed. */
  expireWaiters(nowMs: number): void {
    this.#acks.expire(nowMs, () => errors.timedOut(this.name))
  }

  /** Records the progress that a follower reported in a fetch. Throws `INELIGIBLE_REPLICA` if that node is not a replica. */
  replicaFetched(fetched: ReplicaFetched): void {
    if (this.#leader?.isReplica(fetched.nodeId) !== true) throw errors.noReplica(this.name, fetched.nodeId)
    this.#releaseArchived()
    this.#leader.logStartOffsetMax = this.#starts.logStartOffsetMax(this.#log)
    this.#leader.fetched(fetched, this.#log.writtenOffset, countsFlushed(this.#config))
    this.reviewIsr()
  }

  /** True if the follower lacks committed records although it is an eligible leader replica (ELR), and so could be elected. */
  lacksCommitted(fetched: ReplicaFetched): boolean {
    return this.#leader?.lacksCommitted(fetched, this.#highWatermark, countsFlushed(this.#config)) === true
  }

  /**
   * Detects a follower whose log start offset is too high, so that it lacks records that must be retained. Returns undefined if the offset
   * is acceptable or this cannot be determined. `isCountedOn` is true if the follower is in the ISR, a proposed ISR or the eligible leader
   * replicas (ELR).
   */
  lacksBeginning({
    nodeId,
    logStartOffset,
  }: Pick<ReplicaFetched, 'nodeId' | 'logStartOffset'>): { readonly isCountedOn: boolean } | undefined {
    this.#releaseArchived()
    // Retention settings cannot justify the start of a mirrored replica, which an earlier leader took from the source.
    if (this.isMirrored) this.#starts.release(logStartOffset)
    if (this.#leader === undefined || !this.#starts.isTooLate(this.#log, logStartOffset)) return undefined
    return { isCountedOn: this.#leader.isCountedOn(nodeId) }
  }

  /** True if the high watermark waits for the replica, because it is in the ISR or about to join. */
  awaits(nodeId: number): boolean {
    return this.#leader?.awaits(nodeId) === true
  }

  /** Advances the high watermark, and proposes an ISR change if a replica has fallen behind or caught up. */
  reviewIsr(): void {
    if (this.#leader === undefined) return
    this.advanced()
    const proposal = this.#leader.propose(this.#highWatermark, this.#log.writtenOffset, countsFlushed(this.#config))
    if (proposal !== undefined) this.#host.proposeIsr(this, proposal)
  }

  /**
   * Applies the ISR that the controller returned for an accepted proposal, without waiting for the metadata update that carries the same
   * change.
   */
  isrDecided(state: IsrState): void {
    this.#leader?.update(state)
    this.advanced()
    this.#failIfUnderMinIsr()
  }

  /** Called when the controller has rejected an ISR proposal. */
  isrRefused(proposal: IsrProposal): void {
    this.#leader?.refused(proposal)
    this.advanced()
  }

  /** Called when a follower has appended records. */
  replicated(bytes: number): void {
    this.#replicatedBytes += bytes
  }

  /** Applies the offsets from the leader's fetch response. */
  applyLeaderOffsets(highWatermark: number, replicatedBelow: number): void {
    this.#log.compactor.setReplicatedOffset(replicatedBelow)
    if (this.#leader === undefined) this.#advanceHighWatermark(Math.min(highWatermark, this.#log.logEndOffset))
  }

  /**
   * Marks the start of a truncation or reset of the log, which lasts until `replaceLog` is called. If this node is elected leader in the
   * meantime, it starts leading only after `replaceLog`.
   */
  beginChange(): void {
    this.#isChanging = true
    this.#host.flushed(this)
  }

  /** Installs the truncated or reset log. It has all committed records, except those that the leader has deleted. */
  replaceLog(log: PartitionLog): void {
    this.#isChanging = false
    this.#log = log
    this.#highWatermark = Math.max(log.logStartOffset, Math.min(this.#highWatermark, log.logEndOffset))
    if (this.#retired !== undefined) return
    log.setListener(this)
    if (log.config !== this.#config) log.configure(this.#config)
    this.#takeRole(this.#metadata)
    if (this.#leader === undefined) this.#host.flushed(this)
  }

  /** Re-evaluates the high watermark and the pending requests, after the log made progress or the commit conditions changed. */
  advanced(): void {
    if (this.#leader === undefined) {
      this.#host.flushed(this)
      return
    }
    this.replicaWatchers.progressed(this.#log)
    const own = durableOffset(this.#log, this.#config)
    this.#acks.durable(own)
    if (this.#acks.awaitsDeletion) this.#acks.deleted(this.#reachedBy('deleted'))
    const offset = this.#leader.committable(own, this.#insync().minIsr, countsFlushed(this.#config))
    if (offset !== undefined && offset > this.#highWatermark && this.#archive?.defers(this) !== true) this.#advanceHighWatermark(offset)
  }

  /** Called when the log has rolled back appends that never reached the disk. */
  undone(fromOffset: number, error: TidemarkError): void {
    this.#acks.undone(fromOffset, error)
    // After a storage failure, records that were only in the page cache are lost, although they may have counted toward a commit. Take the
    // partition out of service, because if this node remained leader, its followers would truncate committed records.
    if (error.code === 'STORAGE_FAILED' && this.#metadata.replicas.length > 1) this.retire(errors.recordsLost(this.name, this.#host.nodeId))
    else this.#leader?.undone(fromOffset)
    if (this.#leader === undefined) this.#host.flushed(this)
  }

  /** Takes the partition out of service and fails pending requests with `reason`. The caller closes or deletes the log. */
  retire(reason: TidemarkError): void {
    this.#retired = reason
    this.#failPending(reason)
  }

  #takeRole(metadata: PartitionMetadata): void {
    if (metadata.leader !== this.#host.nodeId || this.#isChanging || metadata.leaderEpoch === this.#resignedEpoch) {
      const wasLeader = this.#leader !== undefined
      this.#leader = undefined
      if (wasLeader) this.#failPending(this.#notLeader())
      return
    }
    if (this.isBehindArchive) {
      this.#archive?.behind(this)
      return
    }
    if (this.#leader?.leaderEpoch === metadata.leaderEpoch) this.#leader.update(metadata)
    else {
      this.#starts = new ReplicaStarts()
      this.#acknowledgedEnd = this.#leadershipOffset = this.#log.logEndOffset
      this.#leader = new LeaderState(this.#host.nodeId, metadata, this.#log.logEndOffset, this.#host)
      // Complete the fetches that were parked in an earlier epoch.
      this.replicaWatchers.notify()
    }
    this.advanced()
    this.#failIfUnderMinIsr()
  }

  #releaseArchived(): void {
    const state = this.#archiveState
    if (state !== undefined) this.#starts.release(Math.max(state.startOffset, state.localStartOffset))
  }

  /** Throws if a commit needs a follower whose disk is full. It stays in the ISR only for the writes that may use its reserve. */
  #checkFollowerSpace(): void {
    const { isr } = this.#leader ?? this.#metadata
    const fullId = isr.find((id) => id !== this.#host.nodeId && !this.#host.hasRoom(id))
    if (fullId !== undefined && this.#leader?.isShortOfSpace === true && !this.#log.isDiskFull && !isProgressTopic(this.topic))
      throw errors.followerDiskFull(this.name, fullId)
  }

  /** Fails the requests that wait for a commit if the ISR is too small. Their records are in the log and may still be committed. */
  #failIfUnderMinIsr(): void {
    const { isr, minIsr } = this.#insync()
    if (isr.length < minIsr) this.#acks.rejectCommitted(errors.notEnoughReplicasAfterAppend(this.name, isr.length, minIsr))
  }

  /** The ISR, and the minimum size that it needs to commit records. */
  #insync(): { readonly isr: readonly number[]; readonly minIsr: number } {
    const { replicas, addingReplicas } = this.#metadata
    const isr = this.#leader?.isr ?? this.#metadata.isr
    // This runs for every append, and only a reassignment can put two replicas on one machine.
    if (addingReplicas.length === 0) return { isr, minIsr: minInsyncOf(this.#config, replicas.length) }
    const established = establishedReplicas(this.#metadata, isr)
    return { isr, minIsr: requiredIsrSize(this.#config, established, isr, (nodeId) => this.#host.machineOf(nodeId)) }
  }

  #failPending(reason: TidemarkError): void {
    this.#acks.rejectAll(errors.afterAppend(reason))
    for (const fetch of [...this.parked]) fetch.wake()
    this.replicaWatchers.notify()
  }

  #notLeader(): TidemarkError {
    if (this.isBehindArchive) return errors.loadingFromArchive(this.name)
    return errors.notLeader(this.name, this.#host.nodeId, this.#metadata, this.#host.addressOf(this.#metadata.leader))
  }

  #reachedBy(condition: AckCondition): number {
    if (condition === 'committed') return this.#highWatermark
    return condition === 'durable' ? durableOffset(this.#log, this.#config) : (this.#leader?.deletedBelow(this.#log.logStartOffset) ?? 0)
  }

  /** Estimates how many bytes become readable on a follower when the high watermark advances to `offset`. */
  #takeReplicatedBytes(offset: number): number {
    const bytes = Math.ceil((this.#replicatedBytes * (offset - this.#highWatermark)) / (this.#log.logEndOffset - this.#highWatermark))
    this.#replicatedBytes -= bytes
    return Math.max(1, bytes)
  }

  #advanceHighWatermark(offset: number): void {
    if (offset <= this.#highWatermark) return
    const { transactions } = this.#log
    const blockedAt = transactions !== undefined && this.stableOffset < this.#highWatermark ? this.stableOffset : undefined
    const replicatedBytes = this.#leader === undefined ? this.#takeReplicatedBytes(offset) : 0
    this.#highWatermark = offset
    this.#log.noteCommitted(offset, this.#metadata.replicas.length === 1)
    transactions?.committedBelow(offset)
    const bytes = this.#acks.committed(offset) + replicatedBytes
    // A marker makes the records behind its transaction readable. Their size is not tracked, so let the fetches read again.
    const isUnblocked = blockedAt !== undefined && this.stableOffset > blockedAt
    if (this.parked.size > 0) for (const fetch of [...this.parked]) fetch.bytesCommitted(isUnblocked ? Number.POSITIVE_INFINITY : bytes)
  }
}

/** The fetch sessions that include a partition. */
class ReplicaWatchers {
  readonly #watchers = new Set<() => void>()
  /** The log's offsets at the last notification. */
  #writtenOffset = -1
  #logStartOffset = -1

  add(watcher: () => void): void {
    this.#watchers.add(watcher)
  }

  delete(watcher: () => void): void {
    this.#watchers.delete(watcher)
  }

  /** Notifies the watchers if the log's written offset or start offset has changed. */
  progressed({ writtenOffset, logStartOffset }: PartitionLog): void {
    if (writtenOffset === this.#writtenOffset && logStartOffset === this.#logStartOffset) return
    this.#writtenOffset = writtenOffset
    this.#logStartOffset = logStartOffset
    this.notify()
  }

  notify(): void {
    for (const watcher of this.#watchers) watcher()
  }
}

/** The offset up to which the local log meets the topic's `durability`. */
export function durableOffset(log: PartitionLog, config: TopicConfig): number {
  if (countsFlushed(config)) return log.flushedOffset
  return config.durability === 'replicated' ? log.writtenOffset : log.logEndOffset
}

/** True if a replica's progress is its flushed offset rather than its written offset. */
function countsFlushed({ durability }: TopicConfig): boolean {
  return durability === 'fsync'
}
