/**
 * Warnings about queue conditions that need an operator's attention. They appear in the health report, in stats and in the console. Pure.
 */
import type { TopicMetadata } from '../../controller/metadata/image.ts'
import { isoOf } from '../../protocol/text/times.ts'
import type { QueueSettings } from '../config/node-config.ts'
import type { LiveQueue } from './coordinator/live-queue.ts'
import { optionWarningsOf } from './option-warnings.ts'

/** How long the warning about expired jobs is shown. The totals keep the count permanently. */
const EXPIRED_WARNING_MS = 24 * 3_600_000

/**
 * Workers count as disagreeing on ordering if requests with different orderings arrive within this time. It is longer than the client
 * library's long poll.
 */
export const MIXED_ORDERING_WINDOW_MS = 60_000

/** How long the warning lasts after the memory budget has last kept a job waiting. The partition leader polls every second. */
export const MEMORY_FULL_WARNING_MS = 5000

export interface QueueWarning {
  /** A stable, machine-readable identifier. */
  readonly code: string
  readonly message: string
}

/** Names a queue in messages. `partition` includes the topic, as in `orders-0`. */
export interface QueueLabel {
  readonly group: string
  readonly partition: string
}

export function retentionRiskMessage({ group, partition }: QueueLabel, startOffset: number): string {
  return `retention will soon delete unfinished jobs of group ${group} in ${partition}, from offset ${startOffset} on; process them, raise retention.bytes or set retention.hold.unfinished=true on the topic, or delete the queue if it is no longer used`
}

export function mixedOrderingMessage({ group, partition }: QueueLabel): string {
  return `the workers of group ${group} in ${partition} disagree on ordering: new jobs are ordered by key for now, but earlier ones may run out of order; give all workers the same ordering option`
}

export function rateLimitedWarning(group: string, topic: string, untilMs: number): QueueWarning {
  const message = `a worker of group ${group} has reported a rate limit, so its queue is paused in all partitions of ${topic} until ${isoOf(untilMs)}; \`tidemark queue retry\` ends the pause`
  return { code: 'QUEUE_RATE_LIMITED', message }
}

export function warningsOf(
  live: LiveQueue,
  topic: Pick<TopicMetadata, 'name' | 'config'> | undefined,
  { unfinished, leases }: Pick<QueueSettings, 'unfinished' | 'leases'>,
  nowMs: number,
): QueueWarning[] {
  const { state, retentionRisk, mixedOrderingUntilMs, deadLetterFailures, resultFailures } = live
  const { queueId, progress } = state
  if (progress === undefined) return []
  const label = { group: queueId.group, partition: `${topic?.name ?? ''}-${queueId.partition}` }
  const queue = `group ${label.group} in ${label.partition}`
  const { expired, lastExpiredMs } = progress.totals
  const warnings: QueueWarning[] = []
  if (nowMs < retentionRisk.untilMs && progress.startOffset < retentionRisk.offset)
    warnings.push({ code: 'QUEUE_RETENTION_RISK', message: retentionRiskMessage(label, progress.startOffset) })
  if (expired > 0 && nowMs - lastExpiredMs < EXPIRED_WARNING_MS) {
    const message = Number.isFinite(topic?.config.jobRetentionMs)
      ? `${expired} unfinished jobs of ${queue} exceeded jobs.retention.ms or were deleted from the log, most recently at ${isoOf(lastExpiredMs)}; add workers or raise the topic's retention settings`
      : `${expired} unfinished jobs of ${queue} were deleted from the log, most recently at ${isoOf(lastExpiredMs)}; retention.hold.unfinished=true on the topic keeps retention from doing so`
    warnings.push({ code: 'QUEUE_JOBS_EXPIRED', message })
  }
  if (state.trackedCount - state.options.blocked.size >= unfinished) {
    const message = `${queue} has reached queues.unfinished (${unfinished}), so newer jobs wait until older ones finish; fix the failing jobs or raise the setting`
    warnings.push({ code: 'QUEUE_LIMIT_REACHED', message })
  } else if (nowMs < live.memoryFullUntilMs) {
    const message = `the coordinator of ${queue} has reached limits.state_memory, so newer jobs wait until older ones finish; fix the failing jobs, or give the node a larger heap`
    warnings.push({ code: 'QUEUE_LIMIT_REACHED', message })
  } else if (progress.aheadOffset !== undefined && state.blockCount >= unfinished) {
    const message = `${queue} has run so many urgent jobs ahead of its backlog that it has reached queues.unfinished (${unfinished}), so further ones wait; add workers or raise the setting`
    warnings.push({ code: 'QUEUE_LIMIT_REACHED', message })
  } else if (state.counts.leased >= leases) {
    const message = `${queue} has reached queues.leases (${leases}), so workers wait for jobs; add partitions or raise the setting`
    warnings.push({ code: 'QUEUE_LIMIT_REACHED', message })
  }
  const pausedCount = state.options.keyHolds.pausedCount(nowMs)
  if (pausedCount > 0) {
    const message = `workers have reported rate limits, so ${queue} has paused ${pausedCount} of its keys; \`tidemark queue retry\` ends the pauses`
    warnings.push({ code: 'QUEUE_RATE_LIMITED', message })
  }
  if (nowMs < mixedOrderingUntilMs) warnings.push({ code: 'QUEUE_ORDERING_MISMATCH', message: mixedOrderingMessage(label) })
  if (progress.isProvisional === true && progress.totals.cancelled + state.options.cancelled.size > 0) {
    const message = `a job of ${queue} was cancelled, but no worker has requested a job from that queue; if the group name is mistyped, cancel the job in the right group, and run \`tidemark queue delete\` for this one`
    warnings.push({ code: 'QUEUE_WITHOUT_WORKERS', message })
  }
  if (state.dead.size > 0 && deadLetterFailures.problem !== undefined) {
    const message = `failed jobs of ${queue} cannot be written to its dead-letter topic, so they stay in the queue and are retried automatically: ${deadLetterFailures.problem}`
    warnings.push({ code: 'QUEUE_DEAD_LETTERS_BLOCKED', message })
  }
  if (state.results.unarchivedBytes > 0 && resultFailures.problem !== undefined) {
    const message = `the results of ${queue} cannot be written to its results topic, and the queue stops when too many are waiting: ${resultFailures.problem}`
    warnings.push({ code: 'QUEUE_RESULTS_BLOCKED', message })
  }
  return [...warnings, ...optionWarningsOf(live, queue, nowMs)]
}
