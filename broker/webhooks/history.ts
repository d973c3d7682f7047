/** The counters and recent requests of one webhook on one node, for status output and metrics. */

/** The number of recent requests that are kept. */
const ATTEMPTS_MAX = 20

/** The result of one webhook request. */
export interface WebhookAttempt {
  /** When the request was sent, in milliseconds since 1970. */
  readonly timeMs: number
  readonly partition: number
  readonly offset: number
  /** The attempt number for this record, starting at 1. */
  readonly attempt: number
  /** The HTTP status. 0 if there was no response. */
  readonly status: number
  readonly tookMs: number
  /** The reason for the failure. Empty if the request succeeded. */
  readonly problem: string
}

export class WebhookHistory {
  readonly #attempts: WebhookAttempt[] = []
  delivered = 0
  failed = 0
  deadLettered = 0
  /** The number of records that did not match the filter. */
  filteredOut = 0
  /** True if the endpoint has responded with 410 Gone since the webhook was last resumed. */
  isGone = false

  /** The most recent requests, newest first. */
  get attempts(): readonly WebhookAttempt[] {
    return this.#attempts.toReversed()
  }

  add(attempt: WebhookAttempt): void {
    if (attempt.problem === '') this.delivered++
    else this.failed++
    this.#attempts.push(attempt)
    if (this.#attempts.length > ATTEMPTS_MAX) this.#attempts.shift()
  }
}
