/** The partitions in which a webhook's filter has stopped at a record that it cannot decode yet. The other partitions continue. */
import type { TidemarkError } from '../../protocol/errors.ts'
import type { Clock } from '../../runtime/runtime.ts'
import { LastingError } from '../limits/lasting-error.ts'

export const BLOCKED_BACKOFF_MS = 1000

export class BlockedPartitions {
  readonly #clock: Clock
  readonly #graceMs: number
  readonly #blocks = new Map<number, { readonly offset: number; readonly error: LastingError; readonly retryAtMs: number }>()

  constructor(clock: Clock, graceMs: number) {
    this.#clock = clock
    this.#graceMs = graceMs
  }

  /** The error of the partition that has been blocked for the longest time. */
  get error(): LastingError | undefined {
    return this.#blocks.values().next().value?.error
  }

  isBackingOff(partition: number): boolean {
    const block = this.#blocks.get(partition)
    return block !== undefined && this.#clock.monotonic() < block.retryAtMs
  }

  block(partition: number, offset: number, cause: TidemarkError): void {
    const error = this.#blocks.get(partition)?.error ?? new LastingError(this.#clock, this.#graceMs)
    error.failed(cause)
    this.#blocks.set(partition, { offset, error, retryAtMs: this.#clock.monotonic() + BLOCKED_BACKOFF_MS })
  }

  /** Records that the filter has decided the partition's available records up to `offset`. */
  pass(partition: number, offset: number): void {
    if (offset >= (this.#blocks.get(partition)?.offset ?? 0)) this.#blocks.delete(partition)
  }
}
