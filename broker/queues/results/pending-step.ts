/**
 * Stores an archiving step before its batches are sent, with a producer id and sequence for each. After an interruption, the same batches are
 * sent again, and the leader of the results topic deduplicates them. Pure.
 */
import { hash } from 'node:crypto'
import type { QueueRecord, QueueState } from '../state/queue-state.ts'
import type { ArchiveStep } from './archive-decisions.ts'
import type { JobOutcome } from './result-state.ts'

export interface StampedBatch {
  readonly producerId: number
  readonly baseSequence: number
  readonly members: readonly JobOutcome[]
}

export interface PendingStep {
  readonly slots: ArchiveStep['slots']
  readonly batches: readonly StampedBatch[]
}

export function beginStep({ queueId, results: { location } }: QueueState, { slots, batches }: PendingStep): QueueRecord[] {
  if (location === undefined) return []
  const all = [...slots.values()].flat()
  const indexes = new Map(all.map((outcome, index) => [outcome, index]))
  const stored = batches.map(({ producerId, baseSequence, members }) => ({
    producerId,
    baseSequence,
    indexes: members.map((outcome) => indexes.get(outcome) as number),
  }))
  const pending = { slots: [...slots.keys()], digest: digestOf(all), batches: stored }
  return [{ ...queueId, kind: 'results', value: { ...location, pending } }]
}

/**
 * The step that has begun and not ended. Undefined if its slots have changed, through a reset or a coordinator of an earlier version: with
 * other outcomes in a batch, the leader would discard them as duplicates.
 */
export function pendingStep({ results }: QueueState): PendingStep | undefined {
  const pending = results.location?.pending
  if (pending === undefined) return undefined
  const slots = new Map(pending.slots.map((slot) => [slot, results.slots.get(slot) ?? []]))
  const all = [...slots.values()].flat()
  if (digestOf(all) !== pending.digest) return undefined
  const batches = pending.batches.map(({ indexes, ...stamp }) => ({ ...stamp, members: indexes.flatMap((index) => all[index] ?? []) }))
  return { slots, batches }
}

function digestOf(outcomes: readonly JobOutcome[]): string {
  const fields = outcomes.map(({ offset, state, attempts, finishedMs }) => `${offset} ${state} ${attempts} ${Math.floor(finishedMs)}`)
  return hash('sha256', fields.join(), 'base64').slice(0, 22)
}
