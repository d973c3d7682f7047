/** Runs the attempts of one execution's steps, and turns their ends into entries. */
import { AsyncLocalStorage } from 'node:async_hooks'
import { createHash } from 'node:crypto'
import { TidemarkError } from '../../protocol/errors.ts'
import { retryMarker } from '../../protocol/journals/entries.ts'
import type { HeaderEntry } from '../../protocol/records/batch-builder.ts'
import { TRACEPARENT } from '../../protocol/records/trace-context.ts'
import { doubledMs, waitAtMost } from '../../protocol/retry.ts'
import { formatDuration } from '../../protocol/text/units.ts'
import { RateLimited } from '../queue/rate-limited.ts'
import { Reject } from '../queue/reject.ts'
import { isSchemaMissing } from '../serialization.ts'
import type { Operation as Span } from '../tracing/operation.ts'
import type { Operation } from './operation.ts'
import type { RunCalls } from './run-calls.ts'
import { recorded } from './step-failed.ts'
import type { Steps } from './steps.ts'
import type { StepContext } from './types.ts'

export interface AttemptParts {
  readonly calls: RunCalls
  readonly runId: string
  readonly steps: Steps
  readonly leaseMs: number
  readonly report: (error: unknown, step: string | undefined) => void
}

/** A call of a step's function. */
export class Attempt implements StepContext {
  readonly operation: Operation
  readonly attempt: number
  readonly owner: Attempts
  /** The function has returned or timed out, so its output no longer counts. */
  isOver = false
  /** The function has made a mistake that stops the run, so its end is not recorded. */
  isVoid = false
  #controller: AbortController | undefined

  constructor(owner: Attempts, operation: Operation, attempt: number) {
    this.owner = owner
    this.operation = operation
    this.attempt = attempt
  }

  get idempotencyKey(): string {
    return this.owner.digest(this.operation.name).slice(0, 32)
  }

  get signal(): AbortSignal {
    return (this.#controller ??= new AbortController()).signal
  }

  abort(reason: unknown): void {
    ;(this.#controller ??= new AbortController()).abort(reason)
  }
}

type End = { readonly operation: Operation; readonly durationMs: number } & (
  | { readonly value: Buffer | undefined }
  | { readonly error: unknown }
)

const CURRENT = new AsyncLocalStorage<Attempt>()

export class Attempts {
  readonly running = new Set<Attempt>()
  readonly #parts: AttemptParts
  #ended: End[] = []

  constructor(parts: AttemptParts) {
    this.#parts = parts
  }

  /** The attempt within which the caller runs, if it is one of this execution. */
  get current(): Attempt | undefined {
    const attempt = CURRENT.getStore()
    return attempt?.owner === this ? attempt : undefined
  }

  get isIdle(): boolean {
    return this.running.size === 0 && this.#ended.length === 0
  }

  /** It differs for a later run with the same id. */
  digest(name: string): string {
    const { calls, runId, steps } = this.#parts
    const { startedMs, generation } = steps.replay.start
    return createHash('sha256').update([calls.workflow, runId, startedMs, generation, name].join('\0')).digest('hex')
  }

  start(operation: Operation): void {
    const { steps } = this.#parts
    const attempt = new Attempt(this, operation, (steps.replay.failures.get(operation.name) ?? 0) + 1)
    if ((steps.replay.stepOutput.get(operation.name) ?? 0) > 0) steps.record(retryMarker(operation.name))
    operation.state = 'running'
    this.running.add(attempt)
    void this.#run(attempt).then((end) => {
      this.running.delete(attempt)
      if (end !== undefined && !attempt.isVoid) this.#ended.push(end)
      steps.notify()
    })
  }

  abort(reason: unknown, isAborted: (operation: Operation) => boolean = () => true): void {
    for (const attempt of this.running) if (isAborted(attempt.operation)) attempt.abort(reason)
  }

  /** Records the attempts that have ended. A failure of a step that `mayFail` refuses is never final, and one that `isExcused` accepts is dropped. */
  record(mayFail: (operation: Operation) => boolean, isExcused: (error: unknown) => boolean): void {
    const { steps } = this.#parts
    for (const end of this.#ended.splice(0)) {
      const { operation, durationMs } = end
      operation.state = 'idle'
      if ('value' in end) steps.record(steps.endEntry(operation, { value: end.value, durationMs }))
      else if (!isExcused(end.error)) this.recordFailure(operation, end.error, durationMs, mayFail(operation))
    }
  }

  recordFailure(operation: Operation, error: unknown, durationMs: number, mayFail: boolean): void {
    const { steps, calls, report } = this.#parts
    const { backoffMs, backoffMaxMs } = operation.plan.policy
    const attempt = (steps.replay.failures.get(operation.name) ?? 0) + 1
    const isRetried = !mayFail || !isFinal(operation, attempt, error)
    if (mayFail && !(error instanceof RateLimited)) report(error, operation.name)
    steps.record(steps.endEntry(operation, { error: recorded(error), durationMs, isRetried }))
    if (!isRetried || !mayFail) return
    const jitter = 1 + calls.client.runtime.random.float() / 10
    const delayMs = error instanceof RateLimited ? error.pauseMs : Math.round(doubledMs(backoffMs, attempt - 1, backoffMaxMs) * jitter)
    steps.record(operation.waitEntry({ delayMs }, 'backoff'))
  }

  /** Starts the span of an attempt. A run that began outside of any trace has one of its own. */
  span({ name }: Operation): Span | undefined {
    const { calls, runId, steps } = this.#parts
    const { trace, startedMs } = steps.replay.start
    const headers = (): HeaderEntry[] => {
      const digest = createHash('sha256').update(`${calls.workflow} ${startedMs} ${runId}`).digest('hex')
      const own = { [TRACEPARENT]: `00-${digest.slice(0, 32)}-${digest.slice(32, 48)}-01` }
      return Object.entries(Object.keys(trace).length > 0 ? trace : own).map(([header, text]) => [header, Buffer.from(text)])
    }
    return calls.client.tracing.startStep({ topic: calls.topic, runId, name, attempt: (steps.replay.failures.get(name) ?? 0) + 1 }, headers)
  }

  /** Resolves with undefined if the result cannot be stored, which stops the run. */
  async #run(attempt: Attempt): Promise<End | undefined> {
    const { calls, steps } = this.#parts
    const { clock } = calls.client.runtime
    const { operation } = attempt
    const startedMs = clock.monotonic()
    const timing = () => ({ operation, durationMs: Math.round(clock.monotonic() - startedMs) })
    let result: unknown
    try {
      const span = this.span(operation)
      result = await (span === undefined ? this.#call(attempt) : span.complete(() => this.#call(attempt)))
    } catch (error) {
      return { ...timing(), error }
    } finally {
      attempt.isOver = true
    }
    try {
      return { ...timing(), value: await operation.plan.encode?.(result) }
    } catch (error) {
      if (isSchemaMissing(error)) return { ...timing(), error }
      steps.stop({ error, step: operation.name })
      return undefined
    }
  }

  async #call(attempt: Attempt): Promise<unknown> {
    const { operation } = attempt
    const { work, policy } = operation.plan
    const { timers } = this.#parts.calls.client.runtime
    const working = CURRENT.run(attempt, async () => work?.(contextOf(attempt)))
    if (policy.timeoutMs === undefined) return working
    let hasReturned = false
    const returned = Promise.allSettled([working]).then(() => (hasReturned = true))
    await waitAtMost(timers, policy.timeoutMs, returned)
    if (hasReturned) return working
    const error = new TidemarkError('STALLED', `the step timed out after ${formatDuration(policy.timeoutMs)}`)
    attempt.isOver = true
    attempt.abort(error)
    // The next attempt must not run at the same time.
    if (!isFinal(operation, attempt.attempt, error)) await waitAtMost(timers, this.#parts.leaseMs, returned)
    throw error
  }
}

/** The accessors save their cost in a step that does not use them. They are own properties, so that the object can be spread. */
function contextOf(attempt: Attempt): StepContext {
  return {
    attempt: attempt.attempt,
    get idempotencyKey() {
      return attempt.idempotencyKey
    },
    get signal() {
      return attempt.signal
    },
  }
}

function isFinal({ plan }: Operation, attempt: number, error: unknown): boolean {
  return error instanceof Reject || (attempt >= plan.policy.attemptsMax && !(error instanceof RateLimited))
}
