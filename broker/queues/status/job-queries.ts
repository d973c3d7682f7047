/** The requests about individual jobs, and the lookup of the queue that they name. */
import { topicById } from '../../../controller/metadata/lookup.ts'
import type { CancelJobRequest, DescribeJobsRequest as DescribeJobsMessage } from '../../../protocol/gen/tidemark/v1/jobs.ts'
import { isInternalTopic } from '../../../protocol/naming/internal-topics.ts'
import { validateGroupId } from '../../../protocol/naming/names.ts'
import { invalidRequest } from '../../limits/request-checks.ts'
import type { NodeServices } from '../../membership/services.ts'
import type { Sent } from '../../records/method.ts'
import type { QueueId } from '../state/queue-state.ts'
import type { JobQuery } from './job-requests.ts'

export interface QueuePartition {
  readonly group: string
  readonly topic: string
  readonly partition: number
}

export type DescribeJobsRequest = Sent<DescribeJobsMessage>

/** If `id` is set, it replaces `offset`. */
export type OneJobRequest = Omit<CancelJobRequest, 'freeDedupe'>

export type { CancelJobRequest }

export type QueuePlace = Pick<JobQuery, 'source' | 'queueId'>

export async function placeOf(
  { catchUp, view }: Pick<NodeServices, 'catchUp' | 'view'>,
  { group, topic, partition }: QueuePartition,
): Promise<QueuePlace> {
  validateGroupId(group)
  if (isInternalTopic(topic)) throw invalidRequest(`topic ${topic} is internal and has no queues`)
  if (view.image.topics.get(topic)?.partitions[partition] === undefined) await catchUp.ensurePartitions(topic, [{ partition }])
  const source = view.image.topics.get(topic)
  if (source === undefined) throw invalidRequest(`no topic named ${JSON.stringify(topic)}`, 'UNKNOWN_TOPIC')
  if (source.partitions[partition] === undefined) throw invalidRequest(`topic ${topic} has no partition ${partition}`, 'UNKNOWN_PARTITION')
  return { source, queueId: { group, topicId: source.topicId, partition } }
}

/** Undefined if the topic was deleted. */
export async function placeById(
  { catchUp, view }: Pick<NodeServices, 'catchUp' | 'view'>,
  { group, topicId, partition }: QueueId,
): Promise<QueuePlace | undefined> {
  if (topicById(view.image, topicId)?.partitions[partition] === undefined) await catchUp.requireSync()
  const source = topicById(view.image, topicId)
  return source?.partitions[partition] && { source, queueId: { group, topicId, partition } }
}

export function selectionOf({ id, offset }: OneJobRequest): Pick<DescribeJobsRequest, 'offsets' | 'byId'> {
  return id === undefined ? { offsets: [offset], byId: undefined } : { offsets: [], byId: { ids: [id] } }
}

/** Throws if the topic was deleted. The offsets would identify other jobs in a new topic with the same name. */
export function checkNotDeleted({ view }: Pick<NodeServices, 'view'>, { source: { name, topicId } }: QueuePlace): void {
  if (view.image.topics.get(name)?.topicId !== topicId)
    throw invalidRequest(`topic ${name} was deleted, and its jobs with it`, 'UNKNOWN_TOPIC')
}
