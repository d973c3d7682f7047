/** The changes of a run that its worker does not make: starts, signals, the ends of waits, leases, cancellations and retries. Pure. */
import type { JournalEntry, RunEvent, RunLease, RunStarted, WaitEnded } from '../../protocol/gen/tidemark/v1/journals.ts'
import { entryOf, sizeOfEntry } from '../../protocol/journals/entries.ts'
import { endOf, failureOf, RUN_BYTES_MAX, STEPS_MAX } from '../../protocol/workflows/runs.ts'
import type { JournalDraft } from '../journals/journal-draft.ts'
import { invalidRequest } from '../limits/request-checks.ts'
import type { Run } from './run.ts'

/** A run is a suspect after this many expiries without progress. Further ones count only if it ran alone, and it fails at `EXPIRIES_MAX`. */
export const SUSPECT_EXPIRIES = 2
const EXPIRIES_MAX = 5

/** The maximum number of waits that one record ends. */
const ENDED_WAITS_MAX = 1000

export interface Message {
  readonly start: RunStarted | undefined
  readonly events: readonly RunEvent[]
}

export function unknownRun(name: string) {
  return invalidRequest(`${name} does not exist`, 'UNKNOWN_RUN')
}

/** Throws unless the run can take the message. `name` names the run. */
export function checkMessage(run: Run, { start, events }: Message, name: string): void {
  if (!run.exists && start === undefined) throw unknownRun(name)
  const [own, fresh] = [run.exists ? run : undefined, newEvents(run, events)]
  if (fresh.length === 0) return
  const refusal = `${name} cannot take the event ${fresh[0]?.name}`
  if (own !== undefined && !takesEvents(own)) throw invalidRequest(`${refusal}, because its state is ${own.state}`, 'RUN_FINISHED')
  if ((own?.events.length ?? 0) + fresh.length > STEPS_MAX)
    throw invalidRequest(`${refusal}: the limit is 10,000 events that a run has not consumed`, 'LIMIT_EXCEEDED')
  if (fresh.reduce((sum, event) => sum + sizeOfEntry(entryOf('event', event)), own?.eventBytes ?? 0) > RUN_BYTES_MAX)
    throw invalidRequest(`${refusal}: the limit is 32 MiB per run, beyond which it must call continueAs`, 'LIMIT_EXCEEDED')
}

/** Applies what the run can take of the message. */
export function deliver(run: Run, draft: JournalDraft, { start, events }: Message): void {
  if (run.exists ? !takesEvents(run) : start === undefined) return
  if (!run.exists) draft.append([entryOf('started', { ...(start as RunStarted), startedMs: draft.nowMs, generation: 0, eventIds: [] })])
  for (const event of newEvents(run, events)) draft.append([entryOf('event', event)])
}

/** A failed run takes them if someone is expected to retry it. */
function takesEvents({ ended }: Run): boolean {
  return ended === undefined || (ended.state === 'failed' && ended.isKept)
}

function newEvents(run: Run, events: readonly RunEvent[]): RunEvent[] {
  const ids = new Set<string>()
  return events.filter(({ id }) => id === '' || (!(run.exists && run.eventIds.includes(id)) && !ids.has(id) && ids.add(id)))
}

/** Ends the waits that have an event or whose time has come. Call it before an event is added too, so that a late one loses. */
export function endDueWaits(run: Run, draft: JournalDraft): void {
  const events = Map.groupBy(run.events, ({ name }) => name)
  const entries: JournalEntry[] = []
  for (const { name, event, untilMs } of run.waits) {
    const position = event === undefined ? undefined : events.get(event)?.shift()?.position
    if (position !== undefined || (untilMs !== undefined && untilMs <= draft.nowMs)) entries.push(waited({ name, event: position }))
    if (entries.length === ENDED_WAITS_MAX) break
  }
  if (entries.length > 0) draft.append(entries)
}

export function waited(fields: Partial<WaitEnded> & Pick<WaitEnded, 'name'>): JournalEntry {
  return entryOf('waited', { error: undefined, ...fields })
}

/** Replaces the stored lease. By default no worker has the run, and it is waiting for one. */
export function setLease({ key, version, expiries }: Run, draft: JournalDraft, fields: Partial<RunLease> = {}): void {
  const value = { lease: 0, leaseMs: 0, sequence: 0, version, expiries, isAlone: false, isSuspended: false, timeMs: draft.nowMs, ...fields }
  draft.records.push({ kind: 'lease', key, value })
}

/** `isExcused` is true if the worker may have been unable to reach the cluster. */
export function expireLease(run: Run, draft: JournalDraft, isExcused: boolean): void {
  const counts = !isExcused && (run.expiries < SUSPECT_EXPIRIES || run.lease?.isAlone === true)
  const expiries = run.expiries + Number(counts)
  if (!counts || expiries < EXPIRIES_MAX) return setLease(run, draft, { expiries })
  const step = run.lease?.runningSteps[0] ?? ''
  const error = failureOf(`its lease has expired ${expiries} times without progress, so it may be crashing its workers`, { step })
  draft.append([entryOf('ended', endOf('failed', { error, isKept: true, isHalted: true }))])
}

/** A worker has lost the lease of a suspect, but has neither crashed nor blocked. The network or the cluster was slow, so the count restarts. */
export function acquit(run: Run, draft: JournalDraft): void {
  if (!run.exists || run.ended !== undefined || run.expiries <= SUSPECT_EXPIRIES) return
  const { token: lease = 0, leaseMs = 0, sequence = 0, isAlone = false } = run.lease ?? {}
  setLease(run, draft, { lease, leaseMs, sequence, isAlone, isSuspended: run.isSuspended, expiries: SUSPECT_EXPIRIES })
}

/** Returns whether the run is or will be cancelled. A failure at or after the position `length` is left as it is. */
export function cancel(run: Run, draft: JournalDraft, keepsUndo: boolean, length = Number.POSITIVE_INFINITY): boolean {
  const { ended, isCancelled } = run
  if (keepsUndo && (isCancelled || ended?.state === 'undo-failed')) return isCancelled
  if (ended === undefined ? isCancelled : !run.canRetry || ended.position >= length) return isCancelled || ended?.state === 'cancelled'
  const hasCalls = run.waits.some(({ kind }) => kind === 'call')
  const isUndoDue = ended === undefined || (ended.isHalted && !isCancelled)
  const needsWorker = isUndoDue && (run.lease !== undefined || run.hasUndo || hasCalls || run.isUndoing)
  draft.append([needsWorker ? entryOf('cancelled', true) : entryOf('ended', endOf('cancelled'))])
  return true
}

/** Returns whether the run was resumed, or a backoff has ended. `length` is as for `cancel`. */
export function retry(run: Run, draft: JournalDraft, name: string, length = Number.POSITIVE_INFINITY): boolean {
  const { ended } = run
  if (ended === undefined) {
    const backoffs = run.waits.filter(({ kind }) => kind === 'backoff')
    if (backoffs.length > 0) draft.append(backoffs.map((wait) => waited({ name: wait.name })))
    return backoffs.length > 0
  }
  if (ended.position >= length) return false
  if (ended.state === 'failed' && ended.isUndone)
    throw invalidRequest(`${name} was undone, so it cannot be resumed; start another run`, 'JOB_FAILED')
  if (run.canRetry) draft.append([entryOf('retried', ended.retryStep)])
  return run.canRetry
}
