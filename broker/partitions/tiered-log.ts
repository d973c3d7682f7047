/**
 * The records of a partition as its readers see them: those that are only in the archive, followed by the local log.
 *
 * ```
 * logStartOffset <= start of the local log <= end of the archive <= last stable offset
 * ```
 * Offsets and leader epochs come from the cluster metadata, so they are known while the object store is down.
 */
import { type ArchiveState, archivedBelow } from '../../controller/metadata/archives.ts'
import type { AbortedTransaction } from '../../log/transactions/aborted-index.ts'
import type { TransactionalLog } from '../../log/transactions/committed-reads.ts'
import { checkOffsetIn, type PartitionLog } from '../../log/partition-log.ts'
import type { TimedOffset } from '../../log/segments/time-lookup.ts'
import type { Loan } from '../../protocol/bytes/message-pool.ts'
import { TidemarkError } from '../../protocol/errors.ts'
import { NO_LEADER_EPOCH } from '../../protocol/naming/ids.ts'
import { gapAt, skipGap } from '../../protocol/records/offset-gaps.ts'
import type { TopicConfig } from '../../protocol/settings/topic-config.ts'
import { emptyBatch } from './gap-batches.ts'

/** What readers and retention use of a partition. Without an archive, it is the local log itself. */
export type PartitionRecords = TransactionalLog &
  Pick<
    PartitionLog,
    | 'logStartOffset'
    | 'logEndOffset'
    | 'latestEpoch'
    | 'checkOffset'
    | 'epochEnd'
    | 'offsetForTimestamp'
    | 'offsetOfMaxTimestamp'
    | 'retentionOffset'
    | 'applyRetention'
    | 'deleteRecordsBefore'
  >

/** Reads the archived records of a partition. Each method rejects with a retriable error instead of waiting long for the store. */
export interface ArchivedRecords {
  /** Resolves when the batch at `offset` is in memory. */
  download(offset: number): Promise<void>
  /**
   * Like `download`, for a reader that may return much later. Resolves with false instead of starting a download if `mayStart` is false or
   * the cache is full of unread records.
   */
  downloadAhead(offset: number, mayStart: boolean): Promise<boolean>
  read(offset: number, maxBytes: number, endOffset: number): Promise<Buffer[]>
  findAborted(from: number, endOffset: number): Promise<AbortedTransaction[]>
  findTimestamp(timestampMs: number, from: number, endOffset: number): Promise<TimedOffset | undefined>
  /** The timestamp of the record at `offset`, if the manifest has it. */
  indexedTimestamp(offset: number): Promise<number | undefined>
  findMaxTimestamp(from: number, endOffset: number): Promise<TimedOffset | undefined>
}

/** The archive of a partition that this node leads. */
export interface LedArchive {
  readonly reader: ArchivedRecords
  readonly retention: Pick<PartitionRecords, 'retentionOffset' | 'applyRetention' | 'deleteRecordsBefore'>
}

interface Replica {
  readonly log: PartitionLog
  readonly archiveState: ArchiveState | undefined
}

/**
 * Whether the log continues the archive, so that its replica may lead. It does not after a restore, or if an unclean election or a crash
 * has lost records that were already archived.
 */
export function continuesArchive(log: PartitionLog, state: ArchiveState): boolean {
  const { startOffset, endOffset, epochs } = state
  // A restored mirror can end after its archive.
  if (log.logEndOffset < Math.max(archivedBelow(state), state.manifest === '' ? 0 : state.restoredOffset)) return false
  // The last archived batch may have been deleted or compacted, and then there is nothing to compare.
  if (endOffset <= Math.max(startOffset, log.logStartOffset, log.compactor.sparseBelow)) return true
  const { epoch } = log.leaderEpochs.at(endOffset - 1)
  return epoch < 0 || epoch === epochs.at(-1)?.epoch
}

export class TieredLog implements PartitionRecords {
  readonly #replica: Replica
  readonly #archive: () => Promise<LedArchive>

  constructor(replica: Replica, archive: () => Promise<LedArchive>) {
    this.#replica = replica
    this.#archive = archive
  }

  get logStartOffset(): number {
    const { log, archiveState: state } = this.#replica
    return state === undefined || log.logStartOffset > archivedBelow(state) ? log.logStartOffset : state.startOffset
  }

  get logEndOffset(): number {
    return this.#replica.log.logEndOffset
  }

  get latestEpoch(): number {
    const { log, archiveState } = this.#replica
    return Math.max(log.latestEpoch, archiveState?.epochs.at(-1)?.epoch ?? -1)
  }

  get transactions(): TransactionalLog['transactions'] {
    const { log, archiveState } = this.#replica
    const local = log.transactions?.aborted
    if (local === undefined && archiveState?.hasTransactions !== true) return undefined
    // The archive's entries go with its records, so a read must also be repeated if the start offset has moved.
    const dropCount = (local?.dropCount ?? 0) + this.logStartOffset
    return { aborted: { dropCount, findInMemory: (from, endOffset) => (local === undefined ? [] : local.findInMemory(from, endOffset)) } }
  }

  /** An offset in a gap stays valid until a record after the gap is deleted, because its reader has missed nothing before that. */
  checkOffset(offset: number): void {
    const { log, archiveState } = this.#replica
    const start = this.logStartOffset
    checkOffsetIn(log, offset < start && skipGap(archiveState?.gaps, offset) >= start ? start : offset, start)
  }

  /** For an epoch older than those that the metadata lists, the end offset is an upper bound. */
  epochEnd(epoch: number): { readonly epoch: number; readonly endOffset: number } {
    const { log, archiveState } = this.#replica
    const local = log.epochEnd(epoch)
    const epochs = archiveState?.epochs ?? []
    if (local.epoch >= 0 || epochs.length === 0) return local
    const at = epochs.findLastIndex((entry) => entry.epoch <= epoch)
    return { epoch: epochs[at]?.epoch ?? epoch, endOffset: Math.min(epochs[at + 1]?.startOffset ?? local.endOffset, local.endOffset) }
  }

  /** Resolves when the archived batch at `offset` can be read without waiting for the store. */
  async download(offset: number): Promise<void> {
    this.checkOffset(offset)
    if (gapAt(this.#replica.archiveState?.gaps, offset) === undefined) await (await this.#archive()).reader.download(offset)
  }

  async downloadAhead(offset: number, mayStart: boolean): Promise<boolean> {
    this.checkOffset(offset)
    return gapAt(this.#replica.archiveState?.gaps, offset) !== undefined || (await this.#archive()).reader.downloadAhead(offset, mayStart)
  }

  async indexedTimestamp(offset: number): Promise<number | undefined> {
    if (gapAt(this.#replica.archiveState?.gaps, offset) !== undefined) return undefined
    return (await this.#archive()).reader.indexedTimestamp(offset)
  }

  readCached(offset: number, maxBytes: number, endOffset: number, loan?: Loan): Buffer[] | undefined {
    const { log } = this.#replica
    this.checkOffset(offset)
    return this.#readGap(offset, endOffset) ?? (offset < log.logStartOffset ? undefined : log.readCached(offset, maxBytes, endOffset, loan))
  }

  async read(offset: number, maxBytes: number, endOffset: number, isSuspect = false): Promise<Buffer[]> {
    const { log } = this.#replica
    this.checkOffset(offset)
    const filler = this.#readGap(offset, endOffset)
    if (filler !== undefined) return filler
    if (offset >= log.logStartOffset) {
      try {
        return await log.read(offset, maxBytes, endOffset, isSuspect)
      } catch (error) {
        // Local retention may have deleted the segment during the read.
        if (TidemarkError.from(error).code !== 'OFFSET_OUT_OF_RANGE' || offset >= log.logStartOffset) throw error
      }
    }
    const batches = await (await this.#archive()).reader.read(offset, maxBytes, endOffset).catch((error: unknown) => {
      this.checkOffset(offset)
      throw error
    })
    this.checkOffset(offset)
    return batches
  }

  async findAborted(from: number, endOffset: number): Promise<AbortedTransaction[]> {
    const { log } = this.#replica
    const local = await log.findAborted(from, endOffset)
    if (from >= log.logStartOffset || this.logStartOffset >= log.logStartOffset) return local
    const archived = await (await this.#archive()).reader.findAborted(from, endOffset)
    // Prefer the archive's entry. A replica whose log starts inside a transaction does not know its first offset.
    const byMarker = new Map([...local, ...archived].map((one) => [`${one.producerId} ${one.markerOffset}`, one]))
    return [...byMarker.values()].sort((a, b) => a.markerOffset - b.markerOffset)
  }

  async offsetForTimestamp(timestampMs: number, endOffset: number): Promise<TimedOffset | undefined> {
    const [archived, local] = await this.#lookUp(
      (reader, from, localStart) => reader.findTimestamp(timestampMs, from, Math.min(endOffset, localStart)),
      (log) => log.offsetForTimestamp(timestampMs, endOffset),
    )
    return archived ?? local
  }

  async offsetOfMaxTimestamp(endOffset: number): Promise<TimedOffset | undefined> {
    const [archived, local] = await this.#lookUp(
      (reader, from) => reader.findMaxTimestamp(from, endOffset),
      (log) => log.offsetOfMaxTimestamp(endOffset),
    )
    return archived !== undefined && archived.timestampMs >= (local?.timestampMs ?? 0) ? archived : local
  }

  async retentionOffset(highWatermark: number, share: number, config?: TopicConfig): Promise<number> {
    return (await this.#archive()).retention.retentionOffset(highWatermark, share, config)
  }

  async applyRetention(highWatermark: number, limit?: number): Promise<number> {
    return (await this.#archive()).retention.applyRetention(highWatermark, limit)
  }

  async deleteRecordsBefore(offset: number): Promise<number> {
    return (await this.#archive()).retention.deleteRecordsBefore(offset)
  }

  /** For an offset in a gap, returns an empty batch at the gap's end. The stored one may be deleted, or only in the archive. */
  #readGap(offset: number, endOffset: number): Buffer[] | undefined {
    const gap = gapAt(this.#replica.archiveState?.gaps, offset)
    return gap && (gap.endOffset <= endOffset ? [emptyBatch(gap.endOffset - 1, NO_LEADER_EPOCH)] : [])
  }

  /** Runs a lookup in both tiers. Repeats it if a start offset has moved past records that it should have found or omitted. */
  async #lookUp(
    inArchive: (reader: ArchivedRecords, from: number, localStart: number) => Promise<TimedOffset | undefined>,
    inLog: (log: PartitionLog) => Promise<TimedOffset | undefined>,
  ): Promise<readonly [TimedOffset | undefined, TimedOffset | undefined]> {
    for (;;) {
      const { log } = this.#replica
      // A start offset that is committed but not yet applied to the log would expose deleted records to the local lookup.
      if (this.logStartOffset > log.logStartOffset) await log.deleteRecordsBefore(this.logStartOffset)
      const local = await inLog(log)
      const [from, localStart] = [this.logStartOffset, log.logStartOffset]
      const archived = from < localStart ? await inArchive((await this.#archive()).reader, from, localStart) : undefined
      if ((archived?.offset ?? Number.POSITIVE_INFINITY) >= this.logStartOffset) return [archived, local]
    }
  }
}
