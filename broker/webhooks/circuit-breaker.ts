/**
 * The circuit breaker of a webhook on one node. Pure: all times are passed in, from one monotonic clock.
 *
 * A status code does not show whether the record or the endpoint is at fault, so every failure counts the same. Consecutive failures open the
 * circuit. Only probes are sent then, and any success closes it. A probe is the record that is least likely to share a fault with those that
 * failed: one that has not been attempted, from the far end of the backlog.
 *
 * This does not use a library such as `cockatiel`: its half-open probe is whichever call comes next. This breaker has to choose the record
 * to probe with, because a bad record looks like a failing endpoint.
 */

/** Consecutive failures that open the circuit, unless the concurrency is higher. */
const FAILURES_MIN = 5

/** A raised failure threshold applies for this long after the first failed request was sent. Slow failures must not delay a probe. */
const RAISED_THRESHOLD_MS = 2000
const THRESHOLD_DOUBLINGS_MAX = 6

const BACKOFF_MIN_MS = 1000
const BACKOFF_MAX_MS = 300_000

/** The longest that a new record waits for a probe. Such a probe is cheap: it costs each record at most one attempt. */
const FRESH_BACKOFF_MAX_MS = 15_000

/** Every nth probe uses a random record instead of the newest, in case the newest records are the bad ones. */
const RANDOM_PROBE_EVERY = 3

/** `fresh`: the first attempt of a record. `retry`: a later attempt. */
export type ProbeKind = 'fresh' | 'retry'

/** `regular`: sent in queue order. `bypass`: sent ahead of older records after a successful probe. */
export type RequestKind = 'regular' | 'bypass' | ProbeKind

export interface Candidate {
  /** Starts at 1. */
  readonly attempt: number
  readonly record: { readonly timestampMs: number }
}

export interface Probe<Job> {
  readonly kind: ProbeKind
  readonly job: Job
  /** Records to send next if the probe succeeds, newest first. Empty unless the head of the queue is known to fail. */
  readonly bypass: readonly Job[]
}

interface ProbeSchedule {
  backoffMs: number
  dueMs: number
  isInFlight: boolean
}

export class CircuitBreaker {
  readonly #threshold: number
  readonly #backoffMaxMs: Readonly<Record<ProbeKind, number>>
  #failureCount = 0
  #failingSinceMs = 0
  /** Probes that closed the circuit since a regular request last succeeded: evidence that the oldest records are at fault. */
  #falseAlarms = 0
  #probeCount = 0
  #heldUntilMs = Number.NEGATIVE_INFINITY
  /** Undefined while the circuit is closed. Separate schedules, so that records that keep failing do not delay new ones. */
  #probes: Record<ProbeKind, ProbeSchedule> | undefined

  constructor({ concurrency, attemptsMax }: { readonly concurrency: number; readonly attemptsMax: number }) {
    this.#threshold = Math.max(FAILURES_MIN, concurrency)
    // With a single attempt, every failed probe dead-letters a record.
    this.#backoffMaxMs = { fresh: attemptsMax > 1 ? FRESH_BACKOFF_MAX_MS : BACKOFF_MAX_MS, retry: BACKOFF_MAX_MS }
  }

  get isOpen(): boolean {
    return this.#probes !== undefined
  }

  /** Time until the next request may be sent: a probe if the circuit is open. Infinite while a fresh probe is in flight. */
  waitMs(nowMs: number): number {
    const fresh = this.#probes?.fresh
    if (fresh?.isInFlight) return Number.POSITIVE_INFINITY
    return Math.max(0, this.#heldUntilMs - nowMs, (fresh?.dueMs ?? nowMs) - nowMs)
  }

  /** The remaining backoff to show to operators: until the next fresh probe or, if that is due, until the next retry. */
  backoffMs(nowMs: number): number {
    const dueTimes = [this.#heldUntilMs, this.#probes?.fresh.dueMs, this.#probes?.retry.dueMs]
    return (dueTimes.find((dueMs) => dueMs !== undefined && dueMs > nowMs) ?? nowMs) - nowMs
  }

  /**
   * Picks a probe, whose result the caller must report. `jobs` are in queue order, and `random` is in [0, 1). Returns undefined if no probe
   * is due.
   */
  startProbe<Job extends Candidate>(jobs: readonly Job[], nowMs: number, random: number): Probe<Job> | undefined {
    const probes = this.#probes
    if (probes === undefined || this.waitMs(nowMs) > 0) return undefined
    const fewestAttempts = jobs.reduce((fewest, { attempt }) => Math.min(fewest, attempt), Number.POSITIVE_INFINITY)
    const kind = fewestAttempts === 1 ? 'fresh' : 'retry'
    if (jobs.length === 0 || probes[kind].isInFlight || probes[kind].dueMs > nowMs) return undefined
    const newestFirst = jobs
      .filter(({ attempt }) => attempt === fewestAttempts)
      .sort((a, b) => a.record.timestampMs - b.record.timestampMs)
      .reverse()
    const index = ++this.#probeCount % RANDOM_PROBE_EVERY === 0 ? Math.floor(random * newestFirst.length) : 0
    const [job] = newestFirst.splice(index, 1) as [Job]
    probes[kind].isInFlight = true
    return { kind, job, bypass: kind === 'fresh' && this.#falseAlarms > 0 ? newestFirst : [] }
  }

  succeeded(kind: RequestKind): void {
    if (kind === 'regular') this.#falseAlarms = 0
    else if (kind !== 'bypass') this.#falseAlarms++
    this.#failureCount = 0
    this.#probeCount = 0
    this.#heldUntilMs = Number.NEGATIVE_INFINITY
    this.#probes = undefined
  }

  failed(kind: RequestKind, sentMs: number, nowMs: number): void {
    if (this.#probes === undefined) this.#countFailure(sentMs, nowMs)
    // Other requests were already in flight when the circuit opened.
    else if (kind === 'fresh' || kind === 'retry') {
      const backoffMs = Math.min(this.#backoffMaxMs[kind], this.#probes[kind].backoffMs * 2)
      this.#probes[kind] = { backoffMs, dueMs: nowMs + backoffMs, isInFlight: false }
    }
  }

  /** The request ended without evidence about the endpoint. */
  cancelled(kind: RequestKind): void {
    if (this.#probes !== undefined && (kind === 'fresh' || kind === 'retry')) this.#probes[kind].isInFlight = false
  }

  /** Suspends all requests, including probes, at the endpoint's request. */
  hold(nowMs: number, durationMs: number): void {
    this.#heldUntilMs = Math.max(this.#heldUntilMs, nowMs + Math.min(BACKOFF_MAX_MS, durationMs))
  }

  /** Each false alarm doubles the threshold, so that a long run of bad records takes few probes to get through. */
  #countFailure(sentMs: number, nowMs: number): void {
    if (this.#failureCount++ === 0) this.#failingSinceMs = sentMs
    const doublings = nowMs - this.#failingSinceMs < RAISED_THRESHOLD_MS ? Math.min(this.#falseAlarms, THRESHOLD_DOUBLINGS_MAX) : 0
    if (this.#failureCount < this.#threshold * 2 ** doublings) return
    const schedule = { backoffMs: BACKOFF_MIN_MS, dueMs: nowMs + BACKOFF_MIN_MS, isInFlight: false }
    this.#probes = { fresh: { ...schedule }, retry: { ...schedule } }
  }
}
