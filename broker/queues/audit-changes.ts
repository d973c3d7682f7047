/** Audit records for changes to queues and dead letters. */
import type { TidemarkError } from '../../protocol/errors.ts'
import type { RedriveDeadLettersRequest } from '../../protocol/gen/tidemark/v1/dead_letters.ts'
import type { RerunJobRequest } from '../../protocol/gen/tidemark/v1/jobs.ts'
import type { ResetQueueRequest } from '../../protocol/gen/tidemark/v1/queues.ts'
import type { UpdateMoveTasksRequest, UpdateMoveTasksResponse } from '../../protocol/gen/tidemark/v1/redrive.ts'
import { sqsGroupOf } from '../../protocol/jobs/queue-rules.ts'
import { afterFailure, type Change, type ChangeDescriber } from '../access/audit/audited.ts'
import type { Sent } from '../records/method.ts'
import type { PurgeResult } from './operations/purge-queues.ts'
import { type Rerun } from './operations/rerun-job.ts'
import type { PartitionOutcome, QueueName, TopicPositions } from './operations/reset-queues.ts'
import { type CancelJobRequest, type OneJobRequest } from './status/job-queries.ts'
import type { JobStatus } from './status/job-status.ts'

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

export const COMPLETE_PURGE: ChangeDescriber<
  QueueName,
  { readonly partitions: readonly PurgeResult[]; readonly delayedCancelled: number }
> = {
  requested: ({ group, topic }) => ({ action: 'purge', type: 'group', name: group, details: `of ${topic}, including leased jobs` }),
  applied(requested, { partitions, delayedCancelled }) {
    const count = partitions.reduce((sum, { purged }) => sum + purged, 0)
    return { ...requested, details: `${count} jobs and ${delayedCancelled} delayed records ${requested.details}` }
  },
}

/**
 * Audits a redrive or drop of dead letters, with one audit record for each page that changed any. The filter is not recorded, because it
 * can contain a record key.
 */
export function deadLetterChange(action: 'redrive' | 'drop'): ChangeDescriber<RedriveDeadLettersRequest, { readonly count: number }> {
  return {
    requested: ({ group, topic, dryRun, allGroups }) => {
      const details = `of ${topic}${allGroups === true ? ', for all groups' : ''}`
      return dryRun ? undefined : { action: `${action}-dead-letters`, type: 'group', name: group, details }
    },
    applied: (requested, { count }) => (count === 0 ? undefined : { ...requested, details: `${count} letters ${requested.details}` }),
  }
}

export const MOVE_TASK_CHANGE: ChangeDescriber<UpdateMoveTasksRequest, Sent<UpdateMoveTasksResponse>> = {
  requested({ topic, start, cancelId }) {
    const group = { type: 'group', name: sqsGroupOf(topic) } as const
    if (start === undefined) return cancelId === '' ? undefined : { ...group, action: 'cancel-move-task', details: `of ${topic}` }
    return { ...group, action: 'start-move-task', details: `from ${topic} to ${start.destination || 'the source queues'}` }
  },
  applied: (requested, { tasks }) => (requested.action === 'start-move-task' || tasks[0]?.status === 'CANCELLING' ? requested : undefined),
}

/** The conditions of a filter are not recorded, because they can contain a record key. */
export const QUEUE_RESET: ChangeDescriber<ResetQueueRequest, unknown> = {
  requested({ group, topic, partitions, target, dryRun }) {
    if (dryRun || target === undefined) return undefined
    const change = { action: 'reset-queue', type: 'group', name: group } as const
    if (target.$case === 'filter')
      return { ...change, details: `of ${topic}: ${target.value.conditions.length === 0 ? 'no filter' : 'new filter'}, position unchanged` }
    if (target.$case === 'positions')
      return { ...change, details: `of ${topic} to ${target.value.partitions.map((one) => `${one.partition}@${one.offset}`).join(', ')}` }
    const where = partitions.length === 0 ? '' : `, partitions ${partitions.join(', ')}`
    const position =
      typeof target.value === 'boolean' ? target.$case : `${target.$case === 'offset' ? 'offset' : 'timestamp'} ${target.value}`
    return { ...change, details: `of ${topic}${where} to ${position}` }
  },
}

export const SHARE_OFFSET_RESET: ChangeDescriber<QueueName & TopicPositions, readonly PartitionOutcome[]> = {
  requested: ({ group, topic }) => ({ action: 'reset-queue', type: 'group', name: group, details: `of ${topic}` }),
  applied(requested, results) {
    const partitions = results.flatMap(({ partition, error }) => (error === undefined ? [partition] : []))
    return partitions.length === 0 ? undefined : { ...requested, details: `${requested.details}, partitions ${partitions.join(', ')}` }
  },
}

function jobChange(action: string): (request: OneJobRequest) => Change {
  return ({ group, topic, partition, offset, id }) => ({
    action,
    type: 'group',
    name: group,
    details: id ?? `${offset} of ${topic}-${partition}`,
  })
}

export const JOB_CANCELLATION: ChangeDescriber<CancelJobRequest, JobStatus> = {
  requested: jobChange('cancel-job'),
  applied: (requested, { state }) => (state === 'cancelled' ? requested : undefined),
}

export const JOB_RETRY: ChangeDescriber<RerunJobRequest, Rerun> = {
  requested: jobChange('retry-job'),
  applied: (requested, { applied }) => (applied ? requested : undefined),
}

export const JOB_RUN_NOW: ChangeDescriber<RerunJobRequest, Rerun> = { ...JOB_RETRY, requested: jobChange('run-job-now') }

export const QUEUE_DELETION: ChangeDescriber<QueueName, void> = {
  requested: ({ group, topic }) => ({ action: 'delete-queue', type: 'group', name: group, details: `of ${topic}` }),
}

/** Returns the change marked as uncertain if one of its parts failed but may still have been applied. Otherwise returns undefined. */
function uncertain(change: Change, parts: readonly { readonly error: TidemarkError | undefined }[]): Change | undefined {
  return parts.map(({ error }) => error && afterFailure(change, error)).find((marked) => marked !== undefined)
}
