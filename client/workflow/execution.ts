/**
 * One call of a workflow's function. It outlasts its lease: a suspended execution stays in the worker's cache, and continues if the run
 * returns to this worker, so that a run with many suspensions is not replayed each time.
 *
 * The function gets one outcome at a time, in the recorded order, and runs until it waits again. New steps start only when it has all the
 * outcomes, and those are durable. The function itself need not wait for that, so a last step shares its append with the end of the run.
 */
import { TidemarkError } from '../../protocol/errors.ts'
import { type JournalRecord, JournalSelection, type RunEnded, type RunStarted } from '../../protocol/gen/tidemark/v1/journals.ts'
import type { RunAppend } from '../../protocol/gen/tidemark/v1/workflows.ts'
import { sizeOfEntry } from '../../protocol/journals/entries.ts'
import { endOf, failureOf, nameOfRun, RUN_BYTES_MAX } from '../../protocol/workflows/runs.ts'
import { isError } from '../../runtime/identity.ts'
import type { Timer } from '../../runtime/runtime.ts'
import { nextTurn } from '../../runtime/turns.ts'
import { isInterruption } from '../reason.ts'
import { isSchemaMissing } from '../serialization.ts'
import { Attempts } from './attempts.ts'
import { COMMITTED_STEPS_MAX, Commits } from './commits.ts'
import type { HeldRun } from './held-run.ts'
import type { Messages } from './messages.ts'
import type { Operation, RetryPolicy } from './operation.ts'
import { identityOf, Replay } from './replay.ts'
import { runObject } from './run-object.ts'
import { recorded, StepFailed } from './step-failed.ts'
import { type Fault, Steps } from './steps.ts'
import type { Run, WorkflowWorkOptions } from './types.ts'
import { missingUndos, undo } from './undo.ts'

/** What the executions of one worker share. */
export interface WorkerParts {
  readonly messages: Messages
  readonly run: (input: unknown, run: Run) => unknown
  readonly options: Pick<WorkflowWorkOptions, 'retry' | 'timeout'>
  readonly policy: RetryPolicy
  readonly leaseMs: number
  /** True once the worker starts no more steps. */
  readonly isStopping: () => boolean
  /** Gives up a lease that may have expired, as while the process was frozen. */
  readonly checkLease: (held: HeldRun) => void
  readonly report: (error: unknown, id: string, step?: string) => void
}

type Action = NonNullable<RunAppend['action']>

/** The approximate size of one append, and its maximum number of entries. */
const APPEND_BYTES = 1024 * 1024
const APPEND_ENTRIES = 1000

/** How long a replay may await other things than steps before the undo functions that it has not reached count as missing. */
const UNDO_GRACE_MS = 5000

/** Errors that show a bug rather than a decision. Undoing every run that meets a faulty deployment could not be reversed. */
const BUGS = ['TypeError', 'ReferenceError', 'RangeError', 'SyntaxError']

/** `fetch` reports a network failure as a `TypeError`. */
const FETCH_FAILURE = /^(?:fetch failed|terminated)\b/

export class Execution {
  readonly replay: Replay
  /** Called when the function does something while the run is suspended, which happens if it has awaited other things than steps. */
  onIdleChange: () => void = () => {}
  readonly #id: string
  readonly #worker: WorkerParts
  readonly #steps: Steps
  readonly #attempts: Attempts
  readonly #commits: Commits
  #held: HeldRun | undefined
  #hasBegun = false
  #isChanged = false
  #wake: (() => void) | undefined
  /** How the function has ended. */
  #result: { readonly finish: () => Promise<Action> } | { readonly error: unknown } | undefined
  /** The result and the fault as of the last decision about the lease. */
  #handledResult: unknown
  #handledFault: unknown
  /** The failures that the function has not asked for yet. */
  readonly #unobserved = new Map<Operation, StepFailed>()
  /** The step whose failure the function got last before it ended, and those that have failed since. A retry runs them again. */
  #unhandled: string[] = []
  #undo: { readonly graceTimer?: Timer; readonly isStarted?: boolean; readonly end?: RunEnded } | undefined

  /** `first` is the record with which the run's current generation begins. */
  constructor(worker: WorkerParts, id: string, first: JournalRecord) {
    const { calls } = worker.messages
    this.replay = new Replay(first)
    this.#id = id
    this.#worker = worker
    this.#steps = new Steps(this.replay, nameOfRun(calls.workflow, id), () => this.notify())
    const report = (error: unknown, step: string | undefined): void => worker.report(error, id, step)
    const parts = { calls, runId: id, steps: this.#steps, leaseMs: worker.leaseMs, report }
    this.#attempts = new Attempts(parts)
    this.#commits = new Commits(parts, this.#attempts)
  }

  get hasUnwritten(): boolean {
    return this.#steps.unwritten.length > 0
  }

  /** Whether the function has done something that the last lease has not handled. */
  get hasWork(): boolean {
    return this.hasUnwritten || this.#steps.hasQueued || this.#result !== this.#handledResult || this.#steps.fault !== this.#handledFault
  }

  notify(): void {
    this.#isChanged = true
    if (this.#held === undefined) this.onIdleChange()
    else this.#wake?.()
  }

  abortSteps(reason: TidemarkError): void {
    this.#attempts.abort(reason)
  }

  /** Continues the run until its lease ends. Resolves with true if it is suspended. After a rejection, the execution must be dropped. */
  async activate(held: HeldRun): Promise<boolean> {
    this.#held = held
    held.onChange = () => {
      if (held.signal.aborted) this.abortSteps(held.signal.reason as TidemarkError)
      this.notify()
    }
    held.runningSteps = () => Array.from(this.#attempts.running, ({ operation }) => operation.name)
    try {
      for (;;) {
        const action = await this.#round(held)
        if (action !== undefined) return action === 'suspend'
      }
    } finally {
      this.#held = undefined
      this.#undo?.graceTimer?.cancel()
      held.onChange = () => {}
      if (!this.#attempts.isIdle) this.abortSteps(new TidemarkError('CLOSED', `the worker no longer has ${this.#steps.runName}`))
    }
  }

  /** Does what can be done now, or waits for a change. Resolves with the request that has ended the lease, if any. */
  async #round(held: HeldRun): Promise<Action['$case'] | undefined> {
    const steps = this.#steps
    held.signal.throwIfAborted()
    if (this.replay.position < held.length)
      for await (const record of held.records(this.replay.position)) this.replay.read(record, held.token)
    if (steps.isUndoing) this.#attempts.abort(new TidemarkError('JOB_CANCELLED', `${steps.runName} was cancelled`), isInterruptible)
    this.#attempts.record(
      (operation) => operation.plan.kind === 'undo' || !this.#isFailing,
      (error) => this.#worker.isStopping() && isInterruption(error, undefined),
    )
    await this.#deliver()
    if (this.#isFailing && this.#attempts.isIdle && this.#beginUndo()) return undefined
    this.#isChanged = false
    const starting = this.#openWaits(steps.takeQueued().filter((operation) => this.#mayStart(operation)))
    const action = starting.length === 0 && this.#attempts.isIdle ? await this.#action() : undefined
    const isIdle = action === undefined && starting.length === 0 && steps.unwritten.length === 0
    if (isIdle) return this.#waitForChange(held).then(() => undefined)
    if (await this.#flush(held, action)) return action?.$case
    await this.#start(held, starting)
    return undefined
  }

  get #isFailing(): boolean {
    return this.#steps.isUndoing || (this.#result !== undefined && 'error' in this.#result && this.#steps.fault === undefined)
  }

  async #deliver(): Promise<void> {
    const { timers } = this.#worker.messages.calls.client.runtime
    if (!this.#hasBegun) await this.#begin().then(() => nextTurn(timers))
    for (let next = this.#steps.next(); next !== undefined; next = this.#steps.next()) {
      const { operation, outcome } = next
      const { name, plan } = operation
      if (plan.kind !== 'undo') {
        if (this.#result === undefined && this.#steps.fault === undefined) this.#unhandled = []
        if (outcome.error !== undefined) this.#unhandled.push(name)
      }
      if (outcome.error !== undefined) {
        const error = new StepFailed(name, outcome.error)
        if (!operation.isObserved) this.#unobserved.set(operation, error)
        operation.reject(error)
      } else
        try {
          const value = await plan.decode?.(outcome)
          if (plan.undo !== undefined) operation.result = value
          operation.resolve(value)
        } catch (error) {
          operation.state = 'abandoned'
          this.#stop({ error, step: name, discardsOutcome: plan.kind === 'event' })
        }
      await nextTurn(timers)
    }
  }

  async #begin(): Promise<void> {
    const { messages, options, policy, run } = this.#worker
    const steps = this.#steps
    this.#hasBegun = true
    const finish = (result: { readonly finish: () => Promise<Action> } | { readonly error: unknown }): void => {
      this.#result ??= result
      this.notify()
    }
    const returned = (value: unknown): void =>
      finish({
        finish: async () => end(endOf('completed', { result: await messages.result.encode(value, `the result of ${steps.runName}`) })),
      })
    const threw = (error: unknown): void => {
      if (!this.#stopsAtBug(error)) finish({ error })
    }
    const continueAs = (next: () => Promise<RunStarted>): void =>
      finish({ finish: async () => ({ $case: 'continue', value: await next() }) })
    try {
      const input = await messages.input.decode(this.replay.start.input, `the input of ${steps.runName}`)
      const object = runObject({ id: this.#id, messages, steps, attempts: this.#attempts, options, policy, continueAs })
      Promise.try(run, input, object).then(returned, threw)
    } catch (error) {
      this.#stop({ error, step: '' })
    }
  }

  /** Stops the run if an error that the function has not handled shows a bug in it, or in one of its steps. */
  #stopsAtBug(error: unknown): boolean {
    if (isBug(error)) this.#steps.stop({ error, step: '' })
    else if (error instanceof StepFailed && isBug(error.cause) && !FETCH_FAILURE.test(error.cause.message))
      this.#steps.stop({ error, step: error.step, discardsOutcome: true })
    else return false
    return true
  }

  /** A schema that is unavailable is not the fault of the run, which another lease continues. */
  #stop(fault: Fault): void {
    if (isSchemaMissing(fault.error)) throw fault.error
    this.#steps.stop(fault)
  }

  /** Returns true if undoing has just begun. */
  #beginUndo(): boolean {
    const { client } = this.#worker.messages.calls
    const steps = this.#steps
    if (this.#undo?.isStarted === true || (this.#undo?.graceTimer !== undefined && this.#mayReachUndos())) return false
    if (this.#undo === undefined && this.#mayReachUndos()) {
      const graceTimer = client.runtime.timers.after(UNDO_GRACE_MS, () => {
        this.#undo = {}
        this.notify()
      })
      this.#undo = { graceTimer }
      return false
    }
    this.#undo?.graceTimer?.cancel()
    this.#undo = { isStarted: true }
    const result = this.#result
    const hasFailed = result !== undefined && 'error' in result && !steps.isUndoing
    if (hasFailed && !(result.error instanceof StepFailed)) this.#worker.report(result.error, this.#id)
    void undo(client, steps, this.#worker.policy, hasFailed ? recorded(result.error) : failureOf('it was cancelled')).then((ended) => {
      this.#undo = { isStarted: true, end: ended }
      this.notify()
    })
    return true
  }

  #mayReachUndos(): boolean {
    return this.#result === undefined && this.#steps.fault === undefined && missingUndos(this.#steps).length > 0
  }

  #mayStart({ name, plan, isLoser }: Operation): boolean {
    const steps = this.#steps
    if (this.#worker.isStopping() && plan.wait === undefined) return false
    if (plan.kind === 'undo') return true
    if (steps.fault !== undefined || this.#isFailing) return false
    if (this.#result !== undefined && (isLoser || plan.wait !== undefined)) return false
    if (this.replay.bytes < RUN_BYTES_MAX) return true
    const problem = `step ${name} of ${steps.runName} exceeds the limit of 32 MiB per run; call run.continueAs before that`
    steps.stop({ error: new TidemarkError('LIMIT_EXCEEDED', problem), step: name })
    return false
  }

  /** Returns the other steps. */
  #openWaits(operations: readonly Operation[]): Operation[] {
    for (const operation of operations) if (operation.plan.wait !== undefined) this.#steps.record(operation.waitEntry(operation.plan.wait))
    return operations.filter(({ plan }) => plan.wait === undefined)
  }

  /** How the lease ends, now that no step is running or can start. Undefined if the function awaits other things than steps. */
  async #action(): Promise<Action | undefined> {
    const steps = this.#steps
    const [result, { fault }] = [this.#result, steps]
    this.#handledResult = result
    this.#handledFault = fault
    if (this.#undo?.end !== undefined) {
      const { state, isUndone } = this.#undo.end
      if (state !== 'failed') return end(this.#undo.end)
      return end(this.replay.isCancelled ? endOf('cancelled', { isUndone }) : { ...this.#undo.end, unhandledSteps: this.#unhandled })
    }
    if (fault !== undefined && !this.#isFailing) return this.#halt(fault)
    if (this.#worker.isStopping() && !this.#isComplete()) return { $case: 'release', value: true }
    if (this.#isFailing) return this.#undo?.isStarted === true && steps.waiting().some(isUndo) ? SUSPEND : undefined
    if (result !== undefined && 'finish' in result && this.#isComplete()) return this.#finish(result.finish)
    if (steps.waiting().next().done) return undefined
    // A wait that the code no longer has must not consume an event.
    for (const { name, kind } of this.replay.waits.values()) if (kind === 'event' && !steps.all.has(name)) steps.close(name)
    return SUSPEND
  }

  /** Whether the function has returned, and the steps that it did not await have ended too. */
  #isComplete(): boolean {
    if (this.#result === undefined || this.#isFailing) return false
    const { all, replay } = this.#steps
    const isPending = ({ name, state, plan, isLoser }: Operation): boolean =>
      state === 'idle' && !isLoser && (plan.work ?? plan.commit) !== undefined && replay.waits.get(name)?.kind !== 'call'
    return !all.values().some(isPending)
  }

  async #finish(finish: () => Promise<Action>): Promise<Action | undefined> {
    const error = this.#unobserved.entries().find(([{ isObserved }]) => !isObserved)?.[1]
    try {
      if (error === undefined) return await finish()
      if (!this.#stopsAtBug(error)) this.#result = { error }
    } catch (caught) {
      this.#stop({ error: caught, step: '' })
    }
    this.notify()
    return undefined
  }

  #halt({ error, step, discardsOutcome }: Fault): Action {
    if (!(error instanceof StepFailed)) this.#worker.report(error, this.#id, step || undefined)
    const discarded = discardsOutcome === true && { retryStep: step, unhandledSteps: this.#unhandled }
    return end(endOf('failed', { error: { ...recorded(error), step }, ...discarded, isKept: true, isHalted: true }))
  }

  /** Appends the entries that are unwritten now, and makes the request `action` with the last. Resolves with whether the lease has ended. */
  async #flush(held: HeldRun, action: Action | undefined): Promise<boolean> {
    const { replay } = this
    const { unwritten } = this.#steps
    for (let left = unwritten.length, isDue = action !== undefined; left > 0 || isDue; isDue = false) {
      let bytes = 0
      const cut = unwritten.findIndex(
        (entry, at) => at === left || at === APPEND_ENTRIES || (at > 0 && (bytes += sizeOfEntry(entry)) > APPEND_BYTES),
      )
      const entries = unwritten.slice(0, cut < 0 ? left : cut)
      const seen = replay.position
      const { sequence, length, isReleased } = await held.append({ entries, seen, action: entries.length === left ? action : undefined })
      if (entries.length > 0 && sequence === held.sequence) {
        // The entries close a wait that has ended meanwhile. Reading its end corrects them.
        for await (const record of held.records(seen)) replay.read(record, held.token)
        this.notify()
        return this.#flush(held, undefined)
      }
      if (entries.length > 0) held.sequence = sequence
      // Unless the node has appended too, the new record is known.
      if (entries.length > 0 && length === seen + 1)
        Object.assign(replay, { position: length, identity: identityOf({ lease: held.token, sequence, timeMs: 0 }) })
      unwritten.splice(0, entries.length)
      left -= entries.length
      if (isReleased) return true
    }
    return false
  }

  async #start(held: HeldRun, operations: readonly Operation[]): Promise<void> {
    const steps = this.#steps
    // The run may have been cancelled.
    if (this.replay.position < held.length)
      for await (const record of held.records(this.replay.position)) this.replay.read(record, held.token)
    this.#worker.checkLease(held)
    held.signal.throwIfAborted()
    const allowed = operations.filter((operation) => operation.state === 'idle' && this.#mayStart(operation))
    for (const operation of allowed) if (operation.plan.work !== undefined) this.#attempts.start(operation)
    const committed = allowed.filter(({ plan }) => plan.commit !== undefined)
    for (const operation of committed.splice(COMMITTED_STEPS_MAX)) steps.review(operation)
    if (committed.length > 0) await this.#commits.commit(held, committed)
  }

  /** While the run has open waits, the node may end one. Other news, such as a cancellation, comes with the next extension of the lease. */
  async #waitForChange(held: HeldRun): Promise<void> {
    if (this.#isChanged || this.replay.position < held.length) return
    const { promise, resolve } = Promise.withResolvers<void>()
    const watching = this.replay.waits.size > 0 ? new AbortController() : undefined
    this.#wake = resolve
    if (watching !== undefined)
      this.#worker.messages.calls.watch(this.#id, this.replay.position, JournalSelection.UNSPECIFIED, watching.signal).then(
        ({ length }) => resolve(void (held.length = Math.max(held.length, length))),
        // The next extension reports an error that lasts.
        () => {},
      )
    await promise
    watching?.abort()
    this.#wake = undefined
  }
}

const SUSPEND: Action = { $case: 'suspend', value: true }

function end(value: RunEnded): Action {
  return { $case: 'end', value }
}

function isUndo({ plan }: Operation): boolean {
  return plan.kind === 'undo'
}

/** An interrupted step may have had its effect, and would have no result for its undo. */
function isInterruptible(operation: Operation): boolean {
  return !isUndo(operation) && operation.plan.undo === undefined
}

function isBug(error: unknown): boolean {
  return isError(error) && BUGS.includes(error.name)
}
