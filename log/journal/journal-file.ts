/** Appends records to one journal file. As in `LogWriter`, one write and one fsync run at a time, and they overlap. */
import { totalBytes } from '../../protocol/bytes/buffers.ts'
import type { FileHandle, Runtime } from '../../runtime/runtime.ts'
import { nextTurn } from '../../runtime/turns.ts'
import { type DirectoryHealth, isDiskFull } from '../directory/directory-health.ts'
import { encodeHeader, encodeLink, encodeSyncMark, type JournalRecord } from './journal-format.ts'

/**
 * The file is extended ahead of small writes, because an fsync is cheaper if it does not have to store a new file size. A step is an eighth
 * of the file, up to this size, and is taken only if it has room for `GROWTH_WRITES_MIN` more writes.
 */
const GROWTH_BYTES_MAX = 1024 * 1024
const GROWTH_WRITES_MIN = 8

export interface JournalEntry extends JournalRecord {
  /** Called when the entry is in the page cache. */
  written(): void
  /** Called when the entry and all earlier entries of the journal are durable. */
  synced(): void
  /**
   * Called instead of `written` or `synced` if the disk is full or has failed. After a full disk the entry is durably absent. After a
   * failure it may or may not be replayed.
   */
  failed(error: unknown): void
}

export interface JournalFileParts {
  readonly runtime: Runtime
  readonly health: DirectoryHealth
  readonly handle: FileHandle
  /** The size of the file, which is not 0 if it is reused. */
  readonly fileBytes: number
  readonly salt: Buffer
  /** Resolves when the previous file is sealed. */
  readonly previous: Promise<void> | undefined
  /** The `endBytes` of the previous file. */
  readonly previousBytes: Promise<number> | undefined
}

export class JournalFile {
  readonly #parts: JournalFileParts
  #previous: Promise<void> | undefined
  #sizeBytes = 0
  /** Writes below this position do not extend the file. */
  #fileBytes: number
  #syncedBytes = 0
  #queue: JournalEntry[] = []
  #unsynced: JournalEntry[] = []
  #isSyncDue = false
  /** The running write loop and sync loop. Each clears its field synchronously when it decides to stop. */
  #writing: Promise<void> | undefined
  #syncing: Promise<void> | undefined

  constructor(parts: JournalFileParts) {
    this.#parts = parts
    this.#previous = parts.previous
    this.#fileBytes = parts.fileBytes
  }

  /** Queues an entry. Entries queued in the same event loop iteration are written together. */
  append(entry: JournalEntry): void {
    this.#queue.push(entry)
    this.#writing ??= this.#writeLoop()
  }

  /** Starts an fsync of the written entries. */
  syncSoon(): void {
    if (this.#unsynced.length === 0) return
    this.#isSyncDue = true
    this.#syncing ??= this.#syncLoop()
  }

  /** Makes all entries durable, unless the disk has failed, and closes the file. Nothing may be appended afterwards. */
  async seal(): Promise<void> {
    await this.#writing
    this.syncSoon()
    await this.#syncing
    await this.#previous
    // All entries have been synced, so a failed close loses nothing.
    await this.#parts.handle.close().catch(() => {})
  }

  /** The end of the records, or that of the previous file if this one has none. Nothing may be appended afterwards. */
  async endBytes(): Promise<number> {
    await this.#writing
    return this.#sizeBytes > 0 ? this.#sizeBytes : ((await this.#parts.previousBytes) ?? 0)
  }

  async #writeLoop(): Promise<void> {
    const { runtime, health, handle, salt, previousBytes } = this.#parts
    while (this.#queue.length > 0) {
      await nextTurn(runtime.timers)
      const entries = this.#queue
      this.#queue = []
      const buffers: Buffer[] = this.#syncedBytes > 0 ? [encodeSyncMark(salt, this.#syncedBytes)] : []
      if (this.#sizeBytes === 0 && previousBytes !== undefined) buffers.push(encodeLink(salt, await previousBytes))
      for (const entry of entries) buffers.push(encodeHeader(salt, entry), ...entry.data)
      const bytes = totalBytes(buffers)
      const endBytes = this.#sizeBytes + bytes
      const stepBytes = Math.min(GROWTH_BYTES_MAX, Math.floor(endBytes / 8))
      try {
        health.checkNotFailed()
        if (endBytes > this.#fileBytes && stepBytes >= GROWTH_WRITES_MIN * bytes) {
          await handle.truncate(endBytes + stepBytes)
          this.#fileBytes = endBytes + stepBytes
        }
        await health.latency.write(handle.write(buffers, this.#sizeBytes))
      } catch (error) {
        await this.#writeFailed(error)
        for (const entry of entries) entry.failed(error)
        continue
      }
      this.#sizeBytes = endBytes
      for (const entry of entries) this.#unsynced.push(entry)
      for (const entry of entries) entry.written()
    }
    this.#writing = undefined
  }

  /** Durably removes the part of a write that fit on a full disk, because other batches may take the positions that it names. */
  async #writeFailed(error: unknown): Promise<void> {
    const { health, handle } = this.#parts
    try {
      if (!isDiskFull(error)) throw error
      await handle.truncate(this.#sizeBytes)
      this.#fileBytes = this.#sizeBytes
      await handle.datasync()
    } catch (failure) {
      health.fail(`${handle.path}: writing failed`, failure)
    }
  }

  async #syncLoop(): Promise<void> {
    const { health, handle } = this.#parts
    // A log's entries must become durable in order, and its earlier ones may be in the previous file.
    if (this.#previous !== undefined) await this.#previous
    this.#previous = undefined
    while (this.#isSyncDue) {
      this.#isSyncDue = false
      const entries = this.#unsynced
      this.#unsynced = []
      const sizeBytes = this.#sizeBytes
      await health.latency.sync(handle.datasync()).catch((error: unknown) => health.fail(`${handle.path}: fdatasync failed`, error))
      this.#syncedBytes = sizeBytes
      for (const entry of entries) {
        if (health.failure === undefined) entry.synced()
        else entry.failed(health.failure)
      }
    }
    this.#syncing = undefined
  }
}
