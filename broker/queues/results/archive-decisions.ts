/** The state changes that move outcomes to the results topic, and that drop the index entries of expired ones. Pure. */
import type { QueueRecord, QueueState } from '../queue-state.ts'
import { endIndexOf, PAGE_OFFSETS, pageOf, withEntries } from './index-page.ts'
import { type JobOutcome, type ResultRecord, type ResultsLocation, sizeOfOutcome } from './result-state.ts'

/** One archiving step ends with the slot that reaches one of these limits. They keep its state change within one batch. */
const STEP_BYTES = 4 * 1024 * 1024
const STEP_SLOTS = 2000
const STEP_PAGES = 100

/** The maximum number of pages that one decision drops. */
const DROPPED_PAGES_MAX = 2000

export interface ArchiveStep {
  readonly slots: ReadonlyMap<number, readonly JobOutcome[]>
  /** The outcomes in `slots` that are still valid, sorted by offset. */
  readonly outcomes: readonly JobOutcome[]
}

/** Selects the oldest outcomes. It stops before one that depends on an open transaction, because that may still abort. */
export function nextStep(state: QueueState): ArchiveStep {
  const { results } = state
  const slots = new Map<number, readonly JobOutcome[]>()
  const outcomes: JobOutcome[] = []
  const pages = new Set<number>()
  let bytes = 0
  for (const [slot, stored] of results.slots) {
    if (bytes >= STEP_BYTES || slots.size >= STEP_SLOTS || pages.size >= STEP_PAGES) break
    const valid = stored.filter((outcome) => results.unarchived(outcome.offset) === outcome && outcome.state !== 'withdrawn')
    if (valid.some(({ offset }) => state.job(offset)?.transaction !== undefined)) break
    slots.set(slot, stored)
    for (const outcome of valid) {
      outcomes.push(outcome)
      pages.add(pageOf(outcome.offset))
      bytes += sizeOfOutcome(outcome)
    }
  }
  return { slots, outcomes: outcomes.sort((a, b) => a.offset - b.offset) }
}

/**
 * Replaces the outcomes of a step with their `positions` in the results topic. Returns at most `STEP_PAGES` pages at a time, and frees the
 * slots with the last ones, so call it until it returns no records.
 */
export function indexStep(state: QueueState, { slots, outcomes }: ArchiveStep, positions: readonly number[]): QueueRecord[] {
  const { results } = state
  // The slots are gone if they have been freed, or if the queue was deleted meanwhile.
  if ([...slots].some(([slot, stored]) => results.slots.get(slot) !== stored)) return []
  const entries = outcomes
    .map(({ offset }, at) => [offset, positions[at] as number] as const)
    .filter(([offset, position]) => results.positionOf(offset) !== position)
  const byPage = [...Map.groupBy(entries, ([offset]) => pageOf(offset))]
  const records = byPage
    .slice(0, STEP_PAGES)
    .map(([page, added]): ResultRecord => ({ kind: 'result-page', page, value: withEntries(results.pages.get(page), added) }))
  if (byPage.length <= STEP_PAGES) for (const slot of slots.keys()) records.push({ kind: 'outcomes', slot, value: null })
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
  return withQueueId(state, [{ kind: 'results', value: { ...location, topicId: target.topicId, partition: target.partition } }])
}

function withQueueId({ queueId }: QueueState, records: readonly ResultRecord[]): QueueRecord[] {
  return records.map((record) => ({ ...queueId, ...record }))
}
