/** Tracks the error of background work that is retried, and decides when it counts as blocking that work. */
import type { TidemarkError } from '../../protocol/errors.ts'
import type { Clock } from '../../runtime/runtime.ts'

export class LastingError {
  readonly #clock: Pick<Clock, 'monotonic'>
  readonly #graceMs: number
  #failure: { readonly error: TidemarkError; readonly sinceMs: number } | undefined

  /** `graceMs` is the duration of a failover, during which retriable errors are normal. */
  constructor(clock: Pick<Clock, 'monotonic'>, graceMs: number) {
    this.#clock = clock
    this.#graceMs = graceMs
  }

  /** The error of the last attempt, if it failed. */
  get last(): TidemarkError | undefined {
    return this.#failure?.error
  }

  /** The last error if it is not retriable, or if the attempts have been failing for the grace period. */
  get blocking(): TidemarkError | undefined {
    if (this.#failure === undefined) return undefined
    const { error, sinceMs } = this.#failure
    return !error.retriable || this.#clock.monotonic() - sinceMs >= this.#graceMs ? error : undefined
  }

  failed(error: TidemarkError): void {
    this.#failure = { error, sinceMs: this.#failure?.sinceMs ?? this.#clock.monotonic() }
  }

  clear(): void {
    this.#failure = undefined
  }
}
