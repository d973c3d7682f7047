/**
 * Tracks what keeps a queue's dead letters or results from being written to their topic. A record that the topic refuses is retried with
 * its own backoff, so that it does not delay the others. The state is in memory: a new coordinator finds the refusals again. Pure.
 */
import { isRecordRefusal } from '../../../protocol/jobs/dead-letters.ts'
import { TidemarkError } from '../../../protocol/errors.ts'
import { LastingError } from '../../limits/lasting-error.ts'

const RETRY_FIRST_MS = 1000
const RETRY_MAX_MS = 30_000

/** A retriable error is reported once it has lasted this long, which is longer than a failover. */
const TRANSIENT_MS = 15_000

/** Returns the error of a write if the topic has refused one of its records. Throws any other error. */
export function refusalOf(caught: unknown): TidemarkError {
  if (TidemarkError.is(caught) && isRecordRefusal(caught)) return caught
  throw caught
}

interface Refusal {
  readonly message: string
  readonly backoffMs: number
  readonly retryAtMs: number
}

/** The times are monotonic. */
export class WriteFailures {
  /** By job offset. */
  readonly #refusals = new Map<number, Refusal>()
  /** The error of the last attempt, if it concerned all records. */
  #failure: LastingError | undefined
  /** The clock of `#failure`, so that only a failed attempt can make an error lasting. */
  #failedAtMs = 0

  get refusedCount(): number {
    return this.#refusals.size
  }

  get isEmpty(): boolean {
    return this.#refusals.size === 0 && this.#failure === undefined
  }

  /** The cause and the remedy, for a warning. Undefined if no operator is needed. */
  get problem(): string | undefined {
    const blocking = this.#failure?.blocking
    if (blocking !== undefined) return blocking.message
    const [first] = this.#refusals
    if (first === undefined) return undefined
    const [offset, { message }] = first
    const others = this.#refusals.size > 1 ? ` and ${this.#refusals.size - 1} more` : ''
    return `the topic refuses the job at offset ${offset}${others}: ${message}; change the topic's settings with \`tidemark topic alter\``
  }

  isRefused(offset: number): boolean {
    return this.#refusals.has(offset)
  }

  isInBackoff(offset: number, nowMs: number): boolean {
    return nowMs < (this.#refusals.get(offset)?.retryAtMs ?? nowMs)
  }

  refused(offset: number, { message }: TidemarkError, nowMs: number): void {
    const backoffMs = Math.min(RETRY_MAX_MS, 2 * (this.#refusals.get(offset)?.backoffMs ?? 0) || RETRY_FIRST_MS)
    this.#refusals.set(offset, { message, backoffMs, retryAtMs: nowMs + backoffMs })
  }

  /** Forgets the refusals of jobs that no longer have anything to write. */
  retain(isPending: (offset: number) => boolean): void {
    for (const offset of this.#refusals.keys()) if (!isPending(offset)) this.#refusals.delete(offset)
  }

  /** Records an attempt that failed for another reason than a refusal. */
  failed(error: TidemarkError, nowMs: number): void {
    this.#failedAtMs = nowMs
    this.#failure ??= new LastingError({ monotonic: () => this.#failedAtMs }, TRANSIENT_MS)
    this.#failure.failed(error)
  }

  succeeded(): void {
    this.#failure = undefined
  }
}
