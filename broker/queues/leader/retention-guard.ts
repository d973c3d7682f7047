/**
 * Ensures that retention does not delete unfinished jobs unnoticed. Runs on the partition leader with each retention check. If the topic
 * sets `retention.hold.unfinished`, segments with unfinished jobs are kept; otherwise a warning is logged before they are deleted. Deleted
 * jobs are reported to the coordinator.
 */
import { TidemarkError } from '../../../protocol/errors.ts'
import type { PinRecordsRequest } from '../../../protocol/gen/tidemark/v1/job_retries.ts'
import { gapAt } from '../../../protocol/offset-gaps.ts'
import type { NodeServices } from '../../membership/services.ts'
import type { Partition } from '../../partitions/partition.ts'
import type { PartitionRegistry } from '../../partitions/partition-registry.ts'
import type { RetentionReport } from '../coordinator/coordinator.ts'
import { JobCutoffs } from './job-retention.ts'
import { listQueues } from '../list-queues.ts'
import type { ResultHolds } from '../dependencies/result-holds.ts'
import { callCoordinator } from '../coordinator/coordinator-client.ts'
import type { SharedCallDeps } from '../coordinator/shared-calls.ts'
import { RetentionPins } from '../retries/retention-pins.ts'
import { type PartitionSummary, unstartedPartitions, unstartedSqsQueues } from '../unstarted.ts'
import { retentionRiskMessage } from '../warnings.ts'

export type RetentionGuardDeps = SharedCallDeps & Pick<NodeServices, 'config' | 'time'> & { readonly partitions: PartitionRegistry }

/** A job counts as at risk of deletion once its record has reached this fraction of the topic's time or size retention limit. */
const RISK_SHARE = 0.75

/** A warning about jobs at risk stays valid for this many retention check intervals, so that it outlasts a late or failed check. */
const VALID_CHECKS = 3

/** A condition that persists is logged again after this time. */
const LOG_AGAIN_MS = 3_600_000

/** All queues of the cluster, by `partitionKey`. Undefined if a coordinator did not respond. */
type QueuesByPartition = ReadonlyMap<string, readonly PartitionSummary[]> | undefined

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
  #listed: Promise<QueuesByPartition> | undefined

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

  /** Applies retention to one partition, taking its unfinished jobs into account. Returns how many segments were deleted. */
  async applyRetention(partition: Partition): Promise<number> {
    const deletedCount = await this.#deleteSegments(partition)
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
    this.#listed ??= this.#list()
    const queues = (await this.#listed)?.get(partitionKey(partition)) ?? []
    if (partition.leaderEpoch !== jobCutoff.leaderEpoch) return
    const origins = { added: 0, earliest: logStartOffset, unknown: undefined }
    const reports = queues.map(async (queue) => {
      // The first worker of a provisional queue has yet to choose which records are jobs.
      if (queue.startOffset >= jobCutoff.offset || queue.isProvisional === true || queue.unstarted === 'unknown') return
      await this.#report(queue, {
        logStartOffset,
        atRiskOffset: 0,
        validMs: 0,
        jobCutoff,
        createAtOffset: queue.unstarted && origins[queue.unstarted],
      })
      if (partition.isLeader) this.#broker.queues.refresh(partition.topic, queue, false)
    })
    await Promise.all(reports)
  }

  async #deleteSegments(partition: Partition): Promise<number> {
    const { log, records, highWatermark } = partition
    const expiringOffset = await records.retentionOffset(highWatermark, RISK_SHARE)
    const isUnchanged = records.logStartOffset === (this.#reportedStart.get(partition) ?? 0)
    if (expiringOffset <= records.logStartOffset && isUnchanged) return records.applyRetention(records.logStartOffset)
    // A queue that waits at a gap has no jobs in it.
    const atRiskOffset = gapAt(partition.gaps, expiringOffset - 1)?.startOffset ?? expiringOffset
    const isHeld = log.config.holdsUnfinished
    this.#listed ??= this.#list()
    const listed = await this.#listed
    const resultsLimit = await this.#holds.limitOf(partition, () => listed && [...listed.values()].flat())
    // Stop if leadership changed while the queues were being listed. A follower does not apply retention itself: it takes its log start
    // offset from the leader.
    if (!partition.isLeader || partition.log !== log) return 0
    const queues = listed?.get(partitionKey(partition)) ?? []
    if (!isHeld) for (const queue of queues) if (queue.startOffset < atRiskOffset) this.#warn(partition, queue)
    const limit = isHeld ? this.#holdOffset(partition, listed && queues, atRiskOffset) : highWatermark
    const origins = { added: 0, earliest: records.logStartOffset, unknown: undefined }
    const deletion = records.applyRetention(Math.min(highWatermark, limit, resultsLimit, this.#pins.limitOf(partitionKey(partition))))
    this.#deletions.set(partition, deletion)
    const deletedCount = await deletion
    const { logStartOffset } = records
    const report = { logStartOffset, atRiskOffset: isHeld ? 0 : atRiskOffset, validMs: VALID_CHECKS * this.#broker.config.retentionCheckMs }
    const affected = queues.filter(({ startOffset }) => startOffset < Math.max(logStartOffset, report.atRiskOffset))
    const reported = await Promise.all(
      affected.map((queue) => this.#report(queue, { ...report, createAtOffset: queue.unstarted && origins[queue.unstarted] })),
    )
    if (listed !== undefined && reported.every(Boolean)) this.#reportedStart.set(partition, logStartOffset)
    return deletedCount
  }

  async #list(): Promise<QueuesByPartition> {
    try {
      const started = await listQueues(this.#broker, {}, 0)
      const { image } = this.#broker.view
      return Map.groupBy([...started, ...unstartedPartitions(image, started), ...unstartedSqsQueues(image, started)], partitionKey)
    } catch (error) {
      this.#broker.runtime.log.debug('retention.queues-unknown', { error: TidemarkError.from(error).message })
      return undefined
    }
  }

  /**
   * The offset up to which retention may delete: that of the oldest unfinished job. If the partition has no queue, or the queues could not
   * be listed, nothing may be deleted.
   */
  #holdOffset(
    { topic, partition, name, records }: Partition,
    queues: readonly PartitionSummary[] | undefined,
    atRiskOffset: number,
  ): number {
    const { group, startOffset = 0 } = queues?.toSorted((a, b) => a.startOffset - b.startOffset)[0] ?? {}
    const offset = Math.max(startOffset, records.logStartOffset)
    if (queues !== undefined && offset < atRiskOffset && this.#shouldLog(`held ${name} ${group}`))
      this.#broker.runtime.log.info('retention.held', { topic, partition, group, offset })
    return offset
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
  async #report({ group, topicId, partition }: PartitionSummary, report: RetentionReport): Promise<boolean> {
    const { queues } = this.#broker
    const queueId = { group, topicId, partition }
    try {
      await callCoordinator(this.#broker, queueId, {
        local: () => queues.coordinator.reportRetention(queueId, report),
        remote: (node) => node.reportRetention(queueId, report),
      })
      return true
    } catch {
      return false
    }
  }
}

function partitionKey({ topicId, partition }: Pick<PartitionSummary, 'topicId' | 'partition'>): string {
  return `${topicId} ${partition}`
}
