/** Discards the jobs of a queue. Any node handles the request, and calls the partition leaders and the coordinators. */
import { TidemarkError } from '../../../protocol/errors.ts'
import type { RequestContext } from '../../access/request-context.ts'
import { type LogPositionsDeps, lookUpPositions } from '../../records/log-positions.ts'
import { callCoordinator, TIMEOUT_MS } from '../coordinator/coordinator-client.ts'
import { refreshLeader, type SharedCallDeps } from '../coordinator/shared-calls.ts'
import type { QueueName } from './reset-queues.ts'

export type PurgeQueuesDeps = SharedCallDeps & LogPositionsDeps

export interface PurgeRequest extends QueueName {
  /** An empty list selects all partitions. */
  readonly partitions: readonly number[]
  readonly includesLeased?: boolean
  /** Keeps the jobs from these offsets on, by partition. */
  readonly endOffsets?: readonly number[] | undefined
}

export interface PurgeResult {
  readonly partition: number
  readonly error: TidemarkError | undefined
  readonly purged: number
}

export async function purgeQueues(
  { access }: RequestContext,
  broker: PurgeQueuesDeps,
  { group, topic, partitions, includesLeased, endOffsets }: PurgeRequest,
): Promise<PurgeResult[]> {
  broker.checkServing()
  access.check('delete', 'group', group)
  access.check('read', 'topic', topic)
  await broker.catchUp.ensureTopics([topic])
  const metadata = broker.view.image.topics.get(topic)
  if (metadata === undefined) throw new TidemarkError('UNKNOWN_TOPIC', `no topic named ${JSON.stringify(topic)}`)
  const wanted = partitions.length === 0 ? [...metadata.partitions.keys()] : [...new Set(partitions)]
  const positions = await lookUpPositions(
    broker,
    wanted.map((partition) => ({ topic, partition, target: { kind: 'latest' } })),
  )
  return Promise.all(
    wanted.map(async (partition, at): Promise<PurgeResult> => {
      const position = positions[at] as (typeof positions)[number]
      try {
        if (TidemarkError.is(position)) throw position
        const queueId = { group, topicId: metadata.topicId, partition }
        const upTo = endOffsets === undefined ? position.stableOffset : Math.min(position.stableOffset, endOffsets[partition] ?? 0)
        const { logStartOffset, gaps } = position
        const request = { ...queueId, topic, logStartOffset, upTo, gaps, includesLeased, keepsNewer: endOffsets !== undefined }
        const options = { caller: { access }, permissions: [['delete', 'group', group]], retryMs: TIMEOUT_MS } as const
        const { purged } = await callCoordinator(broker, queueId, 'QueueCoordinator/Purge', request, options)
        await refreshLeader(broker, { ...queueId, topic }, partition, { keepsPosition: false })
        return { partition, error: undefined, purged }
      } catch (error) {
        return { partition, error: TidemarkError.from(error), purged: 0 }
      }
    }),
  )
}
