/**
 * Delays the removal of deleted files that may still have readers. Files are renamed immediately and removed later, or at the next start.
 */
import { isError } from '../runtime/identity.ts'
import type { Files, Log, Timer, Timers } from '../runtime/runtime.ts'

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
  readonly #removing = new Set<Promise<void>>()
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
      if (isError(error) && 'code' in error && error.code === 'ENOENT') return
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
    await Promise.all(this.#removing)
  }

  #removeAfter(trashPath: string, delayMs: number): void {
    const timer = this.#timers.after(delayMs, () => {
      this.#pending.delete(timer)
      const removing = this.removeNow(trashPath).then((isRemoved) => {
        this.#removing.delete(removing)
        if (!isRemoved && !this.#isClosed) this.#removeAfter(trashPath, RETRY_MS)
      })
      this.#removing.add(removing)
    })
    this.#pending.add(timer)
  }
}
