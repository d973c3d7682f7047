/** The status and the history of a run, as the library, the HTTP API and the console show them. Values are still encoded. */
import type { Entry } from '../journals/entries.ts'
import type { JournalPage, JournalRecord, StepEnded, WaitEnded, WaitOpened } from '../gen/tidemark/v1/journals.ts'
import type { RunStatus } from '../gen/tidemark/v1/workflows.ts'
import type { RunState } from './runs.ts'

/** What a step waits for. */
export interface RunWait {
  /** The name of the step. */
  readonly name: string
  /** `backoff` is the pause before the step's next attempt. */
  readonly kind: 'sleep' | 'event' | 'call' | 'backoff'
  /** When the wait ends at the latest, in milliseconds since 1970. */
  readonly until?: number
  /** The name of the awaited event. */
  readonly event?: string
  /** The id of the called job. */
  readonly job?: string
  /** The called run. */
  readonly child?: { readonly workflow: string; readonly id: string }
}

/** A run in a listing. */
export interface RunSummary {
  /** The id of the run. */
  readonly id: string
  /** The state of the run. */
  readonly state: RunState
  /** The version of the workflow. 0 until a worker has leased a run that was started without one. */
  readonly version: number
  /** When the run was started, in milliseconds since 1970. */
  readonly startedAt: number
  /** When it entered its state, in milliseconds since 1970. */
  readonly changedAt: number
  /** The first 100 waits, or 3 in a listing. */
  readonly waitingFor: readonly RunWait[]
  /** The number of all its waits. */
  readonly waitCount: number
  /** The steps that are running, from about a second after they began. */
  readonly runningSteps: readonly string[]
  /** Whether it is being cancelled, or undone after a failure. */
  readonly undoing: boolean
  /** Whether it has failed, and `retry` can resume it. */
  readonly canRetry: boolean
  /** Whether `cancel` would change it. */
  readonly canCancel: boolean
  /** Why it has failed. Empty in other states. */
  readonly reason: string
  /** Present if no worker requests the runs of its version. */
  readonly warning?: string
}

/** The details that only the status of one run has. */
export interface RunDetails extends RunSummary {
  /** The step at which it has failed. */
  readonly step?: string
  /** The stack trace of its failure. */
  readonly stack?: string
  /** Whether it has finished, and steps were undone. */
  readonly undone: boolean
  /** The step that has started it as a child. */
  readonly parent?: { readonly workflow: string; readonly id: string; readonly step: string }
  /** The names of the events that it has not consumed yet, at most 100. */
  readonly pendingEvents: readonly string[]
}

/** One item of a run's history: a step, or a request that the run has received. */
export interface RunStep<Value = unknown> {
  /** The name of the step or the event. An undo has `undo:` before the name of its step, and the cancellation of a call `cancel:`. */
  readonly name: string
  /** `signal`, `cancel` and `retry` are requests. */
  readonly kind: 'step' | 'send' | 'call' | 'sleep' | 'event' | 'race' | 'undo' | 'signal' | 'cancel' | 'retry'
  /** `closed`: the run no longer needed the wait. */
  readonly state: 'completed' | 'failed' | 'retrying' | 'waiting' | 'timed-out' | 'closed'
  /** The number of attempts that have ended. An attempt whose worker crashed is not counted. */
  readonly attempts: number
  /** When its first attempt began, in milliseconds since 1970. */
  readonly startedAt: number
  /** The time from then until its end, in milliseconds. Absent until it has ended. */
  readonly duration?: number
  /** Its result, the value of its event, or the winner of its race. */
  readonly result?: Value
  /** The last ten errors, oldest first. */
  readonly errors: readonly { readonly attempt: number; readonly failedAt: number; readonly reason: string }[]
  /** The stack trace of its last error. */
  readonly stack?: string
  /** What it waits for, or last waited for. */
  readonly wait?: RunWait
}

const ERRORS_MAX = 10

function waitOf({ name, kind, untilMs, event, job, child }: WaitOpened): RunWait {
  return {
    name,
    kind: kind as RunWait['kind'],
    ...(untilMs !== undefined && { until: untilMs }),
    ...(event !== undefined && { event }),
    ...(job !== undefined && { job }),
    ...(child !== undefined && { child }),
  }
}

export function summaryOfRun(status: RunStatus): RunSummary {
  const { id, version, waitCount, runningSteps, canRetry, canCancel, reason, warning } = status
  return {
    ...{ id, state: status.state as RunState, version, startedAt: status.startedMs, changedAt: status.changedMs },
    ...{ waitingFor: status.waits.map(waitOf), waitCount, runningSteps, undoing: status.isUndoing, canRetry, canCancel, reason },
    ...(warning !== undefined && { warning }),
  }
}

export function detailsOfRun(status: RunStatus): RunDetails {
  const { outcome, parent, pendingEvents } = status
  const { step = '', stack = '' } = outcome?.error ?? {}
  return {
    ...summaryOfRun(status),
    ...(step !== '' && { step }),
    ...(stack !== '' && { stack }),
    ...(parent !== undefined && { parent }),
    ...{ undone: outcome?.isUndone === true, pendingEvents },
  }
}

export function unservedText(versions: readonly number[]): string {
  return versions.includes(0) ? 'no worker is running' : `no worker has version ${versions.join(' or ')}`
}

/** Reads the history of a run's current generation. `read` returns the page of its journal that begins at a position. */
export async function readHistory(
  { startPosition, length }: Pick<RunStatus, 'startPosition' | 'length'>,
  read: (from: number) => Promise<Pick<JournalPage, 'records' | 'next'>>,
): Promise<RunStep<Buffer>[]> {
  const history = new History()
  for (let from = startPosition; from < length;) {
    const { records, next } = await read(from)
    for (const record of records) if (record.position < length) history.add(record)
    from = next
  }
  return history.steps
}

type Step = { -readonly [Field in keyof RunStep]: RunStep<Buffer>[Field] }

/** Builds the history of one generation from its records. */
class History {
  readonly steps: Step[] = []
  readonly #open = new Map<string, Step>()
  readonly #events = new Map<number, Buffer | undefined>()

  add({ position, timeMs, entries }: JournalRecord): void {
    for (const { entry } of entries) if (entry !== undefined) this.#add(entry, position, timeMs)
  }

  #add({ $case, value }: Entry, position: number, timeMs: number): void {
    if ($case === 'step') this.#attempted(value, timeMs)
    else if ($case === 'wait') this.#waiting(value, timeMs)
    else if ($case === 'waited') this.#waited(value, timeMs)
    else if ($case === 'closed') this.#close(value.name, timeMs)
    else if ($case === 'undoing' || ($case === 'ended' && !value.isHalted)) for (const name of this.#open.keys()) this.#close(name, timeMs)
    else if ($case === 'cancelled' || $case === 'retried') this.#request($case === 'retried' ? 'retry' : 'cancel', '', timeMs)
    else if ($case === 'event') {
      this.#events.set(position, value.value)
      this.#request('signal', value.name, timeMs, value.value)
    }
  }

  #request(kind: RunStep['kind'], name: string, timeMs: number, result?: Buffer): void {
    this.steps.push({ name, kind, state: 'completed', attempts: 0, startedAt: timeMs, errors: [], ...(result && { result }) })
  }

  #stepOf(name: string, kind: string, startedAt: number): Step {
    return this.#open.getOrInsertComputed(name, () => {
      const step: Step = { name, kind: kind as RunStep['kind'], state: 'waiting', attempts: 0, startedAt, errors: [] }
      this.steps.push(step)
      return step
    })
  }

  #attempted({ name, kind, durationMs, value, error, isRetried }: StepEnded, timeMs: number): void {
    const step = this.#stepOf(name, kind, timeMs - durationMs)
    step.attempts++
    delete step.wait
    if (error !== undefined) this.#failed(step, error, timeMs)
    if (isRetried) step.state = 'retrying'
    else this.#end(step, error === undefined ? 'completed' : 'failed', timeMs, value)
  }

  #waiting(wait: WaitOpened, timeMs: number): void {
    const step = this.#stepOf(wait.name, wait.kind, timeMs)
    step.wait = waitOf(wait)
    if (wait.kind !== 'backoff') step.state = 'waiting'
  }

  #waited({ name, event, value, error }: WaitEnded, timeMs: number): void {
    const step = this.#open.get(name)
    if (step?.wait?.kind === 'backoff') delete step.wait
    if (step?.wait === undefined) return
    step.attempts++
    if (error !== undefined) this.#failed(step, error, timeMs)
    const state = error !== undefined ? 'failed' : step.kind === 'event' && event === undefined ? 'timed-out' : 'completed'
    this.#end(step, state, timeMs, event === undefined ? value : this.#events.get(event))
  }

  #failed(step: Step, { message, stack }: { readonly message: string; readonly stack: string }, failedAt: number): void {
    step.errors = [...step.errors, { attempt: step.attempts, failedAt, reason: message }].slice(-ERRORS_MAX)
    if (stack !== '') step.stack = stack
  }

  /** The wait may have ended already, with an event that it now gives back. */
  #close(name: string, timeMs: number): void {
    const step = this.#open.get(name) ?? this.steps.findLast((one) => one.name === name && one.kind === 'event')
    if (step === undefined) return
    delete step.result
    this.#end(step, 'closed', timeMs, undefined)
  }

  #end(step: Step, state: RunStep['state'], timeMs: number, result: Buffer | undefined): void {
    Object.assign(step, { state, duration: Math.max(0, timeMs - step.startedAt) }, result && { result })
    this.#open.delete(step.name)
  }
}
