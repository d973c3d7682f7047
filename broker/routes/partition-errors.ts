/** Tracks the failing source partitions of one route on one node: when to retry them, and whether to report them as blocked. */
import type { TidemarkError } from '../../protocol/errors.ts'
import type { Runtime } from '../../runtime/runtime.ts'

/** The backoff of a partition after a transient error, and while it is blocked. */
const TRANSIENT_BACKOFF_MS = 50
const BACKOFF_MS = 1000

interface Failure {
  readonly message: string
  readonly sinceMs: number
  readonly retryAtMs: number
  readonly isBlocked: boolean
}

export class PartitionErrors {
  readonly #runtime: Pick<Runtime, 'clock' | 'log'>
  readonly #route: string
  readonly #graceMs: number
  readonly #failures = new Map<number, Failure>()
  /** The partitions that are being retried, and have not failed again. */
  readonly #retried = new Set<number>()

  /** `graceMs` is the duration of a failover, during which errors are normal. */
  constructor(runtime: Pick<Runtime, 'clock' | 'log'>, route: string, graceMs: number) {
    this.#runtime = runtime
    this.#route = route
    this.#graceMs = graceMs
  }

  get blocked(): { readonly partition: number; readonly message: string }[] {
    return [...this.#failures].flatMap(([partition, { isBlocked, message }]) => (isBlocked ? [{ partition, message }] : []))
  }

  /** The time until a failed partition may be retried. Infinite if none has failed. */
  get nextRetryInMs(): number {
    let atMs = Number.POSITIVE_INFINITY
    for (const { retryAtMs } of this.#failures.values()) atMs = Math.min(atMs, retryAtMs)
    return Math.max(0, atMs - this.#runtime.clock.monotonic())
  }

  /** Records a failure. A transient one counts as blocking only if the partition has been failing for the grace period. */
  add(partition: number, { message, retriable }: TidemarkError, isTransient: boolean = retriable): void {
    const nowMs = this.#runtime.clock.monotonic()
    const { sinceMs = nowMs, isBlocked: wasBlocked = false } = this.#failures.get(partition) ?? {}
    const isBlocked = !isTransient || nowMs - sinceMs >= this.#graceMs
    if (isBlocked && !wasBlocked) this.#runtime.log.warn('route.blocked', { route: this.#route, partition, error: message })
    this.#retried.delete(partition)
    this.#failures.set(partition, { message, sinceMs, isBlocked, retryAtMs: nowMs + (isBlocked ? BACKOFF_MS : TRANSIENT_BACKOFF_MS) })
  }

  /** Returns false while the partition is backing off. Otherwise the caller must try it, and then call `add` or `finishAttempt`. */
  startAttempt(partition: number): boolean {
    const failure = this.#failures.get(partition)
    if (failure === undefined) return true
    if (failure.retryAtMs > this.#runtime.clock.monotonic()) return false
    this.#retried.add(partition)
    return true
  }

  /** Clears the partition's error, unless it has failed again since `startAttempt`. */
  finishAttempt(partition: number): void {
    if (this.#retried.delete(partition)) this.#failures.delete(partition)
  }

  /** Lets every failed partition be retried now. */
  endBackoffs(): void {
    for (const [partition, failure] of this.#failures) this.#failures.set(partition, { ...failure, retryAtMs: 0 })
  }

  /** Forgets the errors of all other partitions. */
  retain(partitions: readonly number[]): void {
    if (this.#failures.size === 0) return
    const retained = new Set(partitions)
    for (const partition of this.#failures.keys()) if (!retained.has(partition)) this.#failures.delete(partition)
  }
}
