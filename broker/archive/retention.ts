/**
 * Retention and DeleteRecords for a partition with an archive. A new start offset is committed to the controller before the local log
 * deletes anything, so neither needs the store, and a failover cannot bring deleted records back.
 */
import { archivedBelow, EMPTY_ARCHIVE } from '../../controller/metadata/archives.ts'
import { TidemarkError } from '../../protocol/errors.ts'
import type { Extent } from '../../protocol/gen/tidemark/v1/archive_records.ts'
import { isCompacted, isRetentionLimited, type TopicConfig } from '../../protocol/settings/topic-config.ts'
import { linkAbort } from '../../runtime/abort.ts'
import type { ArchiveReader } from './archive-reader.ts'
import { retentionStartMs } from './manifest.ts'
import type { ManifestWriter } from './manifest-writer.ts'

/** How long DeleteRecords waits for the upload of its records. */
const UPLOAD_WAIT_MS = 3000

type UploadUpTo = (offset: number, signal: AbortSignal) => Promise<void>

/** Whether new records of the partition are uploaded. */
export function isCopying({ services, partition }: ManifestWriter): boolean {
  return services.isActive() && partition.config.isArchived
}

/** While the store or the controller is unavailable, or after leadership has moved, retention is left to the next pass. */
function ifRetriable<Value>(fallback: Value): (error: unknown) => Value {
  return (error) => {
    if (TidemarkError.from(error).retriable) return fallback
    throw error
  }
}

export class ArchiveRetention {
  /** Retention would delete the records below this offset if they were archived. */
  wantedOffset = 0
  readonly #writer: ManifestWriter
  readonly #reader: ArchiveReader
  readonly #uploadUpTo: UploadUpTo

  constructor(writer: ManifestWriter, reader: ArchiveReader, uploadUpTo: UploadUpTo) {
    this.#uploadUpTo = uploadUpTo
    this.#writer = writer
    this.#reader = reader
  }

  /** The offset below which records exceed `retention.ms` or `retention.bytes`, multiplied by `share`. */
  async retentionOffset(highWatermark: number, share: number, config = this.#writer.partition.config): Promise<number> {
    const { log, records } = this.#writer.partition
    const start = records.logStartOffset
    const offset = start < log.logStartOffset ? await this.#expiredInArchive(start, share, config).catch(ifRetriable(start)) : start
    if (offset < log.logStartOffset) return offset
    return Math.max(offset, await log.retentionOffset(highWatermark, share, config))
  }

  /** Deletes expired records below `limit`, and frees the disk of archived records. Returns the number of deleted segments. */
  async applyRetention(highWatermark: number, limit = highWatermark): Promise<number> {
    const { partition } = this.#writer
    const { log, records, config } = partition
    if (!this.#hasArchive) return log.applyRetention(highWatermark, limit)
    await log.expireAndRoll()
    const isDropped = !config.isArchived && config.deletesArchiveOnDisable
    const expired = Math.max(Math.min(limit, await this.retentionOffset(highWatermark, 1)), isDropped ? log.logStartOffset : 0)
    const freed = await this.#localRetentionOffset(highWatermark)
    this.wantedOffset = Math.max(expired, freed)
    const state = partition.archiveState ?? { ...EMPTY_ARCHIVE, startOffset: log.logStartOffset }
    const archived = archivedBelow(state)
    const start = Math.max(records.logStartOffset, isCopying(this.#writer) ? Math.min(expired, archived) : expired)
    const localStart = Math.max(state.localStartOffset, this.#isArchiveReadable ? Math.min(freed, archived) : 0)
    const isChanged = start > state.startOffset || localStart > Math.max(state.localStartOffset, start)
    if (isChanged && !(await this.#writer.commitOffsets(start, localStart).then(() => true, ifRetriable(false)))) return 0
    const segmentCount = log.describe().segmentCount
    await log.deleteRecordsBefore(Math.max(start, localStart))
    return Math.max(0, segmentCount - log.describe().segmentCount)
  }

  async deleteRecordsBefore(offset: number): Promise<number> {
    const { log, records } = this.#writer.partition
    if (isCopying(this.#writer) && this.#writer.services.node.config.archive.keptMs > 0) await this.#uploadBeforeDeletion(offset)
    if (this.#hasArchive && offset > records.logStartOffset) await this.#writer.commitOffsets(offset, 0)
    await log.deleteRecordsBefore(offset)
    return this.#hasArchive ? Math.max(offset, records.logStartOffset) : log.logStartOffset
  }

  /** Makes the records below `offset` restorable, or logs that they are not. */
  async #uploadBeforeDeletion(offset: number): Promise<void> {
    const { partition, services } = this.#writer
    const { timers, log } = services.node.runtime
    const archived = (): number => Math.max(partition.records.logStartOffset, archivedBelow(partition.archiveState ?? EMPTY_ARCHIVE))
    if (archived() >= offset) return
    const { signal, abort } = linkAbort()
    const timer = timers.after(UPLOAD_WAIT_MS, abort)
    // The archive's status and the event `archive.failed` report the cause.
    await this.#uploadUpTo(offset, signal).catch(() => {})
    timer.cancel()
    this.#writer.signal.throwIfAborted()
    const fields = { topic: partition.topic, partition: partition.partition, startOffset: archived(), endOffset: offset }
    if (archived() < offset) log.warn('archive.deleted-before-upload', fields)
  }

  get #hasArchive(): boolean {
    return this.#writer.partition.archiveState !== undefined || isCopying(this.#writer)
  }

  /** The manifest must be in this node's store, because an earlier leader may have written it to another one. */
  get #isArchiveReadable(): boolean {
    return this.#writer.loaded !== undefined && this.#writer.services.sharedStore.isConfirmed
  }

  async #localRetentionOffset(highWatermark: number): Promise<number> {
    const { log, config, isTiered } = this.#writer.partition
    const { localRetentionMs: retentionMs, localRetentionBytes: retentionBytes } = config
    const isLimited = Math.min(retentionMs, retentionBytes) < Number.POSITIVE_INFINITY
    if (!isLimited || !isCopying(this.#writer) || (isCompacted(config) && !isTiered)) return 0
    return log.retentionOffset(highWatermark, 1, { ...config, cleanupPolicy: 'delete', retentionMs, retentionBytes })
  }

  /** Returns the end of the oldest objects that exceed the limits. The size limit counts only archived records. */
  async #expiredInArchive(start: number, share: number, config: TopicConfig): Promise<number> {
    const { services } = this.#writer
    const isUnlimited = !isRetentionLimited(config) || Math.min(config.retentionMs, config.retentionBytes) === Number.POSITIVE_INFINITY
    // Waiting for a failing store would delay the retention of all other partitions.
    if (isUnlimited || !services.isActive() || services.cache.isFailing) return start
    const index = await this.#reader.index()
    const nowMs = services.node.time.atLeast() ?? 0
    let surplusBytes = (await index.bytesFrom(start)) - config.retentionBytes * share
    let offset = start
    const expires = (extent: Extent): boolean => {
      const { endOffset, sizeBytes } = extent
      const fromMs = retentionStartMs(index.manifest, extent)
      if (surplusBytes < sizeBytes && nowMs - fromMs <= config.retentionMs * share) return false
      surplusBytes -= sizeBytes
      offset = endOffset
      return true
    }
    // The size of the page that contains the start offset includes deleted objects, so that page is always opened.
    for await (const object of index.objects(start, (page) => page.baseOffset < start || !expires(page))) if (!expires(object)) break
    return offset
  }
}
