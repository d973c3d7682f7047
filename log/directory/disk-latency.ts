/** Measures how long the logs of a data directory wait for the disk. The controller compares the nodes' results to find a slow disk. */
import type { Clock } from '../../runtime/runtime.ts'

/** An unfinished operation counts as a measurement from this age on, because a disk that hangs completes none. */
const PENDING_MIN_MS = 1000

export class DiskLatency {
  /** Cumulative fsync statistics. */
  syncCount = 0
  syncTotalMs = 0
  readonly #clock: Pick<Clock, 'monotonic'>
  /** The unfinished writes and fsyncs, oldest first. */
  readonly #pending = new Set<{ readonly startedMs: number }>()
  #sampled = { syncCount: 0, syncTotalMs: 0 }

  constructor(clock: Pick<Clock, 'monotonic'>) {
    this.#clock = clock
  }

  /** Times an fsync that has just started, and returns it. */
  sync(operation: Promise<void>): Promise<void> {
    return this.#track(operation, true)
  }

  /** Watches a write that has just started, and returns it. */
  write<Result>(operation: Promise<Result>): Promise<Result> {
    return this.#track(operation, false)
  }

  /** The mean fsync time since the previous call, or the age of an operation that hangs. Undefined if the disk was idle. */
  takeSampleMs(): number | undefined {
    const { syncCount, syncTotalMs } = this
    const count = syncCount - this.#sampled.syncCount
    const meanMs = count === 0 ? undefined : (syncTotalMs - this.#sampled.syncTotalMs) / count
    this.#sampled = { syncCount, syncTotalMs }
    const [oldest] = this.#pending
    const pendingMs = oldest === undefined ? 0 : this.#clock.monotonic() - oldest.startedMs
    const sampleMs = pendingMs >= PENDING_MIN_MS ? Math.max(pendingMs, meanMs ?? 0) : meanMs
    return sampleMs === undefined ? undefined : Math.min(2 ** 31, Math.ceil(sampleMs))
  }

  #track<Result>(operation: Promise<Result>, isSync: boolean): Promise<Result> {
    const entry = { startedMs: this.#clock.monotonic() }
    const finish = (): void => {
      this.#pending.delete(entry)
      if (!isSync) return
      this.syncCount++
      this.syncTotalMs += this.#clock.monotonic() - entry.startedMs
    }
    this.#pending.add(entry)
    operation.then(finish, finish)
    return operation
  }
}
