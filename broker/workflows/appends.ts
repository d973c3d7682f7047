/** Decides about the appends of a run's worker. The lease is in the same state as the journal, so one decision covers both. Pure. */
import type { JournalEntry, RunEnded, RunEvent, RunStarted } from '../../protocol/gen/tidemark/v1/journals.ts'
import type { RunAppend } from '../../protocol/gen/tidemark/v1/workflows.ts'
import { checkChunk, checkChunkText, entryOf, sizeOfEntry } from '../../protocol/journals/entries.ts'
import { DELAY_MAX_MS } from '../../protocol/records/delays.ts'
import { checkValueSize, NAME_BYTES_MAX, RUN_BYTES_MAX, STEPS_MAX } from '../../protocol/workflows/runs.ts'
import type { JournalDraft } from '../journals/journal-draft.ts'
import { checkLength, invalidRequest } from '../limits/request-checks.ts'
import { setLease } from './decisions.ts'
import type { Lease, Run } from './run.ts'

/** The library stops a run at the documented limits, before a step begins. These leave room for the steps in progress, and for undoing. */
const JOURNAL_BYTES_MAX = 8 * RUN_BYTES_MAX
const WAITS_MAX = 2 * STEPS_MAX

/** The number of event ids that a continuation still deduplicates. */
const KEPT_EVENT_IDS = 1000

const END_STATES = ['completed', 'failed', 'cancelled', 'undo-failed']

/** Throws unless the worker holds the run. */
export function leaseOf(run: Run, { lease, sequence }: Pick<RunAppend, 'lease' | 'sequence'>, name: string): Lease {
  if (run.exists && run.lease?.token === lease && sequence <= run.lease.sequence + 1) return run.lease
  throw invalidRequest(`${name} is no longer leased to this worker`, 'INVALID_RECORD_STATE')
}

/** Checks what does not depend on the run. */
export function checkAppend({ entries, action }: RunAppend, name: string): void {
  for (const { entry } of entries) {
    if (entry?.$case === 'chunk') {
      checkChunk(entry.value.json, 0, name)
      if (!entry.value.isRetry) checkChunkText(entry.value.json, name)
    } else if (entry?.$case === 'step') checkValueSize(entry.value.value, `the result of step ${entry.value.name} of ${name}`)
    else if (entry?.$case === 'wait') {
      const { name: step, kind, event = '', child } = entry.value
      for (const text of [step, kind, event, child?.workflow ?? '', child?.id ?? '']) checkLength('a name', text, 2 * NAME_BYTES_MAX)
    } else if (entry?.$case !== 'closed' && entry?.$case !== 'undoing') throw invalidRequest(`a worker cannot append ${entry?.$case}`)
  }
  if (action?.$case === 'continue') checkValueSize(action.value.input, `the input of ${name}`)
  if (action?.$case !== 'end') return
  if (!END_STATES.includes(action.value.state)) throw invalidRequest(`a run cannot end as ${action.value.state.slice(0, 80)}`)
  checkValueSize(action.value.result, `the result of ${name}`)
  checkLength('retry_step', action.value.retryStep, 2 * NAME_BYTES_MAX)
}

export function checkRoom(run: Run, entries: readonly JournalEntry[], name: string): void {
  const waitCount = run.waits.length + entries.filter(({ entry }) => entry?.$case === 'wait').length
  if (waitCount > WAITS_MAX || entries.reduce((sum, entry) => sum + sizeOfEntry(entry), run.bytes) > JOURNAL_BYTES_MAX)
    throw invalidRequest(`${name} is far beyond the limit of 10,000 steps and 32 MiB per run`, 'LIMIT_EXCEEDED')
}

/** Replaces the delays of new waits by times. */
export function withDueTimes(entries: readonly JournalEntry[], nowMs: number): JournalEntry[] {
  return entries.map(({ entry }) => {
    if (entry?.$case !== 'wait' || entry.value.delayMs === undefined) return { entry }
    return entryOf('wait', { ...entry.value, delayMs: undefined, untilMs: nowMs + Math.min(entry.value.delayMs, DELAY_MAX_MS) })
  })
}

/** `carried` has the run's unconsumed events by position, if it is to be continued. */
export function append(run: Run, draft: JournalDraft, request: RunAppend, name: string, carried: ReadonlyMap<number, RunEvent>): void {
  const lease = leaseOf(run, request, name)
  const { sequence, seen, action } = request
  const isRepeated = sequence <= lease.sequence
  const entries = isRepeated ? [] : withDueTimes(request.entries, draft.nowMs)
  if (closesUnread(run, entries)) return
  if (entries.length > 0) checkRoom(run, entries, name)
  const hasUnread = run.length > seen + Number(isRepeated && request.entries.length > 0)
  const end = action?.$case === 'end' && mayEnd(run, action.value) ? [entryOf('ended', action.value)] : []
  if (entries.length + end.length > 0) draft.append([...entries, ...end], { lease: lease.token, sequence })
  if (action?.$case === 'suspend' && !hasUnread && !endsAtOnce(run, entries, draft.nowMs))
    setLease(run, draft, { isSuspended: true, expiries: 0 })
  else if (action?.$case === 'release') setLease(run, draft)
  else if (action?.$case === 'alone' && entries.length === 0)
    setLease(run, draft, { lease: lease.token, leaseMs: lease.leaseMs, sequence: lease.sequence, isAlone: true })
  // An event that the entries give back is not in `carried`, so the worker has to ask again.
  else if (action?.$case === 'continue' && !run.isCancelled && !entries.some(({ entry }) => entry?.$case === 'closed'))
    continueAs(run, draft, action.value, carried)
}

/** A run that was cancelled must be undone, whatever its function has returned. */
function mayEnd({ isCancelled }: Run, { state }: RunEnded): boolean {
  return !isCancelled || state === 'cancelled' || state === 'undo-failed'
}

/** Whether the entries close a wait that has ended without the worker knowing. It may have consumed an event, which must be given back. */
function closesUnread({ waits }: Run, entries: readonly JournalEntry[]): boolean {
  const closed = entries.flatMap(({ entry }) => (entry?.$case === 'closed' && !entry.value.isEnded ? [entry.value.name] : []))
  if (closed.length === 0) return false
  const open = new Set(
    [...waits, ...entries.flatMap(({ entry }) => (entry?.$case === 'wait' ? [entry.value] : []))].map(({ name }) => name),
  )
  return closed.some((name) => !open.has(name))
}

/** Whether a new wait needs no suspension. Suspending would be safe too, because the end of a wait wakes the run. */
function endsAtOnce({ events }: Run, entries: readonly JournalEntry[], nowMs: number): boolean {
  return entries.some(({ entry }) => {
    if (entry?.$case !== 'wait') return false
    const { untilMs = Number.POSITIVE_INFINITY, event } = entry.value
    return untilMs <= nowMs || (event !== undefined && events.some(({ name }) => name === event))
  })
}

function continueAs(run: Run, draft: JournalDraft, { input, version, trace }: RunStarted, carried: ReadonlyMap<number, RunEvent>): void {
  const { startedMs, parent } = run
  const events = run.events.map(({ position }) => carried.get(position) as RunEvent)
  const pendingIds = new Set(events.map(({ id }) => id))
  const eventIds = run.eventIds.filter((id) => !pendingIds.has(id)).slice(-KEPT_EVENT_IDS)
  draft.append([entryOf('started', { input, version, trace, parent, startedMs, generation: run.generation + 1, eventIds })])
  for (const event of events) draft.append([entryOf('event', event)])
}
