/**
 * Delays the removal of deleted files that may still have readers. Files are renamed immediately and removed later, or at the next start.
 */
import { isError } from '../runtime/identity.ts'
import type { Files, Log, Timer, Timers } from '../runtime/runtime.ts'

export class Trash {
  readonly #files: Files
  readonly #timers: Timers
  readonly #log: Log
  readonly #pending = new Set<Timer>()
  readonly #removing = new Set<Promise<void>>()

  constructor(files: Files, timers: Timers, log: Log) {
    this.#files = files
    this.#timers = timers
    this.#log = log
  }

  /** Renames `path` to `trashPath` and removes it after `delayMs`. Does nothing if `path` does not exist. */
  async remove(path: string, trashPath: string, delayMs: number): Promise<void> {
    try {
      await this.#files.rename(path, trashPath)
    } catch (error) {
      if (isError(error) && 'code' in error && error.code === 'ENOENT') return
      throw error
    }
    const timer = this.#timers.after(delayMs, () => {
      this.#pending.delete(timer)
      const removing = this.removeNow(trashPath).finally(() => this.#removing.delete(removing))
      this.#removing.add(removing)
    })
    this.#pending.add(timer)
  }

  /** Removes a file or directory immediately. A failure is only logged, because the next start tries again. */
  async removeNow(path: string): Promise<void> {
    try {
      await this.#files.removeTree(path)
    } catch (error) {
      this.#log.warn('trash.remove-failed', { path, error })
    }
  }

  async close(): Promise<void> {
    for (const timer of this.#pending) timer.cancel()
    this.#pending.clear()
    await Promise.all(this.#removing)
  }
}
