/** A queue as an entity of a shard: its replicated state, and the coordinator's in-memory status for it. */
import type { JobCutoff } from '../../../protocol/gen/tidemark/v1/queue_coordinator.ts'
import type { Entity, EntityKind } from '../../coordinator/shard.ts'
import { activeTaskOf } from '../move-tasks/task-state.ts'
import { decodeRecord, encodeRecord, parseQueueKey, queueKey } from '../state/queue-records.ts'
import { type QueueRecord, QueueState } from '../state/queue-state.ts'
import { JobWatch } from '../status/job-watch.ts'
import { WriteFailures } from './write-failures.ts'

export class LiveQueue implements Entity<QueueRecord> {
  readonly state: QueueState
  readonly watch: JobWatch
  writtenOffset = 0
  changedOffset = 0
  countedBytes = 0
  /** After a failed write, the earliest time (monotonic) to retry. */
  retryAtMs = 0
  /**
   * The partition leader's latest report that retention will soon delete the records below `offset`. It is valid until `untilMs`, on the
   * shard's clock.
   */
  retentionRisk = { offset: 0, untilMs: 0 }
  /** The partition leader's latest report for `jobs.retention.ms`. Rounds apply it to the jobs that were leased when it arrived. */
  jobCutoff: JobCutoff | undefined
  /** The latest known epoch of the partition leader. The stored epoch lags behind it until that leader has reported on its log. */
  latestLeaderEpoch: number | undefined
  /** When this coordinator has last allowed a reservation, or has first found an inherited one (monotonic). */
  reservedAtMs: number | undefined
  /** When a request has last finished waiting for a report (monotonic). */
  recalledAtMs = Number.NEGATIVE_INFINITY
  /** Until this time, the queue shows a warning that its workers disagree on ordering by key. */
  mixedOrderingUntilMs = 0
  readonly deadLetterFailures = new WriteFailures()
  readonly resultFailures = new WriteFailures()
  readonly dependencyFailures = new WriteFailures()
  /** True while the dependencies of some blocked jobs are not watched, because older jobs have too many. */
  hasTooManyDependencies = false
  /** Until this time, the queue shows a warning that it has too many deduplication ids. */
  dedupeFullUntilMs = 0
  /** Until this time, the queue shows a warning that the node has no memory for more of its jobs. */
  memoryFullUntilMs = 0
  /** The partition count of the topic when the group was last found to have no unstarted partition in it. */
  startedPartitionCount = 1

  constructor(key: string) {
    this.state = new QueueState(parseQueueKey(key))
    this.watch = new JobWatch(this.state)
  }

  get isGone(): boolean {
    return this.state.isGone
  }

  get memoryBytes(): number {
    return this.state.memoryBytes
  }

  apply(record: QueueRecord): void {
    this.watch.willApply(record)
    this.state.apply(record)
  }

  /** No timeouts start here, because lease expiry times are stored in the records. */
  changed(): void {
    this.watch.changed()
  }

  /** Worker requests are not affected: they wait at the partition leader, which retries. */
  abortRequests(): void {
    this.watch.close()
  }
}

export const QUEUES: EntityKind<LiveQueue, QueueRecord> = {
  noun: 'queue',
  plural: 'queues',
  create: (key) => new LiveQueue(key),
  keyOf: queueKey,
  encode: encodeRecord,
  decode: decodeRecord,
  isBusy: ({ state }) =>
    state.blockCount > 0 || state.options.needsBackgroundWork || state.results.memoryBytes > 0 || activeTaskOf(state) !== undefined,
  subjectOf: ({ state }) => state.queueId.topicId,
}
