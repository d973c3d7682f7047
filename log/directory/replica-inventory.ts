/**
 * A data directory's `replicas.json`: the logs that were created in the directory, and which of them are known to have lost records.
 *
 * The list reveals a partition directory that has disappeared or was replaced by an older copy. A loss is saved before its evidence is
 * removed, so that a crash during startup cannot hide it. Its end is saved at once too, so that a crash cannot bring it back. The log of a
 * recreated topic is saved before it is used, so that the file never confirms the `partition.json` of its predecessor. Other changes are saved
 * with a delay: an outdated or damaged file only leaves a loss to be found by the log comparison before an election.
 */
import { writeFileAtomic } from '../../runtime/atomic-file.ts'
import type { Runtime, Timer } from '../../runtime/runtime.ts'
import { Semaphore } from '../../runtime/semaphore.ts'
import { jsonFile, parseJsonFile, readLogFile } from './data-dir-files.ts'
import { isDiskFull } from './directory-health.ts'
import { partitionDirectoryName } from '../file-names.ts'
import type { PresentLog } from './partition-directory.ts'

const INVENTORY_FILE = 'replicas.json'
const SAVE_DELAY_MS = 1000
/** Each save writes all entries, so the end offsets of a large inventory are saved less often. */
const REFRESH_DELAY_MS_PER_LOG = 2

interface Entry {
  readonly topicId: string
  /** Why the log may lack records that it had acknowledged. */
  readonly loss?: string | undefined
  /** The log has had all records below this offset, committed and durable. */
  readonly endOffset?: number
}

type InventoryRuntime = Pick<Runtime, 'files' | 'timers' | 'log'>

export class ReplicaInventory {
  readonly #path: string
  readonly #runtime: InventoryRuntime
  /** Keyed by `<topic>-<partition>`. */
  readonly #entries: Map<string, Entry>
  /** The removed entries that the file may still have. */
  readonly #unsavedRemovals = new Set<string>()
  readonly #saving = new Semaphore(1)
  #timer: Timer | undefined
  #refreshTimer: Timer | undefined
  #isChanged = false
  #isClosed = false

  private constructor(path: string, runtime: InventoryRuntime, entries: Map<string, Entry>) {
    this.#path = path
    this.#runtime = runtime
    this.#entries = entries
  }

  /** Reads the inventory of the data directory at `path`. A missing or damaged file is rebuilt as the logs are opened. */
  static async open(path: string, runtime: InventoryRuntime): Promise<ReplicaInventory> {
    const content = await readLogFile(runtime.files, `${path}/${INVENTORY_FILE}`)
    const logs = content && parseJsonFile(content)?.logs
    if (content !== undefined && !Array.isArray(logs)) runtime.log.warn('inventory.rebuilt', { path: `${path}/${INVENTORY_FILE}` })
    return new ReplicaInventory(path, runtime, new Map(Array.isArray(logs) ? logs.filter(isNamedEntry) : []))
  }

  /** Whether the log was created in this data directory, and has not been deleted. */
  has(log: PresentLog): boolean {
    return this.#entryOf(log) !== undefined
  }

  /** Whether the log is listed without a loss. */
  isIntact(log: PresentLog): boolean {
    return this.has(log) && this.lossOf(log) === undefined
  }

  /** Why the log may lack records that it had acknowledged. Undefined if no loss is known. */
  lossOf(log: PresentLog): string | undefined {
    return this.#entryOf(log)?.loss
  }

  /** Adds a log whose directory is durable. If that directory `isExisting`, it keeps a loss that was recorded under another topic id. */
  async add(log: PresentLog, isExisting: boolean): Promise<void> {
    if (this.has(log)) return
    const predecessor = this.#entryNamedLike(log)
    this.#set(log, isExisting ? predecessor?.loss : undefined)
    if (predecessor !== undefined || this.#unsavedRemovals.has(partitionDirectoryName(log.topic, log.partition))) await this.#saveNow()
  }

  /** Durably records that the log's directory, which names another topic, may have been its own. */
  async markMisnamed(log: PresentLog, cause: string): Promise<void> {
    this.#set(log, cause)
    await this.#saveNow()
  }

  remove(topic: string, partition: number): void {
    const name = partitionDirectoryName(topic, partition)
    if (!this.#entries.delete(name)) return
    this.#unsavedRemovals.add(name)
    this.#saveLater()
  }

  /** Durably records that the logs may have lost records. If the disk is full, the loss is kept in memory. */
  async markLost(logs: readonly PresentLog[], cause: string): Promise<void> {
    // If the topic ids differ, either the directory or the entry is that of a deleted topic. The entry keeps its id, and `add` decides.
    for (const log of logs) this.#set({ ...log, topicId: this.#entryNamedLike(log)?.topicId ?? log.topicId }, cause)
    await this.#saveNow()
  }

  /** The offset that an intact log reaches at least. */
  endOffsetOf(log: PresentLog): number {
    return this.#entryOf(log)?.endOffset ?? 0
  }

  /** Records that the log's records below `endOffset` are committed and durable. */
  advance(log: PresentLog, endOffset: number): void {
    if (endOffset > this.endOffsetOf(log)) this.#setEndOffset(log, endOffset)
  }

  /** Calls `refresh`, which advances the end offsets, and saves them. Calls within about a second are combined. */
  refreshLater(refresh: () => void): void {
    if (this.#isClosed) return
    this.#refreshTimer ??= this.#runtime.timers.after(Math.max(SAVE_DELAY_MS, this.#entries.size * REFRESH_DELAY_MS_PER_LOG), () => {
      this.#refreshTimer = undefined
      refresh()
      this.#cancelSave()
      void this.#saveOrLog()
    })
  }

  /** Must precede a truncation, so that it is not mistaken for a loss. */
  async beforeTruncation(log: PresentLog, offset: number): Promise<void> {
    if (offset >= this.endOffsetOf(log)) return
    this.#setEndOffset(log, 0)
    await this.#saveNow()
  }

  #setEndOffset(log: PresentLog, endOffset: number): void {
    const entry = this.#entryOf(log)
    if (entry === undefined) return
    this.#entries.set(partitionDirectoryName(log.topic, log.partition), { ...entry, endOffset })
    this.#saveLater()
  }

  #cancelSave(): void {
    this.#timer?.cancel()
    this.#timer = undefined
  }

  async #saveNow(): Promise<void> {
    this.#cancelSave()
    await this.#save().catch((error: unknown) => {
      if (!isDiskFull(error)) throw error
    })
  }

  /** Clears a loss and saves the file at once. Never rejects. */
  async clearLoss(log: PresentLog): Promise<void> {
    if (this.lossOf(log) === undefined) return
    this.#set(log, undefined)
    if (!this.#isClosed) await this.#saveOrLog()
  }

  /** Saves pending changes. Never rejects. */
  async close(): Promise<void> {
    if (this.#isClosed) return
    this.abandon()
    await this.#saveOrLog()
  }

  /** Stops saving changes, as after a disk failure. */
  abandon(): void {
    this.#isClosed = true
    this.#timer?.cancel()
    this.#refreshTimer?.cancel()
  }

  #entryOf(log: PresentLog): Entry | undefined {
    const entry = this.#entryNamedLike(log)
    return entry?.topicId === log.topicId ? entry : undefined
  }

  #entryNamedLike({ topic, partition }: PresentLog): Entry | undefined {
    return this.#entries.get(partitionDirectoryName(topic, partition))
  }

  #set({ topic, partition, topicId }: PresentLog, loss: string | undefined): void {
    this.#entries.set(partitionDirectoryName(topic, partition), { topicId, loss })
    this.#saveLater()
  }

  #saveLater(): void {
    this.#isChanged = true
    if (this.#isClosed) return
    this.#timer ??= this.#runtime.timers.after(SAVE_DELAY_MS, () => {
      this.#timer = undefined
      void this.#saveOrLog()
    })
  }

  /** The next change, or `close`, retries a failed save. */
  #saveOrLog(): Promise<void> {
    return this.#save().catch((error: unknown) => this.#runtime.log.info('inventory.not-saved', { error }))
  }

  async #save(): Promise<void> {
    await this.#saving.acquire()
    try {
      if (!this.#isChanged) return
      this.#isChanged = false
      const removals = [...this.#unsavedRemovals]
      await writeFileAtomic(this.#runtime.files, this.#path, INVENTORY_FILE, jsonFile({ logs: [...this.#entries] }))
      for (const name of removals) this.#unsavedRemovals.delete(name)
    } catch (error) {
      this.#isChanged = true
      throw error
    } finally {
      this.#saving.release()
    }
  }
}

function isNamedEntry(value: unknown): value is [string, Entry] {
  if (!Array.isArray(value) || typeof value[0] !== 'string') return false
  const { topicId, loss = '', endOffset = 0 } = (value[1] ?? {}) as Record<string, unknown>
  return typeof topicId === 'string' && typeof loss === 'string' && Number.isSafeInteger(endOffset)
}
