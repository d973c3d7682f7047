/**
 * Delays the removal of deleted files that may still have readers. Files are renamed immediately and removed later, or at the next start.
 *
 * Delayed removals delete one file at a time. Deleting a large file can take seconds, so the partitions of a deleted topic would otherwise
 * occupy all I/O threads, and every write of the node would wait for them.
 */
import { type Files, type Log, systemCodeOf, type Timer, type Timers } from '../../runtime/runtime.ts'
import { LOG_SUFFIX } from '../file-names.ts'

/** The backoff after a delayed removal has failed. */
const RETRY_MS = 60_000

/** Called after each attempt to remove a file or directory. `error` is undefined if it has succeeded. */
export type OnRemoval = (path: string, error: unknown) => void

export class Trash {
  readonly #files: Files
  readonly #timers: Timers
  readonly #log: Log
  readonly #onRemoval: OnRemoval | undefined
  readonly #pending = new Set<Timer>()
  /** Resolves when the removals that are due have ended. */
  #removing: Promise<void> = Promise.resolve()
  #isClosed = false

  constructor(files: Files, timers: Timers, log: Log, onRemoval?: OnRemoval) {
    this.#files = files
    this.#timers = timers
    this.#log = log
    this.#onRemoval = onRemoval
  }

  /** Renames `path` to `trashPath` and removes it after `delayMs`, retrying if that fails. Does nothing if `path` does not exist. */
  async remove(path: string, trashPath: string, delayMs: number): Promise<void> {
    try {
      await this.#files.rename(path, trashPath)
    } catch (error) {
      if (systemCodeOf(error) === 'ENOENT') return
      throw error
    }
    this.#removeAfter(trashPath, delayMs)
  }

  /**
   * Removes a file or directory immediately, and returns whether that has succeeded. It does not retry, because the path may be used again.
   * The next start removes what is left.
   */
  async removeNow(path: string): Promise<boolean> {
    try {
      await this.#files.removeTree(path)
    } catch (error) {
      this.#log.warn('trash.remove-failed', { path, error })
      this.#onRemoval?.(path, error)
      return false
    }
    this.#onRemoval?.(path, undefined)
    return true
  }

  async close(): Promise<void> {
    this.#isClosed = true
    for (const timer of this.#pending) timer.cancel()
    this.#pending.clear()
    await this.#removing
  }

  #removeAfter(trashPath: string, delayMs: number): void {
    const timer = this.#timers.after(delayMs, () => {
      this.#pending.delete(timer)
      this.#removing = this.#removing.then(() => this.#removeDue(trashPath))
    })
    this.#pending.add(timer)
  }

  async #removeDue(trashPath: string): Promise<void> {
    // `removeNow` reports the error if it persists.
    await this.#removeSegments(trashPath).catch(() => {})
    if (this.#isClosed) return
    if (!(await this.removeNow(trashPath)) && !this.#isClosed) this.#removeAfter(trashPath, RETRY_MS)
  }

  /** Removes the large files of a partition directory in sequence, because `removeTree` would remove them concurrently. */
  async #removeSegments(path: string): Promise<void> {
    if (this.#isClosed || (await this.#files.stat(path))?.isDirectory !== true) return
    for (const name of await this.#files.list(path))
      if (name.includes(LOG_SUFFIX) && !this.#isClosed) await this.#files.remove(`${path}/${name}`)
  }
}
