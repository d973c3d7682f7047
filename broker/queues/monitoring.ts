/** The metrics and health warnings of the queues that this node coordinates. `warnings.ts` decides which warnings a queue has. */
import { waitAtMost } from '../../protocol/retry.ts'
import { nextTurn } from '../../runtime/turns.ts'
import type { Access } from '../access/access.ts'
import { mayDescribeReader } from '../access/topic-visibility.ts'
import { groupConfigOf } from '../groups/group-config.ts'
import { selectSeries } from '../records/series-selection.ts'
import { collected, type Family, labelled, type Metrics, type Scrape, unlabelled, worstRows } from '../telemetry/metrics.ts'
import { type HealthReason, listedWarnings } from '../telemetry/warnings.ts'
import type { ListQueuesDeps } from './list-queues.ts'
import { describe, type DescribeQueuesDeps, type QueueDescription } from './operations/describe-queues.ts'
import { ownUnstarted } from './own-unstarted.ts'
import type { QueueTotals } from './state/queue-state.ts'
import type { PartitionSummary } from './unstarted.ts'

export type QueueMonitoringDeps = DescribeQueuesDeps & ListQueuesDeps

/** How long a metrics scrape waits for the other queue coordinators to list their queues. */
const LIST_MS = 1000

const FAMILIES: readonly Family<QueueDescription>[] = [
  {
    name: 'tidemark_queue_ready',
    help: 'Jobs of a group in a partition that are ready to be leased',
    note: 'Use it to scale workers.',
    read: ({ ready }) => ready,
  },
  {
    name: 'tidemark_queue_blocked',
    help: 'The part of tidemark_queue_ready that is waiting for dependencies',
    note: 'Subtract it when you scale workers.',
    read: ({ blocked }) => blocked,
  },
  { name: 'tidemark_queue_delayed', help: 'Jobs that are waiting for a retry', read: ({ delayed }) => delayed },
  { name: 'tidemark_queue_leased', help: 'Jobs that are leased to workers', read: ({ leased }) => leased },
  {
    name: 'tidemark_queue_dead',
    help: 'Failed jobs that have not been copied to the dead-letter topic yet',
    note: 'If it stays above 0, the warning `QUEUE_DEAD_LETTERS_BLOCKED` gives the reason.',
    read: ({ dead }) => dead,
  },
  {
    name: 'tidemark_queue_oldest_seconds',
    help: 'Age of the oldest unfinished job, by record timestamp; 0 if there is none',
    read: ({ oldestAgeMs }) => oldestAgeMs / 1000,
  },
  { name: 'tidemark_queue_paused', help: 'Whether an operator has paused the group: 1 or 0', read: ({ paused }) => Number(paused) },
  total('completed', 'completed', 'Jobs that were acknowledged'),
  total('failed_attempts', 'failed', 'Attempts that failed: retries, rejections and expired leases'),
  total('cancelled', 'cancelled', 'Jobs that were cancelled'),
  total('dead_lettered', 'deadLettered', 'Jobs that were copied to the dead-letter topic'),
  total(
    'expired',
    'expired',
    'Unfinished jobs that retention, or a request to delete records, removed from the log, or that exceeded jobs.retention.ms',
  ),
  {
    name: 'tidemark_queue_last_expired_timestamp_seconds',
    help: 'Unix time at which an unfinished job was last removed from the log by retention or deletion; 0 if none was',
    read: ({ lastExpiredMs }) => lastExpiredMs / 1000,
  },
  total('compacted', 'compacted', 'Unfinished jobs that compaction removed from the log'),
  total('purged', 'purged', 'Jobs that a purge discarded'),
  total('filtered', 'filtered', 'Records that did not match the filter of the queue'),
  total('superseded', 'superseded', 'Jobs that a newer job with the same key replaced'),
  total('duplicates', 'duplicates', 'Jobs that did not run because an earlier job had the same dedupe value'),
  total('overdue', 'overdue', 'Jobs that had not started by their expiry time, and were dropped without a dead letter'),
  condition(
    'dependencies_stalled',
    'QUEUE_JOBS_BLOCKED',
    'Whether a job has been blocked for an hour, or dependencies cannot be checked: 1 or 0',
  ),
  condition('retention_risk', 'QUEUE_RETENTION_RISK', 'Whether retention will soon delete unfinished jobs: 1 or 0'),
  condition(
    'limit_reached',
    'QUEUE_LIMIT_REACHED',
    'Whether jobs wait because of queues.unfinished, queues.leases, queues.dedupe_ids or limits.state_memory: 1 or 0',
  ),
]

export const METRICS: Metrics<QueueMonitoringDeps> = [
  collected(snapshotOf, [
    unlabelled([
      {
        name: 'tidemark_queues',
        help: 'Queues that this node coordinates, counting each pair of group and partition',
        read: ({ queueCount }) => queueCount,
      },
      {
        name: 'tidemark_queues_unnamed',
        help: 'Queues omitted from the per-queue metrics because of limits.group_metrics',
        read: ({ unnamedCount }) => unnamedCount,
      },
    ]),
    labelled(({ described }) => described, ['group', 'topic', 'partition'], FAMILIES),
  ]),
  labelled(
    largestDedupeTables,
    ['group', 'topic'],
    [
      {
        name: 'tidemark_queue_dedupe_ids',
        help: 'Deduplication values and custom ids that a queue remembers, for all its partitions',
        note: 'A queue without any has no series.',
        read: ({ count }) => count,
      },
    ],
  ),
]

export function healthWarnings(access: Access, { queues, view }: QueueMonitoringDeps): HealthReason[] {
  const all = queues.warnings().flatMap(({ group, topicId, warnings }) => {
    const topic = view.image.topicNamesById.get(topicId)
    if (warnings.length === 0 || topic === undefined) return []
    return mayDescribeReader(access, { group, topic }) ? warnings : []
  })
  const rest = 'queues have this warning; `tidemark queue list` shows all'
  return [...Map.groupBy(all, ({ code }) => code)].flatMap(([code, same]) => listedWarnings(code, same, ({ message }) => message, rest))
}

function total(name: string, field: keyof QueueTotals, help: string): Family<QueueDescription> {
  return { name: `tidemark_queue_${name}_total`, help, type: 'counter', read: (queue) => queue[field] }
}

function condition(name: string, code: string, help: string): Family<QueueDescription> {
  return {
    name: `tidemark_queue_${name}`,
    help,
    note: `This is the warning \`${code}\`.`,
    read: (queue) => Number(hasWarning(queue, code)),
  }
}

function hasWarning({ warnings }: Pick<QueueDescription, 'warnings'>, code: string): boolean {
  return warnings.some((warning) => warning.code === code)
}

/** A queue is omitted if its partition leader does not respond. */
async function snapshotOf(broker: QueueMonitoringDeps, { isShown, max }: Scrape) {
  const { timers } = broker.runtime
  const unstarted = await unstartedIfKnown(broker)
  // Each step takes time in proportion to the number of queues.
  await nextTurn(timers)
  const queues = [...broker.queues.coordinator.list().queues, ...unstarted]
  const selected = await selectQueues(broker, queues, max)
  const described = (await describe(broker, selected)).filter(({ error, topic }) => error === undefined && isShown(topic))
  await nextTurn(timers)
  return { described, queueCount: queues.length, unnamedCount: Math.max(0, queues.length - max) }
}

function largestDedupeTables({ queues, view }: QueueMonitoringDeps, scrape: Scrape) {
  const tables = queues.coordinator.states().flatMap(({ state: { queueId, options } }) => {
    const topic = view.image.topicNamesById.get(queueId.topicId)
    return options.claimCount > 0 && topic !== undefined ? [{ group: queueId.group, topic, count: options.claimCount }] : []
  })
  return worstRows(tables, scrape, ({ count }) => count)
}

/** Selects at most `max` queues. Prefers those that an alert could fire for. */
function selectQueues(broker: QueueMonitoringDeps, queues: readonly PartitionSummary[], max: number): Promise<readonly PartitionSummary[]> {
  const { image } = broker.view
  const candidates = queues.flatMap((queue) => {
    const topic = image.topicNamesById.get(queue.topicId)
    return topic === undefined ? [] : [{ ...queue, topic }]
  })
  return selectSeries(broker, candidates, max, [
    (queue) => Number(hasWarning(queue, 'QUEUE_RETENTION_RISK')),
    (queue) => (hasWarning(queue, 'QUEUE_JOBS_EXPIRED') ? queue.totals.lastExpiredMs : 0),
    (queue) => Number(hasWarning(queue, 'QUEUE_LIMIT_REACHED')),
    (queue) => Number(hasWarning(queue, 'QUEUE_JOBS_BLOCKED')),
    ({ group }, backlog) => (groupConfigOf(image, group).paused ? 0 : backlog),
  ])
}

/** Empty while another coordinator does not respond. */
async function unstartedIfKnown(broker: QueueMonitoringDeps): Promise<PartitionSummary[]> {
  let unstarted: PartitionSummary[] = []
  const listed = ownUnstarted(broker).then(
    (found) => void (unstarted = found),
    () => {},
  )
  await waitAtMost(broker.runtime.timers, LIST_MS, listed)
  return unstarted
}
