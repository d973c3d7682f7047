/** Tells the nodes how far a long restore has come, by committing the partition's offsets again with other metadata. */
import type { CommittedOffset } from '../../protocol/gen/tidemark/v1/groups.ts'
import { sleep } from '../../protocol/retry.ts'
import { formatProcessorReport, parseProcessorReport } from '../../protocol/transactions/processor-report.ts'
import type { Timers } from '../../runtime/runtime.ts'
import { OffsetEnlistment } from '../group/offset-enlistment.ts'
import type { PartitionState } from '../group/partition-state.ts'
import type { GroupSession } from '../group/session.ts'
import type { TransactionRunner } from '../transactions/runner.ts'

const INTERVAL_MS = 5000

export interface RestoreReportParts {
  readonly session: GroupSession<unknown, unknown>
  readonly runner: TransactionRunner
  readonly timers: Timers
  readonly partitions: readonly PartitionState[]
  readonly committed: readonly (CommittedOffset | undefined)[]
  /** The number of offsets that are left. */
  readonly left: () => number
  /** Cancels a report. */
  readonly signal: AbortSignal
}

/**
 * Reports until `done` aborts, and returns whether it has tried to. It uses transactions, because a delayed plain commit could replace the
 * metadata of a later one. The transaction of a failed report may still be open.
 */
export async function reportRestore(parts: RestoreReportParts, done: AbortSignal): Promise<boolean> {
  const { session, runner, timers, partitions, committed, left, signal } = parts
  const reported = partitions.flatMap((assigned, at) => {
    const { offset = 0, leaderEpochPlusOne = 0, metadata = '' } = committed[at] ?? {}
    const report = parseProcessorReport(metadata)
    return report === undefined ? [] : [{ assigned, offset, leaderEpoch: leaderEpochPlusOne - 1, report }]
  })
  for (let hasTried = false; ; hasTried = true) {
    await sleep(INTERVAL_MS, timers, done).catch(() => {})
    if (done.aborted || reported.length === 0) return hasTried
    const offsets = new OffsetEnlistment(session.calls.group, session.commits)
    for (const { assigned, offset, leaderEpoch, report } of reported)
      offsets.add(assigned, offset, leaderEpoch, formatProcessorReport({ ...report, restoring: left() }))
    // The restore goes on without its metric.
    await runner.commit([], [offsets], { signal }).catch(() => {})
  }
}
