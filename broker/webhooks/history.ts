/** What a node has sent for one push subscription, for people. */

/** Requests that are remembered. */
const ATTEMPTS_MAX = 20

/** One request, and what became of it. */
export interface PushAttempt {
  /** When it was sent, in milliseconds since 1970. */
  readonly timeMs: number
  readonly partition: number
  readonly offset: number
  /** Which one for this record: 1 for the first. */
  readonly attempt: number
  /** 0: there was no answer. */
  readonly status: number
  readonly tookMs: number
  /** Why it failed; empty: it did not. */
  readonly problem: string
}

export class PushHistory {
  readonly #attempts: PushAttempt[] = []
  delivered = 0
  failed = 0
  /** Records that are dead letters now. */
  givenUp = 0
  /** Records that did not meet the filter. */
  passedOver = 0

  /** The newest first. */
  get attempts(): readonly PushAttempt[] {
    return this.#attempts.toReversed()
  }

  add(attempt: PushAttempt): void {
    if (attempt.problem === '') this.delivered++
    else this.failed++
    this.#attempts.push(attempt)
    if (this.#attempts.length > ATTEMPTS_MAX) this.#attempts.shift()
  }
}
