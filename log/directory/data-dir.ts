/**
 * A data directory: its lock, identity, clean shutdown marker and partition logs.
 *
 * ```
 * <data>/lock.<n>                    identifies the process using the directory
 * <data>/meta.properties.json        cluster id, node id, directory id, start count
 * <data>/clean-shutdown              exists only between a clean shutdown and the next start
 * <data>/replicas.json               the logs that were created here, and known losses; see `replica-inventory.ts`
 * <data>/journal/                    recent appends that may not be in the segments yet; see `../journal/journal.ts`
 * <data>/salvaged/                   truncated records that may have been acknowledged; see `../salvage.ts`
 * <data>/topics/<topic>-<partition>/ one per log; see `directory-names.ts` for topics that differ only in case
 * ```
 */
import { TidemarkError } from '../../protocol/errors.ts'
import { encodeUuid } from '../../protocol/naming/ids.ts'
import type { TopicConfig } from '../../protocol/settings/topic-config.ts'
import { invariant } from '../../runtime/invariant.ts'
import type { DirectoryLock, Files, Runtime } from '../../runtime/runtime.ts'
import { ownTime, type SharedTime } from '../../runtime/shared-time.ts'
import { AppendDecompressor } from '../append-decompressor.ts'
import { BackgroundSync } from '../background-sync.ts'
import { mapConcurrently } from '../../runtime/concurrently.ts'
import { withStorageErrors, makeDurableDirectory } from './data-dir-files.ts'
import { DirectoryHealth } from './directory-health.ts'
import { DirectoryNames } from './directory-names.ts'
import { DirectoryOwner } from './directory-owner.ts'
import { asideName, DELETED_SUFFIX, directoryName, partitionDirectoryName } from '../file-names.ts'
import { FilePool, LogFiles, openMaxOf } from './file-pool.ts'
import { createIndexCache } from '../segments/index-cache.ts'
import { Journal, type JournalLimits } from '../journal/journal.ts'
import { replayJournal } from '../journal/journal-replay.ts'
import { assignLogId, claimPartitionDirectory, findPresentLogs, type PresentLog } from './partition-directory.ts'
import { PartitionLog } from '../partition-log.ts'
import { recoverLog } from '../recovery.ts'
import { ReplicaInventory } from './replica-inventory.ts'
import { Salvage } from '../salvage.ts'
import type { SegmentParts } from '../segments/segment.ts'
import { TailCache } from '../tail-cache.ts'
import { type OnRemoval, Trash } from './trash.ts'
import { beginAt, truncateOnDisk } from '../truncation.ts'

const LOCK_FILE = 'lock'
const TOPICS_DIRECTORY = 'topics'

/** Number of logs closed concurrently. */
const CONCURRENCY = 32

const INDEX_CACHE_BYTES = 32 * 1024 * 1024

/** Delay before a deleted log's files are removed, used if the log is not open and its `file.delete.delay.ms` is therefore unknown. */
const DELETE_DELAY_DEFAULT_MS = 60_000

export interface DataDirOptions {
  readonly runtime: Runtime
  /** The time source for record ages. Default: the local clock. */
  readonly time?: SharedTime
  readonly tailCacheBytes: number
  readonly openFilesMax: number
  /** Appends are rejected while free space is below this value. */
  readonly diskMinFreeBytes: number
  /** Default: the journal is not used. One that an earlier process left behind is replayed in any case. */
  readonly journal?: JournalLimits
  /** Called when corruption is found in a log. */
  readonly damaged?: (log: PartitionLog, error: TidemarkError) => void
  readonly onRemoval?: OnRemoval
}

export interface LogOptions {
  readonly topic: string
  readonly topicId: string
  readonly partition: number
  readonly config: TopicConfig
  /** The start offset if the log is newly created. Default: 0. */
  readonly beginAt?: number
  /** With `beginAt`: the state of the producers as of that offset, from `PartitionLog.producersBelow`. */
  readonly producers?: Buffer | undefined
}

/** Locks the data directory. Rejects with `ELOCKED` while a node uses it. */
export function lockDataDir(files: Pick<Files, 'lock'>, path: string): Promise<DirectoryLock> {
  return files.lock(`${path}/${LOCK_FILE}`)
}

export class DataDir {
  readonly path: string
  readonly owner: DirectoryOwner
  readonly inventory: ReplicaInventory
  readonly salvage: Salvage
  readonly #runtime: Runtime
  readonly #time: SharedTime
  readonly #lock: DirectoryLock
  readonly #pool: FilePool
  readonly #indexes = createIndexCache(INDEX_CACHE_BYTES)
  readonly #tailCache: TailCache
  readonly #trash: Trash
  readonly #decompressor: AppendDecompressor
  readonly #health: DirectoryHealth
  readonly #journal: Journal
  readonly #logs = new Map<string, PartitionLog>()
  readonly #names: DirectoryNames
  /** The logs that are open or being opened, as `<topic>-<partition>`. */
  readonly #claimed = new Set<string>()
  /** Logs whose offsets are outdated, because a truncation is replacing them. */
  readonly #truncating = new WeakSet<PartitionLog>()
  readonly #background: BackgroundSync
  readonly #noteDamage: (log: PartitionLog, error: TidemarkError) => void
  #hadLogs = false
  #closing: Promise<void> | undefined

  private constructor(
    path: string,
    options: DataDirOptions,
    lock: DirectoryLock,
    { owner, inventory }: Pick<DataDir, 'owner' | 'inventory'>,
    entries: readonly string[],
  ) {
    const { runtime } = options
    this.path = path
    this.owner = owner
    this.inventory = inventory
    this.salvage = new Salvage(path, runtime, options.diskMinFreeBytes)
    this.#runtime = runtime
    this.#time = options.time ?? ownTime(runtime.clock)
    this.#lock = lock
    this.#pool = new FilePool(runtime.files, options.openFilesMax)
    this.#names = new DirectoryNames(runtime.files, `${path}/${TOPICS_DIRECTORY}`, entries)
    this.#background = new BackgroundSync(runtime, this.#saveEndOffsets)
    this.#noteDamage = options.damaged ?? (() => {})
    this.#tailCache = new TailCache(options.tailCacheBytes)
    this.#trash = new Trash(runtime.files, runtime.timers, runtime.log, options.onRemoval)
    this.#decompressor = new AppendDecompressor(runtime.timers)
    this.#health = new DirectoryHealth(path, runtime, options.diskMinFreeBytes, (error) => {
      inventory.abandon()
      for (const log of this.#logs.values()) log.storageFailed(error)
    })
    const limits = options.journal ?? { maxBytes: 0, logsMin: 0 }
    this.#journal = new Journal({ dataDir: path, runtime, health: this.#health, owner, limits })
  }

  /**
   * Creates the directory if necessary and locks it. Throws `DATA_DIR_LOCKED` if another process uses it, or `DATA_DIR_INVALID` if it is
   * unusable.
   */
  static async open(path: string, options: DataDirOptions): Promise<DataDir> {
    const { files } = options.runtime
    const lock = await withStorageErrors(path, async () => {
      await makeDurableDirectory(files, `${path}/${TOPICS_DIRECTORY}`)
      return lockDataDir(files, path)
    })
    try {
      return await withStorageErrors(path, async () => {
        const openFilesMax = await openMaxOf(files, options.openFilesMax)
        const owner = await DirectoryOwner.open(path, options.runtime)
        const topics = `${path}/${TOPICS_DIRECTORY}`
        const entries = await files.list(topics)
        const inventory = await ReplicaInventory.open(path, options.runtime)
        const dataDir = new DataDir(path, { ...options, openFilesMax }, lock, { owner, inventory }, entries)
        await dataDir.#removeDeleted(entries)
        const damaged = async (cause: string): Promise<void> => inventory.markLost(await dataDir.presentLogs(), cause)
        await replayJournal(options.runtime, { dataDir: path, topics, names: entries, owner, damaged })
        await dataDir.salvage.refresh()
        return dataDir
      })
    } catch (error) {
      await lock.release()
      throw error
    }
  }

  get failure(): TidemarkError | undefined {
    return this.#health.failure
  }

  get health(): DirectoryHealth {
    return this.#health
  }

  get tailCacheBytes(): number {
    return this.#tailCache.usedBytes
  }

  get openFileCount(): number {
    return this.#pool.openCount
  }

  /**
   * Creates or recovers a partition's log. Throws `DATA_DIR_INVALID` if its directory has data of an unknown topic, and `CORRUPT_LOG`
   * if durable data is corrupt.
   */
  openLog(options: LogOptions): Promise<PartitionLog> {
    return this.#claimLog(options, this.#segmentParts())
  }

  async #claimLog(options: LogOptions, segmentParts: SegmentParts, earlierProducers?: Buffer): Promise<PartitionLog> {
    const name = partitionDirectoryName(options.topic, options.partition)
    invariant(!this.#claimed.has(name), 'a log is not opened twice')
    this.#claimed.add(name)
    try {
      const log = await withStorageErrors(
        this.#directoryOf(name),
        () => this.#openLog(options, segmentParts, earlierProducers),
        this.#health,
      )
      this.#logs.set(name, log)
      return log
    } catch (error) {
      this.#claimed.delete(name)
      // `BUSY` means that the process is out of file descriptors. Close idle files so that the caller's retry can succeed.
      if (TidemarkError.is(error) && error.code === 'BUSY') void this.#pool.closeIdleFiles()
      throw error
    }
  }

  /**
   * Durably removes every batch that ends at or above `offset`. Closes `log` and returns the reopened log. If truncation fails, the log is
   * still reopened, and the result's `failure` holds the error. Throws like `openLog` if reopening fails; the caller may then retry with
   * `openLog`.
   */
  async truncateLog(
    log: PartitionLog,
    offset: number,
  ): Promise<{ readonly log: PartitionLog; readonly failure: TidemarkError | undefined }> {
    const name = partitionDirectoryName(log.topic, log.partition)
    try {
      // Keep the log open if its segment cannot take the journaled batches, because reopening it would lose them.
      await log.flush()
      await log.storeJournaled()
    } catch (error) {
      return { log, failure: TidemarkError.from(error) }
    }
    this.#background.forget(log)
    this.#truncating.add(log)
    const segmentParts = this.#segmentParts()
    let failure: TidemarkError | undefined
    try {
      await log.close()
      this.#health.checkNotFailed()
      await this.#journal.cancel(directoryName(log.directory))
      await withStorageErrors(log.directory, () => assignLogId({ ...this.#runtime, health: this.#health }, log.directory, log))
      await withStorageErrors(this.path, () => this.inventory.beforeTruncation(log, offset))
      await withStorageErrors(log.directory, () => truncateOnDisk(segmentParts, log.directory, offset))
    } catch (error) {
      failure = TidemarkError.from(error)
    }
    this.#logs.delete(name)
    this.#claimed.delete(name)
    return { log: await this.#claimLog(log, segmentParts, log.producersBelow()), failure }
  }

  /** Deletes a partition's log, even one that could not be opened, and creates an empty log that starts at `offset`. */
  async resetLog(options: LogOptions, offset: number): Promise<PartitionLog> {
    this.#health.checkNotFailed()
    await this.deleteLog(options.topic, options.partition)
    return this.openLog({ ...options, beginAt: offset })
  }

  #segmentParts(): SegmentParts {
    return { files: this.#runtime.files, pool: new LogFiles(this.#pool), indexes: this.#indexes }
  }

  async #openLog(options: LogOptions, segmentParts: SegmentParts, earlierProducers: Buffer | undefined): Promise<PartitionLog> {
    const { topic, topicId, partition, config } = options
    const { directory, logId } = await this.#names.use(topic, partition, async ({ path, owner }) => {
      const present = await owner()
      if (present?.topicId !== topicId) {
        await this.#journal.cancel(directoryName(path))
        if (this.inventory.has(options)) await this.#markMissing(options, path)
        else if (present !== undefined && !this.inventory.isIntact(present) && !this.owner.wasCleanShutdown)
          await this.inventory.markMisnamed(options, `the partition.json of ${path} may be an older copy: it named a deleted topic`)
      }
      const context = { ...this.#runtime, health: this.#health }
      const logId = await claimPartitionDirectory(context, path, present, options, this.inventory.has(options))
      await this.inventory.add(options, present?.topicId === topicId)
      return { directory: path, logId }
    })
    const { files, log } = this.#runtime
    if (options.beginAt !== undefined) await beginAt(segmentParts, directory, options.beginAt, options.producers)
    const isClean = this.owner.wasCleanShutdown
    const { indexIntervalBytes } = config
    const recovered = await recoverLog(segmentParts, {
      directory,
      indexIntervalBytes,
      nowMs: this.#time.atMost(),
      log,
      isClean,
      earlierProducers,
    })
    const endOffset = this.inventory.endOffsetOf(options)
    if (recovered.logEndOffset < endOffset)
      await this.inventory.markLost([options], `${directory} ended at offset ${recovered.logEndOffset}, but had reached ${endOffset}`)
    for (const stray of recovered.strays) await this.#trash.removeNow(stray)
    // After an unclean shutdown, sync the directory: the previous process may have left entries that exist only in the page cache.
    if (!isClean) await files.syncDirectory(directory)
    const parts = {
      ...segmentParts,
      runtime: this.#runtime,
      time: this.#time,
      decompressor: this.#decompressor,
      health: this.#health,
      journal: this.#journal,
      logId,
      tail: this.#tailCache.createTail(),
      trash: this.#trash,
      noteDirty: this.#background.noteDirty,
      noteDamage: this.#noteDamage,
      saveEndOffsets: this.#saveEndOffsets,
    }
    return new PartitionLog(parts, { topic, topicId, partition, directory }, config, recovered)
  }

  readonly #saveEndOffsets = (): void => this.inventory.refreshLater(() => this.#noteEndOffsets())

  #noteEndOffsets(): void {
    for (const log of this.#logs.values())
      if (!this.#truncating.has(log)) this.inventory.advance(log, Math.min(log.committedOffset, log.flushedOffset))
  }

  #markMissing(log: PresentLog, path: string): Promise<void> {
    this.#runtime.log.warn('partition.missing', { topic: log.topic, partition: log.partition, path })
    return this.inventory.markLost([log], `${path} or its partition.json was missing`)
  }

  /**
   * Permanently deletes a log. Resolves once its directory is durably renamed. The files are removed after the topic's
   * `file.delete.delay.ms`.
   */
  async deleteLog(topic: string, partition: number): Promise<void> {
    const name = partitionDirectoryName(topic, partition)
    const log = this.#logs.get(name)
    this.#logs.delete(name)
    this.inventory.remove(topic, partition)
    if (log !== undefined) {
      this.#background.forget(log)
      await log.abandon()
    }
    const topics = `${this.path}/${TOPICS_DIRECTORY}`
    const label = encodeUuid(this.#runtime.random.bytes(6))
    const delayMs = this.#health.isFull ? 0 : (log?.config.fileDeleteDelayMs ?? DELETE_DELAY_DEFAULT_MS)
    try {
      await withStorageErrors(topics, () =>
        this.#names.use(topic, partition, async (location) => {
          await this.#trash.remove(location.path, `${topics}/${asideName(location.name, label, DELETED_SUFFIX)}`, delayMs)
          await this.#runtime.files.syncDirectory(topics)
        }),
      )
    } finally {
      this.#claimed.delete(name)
    }
  }

  /** Lists the logs on disk, open or not. Skips other directories, and logs an error for unreadable ones. */
  presentLogs(): Promise<PresentLog[]> {
    return findPresentLogs(this.#runtime, `${this.path}/${TOPICS_DIRECTORY}`)
  }

  /** Flushes and closes every log, writes the clean shutdown marker, and releases the lock. */
  close(): Promise<void> {
    this.#closing ??= this.#close()
    return this.#closing
  }

  async #close(): Promise<void> {
    const failures: unknown[] = []
    const note = (error: unknown): void => void failures.push(error)
    await this.#background.close()
    await this.#journal.close().catch(note)
    await mapConcurrently([...this.#logs.values()], CONCURRENCY, (log) => log.close().catch(note))
    this.#noteEndOffsets()
    await this.inventory.close()
    this.salvage.close()
    await this.#trash.close()
    await this.#pool.close()
    // Do not write the clean shutdown marker if startup failed before the logs were recovered. Data from an earlier unclean shutdown may
    // then still be only in the page cache.
    const isRecovered = this.owner.wasCleanShutdown || !this.#hadLogs || this.#logs.size > 0
    if (this.#health.failure === undefined && failures.length === 0 && isRecovered) {
      await this.owner.markCleanShutdown().catch(note)
    }
    await this.#lock.release()
    if (failures.length > 0) throw failures[0]
  }

  /** Removes the directories of deleted logs that the previous process left behind. */
  async #removeDeleted(entries: readonly string[]): Promise<void> {
    const { files } = this.#runtime
    const topics = `${this.path}/${TOPICS_DIRECTORY}`
    for (const name of entries) {
      if (name.endsWith(DELETED_SUFFIX)) await this.#trash.removeNow(`${topics}/${name}`)
      else this.#hadLogs = true
    }
    await files.syncDirectory(topics)
  }

  #directoryOf(name: string): string {
    return `${this.path}/${TOPICS_DIRECTORY}/${name}`
  }
}
