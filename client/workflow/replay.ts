/** What a worker knows of a run's journal. The worker's own entries are folded when it makes them, and the others when it reads them. Pure. */
import type {
  JournalRecord,
  RunEvent,
  RunFailure,
  RunStarted,
  StepEnded,
  WaitClosed,
  WaitEnded,
  WaitOpened,
} from '../../protocol/gen/tidemark/v1/journals.ts'
import { type Entry, type EntryValue, sizeOfEntry } from '../../protocol/journals/entries.ts'

/** Precede the name of a step in that of its undo, and in that of the step that cancels a call. */
export const UNDO_PREFIX = 'undo:'
export const CANCEL_PREFIX = 'cancel:'

/** The recorded end of a step. */
export interface Outcome {
  readonly name: string
  readonly kind: string
  /**
   * Outcomes reach the function by `order`, and then by `index`, on every execution alike. A worker's outcome comes after the records that
   * the worker had read, wherever it ended up in the journal.
   */
  readonly order: number
  readonly index: number
  readonly value: Buffer | undefined
  readonly error: RunFailure | undefined
  readonly hasUndo: boolean
  /** The event that the wait has consumed. */
  readonly event?: { readonly name: string; readonly position: number } | undefined
}

export function byOrder(a: Outcome, b: Outcome): number {
  return a.order - b.order || a.index - b.index
}

/** Identifies a record among those that have had its position, such as before and after a restore. */
export function identityOf({ lease, sequence, timeMs }: Pick<JournalRecord, 'lease' | 'sequence' | 'timeMs'>): string {
  return lease === 0 ? String(timeMs) : `${lease} ${sequence}`
}

export class Replay {
  readonly start: RunStarted
  readonly startPosition: number
  /** The number of records that were read, and the identity of the last. */
  position: number
  identity: string
  readonly outcomes = new Map<string, Outcome>()
  readonly waits = new Map<string, WaitOpened>()
  /** The failed attempts of each step. */
  readonly failures = new Map<string, number>()
  /** The steps whose state has changed. The execution empties the list. */
  readonly touched: string[] = []
  /** The calls that were open when undoing began. */
  calls: readonly WaitOpened[] = []
  undoing: RunFailure | undefined
  isCancelled = false
  /** The last end of the run, which has since been retried or cancelled. */
  lastEnd: EntryValue<'ended'> | undefined
  bytes = 0
  outputBytes = 0
  /** The size of each step's output since its last retry marker. */
  readonly stepOutput = new Map<string, number>()
  /** The number of chunks that were written outside of steps. */
  writeCount = 0
  readonly #events = new Map<number, RunEvent>()
  /** The entries with which this worker has closed open waits. If one had ended meanwhile, its entry must say so. */
  readonly #closing = new Map<string, WaitClosed>()
  #index = 0

  constructor(first: JournalRecord) {
    this.start = first.entries[0]?.entry?.value as RunStarted
    this.startPosition = first.position
    this.position = first.position + 1
    this.identity = identityOf(first)
  }

  /** Folds the next record, unless the worker with the lease `own` has made it. */
  read(record: JournalRecord, own: number): void {
    if (record.lease !== own) for (const { entry } of record.entries) if (entry !== undefined) this.fold(entry)
    this.position++
    this.identity = identityOf(record)
  }

  /** The entry that closes a wait for an event, and gives back the event that it may have consumed. Undefined if there is no such wait. */
  closingOf(name: string): WaitClosed | undefined {
    const outcome = this.outcomes.get(name)
    if (outcome === undefined && !this.waits.has(name)) return undefined
    const closed = { name, isEnded: outcome !== undefined, event: outcome?.event?.name, eventPosition: outcome?.event?.position ?? 0 }
    if (outcome === undefined) this.#closing.set(name, closed)
    return closed
  }

  fold(entry: Entry): void {
    const { $case, value } = entry
    if ($case === 'chunk') return this.#foldChunk(value)
    this.bytes += sizeOfEntry({ entry })
    if ($case === 'step') this.#foldStep(value)
    else if ($case === 'wait') this.waits.set(value.name, value)
    else if ($case === 'waited') this.#foldWaited(value)
    else if ($case === 'closed') this.#forget(value.name)
    else if ($case === 'event') this.#events.set(this.position, value)
    else if ($case === 'cancelled') this.isCancelled = true
    else if ($case === 'undoing') this.#beginUndo(value)
    else if ($case === 'ended') this.#foldEnd(value)
    else if ($case === 'retried') this.#foldRetry(value)
  }

  #foldStep({ name, kind, seen, value, error, isRetried, hasUndo, attempt }: StepEnded): void {
    if (isRetried) this.failures.set(name, attempt - Number(error?.name === 'RateLimited'))
    else this.outcomes.set(name, { name, kind, order: 2 * seen, index: this.#index++, value, error, hasUndo })
    this.touched.push(name)
  }

  #foldWaited({ name, event: position, value, error }: WaitEnded): void {
    const wait = this.waits.get(name)
    const found = position === undefined ? undefined : this.#events.get(position)
    const event = found && { name: found.name, position: position as number }
    if (wait === undefined)
      return void Object.assign(this.#closing.get(name) ?? {}, { isEnded: true, event: event?.name, eventPosition: position ?? 0 })
    const { kind, hasUndo } = wait
    const order = 2 * this.position + 1
    this.waits.delete(name)
    if (kind !== 'backoff')
      this.outcomes.set(name, { name, kind, order, index: this.#index++, value: found?.value ?? value, error, hasUndo, event })
    this.touched.push(name)
  }

  #foldChunk({ json, step, isRetry, omittedBytes }: EntryValue<'chunk'>): void {
    const before = this.stepOutput.get(step) ?? 0
    const bytes = isRetry ? -before : omittedBytes + Buffer.byteLength(json)
    this.outputBytes += bytes
    this.stepOutput.set(step, before + bytes)
    if (step === '') this.writeCount++
  }

  #forget(name: string): void {
    this.waits.delete(name)
    this.outcomes.delete(name)
    this.touched.push(name)
  }

  #beginUndo(failure: RunFailure): void {
    this.undoing = failure
    this.calls = [...this.waits.values()].filter(({ kind }) => kind === 'call')
    this.waits.clear()
  }

  #foldEnd(end: EntryValue<'ended'>): void {
    this.lastEnd = end
    if (!end.isHalted) this.waits.clear()
  }

  #foldRetry(step: string): void {
    this.failures.clear()
    for (const name of [step, ...(this.lastEnd?.unhandledSteps ?? [])]) this.outcomes.delete(name)
    if (this.lastEnd?.state !== 'failed' || this.lastEnd.isHalted) return
    // Only calls were cancelled, and they are made again.
    for (const { name } of this.calls) this.outcomes.delete(CANCEL_PREFIX + name)
    this.calls = []
    this.undoing = undefined
  }
}
