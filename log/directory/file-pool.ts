/**
 * A bounded pool of open files. A file is opened on first use and stays open until its slot is needed. Callers hold a lease while they use
 * a file, and a leased file is never closed. When all slots are in use, new lease requests wait in order.
 *
 * A waiting request always makes progress:
 *
 * - Files without a lease are closed.
 * - A lease holder never waits for a second file, so every lease is eventually released.
 * - A log keeps its lease after a write until the fsync. It registers a callback with `keep`, which the pool calls to reclaim the slot.
 */
import { invariant } from '../../runtime/invariant.ts'
import { type FileHandle, type Files, isOutOfFiles, type OpenMode } from '../../runtime/runtime.ts'

export interface FileLease {
  readonly handle: FileHandle
  /**
   * Keeps the file open while it is idle. The pool calls `onReclaim`, possibly immediately, when it needs the slot. The callback must cause
   * the lease to be released or kept again, without waiting for another lease.
   */
  keep(onReclaim: () => void): void
  /** Releases the lease, so that the pool may close the file. Must be called exactly once. */
  release(): void
}

type LeaseMode = Exclude<OpenMode, 'read'>

interface Entry {
  readonly key: string
  readonly opening: Promise<FileHandle>
  leaseCount: number
  /** True once the file is evicted from the pool. It accepts no new leases, and is closed when the last one is released. */
  isForgotten: boolean
}

export class FilePool {
  readonly #files: Files
  readonly #openMax: number
  /** The open files, keyed by owning log and path, least recently used first. */
  readonly #entries = new Map<string, Entry>()
  /** Slots in use: files that are open, opening or closing, plus slots granted to waiting requests. */
  #takenCount = 0
  readonly #closing = new Set<Promise<void>>()
  readonly #waiting: PromiseWithResolvers<void>[] = []
  /** The idle leases held through `FileLease.keep`, oldest first, each with the callback that asks its holder to release it. */
  readonly #kept = new Map<FileLease, () => void>()

  constructor(files: Files, openMax: number) {
    invariant(openMax > 0, 'a file pool has at least one slot')
    this.#files = files
    this.#openMax = openMax
  }

  /** Whether a request is waiting for a slot. */
  get hasWaiters(): boolean {
    return this.#waiting.length > 0
  }

  get openCount(): number {
    return this.#takenCount
  }

  async lease(owner: LogFiles, path: string, mode: LeaseMode = 'readWrite'): Promise<FileLease> {
    const key = keyOf(owner, path)
    let entry = this.#touch(key)
    if (entry === undefined) {
      await this.#acquireSlot()
      entry = this.#touch(key)
      // While this request waited, another may have opened the file, or the log may have been closed.
      if (entry !== undefined || owner.ended !== undefined) this.#releaseSlot()
      if (entry === undefined && owner.ended !== undefined) throw owner.ended
      entry ??= this.#open(key, path, mode)
    }
    entry.leaseCount++
    try {
      return this.#leaseOf(entry, await entry.opening)
    } catch (error) {
      this.#unlease(entry)
      throw error
    }
  }

  forget(owner: LogFiles, path: string): void {
    const entry = this.#entries.get(keyOf(owner, path))
    if (entry !== undefined) this.#forget(entry)
  }

  /** Closes half of the idle files when the process has run out of file descriptors. Returns false if there was nothing to close. */
  async closeIdleFiles(): Promise<boolean> {
    const unused = [...this.#entries.values()].filter(({ leaseCount }) => leaseCount === 0)
    for (const entry of unused.slice(0, Math.ceil(unused.length / 2))) this.#forget(entry)
    if (this.#closing.size === 0) return false
    await Promise.all(this.#closing)
    return true
  }

  /** Closes every file. A leased file is closed when its last lease is released. */
  async close(): Promise<void> {
    for (const entry of [...this.#entries.values()]) this.#forget(entry)
    await Promise.all(this.#closing)
  }

  #touch(key: string): Entry | undefined {
    const present = this.#entries.get(key)
    if (present === undefined) return undefined
    this.#entries.delete(key)
    this.#entries.set(key, present)
    return present
  }

  #open(key: string, path: string, mode: LeaseMode): Entry {
    const entry: Entry = { key, opening: this.#openFile(path, mode), leaseCount: 0, isForgotten: false }
    this.#entries.set(key, entry)
    // Remove a file that failed to open from the pool. `lease` reports the error to the caller.
    entry.opening.catch(() => this.#forget(entry))
    return entry
  }

  async #openFile(path: string, mode: LeaseMode): Promise<FileHandle> {
    for (;;) {
      try {
        return await this.#files.open(path, mode)
      } catch (error) {
        if (!isOutOfFiles(error) || !(await this.closeIdleFiles())) throw error
      }
    }
  }

  async #acquireSlot(): Promise<void> {
    if (this.#takenCount < this.#openMax) {
      this.#takenCount++
      return
    }
    const slot = Promise.withResolvers<void>()
    this.#waiting.push(slot)
    if (!this.#closeOldest()) this.#reclaimKeptLease()
    await slot.promise
  }

  #releaseSlot(): void {
    const next = this.#waiting.shift()
    if (next === undefined) this.#takenCount--
    else next.resolve()
  }

  /** Closes the least recently used idle file. Returns false if every file is leased. */
  #closeOldest(): boolean {
    for (const entry of this.#entries.values()) {
      if (entry.leaseCount > 0) continue
      this.#forget(entry)
      return true
    }
    return false
  }

  #reclaimKeptLease(): void {
    for (const [lease, onReclaim] of this.#kept) {
      this.#kept.delete(lease)
      onReclaim()
      return
    }
  }

  #leaseOf(entry: Entry, handle: FileHandle): FileLease {
    let isHeld = true
    const lease: FileLease = {
      handle,
      keep: (onReclaim) => {
        invariant(isHeld, 'a released lease is not kept')
        if (this.hasWaiters) onReclaim()
        else this.#kept.set(lease, onReclaim)
      },
      release: () => {
        invariant(isHeld, 'a lease is released once')
        isHeld = false
        this.#kept.delete(lease)
        this.#unlease(entry)
      },
    }
    return lease
  }

  #unlease(entry: Entry): void {
    entry.leaseCount--
    if (entry.leaseCount > 0) return
    if (entry.isForgotten) this.#close(entry)
    // Close this idle file only if more requests are waiting for a slot than there are files already closing.
    else if (this.#waiting.length > this.#closing.size) this.#forget(entry)
  }

  #forget(entry: Entry): void {
    if (entry.isForgotten) return
    entry.isForgotten = true
    this.#entries.delete(entry.key)
    if (entry.leaseCount === 0) this.#close(entry)
  }

  #close(entry: Entry): void {
    const closing = entry.opening
      .then((handle) => handle.close())
      // All required data has been synced, so a failed close loses nothing.
      .catch(() => {})
      .finally(() => {
        this.#closing.delete(closing)
        this.#releaseSlot()
      })
    this.#closing.add(closing)
  }
}

/** Caps `configured` at half of the process's open file limit, if known, to leave file descriptors for connections. */
export async function openMaxOf(files: Files, configured: number): Promise<number> {
  try {
    const handle = await files.open('/proc/self/limits', 'read')
    try {
      const content = Buffer.alloc(4096)
      const length = await handle.read(content, 0, content.length, 0)
      const limit = /^Max open files +(\d+)/m.exec(content.toString('latin1', 0, length))?.[1]
      return limit === undefined ? configured : Math.max(1, Math.min(configured, Math.floor(Number(limit) / 2)))
    } finally {
      await handle.close()
    }
  } catch {
    // `/proc/self/limits` exists only on Linux.
    return configured
  }
}

function keyOf({ id }: LogFiles, path: string): string {
  return `${id} ${path}`
}

/**
 * One log's view of the file pool. Handles are never shared between logs, even for the same path: a recreated log has the same paths as the
 * deleted one, which may still have readers.
 */
export class LogFiles {
  static #count = 0
  readonly id: number = ++LogFiles.#count
  /** Set when the log is closed or deleted. Attempts to open a file then fail with this error. */
  ended: Error | undefined
  readonly #pool: FilePool

  constructor(pool: FilePool) {
    this.#pool = pool
  }

  /** Whether a request is waiting for a slot in the pool. */
  get hasWaiters(): boolean {
    return this.#pool.hasWaiters
  }

  /** Opens a file for reading and writing. Mode `create` creates it if it is missing. */
  lease(path: string, mode?: LeaseMode): Promise<FileLease> {
    return this.#pool.lease(this, path, mode)
  }

  /** Closes some of the pool's idle files after an open has failed for lack of file descriptors. */
  closeIdleFiles(): void {
    void this.#pool.closeIdleFiles()
  }

  /** Evicts a file that is being renamed or removed. Existing leases remain valid. */
  forget(path: string): void {
    this.#pool.forget(this, path)
  }
}
