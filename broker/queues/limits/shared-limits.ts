/** Validates and resolves the queues that a worker lists for `sharedLimits`. The shared state of the first one is their *pool*. Pure. */
import type { MetadataImage } from '../../../controller/metadata/image.ts'
import { TidemarkError } from '../../../protocol/errors.ts'
import type { RankedQueue } from '../../../protocol/gen/tidemark/v1/queue_records.ts'
import { isInternalTopic } from '../../../protocol/naming/internal-topics.ts'
import { validateGroupId } from '../../../protocol/naming/names.ts'
import { WEIGHT_MAX, type WorkerPolicy } from '../../../protocol/jobs/queue-policy.ts'
import { checkNotRouteGroup } from '../../groups/route-groups.ts'
import { checkRange, invalidRequest } from '../../limits/request-checks.ts'
import type { SharedId } from './shared-state.ts'

const SHARING_QUEUES_MAX = 100

interface SharingRequest {
  readonly group: string
  readonly topic: string
  readonly maxJobs: number
  readonly policy?: WorkerPolicy | undefined
}

/** Returns the first queue, with the rank and weight of the request's own queue. Undefined if the worker shares no limits. */
export function poolOf(image: MetadataImage, request: SharingRequest): RankedQueue | undefined {
  const queues = request.policy?.sharedBy
  if (queues?.[0] === undefined) return undefined
  checkRange('the number of queues that share limits', queues.length, 1, SHARING_QUEUES_MAX)
  const own = queues.find(({ group, topic }) => group === request.group && topic === request.topic)
  if (own === undefined) throw invalidRequest('shared_by must include the queue of the request')
  for (const { group, topic, weight } of queues) {
    validateGroupId(group)
    checkNotRouteGroup(image, group)
    checkRange('weight', weight, 0, WEIGHT_MAX)
    if (isInternalTopic(topic)) throw invalidRequest(`topic ${topic} is internal and cannot share limits`)
    // The error is retriable, because the worker may still be creating the topic, or this node's metadata may lag.
    if (request.maxJobs > 0 && !image.topics.has(topic))
      throw new TidemarkError('UNKNOWN_TOPIC_ID', `cannot share limits with the unknown topic ${topic}`, { outcome: 'failed' })
  }
  const topicId = image.topics.get(queues[0].topic)?.topicId
  return topicId === undefined ? undefined : { group: queues[0].group, topicId, rank: queues.indexOf(own), weight: own.weight }
}

/** The queues that a rate-limited job of this request pauses. */
export function pausedQueues({ topics }: MetadataImage, request: SharingRequest): SharedId[] {
  return (request.policy?.sharedBy ?? [request]).flatMap(({ group, topic }) => {
    const topicId = topics.get(topic)?.topicId
    return topicId === undefined ? [] : { group, topic, topicId }
  })
}
