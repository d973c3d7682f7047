/** The rate-limited warnings of a client: problems that no promise or callback reports to the application. */
import type { Clock } from '../runtime/runtime.ts'

/** The `code` of a process warning. The codes are public, and `docs/operations/client-warnings.md` lists them. */
export type WarningCode =
  | 'TIDEMARK_CLOSE_ERROR'
  | 'TIDEMARK_COMMIT_FAILED'
  | 'TIDEMARK_DEAD_LETTER'
  | 'TIDEMARK_DELIVERY_FAILED'
  | 'TIDEMARK_FILTER_MISMATCH'
  | 'TIDEMARK_GROUP_CANNOT_START'
  | 'TIDEMARK_HANDLER_FAILED'
  | 'TIDEMARK_HANDLER_HUNG'
  | 'TIDEMARK_JOB_FAILED'
  | 'TIDEMARK_LEASE_LOST'
  | 'TIDEMARK_MESSAGE_SKIPPED'
  | 'TIDEMARK_NOT_ARCHIVED'
  | 'TIDEMARK_OUTBOX_REFUSED'
  | 'TIDEMARK_PARTITIONS_LOST'
  | 'TIDEMARK_QUEUE_SETTINGS'
  | 'TIDEMARK_RETRYING'
  | 'TIDEMARK_SCHEMA_REFERENCE'
  | 'TIDEMARK_TABLE_ERROR'
  | 'TIDEMARK_UNKNOWN_GROUP'
  | 'TIDEMARK_WORK_INTERRUPTED'

const WINDOW_MS = 60_000
/** The maximum number of warnings per window with the same code and subject. */
const WARNINGS_PER_WINDOW = 5
/** The maximum number of tracked pairs of code and subject. Further subjects share one window per code. */
const WINDOWS_MAX = 100
const MESSAGE_LENGTH_MAX = 1500

interface Window {
  readonly code: WarningCode
  readonly subject: string
  readonly endMs: number
  readonly messages: Set<string>
  suppressedCount: number
}

export class Warnings {
  readonly #clock: Pick<Clock, 'monotonic'>
  readonly #emit: (message: string, code: WarningCode) => void
  /** The open windows, oldest first. */
  readonly #windows = new Map<string, Window>()

  /** Without `emit`, as in the simulation, warnings are discarded. */
  constructor(clock: Pick<Clock, 'monotonic'>, emit: (message: string, code: WarningCode) => void = () => {}) {
    this.#clock = clock
    this.#emit = emit
  }

  /**
   * Emits `subject: problem`, unless it repeats a recent warning or exceeds the rate limit. `subject` names a long-lived object, such as
   * `topic orders`. Neither text may contain credentials, or the key, value or headers of a record.
   */
  warn(code: WarningCode, subject: string, problem: string): void {
    const window = this.#windowOf(code, subject)
    const message = `${subject}: ${problem}`.slice(0, MESSAGE_LENGTH_MAX)
    if (window.messages.size >= WARNINGS_PER_WINDOW || window.messages.has(message)) window.suppressedCount++
    else {
      window.messages.add(message)
      this.#emit(message.replace(/\p{Cc}+/gu, ' '), code)
    }
  }

  /** Closes the windows that end by `untilMs`, by default all, and reports how many warnings they suppressed. */
  flush(untilMs: number = Number.POSITIVE_INFINITY): void {
    for (const [key, { code, subject, endMs, suppressedCount }] of this.#windows) {
      if (endMs > untilMs) return
      this.#windows.delete(key)
      if (suppressedCount > 0)
        this.#emit(`${subject}: ${suppressedCount} similar ${suppressedCount === 1 ? 'warning was' : 'warnings were'} suppressed`, code)
    }
  }

  #windowOf(code: WarningCode, name: string): Window {
    const nowMs = this.#clock.monotonic()
    this.flush(nowMs)
    const subject = this.#windows.size < WINDOWS_MAX || this.#windows.has(`${code} ${name}`) ? name : 'this client'
    const key = `${code} ${subject}`
    const window = this.#windows.get(key) ?? { code, subject, endMs: nowMs + WINDOW_MS, messages: new Set(), suppressedCount: 0 }
    this.#windows.set(key, window)
    return window
  }
}
