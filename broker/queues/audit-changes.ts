/** Audit records for the administrative operations that do not go through the controller with their caller (see `audited.ts`). */
import type { TidemarkError } from '../../protocol/errors.ts'
import type { Page, PageRequest } from './dead-letters/page.ts'
import type { PurgeResult } from './operations/describe-queues.ts'
import type { ResetOffsetsRequest } from '../groups/operations/reset-offsets.ts'
import type { QueueName, ResetQueueRequest } from './operations/reset-queues.ts'
import type { PartitionOutcome, TopicPositions } from './operations/share-admin.ts'
import type { ScheduleChange } from '../schedules/recurring.ts'
import { afterFailure, type Change, type ChangeDescriber } from '../access/audit/audited.ts'

interface TopicResult {
  readonly topic: string
  readonly error: TidemarkError | undefined
}

/** The key, value and headers of the scheduled record are never recorded. */
export const SCHEDULE_CHANGE: ChangeDescriber<ScheduleChange, unknown> = {
  requested(change) {
    const { kind: action, name } = change
    if (change.kind !== 'create') return { action, type: 'schedule', name }
    const { topic, cron, zone } = change.definition
    return { action, type: 'schedule', name, details: `${cron} (${zone || 'UTC'}) to ${topic}` }
  },
}

export const QUEUE_PURGE: ChangeDescriber<{ readonly group: string; readonly topic: string }, readonly PurgeResult[]> = {
  requested: ({ group, topic }) => ({ action: 'purge', type: 'group', name: group, details: `of ${topic}` }),
  applied(requested, results) {
    const purged = results.filter(({ error }) => error === undefined)
    const count = purged.reduce((sum, result) => sum + result.purged, 0)
    const partitions = purged.map(({ partition }) => partition).join(', ')
    const change =
      purged.length === 0 ? undefined : { ...requested, details: `${count} jobs ${requested.details}, partitions ${partitions}` }
    return uncertain(change ?? requested, results) ?? change
  },
}

/** One record for each page that resolves letters. The filter is not recorded, because it can hold a key. */
export const DEAD_LETTER_CHANGE: ChangeDescriber<PageRequest, Page> = {
  requested: ({ action, group, topic, isDryRun }) =>
    isDryRun ? undefined : { action: `${action}-dead-letters`, type: 'group', name: group, details: `of ${topic}` },
  applied: (requested, { count }) => (count === 0 ? undefined : { ...requested, details: `${count} letters ${requested.details}` }),
}

export const QUEUE_RESET: ChangeDescriber<ResetQueueRequest, unknown> = {
  requested({ group, topic, partitions, target, isDryRun }) {
    const where = partitions.length === 0 ? '' : `, partitions ${partitions.join(', ')}`
    const details = `of ${topic}${where} to ${Object.values(target).join(' ')}`
    return isDryRun ? undefined : { action: 'reset-queue', type: 'group', name: group, details }
  },
}

export const SHARE_OFFSET_RESET: ChangeDescriber<QueueName & TopicPositions, readonly PartitionOutcome[]> = {
  requested: ({ group, topic }) => ({ action: 'reset-queue', type: 'group', name: group, details: `of ${topic}` }),
  applied(requested, results) {
    const partitions = results.flatMap(({ partition, error }) => (error === undefined ? [partition] : []))
    return partitions.length === 0 ? undefined : { ...requested, details: `${requested.details}, partitions ${partitions.join(', ')}` }
  },
}

export const QUEUE_DELETION: ChangeDescriber<QueueName, void> = {
  requested: ({ group, topic }) => ({ action: 'delete-queue', type: 'group', name: group, details: `of ${topic}` }),
}

export const OFFSET_RESET: ChangeDescriber<ResetOffsetsRequest, readonly TopicResult[]> = {
  requested: ({ group, isDryRun }) => (isDryRun ? undefined : { action: 'reset-offsets', type: 'group', name: group }),
  applied: withChangedTopics,
}

export const OFFSET_DELETION: ChangeDescriber<{ readonly group: string }, readonly TopicResult[]> = {
  requested: ({ group }) => ({ action: 'delete-offsets', type: 'group', name: group }),
  applied: withChangedTopics,
}

export const GROUP_DELETION: ChangeDescriber<{ readonly group: string }, void> = {
  requested: ({ group }) => ({ action: 'delete', type: 'group', name: group }),
}

/** For the operations whose request is the name of a push subscription. */
export function subscriptionAction(action: 'pause' | 'resume' | 'test'): ChangeDescriber<string, unknown> {
  return { requested: (name) => ({ action, type: 'push', name }) }
}

function withChangedTopics(requested: Change, results: readonly TopicResult[]): Change | undefined {
  const topics = new Set(results.flatMap(({ topic, error }) => (error === undefined ? [topic] : [])))
  return topics.size === 0 ? undefined : { ...requested, details: `of ${[...topics].join(', ')}` }
}

/** The change, marked as uncertain, if one of its parts failed but may have been applied. */
function uncertain(change: Change, parts: readonly { readonly error: TidemarkError | undefined }[]): Change | undefined {
  return parts.map(({ error }) => error && afterFailure(change, error)).find((marked) => marked !== undefined)
}
