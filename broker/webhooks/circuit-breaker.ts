/**
 * The circuit breaker of a webhook on one node. Pure: all times are passed in, from one monotonic clock.
 *
 * A status code does not show whether the record or the endpoint is at fault, so every failure counts the same. Consecutive failures open
 * the circuit. While it is open, only single test requests (*probes*) are sent, and any success closes it. A probe sends the record that is
 * least likely to have the same fault as those that failed: one of the newest in the backlog, preferably one that has not been attempted
 * yet.
 *
 * Libraries such as `cockatiel` are unsuitable, because their half-open probe is whichever call comes next. This breaker has to choose the
 * record to probe with, because a bad record looks like a failing endpoint.
 */

/**
 * The number of consecutive failures that opens the circuit. If the webhook's concurrency is higher, the concurrency is the threshold
 * instead.
 */
const FAILURES_MIN = 5

/**
 * How long a raised failure threshold (see `#countFailure`) applies after the first failed request was sent. After that the normal
 * threshold applies, so that slow failures do not keep the circuit closed for long.
 */
const RAISED_THRESHOLD_MS = 2000
const THRESHOLD_DOUBLINGS_MAX = 6

const BACKOFF_MIN_MS = 1000
const BACKOFF_MAX_MS = 300_000

/**
 * The maximum backoff between probes that use a record's first attempt. It is short because such a probe is cheap: it costs each record at
 * most one attempt.
 */
const FRESH_BACKOFF_MAX_MS = 15_000

/** Every nth probe uses a random record instead of the newest, in case the newest records are the bad ones. */
const RANDOM_PROBE_EVERY = 3

/** The kind of record that a probe sends. `fresh`: a record that has not been attempted yet. `retry`: a record that has already failed. */
export type ProbeKind = 'fresh' | 'retry'

/**
 * Why a request is sent. `regular`: the record is next in queue order. `bypass`: it is sent ahead of older records after a successful
 * probe. The other values are probes.
 */
export type RequestKind = 'regular' | 'bypass' | ProbeKind

export interface Candidate {
  /** The number of the attempt that sending this record would be, starting at 1. */
  readonly attempt: number
  readonly record: { readonly timestampMs: number }
}

export interface Probe<Job> {
  readonly kind: ProbeKind
  readonly job: Job
  /**
   * Records to send next if the probe succeeds, newest first. Empty unless an earlier probe has shown that the oldest records are at fault,
   * not the endpoint.
   */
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
  /**
   * The number of probes that have succeeded since the last successful in-order request. Each one suggests that the oldest records are at
   * fault, not the endpoint.
   */
  #falseAlarms = 0
  #probeCount = 0
  #heldUntilMs = Number.NEGATIVE_INFINITY
  /**
   * When the next probe of each kind may be sent. Undefined while the circuit is closed. First attempts and retries have separate backoffs,
   * so that records that keep failing do not delay new ones.
   */
  #probes: Record<ProbeKind, ProbeSchedule> | undefined

  constructor({ concurrency, attemptsMax }: { readonly concurrency: number; readonly attemptsMax: number }) {
    this.#threshold = Math.max(FAILURES_MIN, concurrency)
    // If records get only one attempt, use the long backoff for first attempts too, because every failed probe dead-letters a record.
    this.#backoffMaxMs = { fresh: attemptsMax > 1 ? FRESH_BACKOFF_MAX_MS : BACKOFF_MAX_MS, retry: BACKOFF_MAX_MS }
  }

  get isOpen(): boolean {
    return this.#probes !== undefined
  }

  /**
   * The time until the next request may be sent, which is a probe if the circuit is open. Infinite while a probe with a record's first
   * attempt is in flight.
   */
  waitMs(nowMs: number): number {
    const fresh = this.#probes?.fresh
    if (fresh?.isInFlight) return Number.POSITIVE_INFINITY
    return Math.max(0, this.#heldUntilMs - nowMs, (fresh?.dueMs ?? nowMs) - nowMs)
  }

  /**
   * The remaining backoff to show to operators. It is the first of these waits that has not ended: a pause that the endpoint requested, the
   * backoff for probes with new records, and the backoff for probes with failed records.
   */
  backoffMs(nowMs: number): number {
    const dueTimes = [this.#heldUntilMs, this.#probes?.fresh.dueMs, this.#probes?.retry.dueMs]
    return (dueTimes.find((dueMs) => dueMs !== undefined && dueMs > nowMs) ?? nowMs) - nowMs
  }

  /**
   * Chooses the record for a probe, or returns undefined if no probe is due. The caller must report the probe's result. `jobs` are in queue
   * order, and `random` is in [0, 1).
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
    // While the circuit is open, only a failed probe increases the backoff. Any other failed request was already in flight when the circuit
    // opened.
    else if (kind === 'fresh' || kind === 'retry') {
      const backoffMs = Math.min(this.#backoffMaxMs[kind], this.#probes[kind].backoffMs * 2)
      this.#probes[kind] = { backoffMs, dueMs: nowMs + backoffMs, isInFlight: false }
    }
  }

  /** Reports a request whose outcome says nothing about the endpoint's health, for example because its lease was lost. */
  cancelled(kind: RequestKind): void {
    if (this.#probes !== undefined && (kind === 'fresh' || kind === 'retry')) this.#probes[kind].isInFlight = false
  }

  /** Ends all waits `ms` earlier, for the test clock. */
  skip(ms: number): void {
    this.#heldUntilMs -= ms
    this.#failingSinceMs -= ms
    for (const probe of Object.values(this.#probes ?? {})) probe.dueMs -= ms
  }

  /** Suspends all requests, including probes, because the endpoint asked for a delay. */
  hold(nowMs: number, durationMs: number): void {
    this.#heldUntilMs = Math.max(this.#heldUntilMs, nowMs + Math.min(BACKOFF_MAX_MS, durationMs))
  }

  /**
   * Counts a failure, and opens the circuit at the threshold. The threshold doubles each time a probe shows that the endpoint was healthy
   * after all, so that a long run of bad records does not keep opening the circuit.
   */
  #countFailure(sentMs: number, nowMs: number): void {
    if (this.#failureCount++ === 0) this.#failingSinceMs = sentMs
    const doublings = nowMs - this.#failingSinceMs < RAISED_THRESHOLD_MS ? Math.min(this.#falseAlarms, THRESHOLD_DOUBLINGS_MAX) : 0
    if (this.#failureCount < this.#threshold * 2 ** doublings) return
    const schedule = { backoffMs: BACKOFF_MIN_MS, dueMs: nowMs + BACKOFF_MIN_MS, isInFlight: false }
    this.#probes = { fresh: { ...schedule }, retry: { ...schedule } }
  }
}
