/**
 * The part of each retention check that concerns queues. Runs on the partition leader, after `../../retention/` has decided how far
 * retention may delete. Warns before the topic's settings make it delete unfinished jobs, and reports deleted jobs to the coordinator.
 */
import { TidemarkError } from '../../../protocol/errors.ts'
import type { PinRecordsRequest } from '../../../protocol/gen/tidemark/v1/job_retries.ts'
import type { RefreshQueueRequest, ReportRetentionRequest } from '../../../protocol/gen/tidemark/v1/queue_coordinator.ts'
import { gapAt } from '../../../protocol/records/offset-gaps.ts'
import type { NodeServices } from '../../membership/services.ts'
import type { Partition } from '../../partitions/partition.ts'
import type { PartitionRegistry } from '../../partitions/partition-registry.ts'
import { unheldOffset } from '../../partitions/unheld-offset.ts'
import type { QueueId } from '../state/queue-state.ts'
import { JobCutoffs } from './job-retention.ts'
import { listQueues } from '../list-queues.ts'
import type { ResultHolds } from '../dependencies/result-holds.ts'
import { callCoordinator } from '../coordinator/coordinator-client.ts'
import type { SharedCallDeps } from '../coordinator/shared-calls.ts'
import { RetentionPins } from '../retries/retention-pins.ts'
import { type PartitionSummary, unstartedPartitions, unstartedSqsQueues } from '../unstarted.ts'
import { retentionRiskMessage } from '../warnings.ts'

export type RetentionGuardDeps = SharedCallDeps &
  Pick<NodeServices, 'config' | 'time'> & {
    readonly partitions: PartitionRegistry
    readonly queues: { refresh(request: RefreshQueueRequest): unknown }
  }

/** A job counts as at risk of deletion once its record has reached this fraction of the topic's time or size retention limit. */
const RISK_SHARE = 0.75

/** A warning about jobs at risk stays valid for this many retention check intervals, so that it outlasts a late or failed check. */
const VALID_CHECKS = 3

/** A condition that persists is logged again after this time. */
const LOG_AGAIN_MS = 3_600_000

/** Returns the queues on one partition of a topic, or on all. */
export type QueuesAt = (topicId: string, partition?: number) => readonly PartitionSummary[]

interface Listing {
  readonly all: readonly PartitionSummary[]
  readonly at: QueuesAt
}

export class RetentionGuard {
  readonly #broker: RetentionGuardDeps
  readonly #holds: ResultHolds
  readonly #cutoffs = new JobCutoffs()
  readonly #pins = new RetentionPins()
  /** The last deletion of each partition. */
  readonly #deletions = new WeakMap<Partition, Promise<number>>()
  /** The log start offset that was last reported to the coordinators. */
  readonly #reportedStart = new WeakMap<Partition, number>()
  /** When (monotonic) each condition was logged. */
  readonly #loggedMs = new Map<string, number>()
  /** The list of all queues. It is fetched at most once per retention pass, and only if needed. */
  #listed: Promise<Listing | undefined> | undefined

  constructor(broker: RetentionGuardDeps, holds: ResultHolds) {
    this.#holds = holds
    this.#broker = broker
  }

  beginPass(): void {
    const nowMs = this.#broker.runtime.clock.monotonic()
    this.#listed = undefined
    this.#pins.expire(nowMs)
    for (const [condition, ms] of this.#loggedMs) if (nowMs - ms > LOG_AGAIN_MS) this.#loggedMs.delete(condition)
  }

  /** Runs on the partition leader. Once this resolves, retention deletes no record from `offset` on for `PIN_MS`. */
  async pin({ topic, partition: index, offset }: PinRecordsRequest): Promise<void> {
    const partition = this.#broker.partitions.find(topic, index, undefined)
    partition.checkLeadership(undefined)
    this.#pins.add(partitionKey(partition), offset)
    await Promise.allSettled([this.#deletions.get(partition)])
  }

  /** The queues as of this retention pass. Undefined if a coordinator did not respond. */
  async queues(): Promise<QueuesAt | undefined> {
    this.#listed ??= this.#list()
    return (await this.#listed)?.at
  }

  /** Applies retention to the records below `limit`. Returns how many segments were deleted. */
  async applyRetention(partition: Partition, limit: number): Promise<number> {
    const deletedCount = await this.#deleteSegments(partition, limit)
    if (Number.isFinite(partition.config.jobRetentionMs)) await this.#expireOldJobs(partition)
    return deletedCount
  }

  /** Applies `jobs.retention.ms`. The next pass can then delete the segments that these jobs have held. */
  async #expireOldJobs(partition: Partition): Promise<void> {
    const nowMs = this.#broker.time.atLeast()
    if (nowMs === undefined || !partition.isLeader) return
    const jobCutoff = await this.#cutoffs.find(partition, nowMs)
    const { logStartOffset } = partition.records
    if (jobCutoff.offset <= logStartOffset) return
    const queues = (await this.queues())?.(partition.topicId, partition.partition) ?? []
    if (partition.leaderEpoch !== jobCutoff.leaderEpoch) return
    const origins = { added: 0, earliest: logStartOffset, unknown: undefined }
    const reports = queues.map(async (queue) => {
      // The first worker of a provisional queue has yet to choose which records are jobs.
      if (queue.startOffset >= jobCutoff.offset || queue.isProvisional === true || queue.unstarted === 'unknown') return
      await this.#report(queue, {
        logStartOffset,
        gaps: partition.gaps,
        atRiskOffset: 0,
        validMs: 0,
        jobCutoff,
        createAtOffset: queue.unstarted && origins[queue.unstarted],
      })
      if (partition.isLeader) this.#broker.queues.refresh({ ...queue, topic: partition.topic })
    })
    await Promise.all(reports)
  }

  async #deleteSegments(partition: Partition, limit: number): Promise<number> {
    const { log, records, highWatermark } = partition
    const expiringOffset = await records.retentionOffset(highWatermark, RISK_SHARE)
    const isUnchanged = records.logStartOffset === (this.#reportedStart.get(partition) ?? 0)
    if (expiringOffset <= records.logStartOffset && isUnchanged) return records.applyRetention(highWatermark, records.logStartOffset)
    const unheld = await unheldOffset(partition, RISK_SHARE)
    // A queue that waits at a gap has no jobs in it.
    const atRiskOffset = unheld > records.logStartOffset ? (gapAt(partition.gaps, unheld - 1)?.startOffset ?? unheld) : 0
    this.#listed ??= this.#list()
    const listed = await this.#listed
    const resultsLimit = await this.#holds.limitOf(partition, () => listed?.all)
    // Stop if leadership changed while the queues were being listed. A follower does not apply retention itself: it takes its log start
    // offset from the leader.
    if (!partition.isLeader || partition.log !== log) return 0
    const queues = listed?.at(partition.topicId, partition.partition) ?? []
    for (const queue of queues) if (queue.startOffset < atRiskOffset) this.#warn(partition, queue)
    const origins = { added: 0, earliest: records.logStartOffset, unknown: undefined }
    const deletion = records.applyRetention(highWatermark, Math.min(limit, resultsLimit, this.#pins.limitOf(partitionKey(partition))))
    this.#deletions.set(partition, deletion)
    const deletedCount = await deletion
    const { logStartOffset } = records
    const report = { logStartOffset, gaps: partition.gaps, atRiskOffset, validMs: VALID_CHECKS * this.#broker.config.retentionCheckMs }
    const affected = queues.filter(({ startOffset }) => startOffset < Math.max(logStartOffset, report.atRiskOffset))
    const reported = await Promise.all(
      affected.map((queue) => this.#report(queue, { ...report, createAtOffset: queue.unstarted && origins[queue.unstarted] })),
    )
    if (listed !== undefined && reported.every(Boolean)) this.#reportedStart.set(partition, logStartOffset)
    return deletedCount
  }

  async #list(): Promise<Listing | undefined> {
    try {
      const started = await listQueues(this.#broker, {}, 0)
      const { image } = this.#broker.view
      const all = [...started, ...unstartedPartitions(image, started), ...unstartedSqsQueues(image, started)]
      const [byTopic, byPartition] = [Map.groupBy(all, ({ topicId }) => topicId), Map.groupBy(all, partitionKey)]
      const at: QueuesAt = (topicId, partition) =>
        (partition === undefined ? byTopic.get(topicId) : byPartition.get(partitionKey({ topicId, partition }))) ?? []
      return { all, at }
    } catch (error) {
      this.#broker.runtime.log.debug('retention.queues-unknown', { error: TidemarkError.from(error).message })
      return undefined
    }
  }

  #warn({ topic, partition, name, records }: Partition, { group, startOffset }: PartitionSummary): void {
    if (!this.#shouldLog(`risk ${name} ${group}`)) return
    const hint = retentionRiskMessage({ group, partition: name }, Math.max(startOffset, records.logStartOffset))
    this.#broker.runtime.log.warn('queue.retention-risk', { group, topic, partition, hint })
  }

  #shouldLog(condition: string): boolean {
    if (this.#loggedMs.has(condition)) return false
    this.#loggedMs.set(condition, this.#broker.runtime.clock.monotonic())
    return true
  }

  /**
   * Sends the result of a retention check to the queue's coordinator. Returns false on failure, in which case the next check repeats the
   * report.
   */
  async #report({ group, topicId, partition }: PartitionSummary, report: Omit<ReportRetentionRequest, keyof QueueId>): Promise<boolean> {
    const queueId = { group, topicId, partition }
    try {
      await callCoordinator(this.#broker, queueId, 'QueueCoordinator/ReportRetention', { ...queueId, ...report })
      return true
    } catch {
      return false
    }
  }
}

function partitionKey({ topicId, partition }: Pick<PartitionSummary, 'topicId' | 'partition'>): string {
  return `${topicId} ${partition}`
}
