/**
 * The copy of one partition, during one local leader epoch. It appends a batch only if the batch continues the history that the log has,
 * and otherwise blocks the partition. The position is the log end offset, so it needs no separate storage.
 */
import { checkpointOf, isCopying, type MirrorCheckpoint, type TopicMirror } from '../../controller/metadata/mirror-state.ts'
import { effectiveConfig } from '../../controller/metadata/topic-defaults.ts'
import type { MirrorPartition } from '../../protocol/gen/tidemark/v1/mirrors.ts'
import { readBaseOffset, readLastOffset, readMaxTimestamp, readRecordCount } from '../../protocol/records/batch-header.ts'
import { withoutRecords } from '../../protocol/records/batch-rewrite.ts'
import { isCompacted } from '../../protocol/settings/topic-config.ts'
import { isPlaceholder } from '../partitions/gap-batches.ts'
import type { Partition } from '../partitions/partition.ts'
import { FILLER_OFFSETS_MAX, fillerBatch, markerAt, readSourceBatches } from './batches.ts'
import { type CopiedRange, isHistoryReplaced } from './history-check.ts'
import { OpenTransactions } from './open-transactions.ts'
import type { MirrorServices } from './services.ts'
import type { FetchedPartition, SourceCluster, SourcePartition } from './source.ts'

/** The bounds of the interval at which `syncedMs` is saved. A new leader overestimates the lag time by up to that interval. */
const SAVE_MIN_MS = 10_000
const SAVE_MAX_MS = 60_000

/** Fetch errors are routine during a failover, so they cause a health warning only when the copy is this far behind. */
const FAILING_AFTER_MS = 30_000

const RETRY_MS = 500
const RECOPY = 'delete the local topic to copy it again, or force its promotion to keep this copy'
const AVOID_LATE_COPY = 'a new copy must finish within that time, so first raise delete.retention.ms at the source, or the throttle'

/** Where to fetch. It is valid for one connection and one source epoch, because a restart or an election can change the source's log. */
export interface Position extends Omit<CopiedRange, 'startOffset'> {
  offset: number
  /** The local log end offset. If the log rolls back an append, the position is no longer valid. */
  localEnd: number
  /** False until the starts of the open transactions and the end of the copy have been fetched again, and the end has been compared. */
  isVerified: boolean
}

export interface SourceRange {
  readonly startOffset: number
  readonly endOffset: number
  /** Where the checkpoint's epoch ends in the source's log, or -1 if that is unknown. */
  readonly epochEnd: number
}

export class PartitionCopy {
  readonly partition: Partition
  readonly leaderEpoch: number
  /** The partition in the source's latest metadata. Undefined if it cannot be fetched. */
  located: SourcePartition | undefined
  position: Position | undefined
  /** When records last arrived (monotonic). The partition that has waited longest is fetched first. */
  servedAtMs = 0
  /** The next fetch waits until this offset is committed. It lags by one response, so fetching overlaps with replication. */
  awaitedOffset = 0
  readonly #broker: MirrorServices
  readonly #createdMs: number
  readonly #transactions: OpenTransactions
  #error: string | undefined
  #retryAtMs = 0
  #unsavedBlock: Pick<MirrorCheckpoint, 'blocked' | 'isSkippable' | 'skipBelow'> | undefined
  #sourceStart = 0
  #sourceEnd: number | undefined
  #syncedMs: number
  /** The source's end at an earlier time, which becomes `#syncedMs` when that offset is committed here. */
  #goal: { readonly offset: number; readonly atMs: number } | undefined
  /** Whether this leader has reached a goal since the last block. */
  #hasCaughtUp = false
  /** False during the first copy. */
  #wasComplete: boolean

  constructor(broker: MirrorServices, partition: Partition) {
    this.#broker = broker
    this.#createdMs = broker.time.now()
    this.partition = partition
    this.#transactions = new OpenTransactions(partition)
    this.leaderEpoch = partition.leaderEpoch
    this.#wasComplete = this.saved.wasComplete
    this.#syncedMs = this.saved.sourceEpoch < 0 && this.saved.syncedMs === 0 ? broker.time.now() : this.saved.syncedMs
  }

  get #state(): TopicMirror | undefined {
    return this.#broker.view.image.topics.get(this.partition.topic)?.mirror
  }

  get saved(): MirrorCheckpoint {
    return checkpointOf({ mirror: this.#state }, this.partition.partition)
  }

  get isCurrent(): boolean {
    const { isLeader, isRetired, leaderEpoch } = this.partition
    return isLeader && !isRetired && leaderEpoch === this.leaderEpoch && isCopying({ mirror: this.#state })
  }

  get isActive(): boolean {
    return this.isCurrent && this.#unsavedBlock === undefined && this.saved.blocked === ''
  }

  get isDue(): boolean {
    return this.isActive && this.#broker.runtime.clock.monotonic() >= this.#retryAtMs
  }

  get progress(): MirrorPartition {
    this.#checkGoal()
    const { topic, partition, highWatermark: endOffset } = this.partition
    // A block counts once it is saved, because only then can an operator remove it.
    const { blocked, isSkippable } = this.saved
    const isVerified = this.position?.isVerified === true
    const remaining = Math.max(0, (this.#sourceEnd ?? 0) - Math.max(endOffset, this.#sourceStart))
    const isPaused = this.#broker.view.image.mirrors.get(this.#state?.name ?? '')?.paused
    const error = blocked || (this.#unsavedBlock?.blocked ?? (isPaused ? 'the mirror is paused' : (this.#error ?? this.#missingMarker)))
    // A promotion takes a lag of 0 without an error as proof of a complete copy. With an error, it is the last known lag.
    const lag = isVerified || remaining > 0 || (error !== undefined && this.#sourceEnd !== undefined) ? remaining : undefined
    const lagMs = Math.max(0, Math.round(this.#broker.time.now() - this.#syncedMs))
    return { topic, partition, state: blocked === '' ? 'copying' : 'blocked', endOffset, lag, lagMs, error, isSkippable }
  }

  /** The error, if this leader has been behind for long. The age of its predecessor's checkpoint does not count. */
  get lastingError(): string | undefined {
    const behindMs = this.#broker.time.now() - Math.max(this.#syncedMs, this.#createdMs)
    return this.isActive ? ((behindMs > FAILING_AFTER_MS ? this.#error : undefined) ?? this.#missingMarker) : undefined
  }

  /** Copying continues with this error, because a forced promotion makes the later records readable. */
  get #missingMarker(): string | undefined {
    const offset = this.#transactions.unmarkedOffset
    if (offset === undefined) return undefined
    return `consumers of the copy stop at offset ${offset}, whose transaction has no marker at the source; if an older tidemark has restored the source, upgrade it and ${RECOPY}`
  }

  /** The checkpoint to save, if it differs enough from the saved one. */
  get unsaved(): MirrorCheckpoint | undefined {
    const {
      saved,
      partition: { config },
    } = this
    if (saved.blocked !== '' || !this.isCurrent) return undefined
    const [sourceEpoch, skipsMissing] = [Math.max(saved.sourceEpoch, this.position?.epoch ?? -1), saved.skipsMissing && !this.#hasCaughtUp]
    const periodMs = isCompacted(config) ? Math.min(SAVE_MAX_MS, Math.max(SAVE_MIN_MS, config.deleteRetentionMs / 4)) : SAVE_MAX_MS
    const wasComplete = this.#wasComplete || saved.wasComplete
    const isSame = sourceEpoch === saved.sourceEpoch && skipsMissing === saved.skipsMissing && wasComplete === saved.wasComplete
    if (isSame && this.#unsavedBlock === undefined && this.#syncedMs - saved.syncedMs < periodMs) return undefined
    return { ...saved, sourceEpoch, skipsMissing, wasComplete, syncedMs: Math.floor(this.#syncedMs), ...this.#unsavedBlock }
  }

  /** Leaves a saved block to the metadata, where an operator can remove it. */
  noteSaved(): void {
    if (this.saved.blocked !== '') this.#unsavedBlock = undefined
  }

  /** Reports a temporary error. The source's log is validated again after a backoff. */
  fail(error: string): void {
    this.#error = error
    this.position = undefined
    this.#retryAtMs = this.#broker.runtime.clock.monotonic() + RETRY_MS
  }

  /** Forgets the state of a session that has ended. */
  disconnect(): void {
    this.position = this.located = this.#error = undefined
  }

  locate({ topics }: SourceCluster): void {
    const found = topics.get(this.partition.topic)?.partitions[this.partition.partition]
    const knownId = this.#state?.sourceTopicId
    this.located = undefined
    if (!this.isActive) return
    if (found === undefined) this.fail('the source no longer has the partition, or the mirror may not describe it')
    else if (knownId && found.topicId && found.topicId !== knownId) this.#block('the source topic was deleted and created again')
    else if (found.leader < 0) this.fail('the partition has no leader at the source')
    else if (found.epoch >= 0 && found.epoch < this.saved.sourceEpoch)
      this.fail(`the source's leader epoch has decreased from ${this.saved.sourceEpoch} to ${found.epoch}; if this persists, ${RECOPY}`)
    else this.located = found
  }

  /** Sets the position if the source's log still contains the local one. `localEnd` must have been read before `range`. */
  async validate(target: Omit<Position, 'offset' | 'isVerified'>, { startOffset, endOffset, epochEnd }: SourceRange): Promise<void> {
    const { localEnd } = target
    if (!this.isActive || this.partition.log.logEndOffset !== localEnd) return
    const commonEnd = epochEnd < 0 ? endOffset : Math.min(endOffset, epochEnd)
    if (commonEnd < localEnd) return this.#block(`the source has lost offsets ${commonEnd} to ${localEnd - 1}, which were already copied`)
    if (localEnd > 0 && startOffset > localEnd && !(await this.#skipDeleted(localEnd, startOffset))) return
    if (localEnd === 0) this.#syncedMs = this.#broker.time.now()
    this.#sourceEnd = endOffset
    // Nothing can be compared if one of the clusters has deleted all copied records.
    const isVerified = Math.max(startOffset, this.partition.records.logStartOffset) >= localEnd
    const offset = isVerified ? Math.max(localEnd, startOffset) : (this.#transactions.nextUnidentified(startOffset) ?? localEnd - 1)
    this.position = { ...target, isVerified, offset }
  }

  /** Appends the response to a fetch that was sent at `sentMs` (cluster time). */
  async accept(position: Position, fetched: FetchedPartition, sentMs: number): Promise<void> {
    const { partition } = this
    let batches = readSourceBatches(fetched.records)
    const { isVerified, localEnd } = position
    if (!isVerified && !this.#reread(position, batches)) return
    const range = { ...position, startOffset: fetched.startOffset }
    const isReplaced = !isVerified && (await isHistoryReplaced(partition, range, batches))
    if (this.position !== position || !this.isActive) return
    if (partition.log.logEndOffset !== localEnd) return this.fail('a write to the local log has failed')
    batches = batches.filter((batch) => readLastOffset(batch) >= localEnd)
    if (isReplaced || batches.some((batch) => readBaseOffset(batch) < localEnd && readRecordCount(batch) > 0))
      return this.#block(`the source has replaced records below offset ${localEnd}, which were already copied`)
    partition.checkEnoughReplicas()
    if (localEnd === 0) this.#syncedMs = sentMs
    if (position.offset > localEnd && !this.#bridgeDeleted(position, batches, fetched.endOffset)) return
    this.#checkGoal()
    const isLate =
      localEnd > 0 && isCompacted(partition.config) && this.#broker.time.now() - this.#syncedMs > partition.config.deleteRetentionMs
    for (const batch of batches) {
      const isAfterRestore = readBaseOffset(batch) - partition.log.logEndOffset > FILLER_OFFSETS_MAX
      if (isAfterRestore && !(await this.#endTransactions(position, range))) return
      if (!this.#append(batch, isLate)) return
    }
    this.#transactions.noteOffsets(fetched)
    if (batches.length > 0) this.servedAtMs = this.#broker.runtime.clock.monotonic()
    this.awaitedOffset = localEnd
    this.#error = undefined
    position.isVerified = true
    position.localEnd = partition.log.logEndOffset
    position.offset = Math.max(position.offset, position.localEnd)
    this.#sourceStart = fetched.startOffset
    this.#sourceEnd = fetched.endOffset
    this.#goal ??= { offset: fetched.endOffset, atMs: sentMs }
  }

  /** Deletes the records that the source has deleted, except those that are younger than `retentionMs` or that a reader needs. */
  async followLogStart(retentionMs: number): Promise<void> {
    const { records, highWatermark, config } = this.partition
    const offset = Math.min(this.#sourceStart, highWatermark)
    if (!this.isActive || offset <= records.logStartOffset || config.hasStrictHold) return
    const kept =
      retentionMs > 0 ? await records.offsetForTimestamp(Math.max(0, this.#broker.time.now() - retentionMs), highWatermark) : undefined
    const start = Math.min(offset, kept?.offset ?? offset, await this.#broker.retention.neededOffset(this.partition))
    if (this.isActive && start > records.logStartOffset) await records.deleteRecordsBefore(start)
  }

  /** Takes batches that the copy already has. Returns true if they reach its end, and otherwise advances the position. */
  #reread(position: Position, batches: readonly Buffer[]): boolean {
    const last = batches.at(-1)
    if (last === undefined) return false
    this.#transactions.identify(batches)
    const next = Math.max(position.offset, readLastOffset(last)) + 1
    if (next >= position.localEnd) return true
    position.offset = this.#transactions.nextUnidentified(next) ?? position.localEnd - 1
    return false
  }

  /** Ends the open transactions at the start of a gap that no filler can span. Returns false if copying cannot continue. */
  async #endTransactions(position: Position, range: CopiedRange): Promise<boolean> {
    const { partition } = this
    const from = partition.log.logEndOffset
    const markers = await this.#transactions.fetchMarkers(range, Math.floor(this.#broker.time.now()))
    if (this.position !== position || !this.isActive) return false
    if (partition.log.logEndOffset !== from) this.fail('a write to the local log has failed')
    else if (markers === undefined)
      this.#block(`the source has skipped the offsets from ${from}, and the outcome of a transaction may be lost`)
    else for (const marker of markers) partition.appendMirrored(marker)
    return this.position === position
  }

  /** Decides whether to continue at the source's log start offset, which is beyond the end of the copy. */
  async #skipDeleted(localEnd: number, startOffset: number): Promise<boolean> {
    const { topic, partition, records, config, highWatermark } = this.partition
    const { view, runtime, time } = this.#broker
    if (isRepartitionTopic(this.#broker, topic)) return true
    this.#checkGoal()
    const keepsHistory = config.hasStrictHold || Boolean(view.image.mirrors.get(this.#state?.name ?? '')?.settings?.retentionMs)
    if (this.#wasComplete || keepsHistory)
      return this.#maySkip(`the source deleted offsets ${localEnd} to ${startOffset - 1} before they were copied`, RECOPY, startOffset)
    if (highWatermark < localEnd) {
      this.fail('the copied records are not replicated yet')
      return false
    }
    // Without its records, which the source has deleted too, a first copy is the same as one that begins now.
    this.#goal = undefined
    if (records.logStartOffset < localEnd) await records.deleteRecordsBefore(localEnd)
    if (isCompacted(config)) this.#syncedMs = time.now()
    runtime.log.warn('mirror.restarted', { topic, partition, copiedEnd: localEnd, startOffset })
    return this.isActive
  }

  /** Aborts the open transactions before skipped offsets, and may add a filler to `batches`. Returns false if it has blocked the partition. */
  #bridgeDeleted({ localEnd, offset }: Position, batches: Buffer[], sourceEnd: number): boolean {
    const next = batches[0] === undefined ? offset : readBaseOffset(batches[0])
    if (next <= localEnd || (batches.length === 0 && offset !== sourceEnd)) return true
    // Only a first copy or a repartition topic can have open transactions here. Their records are deleted, so the outcome is irrelevant.
    const markers = [...(this.partition.log.transactions?.open.values() ?? [])].map((open, at) => markerAt(localEnd + at, open, false, 0))
    if (localEnd + markers.length > next)
      return this.#maySkip(`the source deleted offsets ${localEnd} to ${next - 1} before they were copied`)
    // A source without records can still have a log start offset, at which the next record must be written.
    if (batches.length === 0 && localEnd + markers.length < next) batches.push(fillerBatch(next - 1, next))
    for (const marker of markers) this.partition.appendMirrored(marker)
    return true
  }

  /** Returns false if it has blocked the partition. `isLate` means that the source may have removed tombstones that the copy lacks. */
  #append(batch: Buffer, isLate: boolean): boolean {
    const { partition } = this
    const [from, baseOffset, endOffset] = [partition.log.logEndOffset, readBaseOffset(batch), readLastOffset(batch) + 1]
    if (isLate && readRecordCount(batch) < endOffset - from) {
      const cause = `the copy was behind for longer than delete.retention.ms, so the source may have removed tombstones after offset ${from - 1}`
      if (!this.#maySkip(cause, `${RECOPY}; ${AVOID_LATE_COPY}`)) return false
    }
    if (baseOffset > from && partition.log.transactions?.oldestOpen !== undefined) {
      // Other sources keep a marker for `delete.retention.ms`.
      if (this.#state?.sourceDropsMarkers)
        return this.#maySkip(
          `an older tidemark compacted offsets ${from} to ${baseOffset - 1} before they were copied`,
          `upgrade the source and ${RECOPY}`,
        )
      // Followers do not cross a gap while a transaction is open.
      partition.appendMirrored(fillerBatch(from, baseOffset))
    }
    let stored = readRecordCount(batch) === 0 && baseOffset < from && endOffset > from ? fillerBatch(from, endOffset) : batch
    // A placeholder would commit the transaction of the producer with the same id.
    if (partition.log.transactions?.oldestOpen !== undefined && isPlaceholder(stored)) stored = withoutRecords(stored)
    // Records without a timestamp get their retention period from now. Otherwise they would expire at the promotion.
    const lateAppendMs = readRecordCount(stored) > 0 && readMaxTimestamp(stored) < 0 ? Math.ceil(this.#broker.time.atMost()) : 0
    this.#transactions.appendAsLocal(stored, () => partition.appendMirrored(stored, lateAppendMs))
    return true
  }

  /** Blocks the partition unless an operator has accepted missing records, with the deleted ones below `deletedBelow`. A missing marker is never acceptable. */
  #maySkip(cause: string, remedy = RECOPY, deletedBelow = 0): boolean {
    const { skipsMissing, skipBelow } = this.saved
    if (this.partition.log.transactions?.oldestOpen !== undefined)
      this.#block(`${cause}, and the outcome of a transaction may be lost`, remedy)
    else if (skipsMissing && !this.#hasCaughtUp && deletedBelow <= (skipBelow ?? deletedBelow)) return true
    else this.#block(cause, remedy, Math.max(deletedBelow, skipBelow ?? 0))
    return false
  }

  /** `skipBelow` is set if an operator may accept the cause. */
  #block(cause: string, remedy = RECOPY, skipBelow?: number): void {
    const isSkippable = skipBelow !== undefined
    const { topic, partition } = this.partition
    this.#unsavedBlock = {
      blocked: `${cause}; ${isSkippable ? 'resume the mirror with --skip-missing to accept the gap, ' : ''}${remedy}`,
      isSkippable,
      skipBelow,
    }
    this.position = this.#goal = this.#sourceEnd = undefined
    this.#hasCaughtUp = false
    this.#broker.runtime.log.error('mirror.blocked', { topic, partition, cause })
  }

  #checkGoal(): void {
    if (this.#goal === undefined || this.partition.highWatermark < this.#goal.offset) return
    this.#syncedMs = Math.max(this.#syncedMs, this.#goal.atMs)
    this.#hasCaughtUp = this.#wasComplete = true
    this.#goal = undefined
  }
}

/** Kafka Streams is the only reader of such a topic, and deletes its records as soon as it has processed them. Skipping those loses nothing. */
function isRepartitionTopic({ view: { image } }: MirrorServices, name: string): boolean {
  const topic = image.topics.get(name)
  if (topic === undefined || !name.endsWith('-repartition')) return false
  // `topic.config` has unlimited retention for every mirrored topic.
  const config = effectiveConfig(image.clusterConfigs, topic)
  return !isCompacted(config) && !Number.isFinite(Math.min(config.retentionMs, config.retentionBytes))
}
