/**
 * Pauses a queue for all workers because a job was rate-limited. The end of the pause is stored in the shared state, which a partition
 * leader reads before it leases its first job. The current leaders are notified to read it again.
 */
import { waitAtMost } from '../../../protocol/retry.ts'
import type { Settlement } from '../state/round.ts'
import { callShared, refreshLeader, type SharedCallDeps } from '../coordinator/shared-calls.ts'
import type { SharedId } from './shared-state.ts'

/** How long an unreachable leader delays the worker's settlements. Its notification is then retried in the background. */
const NOTIFY_WAIT_MS = 500

/** A leader that is unreachable for this long has been replaced, unless only this node cannot reach it. */
const NOTIFY_RETRY_MS = 60_000

/** The longest pause that the settlements request, or 0. */
export function requestedPauseMs(settlements: readonly Settlement[]): number {
  return settlements.reduce((ms, { outcome }) => (outcome.kind === 'return' ? Math.max(ms, outcome.pauseMs ?? 0) : ms), 0)
}

export async function pauseQueue(broker: SharedCallDeps, id: SharedId, pauseMs: number): Promise<void> {
  await callShared(broker, id, { pauseMs })
  const partitions = broker.view.image.topics.get(id.topic)?.partitions ?? []
  const retryMs = Math.min(pauseMs, NOTIFY_RETRY_MS)
  const notified = partitions.map((_, partition) => refreshLeader(broker, id, partition, { keepsPosition: false, retryMs }))
  await waitAtMost(broker.runtime.timers, NOTIFY_WAIT_MS, Promise.all(notified))
}
