/**
 * The steps of one execution of a run: which the function has requested, which may start, and whose outcome it gets next. It also holds the
 * entries that are not appended yet.
 */
import { TidemarkError } from '../../protocol/errors.ts'
import type { JournalEntry, StepEnded } from '../../protocol/gen/tidemark/v1/journals.ts'
import { type Entry, entryOf } from '../../protocol/journals/entries.ts'
import { STEPS_MAX } from '../../protocol/workflows/runs.ts'
import { Operation, type Plan } from './operation.ts'
import { byOrder, type Outcome, type Replay } from './replay.ts'

/** An error in the code of a workflow. It stops the run without undoing anything, so that a retry can continue after a fix. */
export interface Fault {
  readonly error: unknown
  readonly step: string
  /** A retry discards the outcome of the step. */
  readonly discardsOutcome?: boolean
}

export class Steps {
  readonly replay: Replay
  /** Names the run in errors. */
  readonly runName: string
  readonly all = new Map<string, Operation>()
  /** The entries that are folded, but not appended. */
  readonly unwritten: JournalEntry[] = []
  fault: Fault | undefined
  /** Called when the execution has something to do. */
  readonly notify: () => void
  /** Latest first. */
  readonly #deliverable: Outcome[] = []
  #queued: Operation[] = []
  #deliveredCount = 0
  /** The last waits for each event, which the function has requested together, and the number of outcomes that it had then. */
  readonly #eventWaits = new Map<string, { readonly deliveredCount: number; readonly operations: Operation[] }>()

  constructor(replay: Replay, runName: string, notify: () => void) {
    this.replay = replay
    this.runName = runName
    this.notify = notify
  }

  /** Whether the function is replayed only to find its undo functions. */
  get isUndoing(): boolean {
    return this.replay.isCancelled || this.replay.undoing !== undefined
  }

  get hasQueued(): boolean {
    return this.#queued.length + this.#deliverable.length > 0
  }

  /** Throws if the name is taken, or the run has too many steps. */
  request(name: string, plan: Plan): Operation {
    const subject = `step ${name} of ${this.runName}`
    if (this.all.has(name)) {
      const advice =
        plan.kind === 'event' ? 'give each wait for this event its own `name` option' : 'give each step its own, such as one with an index'
      throw new TidemarkError('USAGE', `${subject} has the name of an earlier step; ${advice}`)
    }
    if (this.all.size >= STEPS_MAX && plan.kind !== 'undo')
      throw new TidemarkError('LIMIT_EXCEEDED', `${subject} exceeds the limit of 10,000 steps per run; call run.continueAs before that`)
    const recorded = this.replay.outcomes.get(name)?.kind ?? this.replay.waits.get(name)?.kind ?? plan.kind
    if (recorded !== plan.kind && recorded !== 'backoff')
      throw new TidemarkError('USAGE', `${subject} was recorded as a ${recorded}, but is now a ${plan.kind}; give it a new name`)
    const operation = new Operation(name, plan)
    if (plan.wait?.event !== undefined) this.#addEventWait(plan.wait.event, operation, subject)
    this.all.set(name, operation)
    this.review(operation)
    this.notify()
    return operation
  }

  stop(fault: Fault): void {
    this.fault ??= fault
    this.notify()
  }

  /** Folds an entry of this worker, and queues it for the next append. */
  record(entry: JournalEntry): void {
    this.replay.fold(entry.entry as Entry)
    this.unwritten.push(entry)
    this.notify()
  }

  endEntry({ name, plan }: Operation, fields: Partial<StepEnded> = {}): JournalEntry {
    const { position: seen, failures } = this.replay
    const attempt = (failures.get(name) ?? 0) + 1
    const hasUndo = plan.undo !== undefined && fields.error === undefined
    return entryOf('step', { name, kind: plan.kind, seen, attempt, durationMs: 0, error: undefined, isRetried: false, hasUndo, ...fields })
  }

  /** Ends a wait for an event without an outcome. */
  close(name: string): void {
    const closed = this.replay.closingOf(name)
    if (closed !== undefined) this.record(entryOf('closed', closed))
  }

  /** Updates a step that is not running from the journal. */
  review(operation: Operation): void {
    const { name, state, plan } = operation
    if (state !== 'idle' && state !== 'queued') return
    const outcome = this.replay.outcomes.get(name)
    if (outcome !== undefined) {
      operation.state = 'ended'
      this.#deliverable.splice(this.#rankOf(outcome), 0, outcome)
    } else if (this.replay.waits.has(name) || plan.kind === 'race') operation.state = 'idle'
    else if (state === 'idle') {
      operation.state = 'queued'
      this.#queued.push(operation)
    }
  }

  /** Takes the next outcome for the function. */
  next(): { readonly operation: Operation; readonly outcome: Outcome } | undefined {
    for (const name of this.replay.touched.splice(0)) if (this.all.has(name)) this.review(this.all.get(name) as Operation)
    for (let outcome = this.#deliverable.pop(); outcome !== undefined; outcome = this.#deliverable.pop()) {
      const operation = this.all.get(outcome.name) as Operation
      if (operation.state !== 'ended') continue
      const isCurrent = this.replay.outcomes.get(outcome.name) === outcome
      operation.state = isCurrent ? 'delivered' : 'idle'
      this.#deliveredCount += Number(isCurrent)
      if (isCurrent) return { operation, outcome }
      this.review(operation)
    }
    return undefined
  }

  /** Takes the steps that are to start. */
  takeQueued(): Operation[] {
    const queued = [...new Set(this.#queued)].filter(({ state }) => state === 'queued')
    this.#queued = []
    for (const operation of queued) operation.state = 'idle'
    return queued
  }

  /** The steps that the function has requested, and for which the node has an open wait. */
  *waiting(): Generator<Operation, undefined> {
    for (const name of this.replay.waits.keys()) if (this.all.get(name)?.state === 'idle') yield this.all.get(name) as Operation
  }

  /** Throws if an earlier wait is still open, because that would consume the event. Usually it has lost a race that the run does not know of. */
  #addEventWait(event: string, operation: Operation, subject: string): void {
    const earlier = this.#eventWaits.get(event)
    if (earlier?.deliveredCount === this.#deliveredCount) return void earlier.operations.push(operation)
    const open = earlier?.operations.find(({ state }) => state !== 'delivered' && state !== 'abandoned')
    if (open !== undefined)
      throw new TidemarkError(
        'USAGE',
        `${subject} waits for the event ${event}, which the open step ${open.name} would consume; pass that waitFor directly to run.race, or await it`,
      )
    this.#eventWaits.set(event, { deliveredCount: this.#deliveredCount, operations: [operation] })
  }

  #rankOf(outcome: Outcome): number {
    let [from, to] = [0, this.#deliverable.length]
    while (from < to) {
      const middle = (from + to) >> 1
      if (byOrder(this.#deliverable[middle] as Outcome, outcome) > 0) from = middle + 1
      else to = middle
    }
    return from
  }
}
