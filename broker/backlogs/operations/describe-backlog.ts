/** Collects the backlog of each partition of a topic from the leaders. */
import { TidemarkError } from '../../../protocol/errors.ts'
import type { PartitionBacklog } from '../../../protocol/gen/tidemark/v1/backlogs.ts'
import type { NodeServices } from '../../membership/services.ts'
import { backlogUnknown } from '../../records/backlog-check.ts'
import type { Sent } from '../../records/method.ts'
import type { Caller, Router } from '../../records/router.ts'
import type { Backlogs } from '../backlogs.ts'

const TIMEOUT_MS = 5000

export interface DescribeBacklogDeps extends Pick<NodeServices, 'catchUp' | 'checkServing' | 'view'> {
  readonly router: Router
  readonly backlogs: Backlogs
}

/** Returns one entry per partition, or none if the topic has no limit. Rejects with a retriable error while a backlog is unknown. */
export async function describeBacklog(caller: Caller, broker: DescribeBacklogDeps, topic: string): Promise<Sent<PartitionBacklog>[]> {
  const { router, view, catchUp } = broker
  broker.checkServing()
  caller.access.check('describe', 'topic', topic)
  await catchUp.ensureTopics([topic])
  const metadata = view.image.topics.get(topic)
  if (metadata === undefined) throw new TidemarkError('UNKNOWN_TOPIC', `no topic named ${JSON.stringify(topic)}`)
  if (!Number.isFinite(metadata.config.backlogMaxRecords)) return []
  if (caller.isForwarded === true) return describeLed(caller, broker, metadata.topicId)
  const responses = await Promise.all(
    router
      .leadersOf(topic)
      .map((nodeId) => router.callNode(caller, nodeId, 'Backlogs/DescribeBacklog', { topic }, { timeoutMs: TIMEOUT_MS })),
  )
  const found = new Map(responses.flatMap(({ partitions }) => partitions).map((one) => [one.partition, one]))
  return metadata.partitions.map((_, partition) => {
    const description = found.get(partition)
    if (description === undefined) throw backlogUnknown(`${topic}-${partition}`)
    return description
  })
}

async function describeLed({ access }: Caller, broker: DescribeBacklogDeps, topicId: string): Promise<Sent<PartitionBacklog>[]> {
  const topic = broker.backlogs.of(topicId)
  await topic?.measure()
  return (topic?.partitions ?? []).map(({ partition: { partition }, limit, records, groups }) => ({
    partition,
    limit,
    records,
    groups: groups.filter(({ group }) => access.allows('describe', 'group', group)),
  }))
}
