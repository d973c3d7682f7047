/**
 * One partition on this node: its log, whether it leads or follows, and its high watermark.
 *
 * The high watermark is the offset up to which records are committed: as durable as the topic asks, on every replica that counts. Consumers
 * read below it, acknowledgements wait for it. It never goes back. A leader works it out (`replication/leader-state.ts`), a follower is
 * told.
 */
import { minInsyncOf } from '../../controller/metadata/lookup.ts'
import type { PartitionMetadata } from '../../controller/metadata/image.ts'
import type { Appended, LogListener, PartitionLog } from '../../log/partition-log.ts'
import { TidemarkError } from '../../protocol/errors.ts'
import type { TopicConfig } from '../../protocol/topic-config.ts'
import type { Clock } from '../../runtime/runtime.ts'
import { Acknowledgements, type Awaited } from './acknowledgements.ts'
import type { ByteBudget } from '../limits/backpressure.ts'
import type { Reached } from './offset-waiters.ts'
import * as errors from './partition-errors.ts'
import type { ParkedFetch, ParkingPlace } from './purgatory.ts'
import { type Decided, type IsrProposal, LeaderState, type ReplicaFetched } from './replication/leader-state.ts'
import { ReplicaStarts } from './replication/replica-starts.ts'

/** What a partition needs of its node. */
export interface PartitionHost {
  readonly nodeId: number
  readonly clock: Clock
  readonly replicaLagMaxMs: number
  /** The node is alive, not about to stop, and in the run that `nodeEpoch` stands for. */
  isEligible(nodeId: number, nodeEpoch: number): boolean
  /** The disk of the node takes records. */
  hasRoom(nodeId: number): boolean
  /** Where clients reach a node. */
  addressOf(nodeId: number): { readonly host: string; readonly port: number } | undefined
  /** The first acknowledgement waits: the node has to call `expireWaiters` from time to time. */
  waiting(partition: Partition): void
  /** The node has to ask the controller for another ISR. */
  isrWanted(partition: Partition, proposal: IsrProposal): void
  /** A follower has more on disk: the node has to tell its leader. */
  flushed(partition: Partition): void
}

export class Partition implements LogListener, ParkingPlace {
  readonly budget: ByteBudget
  readonly parked: Set<ParkedFetch> = new Set()
  /** Fetches of followers that wait for more. */
  readonly parkedReplicas: ParkedReplicas = new ParkedReplicas()
  readonly #host: PartitionHost
  #log: PartitionLog
  #config: TopicConfig
  #metadata: PartitionMetadata
  #leader: LeaderState | undefined
  #starts: ReplicaStarts = new ReplicaStarts()
  #highWatermark: number
  #isChanging = false
  readonly #acks = new Acknowledgements()
  #retired: TidemarkError | undefined

  constructor(parts: {
    readonly log: PartitionLog
    readonly config: TopicConfig
    readonly metadata: PartitionMetadata
    readonly budget: ByteBudget
    readonly host: PartitionHost
  }) {
    this.#log = parts.log
    this.budget = parts.budget
    this.#config = parts.config
    this.#metadata = parts.metadata
    this.#host = parts.host
    // Recovery has made the whole log durable. How much of it other replicas have is not known yet.
    this.#highWatermark = parts.metadata.replicas.length === 1 ? parts.log.logEndOffset : parts.log.logStartOffset
    parts.log.setListener(this)
    this.#takeRole(parts.metadata)
  }

  get log(): PartitionLog {
    return this.#log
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

  /** Its log is being truncated or begun anew. Until that is over nothing is read from it, and nothing is appended. */
  get isChanging(): boolean {
    return this.#isChanging
  }

  get isRetired(): boolean {
    return this.#retired !== undefined
  }

  get highWatermark(): number {
    return this.#highWatermark
  }

  /** As far as this leader knows, every replica has everything below this offset on disk. 0 for a follower. */
  get replicatedBelow(): number {
    return this.#leader?.replicatedOffset(this.#log.flushedOffset) ?? 0
  }

  get isWaiting(): boolean {
    return this.#acks.size > 0
  }

  configure(config: TopicConfig): void {
    this.#config = config
    this.#log.configure(config)
    // Other settings may commit what was waiting, or keep it from ever being committed.
    this.advanced()
    this.#reportTooFew()
  }

  /** The controller has decided something about the partition. */
  follow(metadata: PartitionMetadata): void {
    if (metadata.partitionEpoch <= this.#metadata.partitionEpoch) return
    this.#metadata = metadata
    this.#takeRole(metadata)
  }

  /** Throws unless this node leads the partition in `leaderEpoch` (undefined: the sender does not know and does not care). */
  checkLeadership(leaderEpoch: number | undefined): void {
    if (this.#retired !== undefined) throw this.#retired
    if (this.#leader === undefined) throw this.#notLeader()
    if (leaderEpoch !== undefined && leaderEpoch !== this.leaderEpoch) throw errors.wrongEpoch(this.name, leaderEpoch, this.leaderEpoch)
  }

  /** Throws as long as this node does not know what earlier leaders committed: its high watermark may be too low. */
  checkWatermarkKnown(): void {
    if (this.#leader === undefined || this.#highWatermark >= this.#leader.epochStartOffset) return
    throw errors.watermarkUnknown(this.name, this.#host.nodeId)
  }

  /** Throws when an append could not be committed on as many replicas as the topic asks for. */
  checkEnoughReplicas(): void {
    const { isr, minIsr } = this.#insync()
    if (isr.length < minIsr) throw errors.tooFew(this.name, isr.length, minIsr)
  }

  /** Appends one batch; the buffer belongs to the log from here on. Throws `TidemarkError`, then nothing was appended. */
  append(batch: Buffer): Appended {
    const appended = this.#log.append(batch, { leaderEpoch: this.leaderEpoch })
    if (!appended.duplicate) {
      this.#acks.appended(appended.lastOffset + 1, batch.length)
      if (this.#config.durability === 'none') this.advanced()
    }
    return appended
  }

  /** Calls `reached` once `what` is true of everything below `offset`, or with an error if that is not so by `deadlineMs` (monotonic). */
  when(what: Awaited, offset: number, deadlineMs: number, reached: Reached): void {
    if (this.#reachedBy(what) >= offset) {
      reached(undefined)
      return
    }
    if (!this.isWaiting) this.#host.waiting(this)
    this.#acks.add(what, offset, deadlineMs, reached)
  }

  /** Fails acknowledgements whose deadline (monotonic) has passed. Their records may still be committed. */
  expireWaiters(nowMs: number): void {
    this.#acks.expire(nowMs, () => errors.timedOut(this.name))
  }

  /** A follower has fetched, and with that has said what it has. Throws `INELIGIBLE_REPLICA` when the node has no replica. */
  replicaFetched(fetched: ReplicaFetched): void {
    if (this.#leader?.isReplica(fetched.nodeId) !== true) throw errors.noReplica(this.name, fetched.nodeId)
    this.#leader.soundUpTo = this.#starts.soundUpTo(this.#log)
    this.#leader.fetched(fetched, this.#log.writtenOffset, countsFlushed(this.#config))
    this.reviewIsr()
  }

  /** The replica may be made leader, and lacks committed records. */
  lacksCommitted(fetched: ReplicaFetched): boolean {
    return this.#leader?.lacksCommitted(fetched, this.#highWatermark, countsFlushed(this.#config)) === true
  }

  /**
   * Says if the log of the replica begins behind records that this leader still has to keep. `isCountedOn`: the cluster takes the replica
   * for complete.
   */
  lacksBeginning({
    nodeId,
    logStartOffset,
  }: Pick<ReplicaFetched, 'nodeId' | 'logStartOffset'>): { readonly isCountedOn: boolean } | undefined {
    if (this.#leader === undefined || !this.#starts.isTooLate(this.#log, logStartOffset)) return undefined
    return { isCountedOn: this.#leader.isCountedOn(nodeId) }
  }

  /** The high watermark of this leader waits for the replica: it is in sync, or about to be. */
  awaits(nodeId: number): boolean {
    return this.#leader?.awaits(nodeId) === true
  }

  /** Moves the high watermark, and has the controller asked for another ISR if a replica has fallen behind or caught up. */
  reviewIsr(): void {
    if (this.#leader === undefined) return
    this.advanced()
    const proposal = this.#leader.propose(this.#highWatermark, this.#log.writtenOffset, countsFlushed(this.#config))
    if (proposal !== undefined) this.#host.isrWanted(this, proposal)
  }

  /** The controller has answered a proposal. The metadata will say the same later. */
  isrDecided(state: Decided): void {
    this.#leader?.update(state)
    this.advanced()
    this.#reportTooFew()
  }

  /** The controller has not done what was proposed. */
  isrRefused(proposal: IsrProposal): void {
    this.#leader?.refused(proposal)
    this.advanced()
  }

  /** The leader says how far records are committed, and how far every replica has them. */
  told(highWatermark: number, replicatedBelow: number): void {
    this.#log.compactor.replicated(replicatedBelow)
    if (this.#leader === undefined) this.#raise(Math.min(highWatermark, this.#log.logEndOffset))
  }

  /** The log is about to be truncated or begun anew, until `replaceLog`. If this node is made leader meanwhile, it leads from then on. */
  beginChange(): void {
    this.#isChanging = true
  }

  /** `log` takes the place of the former one. Committed records are in it, unless the leader has deleted them. */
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

  /** The log made progress, or what counts as committed may have changed. */
  advanced(): void {
    if (this.#leader === undefined) {
      this.#host.flushed(this)
      return
    }
    this.parkedReplicas.written(this.#log.writtenOffset)
    const own = durableOffset(this.#log, this.#config)
    this.#acks.durable(own)
    if (this.#acks.awaitsDeletion) this.#acks.deleted(this.#reachedBy('deleted'))
    const offset = this.#leader.committable(own, this.#insync().minIsr, countsFlushed(this.#config))
    if (offset !== undefined) this.#raise(offset)
  }

  /** The log has taken back appends that never reached the disk. */
  undone(fromOffset: number, error: TidemarkError): void {
    this.#acks.undone(fromOffset, error)
    // Records that only the kernel had were counted as replicated, and are gone. A follower of this log would now truncate committed
    // records.
    if (error.code === 'STORAGE_FAILED' && this.#metadata.replicas.length > 1) this.retire(errors.forgotten(this.name, this.#host.nodeId))
    else if (this.#leader === undefined) this.#host.flushed(this)
    else this.#leader.undone(fromOffset)
  }

  /** Ends the partition on this node: whoever waits gets `reason`. The caller closes or deletes the log. */
  retire(reason: TidemarkError): void {
    this.#retired = reason
    this.#dismiss(reason)
  }

  #takeRole(metadata: PartitionMetadata): void {
    if (metadata.leader !== this.#host.nodeId || this.#isChanging) {
      const wasLeader = this.#leader !== undefined
      this.#leader = undefined
      if (wasLeader) this.#dismiss(this.#notLeader())
      return
    }
    if (this.#leader?.leaderEpoch === metadata.leaderEpoch) this.#leader.update(metadata)
    else {
      this.#starts = new ReplicaStarts()
      this.#leader = new LeaderState(this.#host.nodeId, metadata, this.#log.logEndOffset, this.#host)
      // Fetches of an earlier epoch have nothing left to wait for.
      this.parkedReplicas.wakeAll()
    }
    this.advanced()
    this.#reportTooFew()
  }

  /** Tells whoever waits for a commit that too few replicas are in sync. Their records are in the log, and may yet be committed. */
  #reportTooFew(): void {
    const { isr, minIsr } = this.#insync()
    if (isr.length < minIsr) this.#acks.rejectCommitted(errors.tooFewAfterAppend(this.name, isr.length, minIsr))
  }

  /** The ISR, and the size that it needs to commit a record. */
  #insync(): { readonly isr: readonly number[]; readonly minIsr: number } {
    return { isr: this.#leader?.isr ?? this.#metadata.isr, minIsr: minInsyncOf(this.#config, this.#metadata.replicas.length) }
  }

  #dismiss(reason: TidemarkError): void {
    this.#acks.dismiss(errors.afterAppend(reason))
    for (const fetch of [...this.parked]) fetch.wake()
    this.parkedReplicas.wakeAll()
  }

  #notLeader(): TidemarkError {
    return errors.notLeader(this.name, this.#host.nodeId, this.#metadata, this.#host.addressOf(this.#metadata.leader))
  }

  #reachedBy(what: Awaited): number {
    if (what === 'committed') return this.#highWatermark
    return what === 'durable' ? durableOffset(this.#log, this.#config) : (this.#leader?.deletedBelow(this.#log.logStartOffset) ?? 0)
  }

  #raise(offset: number): void {
    if (offset <= this.#highWatermark) return
    this.#highWatermark = offset
    const bytes = this.#acks.committed(offset)
    for (const fetch of [...this.parked]) fetch.bytesCommitted(bytes)
  }
}

/** Fetches of followers that wait for records. */
class ParkedReplicas {
  readonly #wakes = new Set<() => void>()
  /** Up to here they were woken already. */
  #offeredOffset = -1

  add(wake: () => void): void {
    this.#wakes.add(wake)
  }

  delete(wake: () => void): void {
    this.#wakes.delete(wake)
  }

  /** The log is written up to `offset` now. */
  written(offset: number): void {
    if (offset === this.#offeredOffset) return
    this.#offeredOffset = offset
    this.wakeAll()
  }

  wakeAll(): void {
    for (const wake of [...this.#wakes]) wake()
  }
}

/** Up to where this node alone has records as durable as the topic asks. */
function durableOffset(log: PartitionLog, config: TopicConfig): number {
  if (countsFlushed(config)) return log.flushedOffset
  return config.durability === 'replicated' ? log.writtenOffset : log.logEndOffset
}

/** A replica has what it has flushed. With other settings it has what it has merely written. */
function countsFlushed({ durability }: TopicConfig): boolean {
  return durability === 'fsync'
}
