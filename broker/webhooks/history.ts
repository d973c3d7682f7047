/** The counters and recent requests of one webhook on one node, for status output and metrics. */
import type { PushAttempt } from '../../protocol/gen/tidemark/v1/push.ts'

/** The number of recent requests that are kept. */
const ATTEMPTS_MAX = 20

export class WebhookHistory {
  readonly #attempts: PushAttempt[] = []
  delivered = 0
  failed = 0
  deadLettered = 0
  /** The number of records that did not match the filter. */
  filteredOut = 0
  /** True if the endpoint has responded with 410 Gone since the webhook was last resumed. */
  isGone = false

  /** The most recent requests, newest first. */
  get attempts(): PushAttempt[] {
    return this.#attempts.toReversed()
  }

  add(attempt: PushAttempt): void {
    if (attempt.problem === '') this.delivered++
    else this.failed++
    this.#attempts.push(attempt)
    if (this.#attempts.length > ATTEMPTS_MAX) this.#attempts.shift()
  }
}
