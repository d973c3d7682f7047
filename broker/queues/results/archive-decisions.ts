/** The state changes that move outcomes to the results topic, and that drop the index entries of expired ones. Pure. */
import { isTimedToken } from '../../../protocol/jobs/job-ids.ts'
import type { QueueRecord, QueueState } from '../state/queue-state.ts'
import { endIndexOf, PAGE_OFFSETS, pageOf, withEntries } from './index-page.ts'
import { withTokens } from './page-tokens.ts'
import { type JobOutcome, type ResultRecord, type ResultsLocation, sizeOfOutcome } from './result-state.ts'

/** One archiving step ends with the slot that reaches one of these limits. They keep its state change within one batch. */
const STEP_BYTES = 4 * 1024 * 1024
const STEP_SLOTS = 2000
const STEP_PAGES = 100

/** The maximum number of pages that one decision drops. */
const DROPPED_PAGES_MAX = 2000

export interface ArchiveStep {
  readonly slots: ReadonlyMap<number, readonly JobOutcome[]>
  /** The outcomes in `slots` that are still valid and not deferred, sorted by offset. */
  readonly outcomes: readonly JobOutcome[]
}

/**
 * Selects the oldest outcomes, except the deferred ones. It stops before one that depends on an open transaction, because that may still
 * abort.
 */
export function nextStep(state: QueueState, isDeferred: (offset: number) => boolean = () => false): ArchiveStep {
  const { results } = state
  const slots = new Map<number, readonly JobOutcome[]>()
  const outcomes: JobOutcome[] = []
  const pages = new Set<number>()
  let bytes = 0
  for (const [slot, stored] of results.slots) {
    if (bytes >= STEP_BYTES || slots.size >= STEP_SLOTS || pages.size >= STEP_PAGES) break
    const valid = stored.filter((outcome) => isValid(state, outcome))
    if (valid.some(({ offset }) => state.job(offset)?.transaction !== undefined)) break
    const due = valid.filter(({ offset }) => !isDeferred(offset))
    // A slot with a replaced outcome is never skipped. Once the replacement has left its slot, a replay of the log would restore it.
    if (due.length === 0 && valid.length === stored.length) continue
    slots.set(slot, stored)
    for (const outcome of due) {
      outcomes.push(outcome)
      pages.add(pageOf(outcome.offset))
      bytes += sizeOfOutcome(outcome)
    }
  }
  return { slots, outcomes: outcomes.sort((a, b) => a.offset - b.offset) }
}

function isValid({ results }: QueueState, outcome: JobOutcome): boolean {
  return results.unarchived(outcome.offset) === outcome && outcome.state !== 'withdrawn'
}

/**
 * Replaces the outcomes of a step with their `positions` in the results topic. An outcome without a position stays in its slot. Returns at
 * most `STEP_PAGES` pages at a time, and frees the slots and ends the pending step with the last ones, so call it until it returns no
 * records.
 */
export function indexStep(state: QueueState, step: ArchiveStep, positions: readonly (number | undefined)[]): QueueRecord[] {
  const { results } = state
  // A slot is gone if it has been freed or rewritten, or if the queue was deleted meanwhile.
  const slots = [...step.slots].filter(([slot, stored]) => results.slots.get(slot) === stored)
  const present = new Set<JobOutcome>()
  for (const [, stored] of slots) for (const outcome of stored) present.add(outcome)
  const written = new Map<JobOutcome, number>()
  for (const [at, outcome] of step.outcomes.entries()) {
    const position = positions[at]
    if (position !== undefined && present.has(outcome)) written.set(outcome, position)
  }
  const entries = [...written].filter(([{ offset }, position]) => results.positionOf(offset) !== position)
  const byPage = [...Map.groupBy(entries, ([{ offset }]) => pageOf(offset))]
  const records = byPage.slice(0, STEP_PAGES).map(([page, added]): ResultRecord => {
    const before = results.pages.get(page)
    const tokens = withTokens(
      before?.tokens,
      added.flatMap(([{ offset, token }]) => (isTimedToken(token) ? [[offset, token] as const] : [])),
    )
    return {
      kind: 'result-page',
      page,
      value: {
        ...withEntries(
          before,
          added.map(([{ offset }, position]) => [offset, position]),
        ),
        tokens,
      },
    }
  })
  for (const [slot, stored] of byPage.length <= STEP_PAGES ? slots : []) {
    const kept = stored.filter((outcome) => !written.has(outcome) && isValid(state, outcome))
    if (kept.length === stored.length) continue
    records.push({ kind: 'outcomes', slot, value: kept.length === 0 ? null : kept })
    // Two rewritten slots may not fit into one batch.
    if (kept.length > 0) break
  }
  if (results.location?.pending !== undefined && byPage.length <= STEP_PAGES)
    records.push({ kind: 'results', value: { ...results.location, pending: undefined } })
  return withQueueId(state, records)
}

/** Drops some of the pages whose outcomes are all below `logStartOffset` of the results topic. Call it until it returns no records. */
export function dropExpiredPages(state: QueueState, logStartOffset: number): QueueRecord[] {
  const { location, pages } = state.results
  const expired = [...pages].filter(([, { end }]) => end <= logStartOffset).slice(0, DROPPED_PAGES_MAX)
  if (location === undefined || expired.length === 0) return []
  const expiredUpTo = Math.max(location.expiredUpTo, ...expired.map(([number, page]) => number * PAGE_OFFSETS + endIndexOf(page)))
  return withQueueId(state, [
    ...expired.map(([page]): ResultRecord => ({ kind: 'result-page', page, value: null })),
    { kind: 'results', value: { ...location, expiredUpTo } },
  ])
}

/** Points the index at another results topic, after dropping the pages of the previous one. Call it until it returns no records. */
export function relocate(state: QueueState, target: Pick<ResultsLocation, 'topicId' | 'partition'>): QueueRecord[] {
  const { location, pages } = state.results
  if (location === undefined || location.topicId === target.topicId) return []
  if (pages.size > 0) return dropExpiredPages(state, Number.POSITIVE_INFINITY)
  return withQueueId(state, [
    { kind: 'results', value: { ...location, topicId: target.topicId, partition: target.partition, pending: undefined } },
  ])
}

function withQueueId({ queueId }: QueueState, records: readonly ResultRecord[]): QueueRecord[] {
  return records.map((record) => ({ ...queueId, ...record }))
}
