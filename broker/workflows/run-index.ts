/** Finds the runs of one shard by state and time, without visiting the others. Pure. */
import { RUN_STATES, type RunState } from '../../protocol/workflows/runs.ts'
import { DueIndex } from '../schedules/due-index.ts'
import type { Filed, Run } from './run.ts'

/** Runs in the order of a time. An entry is not removed when it becomes invalid, but skipped. */
export class RunList {
  #runs: Run[] = []
  #times: number[] = []
  #head = 0
  readonly #isValid: (run: Run, timeMs: number) => boolean

  constructor(isValid: (run: Run, timeMs: number) => boolean) {
    this.#isValid = isValid
  }

  get size(): number {
    return this.#runs.length - this.#head
  }

  /** Keeps the order if the clock has gone back. */
  add(run: Run, timeMs: number): void {
    let at = this.#runs.length
    for (; at > this.#head && (this.#times[at - 1] as number) > timeMs; at--) {
      this.#runs[at] = this.#runs[at - 1] as Run
      this.#times[at] = this.#times[at - 1] as number
    }
    this.#runs[at] = run
    this.#times[at] = timeMs
  }

  first(): Run | undefined {
    while (this.size > 0 && !this.#isValidAt(this.#head)) this.#head++
    if (this.#head > this.size) this.compact()
    return this.#runs[this.#head]
  }

  /** The runs whose time is at most `timeMs`, newest first. */
  *newestFrom(timeMs: number): Generator<Run, undefined> {
    let [from, to] = [this.#head, this.#times.length]
    while (from < to) {
      const middle = (from + to) >> 1
      if ((this.#times[middle] as number) <= timeMs) from = middle + 1
      else to = middle
    }
    for (let at = from - 1; at >= this.#head; at--) if (this.#isValidAt(at)) yield this.#runs[at] as Run
  }

  /** Drops the invalid entries. */
  compact(): void {
    const kept = [...this.#runs.keys()].filter((at) => at >= this.#head && this.#isValidAt(at))
    this.#runs = kept.map((at) => this.#runs[at] as Run)
    this.#times = kept.map((at) => this.#times[at] as number)
    this.#head = 0
  }

  #isValidAt(at: number): boolean {
    return this.#isValid(this.#runs[at] as Run, this.#times[at] as number)
  }
}

/** The runs of one workflow in a shard. */
export class WorkflowRuns {
  readonly counts = Object.fromEntries(RUN_STATES.map((state) => [state, 0])) as Record<RunState, number>
  count = 0
  keptCount = 0
  /** By start time. */
  readonly all: RunList = new RunList((run, timeMs) => run.exists && run.startedMs === timeMs)
  /** The runs that will expire, by the time at which they finished. */
  readonly finished: RunList = new RunList((run, timeMs) => run.exists && run.ended?.isKept === false && run.changedMs === timeMs)
  /** The runs that need a worker, by version, oldest first. */
  readonly waiting = new Map<number, RunList>()

  /** The oldest run that a worker of this version may lease. */
  next(version: number): Run | undefined {
    const [own, any] = [this.waiting.get(version)?.first(), this.waiting.get(0)?.first()]
    return own === undefined || (any !== undefined && any.changedMs < own.changedMs) ? any : own
  }

  enter(run: Run, { state, isKept, changedMs }: Filed): void {
    const { version } = run
    this.counts[state]++
    this.keptCount += Number(isKept)
    if (state === 'waiting') this.waiting.getOrInsertComputed(version, () => waitingList(version)).add(run, changedMs)
    else if (run.ended !== undefined && !isKept) this.finished.add(run, changedMs)
  }

  leave({ state, isKept }: Filed): void {
    this.counts[state]--
    this.keptCount -= Number(isKept)
  }
}

function waitingList(version: number): RunList {
  return new RunList((run, timeMs) => run.exists && run.state === 'waiting' && run.version === version && run.changedMs === timeMs)
}

export class RunIndex {
  /** By topic id. */
  readonly workflows = new Map<string, WorkflowRuns>()
  readonly #timers = new DueIndex()
  readonly #timed = new Map<number, Run>()
  #lastTimerId = 0

  /** Indexes the runs of a shard that has just been loaded. */
  constructor(runs: Iterable<Run>) {
    const existing = [...runs].filter(({ exists }) => exists)
    for (const run of existing.sort((a, b) => a.startedMs - b.startedMs)) this.#add(run)
    for (const run of existing.sort((a, b) => a.changedMs - b.changedMs)) this.#file(run, run.filed as Filed, true)
  }

  /** When the next wait ends. */
  get nextDueMs(): number {
    return this.#timers.firstMs ?? Number.POSITIVE_INFINITY
  }

  /** Call after every change of a run. */
  update(run: Run): void {
    if (run.filed !== undefined && !run.exists) this.#remove(run, run.filed)
    else if (run.filed !== undefined) this.#file(run, run.filed, false)
    else if (run.exists) this.#file(run, this.#add(run), true)
  }

  /** The first runs with a wait that is due. They stay in the index until they change. */
  due(nowMs: number, max: number): Run[] {
    const entries = this.#timers.find({ after: { dueMs: -1, offset: -1 }, beforeMs: nowMs + 1 }, max, () => true)
    return entries.map(({ offset }) => this.#timed.get(offset) as Run)
  }

  #add(run: Run): Filed {
    const workflow = this.workflows.getOrInsertComputed(run.topicId, () => new WorkflowRuns())
    workflow.count++
    workflow.all.add(run, run.startedMs)
    return (run.filed = { state: run.state, isKept: false, changedMs: 0, dueMs: 0, timerId: 0 })
  }

  #file(run: Run, filed: Filed, isNew: boolean): void {
    const { state, changedMs } = run
    const isKept = run.ended?.isKept === true
    if (isNew || state !== filed.state || isKept !== filed.isKept || changedMs !== filed.changedMs) {
      const workflow = this.workflows.get(run.topicId) as WorkflowRuns
      if (!isNew) workflow.leave(filed)
      filed.state = state
      filed.isKept = isKept
      filed.changedMs = changedMs
      workflow.enter(run, filed)
    }
    this.#setTimer(run, filed, run.dueMs)
  }

  #remove(run: Run, filed: Filed): void {
    const workflow = this.workflows.get(run.topicId) as WorkflowRuns
    this.#setTimer(run, filed, Number.POSITIVE_INFINITY)
    run.filed = undefined
    workflow.leave(filed)
    if (--workflow.count === 0) this.workflows.delete(run.topicId)
    else if (workflow.all.size > 2 * workflow.count) workflow.all.compact()
  }

  #setTimer(run: Run, filed: Filed, dueMs: number): void {
    if (filed.timerId > 0) {
      if (filed.dueMs === dueMs) return
      this.#timers.remove({ dueMs: filed.dueMs, offset: filed.timerId })
      this.#timed.delete(filed.timerId)
      filed.timerId = 0
    }
    if (dueMs === Number.POSITIVE_INFINITY) return
    filed.dueMs = dueMs
    filed.timerId = ++this.#lastTimerId
    this.#timers.add({ dueMs, offset: filed.timerId, tag: 0 })
    this.#timed.set(filed.timerId, run)
  }
}
