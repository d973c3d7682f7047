/**
 * Lets the partitions of a producer wait for their retries together. They then share one request and one metadata lookup. With separate
 * jitter, each partition would fetch the metadata of its whole topic for each attempt.
 */
import { type RetryRuntime, sleep } from '../../protocol/retry.ts'

export class SharedBackoffs {
  readonly #runtime: RetryRuntime
  readonly #signal: AbortSignal
  readonly #pending = new Set<{ readonly dueMs: number; readonly ended: Promise<void> }>()

  constructor(runtime: RetryRuntime, signal: AbortSignal) {
    this.#runtime = runtime
    this.#signal = signal
  }

  /** Waits for between half and twice `waitMs`, and for at least `minMs`. */
  wait(waitMs: number, minMs: number): Promise<void> {
    const nowMs = this.#runtime.clock.monotonic()
    for (const { dueMs, ended } of this.#pending)
      if (dueMs - nowMs >= Math.max(minMs, waitMs / 2) && dueMs - nowMs <= 2 * waitMs) return ended
    const ended: Promise<void> = sleep(waitMs, this.#runtime.timers, this.#signal).finally(() => this.#pending.delete(backoff))
    const backoff = { dueMs: nowMs + waitMs, ended }
    this.#pending.add(backoff)
    return ended
  }
}
