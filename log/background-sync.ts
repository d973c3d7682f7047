/**
 * Runs the periodic fsyncs and checkpoints of a data directory. All logs share one fsync timer and one checkpoint timer, and neither runs
 * while the logs are idle.
 */
import { TidemarkError } from '../protocol/errors.ts'
import { sleep } from '../protocol/retry.ts'
import type { Runtime, Timer } from '../runtime/runtime.ts'
import { mapConcurrently } from '../runtime/concurrently.ts'
import type { PartitionLog } from './partition-log.ts'

/** A log without `fsync` durability is synced this long after a write. */
const FLUSH_AFTER_MS = 1000

/**
 * Checkpoint interval for a log that is being written. Recovery can distinguish corruption from a torn write only in data that a checkpoint
 * covers.
 */
const CHECKPOINT_EVERY_MS = 60_000

/**
 * If more logs than this are due, their checkpoints are spread over `CHECKPOINT_SPREAD_MS`. A checkpoint takes several fsyncs, so
 * hundreds of them in a row would delay the fsyncs that producers wait for.
 */
const CHECKPOINT_BURST_MAX = 16
const CHECKPOINT_SPREAD_MS = 50_000

/** Concurrent background fsyncs. Kept low so that they do not delay the fsyncs that producers are waiting for. */
const CONCURRENCY = 4

export class BackgroundSync {
  readonly #runtime: Runtime
  readonly #checkpointed: () => void
  readonly #toFlush = new Set<PartitionLog>()
  readonly #toCheckpoint = new Set<PartitionLog>()
  #flushTimer: Timer | undefined
  #checkpointTimer: Timer | undefined
  #checkpointing: Promise<void> = Promise.resolve()
  readonly #closed = new AbortController()

  /** `checkpointed` is called after each round of checkpoints. */
  constructor(runtime: Runtime, checkpointed: () => void) {
    this.#checkpointed = checkpointed
    this.#runtime = runtime
  }

  /** Schedules an fsync, if needed, and a checkpoint after a write. */
  readonly noteDirty = (log: PartitionLog): void => {
    if (this.#closed.signal.aborted) return
    if (log.config.durability !== 'fsync') {
      this.#toFlush.add(log)
      this.#flushTimer ??= this.#runtime.timers.after(FLUSH_AFTER_MS, () => {
        this.#flushTimer = undefined
        this.#flushNow()
      })
    }
    this.#toCheckpoint.add(log)
    this.#checkpointTimer ??= this.#runtime.timers.after(CHECKPOINT_EVERY_MS, () => {
      this.#checkpointTimer = undefined
      this.#checkpointNow()
    })
  }

  forget(log: PartitionLog): void {
    this.#toFlush.delete(log)
    this.#toCheckpoint.delete(log)
  }

  #flushNow(): void {
    const due = [...this.#toFlush]
    this.#toFlush.clear()
    // Flush only up to the written offset: queued batches may be waiting for a file handle, which must not delay other logs. Errors are
    // ignored here because `DirectoryHealth` reports them.
    void mapConcurrently(due, CONCURRENCY, (log) => log.flush(log.writtenOffset).catch(() => {}))
  }

  /** Stops the timers, and resolves once no checkpoint is in progress. */
  async close(): Promise<void> {
    this.#closed.abort()
    this.#flushTimer?.cancel()
    this.#checkpointTimer?.cancel()
    await this.#checkpointing
  }

  #checkpointNow(): void {
    const due = [...this.#toCheckpoint]
    this.#toCheckpoint.clear()
    this.#checkpointing = this.#checkpointing.then(() => this.#checkpointAll(due)).then(this.#checkpointed)
  }

  async #checkpointAll(logs: readonly PartitionLog[]): Promise<void> {
    const { clock, timers } = this.#runtime
    const startedMs = clock.monotonic()
    const stepMs = logs.length > CHECKPOINT_BURST_MAX ? CHECKPOINT_SPREAD_MS / logs.length : 0
    await mapConcurrently([...logs.entries()], CONCURRENCY, async ([at, log]) => {
      const waitMs = Math.ceil(startedMs + at * stepMs - clock.monotonic())
      // The wait is rejected when the directory closes, which checkpoints every log itself.
      if (waitMs > 0) await sleep(waitMs, timers, this.#closed.signal).catch(() => {})
      await this.#checkpoint(log)
    })
  }

  async #checkpoint(log: PartitionLog): Promise<void> {
    if (this.#closed.signal.aborted || !log.isCheckpointDue) return
    try {
      await log.checkpoint()
    } catch (error) {
      this.#runtime.log.warn('checkpoint.failed', { directory: log.directory, error: TidemarkError.from(error).message })
    }
  }
}
