/**
 * The state that all partitions of a queue share: its filter, the schedule of its rate limit, its permits and its pause. Pure.
 *
 * The partitions of a queue have different coordinators. The shared state is therefore stored like the progress of one more partition,
 * `SHARED_PARTITION`, and the partition leaders call the coordinator of that.
 */
import type { ChangeSharedQueueRequest, ChangeSharedQueueResponse } from '../../../protocol/gen/tidemark/v1/queue_coordinator.ts'
import type { Sent } from '../../records/method.ts'
import { progressAt } from '../state/progress.ts'
import type { QueueRecord, QueueState, SharedState } from '../state/queue-state.ts'
import type { RateTurns } from './rate-turns.ts'

export const SHARED_PARTITION = -1

export interface SharedId {
  readonly group: string
  readonly topic: string
  readonly topicId: string
}

/** A request without fields only reads the filter and the pause. `permits` cannot be combined with other fields. */
export type SharedRequest = Partial<Sent<Omit<ChangeSharedQueueRequest, keyof SharedId>>>

export type SharedResponse = Sent<ChangeSharedQueueResponse>

const EMPTY: SharedState = { filter: [], nextStartMs: 0, intervalMs: 0, holdings: [] }

export function decideShared(
  state: QueueState,
  { initialFilter, filter, starts, pauseMs }: SharedRequest,
  nowMs: number,
  turns: RateTurns,
): { readonly records: readonly QueueRecord[]; readonly response: SharedResponse } {
  const before = sharedOf(state)
  let shared = withPause(before, pauseMs, nowMs)
  let waitMs = 0
  const newFilter = filter ?? (before.filter.length === 0 ? initialFilter : undefined)
  if (newFilter !== undefined) shared = { ...shared, filter: newFilter.conditions }
  if (starts?.count === 0) turns.withdraw(starts)
  else if (starts !== undefined) {
    const { count, intervalMs } = starts
    const remainingMs = Math.max(0, before.nextStartMs - nowMs)
    // More time than was reserved remains if this coordinator's clock is behind that of its predecessor. After the rate was raised, the
    // slots that were reserved at the old rate shrink accordingly.
    const freeInMs =
      Math.min(remainingMs, before.reservedMs ?? remainingMs) * (intervalMs < before.intervalMs ? intervalMs / before.intervalMs : 1)
    const returnInMs = turns.request(starts, freeInMs, nowMs)
    waitMs = returnInMs === 0 ? freeInMs : -returnInMs
    const reservedMs = Math.ceil(freeInMs + (returnInMs === 0 ? count * intervalMs : 0))
    if (returnInMs === 0) shared = { ...shared, nextStartMs: nowMs + freeInMs + count * intervalMs, intervalMs, reservedMs }
    else if (freeInMs < remainingMs)
      shared = { ...shared, nextStartMs: nowMs + freeInMs, intervalMs: Math.min(intervalMs, before.intervalMs), reservedMs }
  }
  const isEmpty = shared.filter.length === 0 && shared.intervalMs === 0 && shared.holdings.length === 0 && shared.pause === undefined
  const isSame = shared === before || (isEmpty && state.isGone)
  const response = { filter: shared.filter, waitMs, pausedMs: shared.pause && shared.pause.untilMs - nowMs, permits: undefined }
  return { records: isSame ? [] : [sharedRecord(state, isEmpty ? null : shared)], response }
}

/** Starts, extends or ends the pause, and removes one that is over. Returns the same object if nothing changes. */
function withPause(shared: SharedState, pauseMs: number | undefined, nowMs: number): SharedState {
  const { pause } = shared
  // More than the whole duration remains if this coordinator's clock is behind that of its predecessor.
  const remainingMs = pause === undefined || pauseMs === 0 ? 0 : Math.min(pause.untilMs - nowMs, pause.durationMs)
  const durationMs = Math.ceil(Math.max(remainingMs, pauseMs ?? 0))
  const next = durationMs > 0 ? { untilMs: nowMs + durationMs, durationMs } : undefined
  return next?.untilMs === pause?.untilMs ? shared : { ...shared, pause: next }
}

export function sharedOf({ progress }: QueueState): SharedState {
  return progress?.shared ?? EMPTY
}

export function sharedRecord({ queueId }: QueueState, shared: SharedState | null): QueueRecord {
  return { kind: 'progress', ...queueId, value: shared && { ...progressAt(0), shared } }
}
