/** What the background work for job options needs from the node, and the calls that its parts share. */
import { topicById } from '../../../controller/metadata/lookup.ts'
import { TidemarkError } from '../../../protocol/errors.ts'
import { type FreeIdsRequest, type FreeIdsResponse } from '../../../protocol/gen/tidemark/v1/job_retries.ts'
import { lookUpPositions } from '../../records/log-positions.ts'
import type { ListQueuesDeps } from '../list-queues.ts'
import type { SharedId } from '../limits/shared-state.ts'
import type { QueueId } from '../state/queue-state.ts'
import type { QueueSummary } from './queue-summary.ts'
import type { JobRequestsDeps } from '../status/job-requests.ts'
import type { ClaimResult } from '../deduplication/claim-table.ts'
import type { ClaimCall } from '../leader/leader-options.ts'
import { OPTIONS_PARTITION, type ResultHold } from '../state/option-state.ts'
import { callCoordinator, type CoordinatorCall, type CoordinatorClientDeps, queueIdOf } from './coordinator-client.ts'

export type ClaimRequest = SharedId & ClaimCall & { readonly partition: number }
export type HoldRequest = SharedId & { readonly hold: ResultHold | undefined }
export type ReleaseRequest = Omit<QueueId, 'partition'> & { readonly shard: number }

/** The operations of another node that coordinates `OPTIONS_PARTITION`. */
export interface RemoteJobOptions {
  claimIds(request: ClaimRequest): Promise<ClaimResult>
  freeIds(request: FreeIdsRequest): Promise<FreeIdsResponse>
  holdResults(request: HoldRequest): Promise<{ readonly holds: ResultHold[] }>
  releaseHolds(request: ReleaseRequest): Promise<{ readonly count: number }>
}

export type OptionDeps = CoordinatorClientDeps<RemoteJobOptions> & JobRequestsDeps & ListQueuesDeps

export function optionsQueueOf(queue: Omit<QueueId, 'partition'>): QueueId {
  return queueIdOf(queue, OPTIONS_PARTITION)
}

export function atOptionsCoordinator<Result>(
  broker: OptionDeps,
  id: SharedId,
  call: CoordinatorCall<Result, RemoteJobOptions>,
): Promise<Result> {
  return callCoordinator<Result, RemoteJobOptions>(broker, optionsQueueOf(id), call)
}

/**
 * The earliest timestamp of the first unfinished (`startOffset`) or unread (`nextOffset`) records of a queue's partitions, and at most the
 * current time. `listed` must include the queue's summaries.
 */
export async function oldestTimestamp(
  broker: OptionDeps,
  { group, topicId }: Omit<QueueId, 'partition'>,
  listed: readonly QueueSummary[],
  field: 'startOffset' | 'nextOffset',
): Promise<number> {
  const nowMs = broker.time.atLeast() ?? 0
  const { name: topic = '', partitions = [] } = topicById(broker.view.image, topicId) ?? {}
  const offsets = new Map(listed.filter((one) => one.group === group && one.topicId === topicId).map((one) => [one.partition, one[field]]))
  const positions = await lookUpPositions(
    broker,
    partitions.map((_, partition) => ({
      topic,
      partition,
      target: { kind: 'offset', offset: offsets.get(partition) ?? 0 },
      isUncommitted: true,
    })),
  )
  return positions.reduce((oldestMs, position) => {
    if (TidemarkError.is(position)) throw position
    if (position.archiveError !== undefined) throw position.archiveError
    return Math.min(oldestMs, position.found?.timestampMs ?? oldestMs)
  }, nowMs)
}
