/**
 * Pauses a queue for all workers because a job was rate-limited. The end of the pause is stored in the shared state, which a partition
 * leader reads before it leases its first job. The current leaders are notified to read it again. For the pause of one key, see
 * `key-holds.ts`.
 */
import { waitAtMost } from '../../../protocol/retry.ts'
import type { Partition } from '../../partitions/partition.ts'
import { hashOf } from '../leader/job-reader.ts'
import type { RecordReader } from '../leader/record-reader.ts'
import type { Settlement } from '../state/round.ts'
import { callShared, refreshLeader, type SharedCallDeps } from '../coordinator/shared-calls.ts'
import type { SharedId } from './shared-state.ts'

/** How long an unreachable leader delays the worker's settlements. Its notification is then retried in the background. */
const NOTIFY_WAIT_MS = 500

/** A leader that is unreachable for this long has been replaced, unless only this node cannot reach it. */
const NOTIFY_RETRY_MS = 60_000

const READ_BYTES = 1024 * 1024

/** The longest pause that the settlements request, or 0. */
export function requestedPauseMs(settlements: readonly Settlement[]): number {
  return settlements.reduce((ms, { outcome }) => (outcome.kind === 'return' ? Math.max(ms, outcome.pauseMs ?? 0) : ms), 0)
}

export function pausesKey({ outcome }: Settlement): boolean {
  return outcome.kind === 'return' && outcome.keyPause !== undefined
}

/** Adds the key hashes to the settlements that pause keys. The queue itself has them only if it uses keys already. Closes `reader`. */
export async function withPausedKeys(
  reader: RecordReader,
  partition: Partition,
  settlements: readonly Settlement[],
): Promise<Settlement[]> {
  const offsets = settlements.filter((one) => pausesKey(one) && one.offset < partition.stableOffset).map(({ offset }) => offset)
  offsets.sort((a, b) => a - b)
  const keys = new Map<number, number>()
  try {
    for (let rest = offsets; rest.length > 0;) {
      const { records, upTo } = await reader.at(rest, READ_BYTES, true)
      for (const [offset, { key }] of records) keys.set(offset, hashOf(key))
      rest = rest.filter((offset) => offset >= upTo)
    }
  } finally {
    reader.close()
  }
  return settlements.map(({ outcome, ...job }) =>
    outcome.kind === 'return' && outcome.keyPause !== undefined
      ? { ...job, outcome: { ...outcome, keyPause: { ...outcome.keyPause, key: keys.get(job.offset) } } }
      : { ...job, outcome },
  )
}

export async function pauseQueue(broker: SharedCallDeps, id: SharedId, pauseMs: number): Promise<void> {
  await callShared(broker, id, { pauseMs })
  const partitions = broker.view.image.topics.get(id.topic)?.partitions ?? []
  const retryMs = Math.min(pauseMs, NOTIFY_RETRY_MS)
  const notified = partitions.map((_, partition) => refreshLeader(broker, id, partition, { keepsPosition: false, retryMs }))
  await waitAtMost(broker.runtime.timers, NOTIFY_WAIT_MS, Promise.all(notified))
}
