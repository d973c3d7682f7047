/** What a coordinator knows about a run. It follows from the run's journal and its last `RunLease`. Pure. */
import type {
  JournalRecord,
  RunEnded,
  RunLease,
  RunParent,
  RunStarted,
  StagedEntries,
  WaitOpened,
} from '../../protocol/gen/tidemark/v1/journals.ts'
import { type Entry, sizeOfEntry } from '../../protocol/journals/entries.ts'
import type { RunState } from '../../protocol/workflows/runs.ts'
import { appended, Journal, NONE, type StoredRecord } from '../journals/journal.ts'

/** The memory of a run with its place in the indexes, of a wait, and of an event or its id. */
export const RUN_BYTES = 500
const WAIT_BYTES = 180
const EVENT_BYTES = 120

export interface Lease {
  readonly token: number
  readonly leaseMs: number
  readonly isAlone: boolean
  sequence: number
  /** The next two fields are not stored. This one is monotonic, and 0 until the coordinator has started the lease. */
  untilMs: number
  runningSteps: readonly string[]
}

export interface PendingEvent {
  readonly name: string
  readonly position: number
}

export interface Ending extends Pick<RunEnded, 'retryStep' | 'isUndone' | 'isKept' | 'isHalted'> {
  readonly state: RunState
  readonly position: number
}

export class Run extends Journal {
  version = 0
  generation = 0
  /** When the run entered its state. */
  changedMs = 0
  lease: Lease | undefined
  /** The leases that have expired since the last progress. */
  expiries = 0
  isSuspended = false
  isCancelled = false
  isUndoing = false
  /** Whether a cancellation has anything to undo. */
  hasUndo = false
  ended: Ending | undefined
  /** The parent, until it has the outcome. */
  parent: RunParent | undefined
  waits: readonly WaitOpened[] = NONE
  /** The events that no wait has consumed, oldest first. */
  events: readonly PendingEvent[] = NONE
  eventIds: readonly string[] = NONE
  /** The size of the current generation, and of its events. */
  bytes = 0
  eventBytes = 0
  /** By producer id. */
  staged: Map<number, StagedEntries> | undefined
  /** How `run-index.ts` has last filed the run. */
  filed: Filed | undefined

  get state(): RunState {
    return this.ended?.state ?? (this.lease !== undefined ? 'running' : this.isSuspended ? 'suspended' : 'waiting')
  }

  get canRetry(): boolean {
    return this.ended?.state === 'undo-failed' || (this.ended?.state === 'failed' && !this.ended.isUndone)
  }

  /** Whether the run's parent must be told its outcome now. */
  get isUnreported(): boolean {
    return this.exists && this.parent !== undefined && this.ended?.isHalted === false
  }

  override get outcomePosition(): number | undefined {
    return this.ended?.position
  }

  override get isGone(): boolean {
    return super.isGone && this.staged === undefined
  }

  override get memoryBytes(): number {
    let bytes = RUN_BYTES + super.memoryBytes + WAIT_BYTES * this.waits.length + EVENT_BYTES * (this.events.length + this.eventIds.length)
    for (const { entries } of this.staged?.values() ?? NONE) for (const entry of entries) bytes += sizeOfEntry(entry)
    return bytes
  }

  /** When the next wait can end: 0 if an event is there for one, and infinity if none has a time. */
  get dueMs(): number {
    let dueMs = Number.POSITIVE_INFINITY
    let awaited: Set<string> | undefined
    for (const { untilMs, event } of this.exists ? this.waits : NONE) {
      if (untilMs !== undefined && untilMs < dueMs) dueMs = untilMs
      if (event !== undefined && this.events.length > 0) (awaited ??= new Set()).add(event)
    }
    return awaited !== undefined && this.events.some(({ name }) => awaited.has(name)) ? 0 : dueMs
  }

  offsetAt(position: number): number {
    return this.offsets[position - this.base] as number
  }

  override deletion(): StoredRecord[] {
    return [...super.deletion(), { kind: 'lease', key: this.key, value: null }]
  }

  override apply(stored: StoredRecord): void {
    if (stored.kind === 'record') super.apply(stored)
    else if (stored.kind === 'lease') this.#applyLease(stored.value)
    else if (stored.value !== null) (this.staged ??= new Map()).set(stored.producerId, stored.value)
    else if (this.staged?.delete(stored.producerId) === true && this.staged.size === 0) this.staged = undefined
  }

  protected fold({ position, timeMs, sequence, entries }: JournalRecord): void {
    const before = this.state
    if (this.lease !== undefined && sequence > 0) this.lease.sequence = sequence
    for (const stored of entries) {
      if (stored.entry !== undefined) this.#foldEntry(stored.entry, position)
      this.bytes += sizeOfEntry(stored)
      if (stored.entry?.$case === 'event') this.eventBytes += sizeOfEntry(stored)
    }
    if (this.state !== before || position === this.startPosition || position === this.ended?.position) this.changedMs = timeMs
  }

  #applyLease(stored: RunLease | null): void {
    const before = this.lease
    if (stored === null) return void (this.lease = undefined)
    const { lease: token, leaseMs, isAlone, sequence } = stored
    const isSame = before?.token === token
    this.lease = token === 0 ? undefined : { token, leaseMs, isAlone, sequence, untilMs: isSame ? before.untilMs : 0, runningSteps: NONE }
    this.version = stored.version
    this.expiries = stored.expiries
    this.isSuspended = stored.isSuspended
    this.changedMs = stored.timeMs
  }

  #foldEntry({ $case, value }: Entry, position: number): void {
    switch ($case) {
      case 'started':
        return this.#start(value)
      case 'step':
      case 'wait':
        if ($case === 'wait') this.waits = appended(this.waits, value)
        this.hasUndo ||= value.hasUndo
        this.expiries = 0
        return
      case 'waited':
        this.#removeWait(value.name)
        if (value.event !== undefined) this.events = this.events.filter((event) => event.position !== value.event)
        this.isSuspended = false
        return
      case 'closed':
        this.#removeWait(value.name)
        if (value.event !== undefined)
          this.events = [...this.events, { name: value.event, position: value.eventPosition }].sort((a, b) => a.position - b.position)
        return
      case 'event':
        this.events = appended(this.events, { name: value.name, position })
        if (value.id !== '') this.eventIds = appended(this.eventIds, value.id)
        return
      case 'cancelled':
        this.isCancelled = true
        return this.#resume()
      case 'undoing':
        this.isUndoing = true
        this.waits = NONE
        return
      case 'ended':
        return this.#end(value, position)
      case 'retried':
        this.isUndoing &&= this.ended?.state === 'undo-failed' || this.ended?.isHalted === true
        return this.#resume()
      case 'reported':
        this.parent = undefined
        if (value && this.ended?.state === 'failed') this.ended = { ...this.ended, isKept: false }
        return
      case 'chunk':
        return
    }
  }

  #start({ version, generation, startedMs, parent, eventIds }: RunStarted): void {
    this.version = version
    this.generation = generation
    this.startedMs = startedMs
    this.parent = parent
    this.eventIds = eventIds.length === 0 ? NONE : [...eventIds]
    this.waits = this.events = NONE
    this.bytes = this.eventBytes = 0
    this.isCancelled = this.isUndoing = this.hasUndo = false
    this.lease = undefined
    this.#resume()
  }

  #resume(): void {
    this.ended = undefined
    this.isSuspended = false
    this.expiries = 0
  }

  #end({ state, retryStep, isUndone, isKept, isHalted }: RunEnded, position: number): void {
    this.ended = { state: state as RunState, position, retryStep, isUndone, isKept, isHalted }
    this.lease = undefined
    if (!isHalted) this.waits = NONE
  }

  #removeWait(name: string): void {
    const at = this.waits.findIndex((wait) => wait.name === name)
    if (at >= 0) this.waits = this.waits.length === 1 ? NONE : this.waits.toSpliced(at, 1)
  }
}

export interface Filed {
  state: RunState
  isKept: boolean
  changedMs: number
  /** The run's place among the timers. `timerId` is 0 if it has none. */
  dueMs: number
  timerId: number
}
