/** Collects the backlog of each partition of a topic from the leaders. */
import { TidemarkError } from '../../../protocol/errors.ts'
import type { NodeServices } from '../../membership/services.ts'
import { backlogUnknown } from '../../records/backlog-check.ts'
import type { Caller, Router } from '../../records/router.ts'
import type { Backlogs } from '../backlogs.ts'
import type { GroupBacklog } from '../partition-backlog.ts'

const TIMEOUT_MS = 5000

export interface BacklogDescription {
  readonly partition: number
  readonly limit: number
  readonly records: number
  readonly groups: GroupBacklog[]
}

export interface RemoteBacklogs {
  /** Describes the partitions that the other node leads. */
  describeBacklog(topic: string): Promise<BacklogDescription[]>
}

export interface DescribeBacklogDeps extends Pick<NodeServices, 'catchUp' | 'checkServing' | 'view'> {
  readonly router: Router<RemoteBacklogs>
  readonly backlogs: Backlogs
}

/** Returns one entry per partition, or none if the topic has no limit. Rejects with a retriable error while a backlog is unknown. */
export async function describeBacklog(caller: Caller, broker: DescribeBacklogDeps, topic: string): Promise<BacklogDescription[]> {
  const { router, view, catchUp } = broker
  broker.checkServing()
  caller.access.check('describe', 'topic', topic)
  await catchUp.ensureTopics([topic])
  const metadata = view.image.topics.get(topic)
  if (metadata === undefined) throw new TidemarkError('UNKNOWN_TOPIC', `no topic named ${JSON.stringify(topic)}`)
  if (!Number.isFinite(metadata.config.backlogMaxRecords)) return []
  const local = (): Promise<BacklogDescription[]> => describeLed(caller, broker, metadata.topicId)
  if (caller.isForwarded === true) return local()
  const requests = router
    .leadersOf(topic)
    .map((nodeId) =>
      router.toNode(caller, nodeId, { kind: 'read', timeoutMs: TIMEOUT_MS, local, remote: (node) => node.describeBacklog(topic) }),
    )
  const found = new Map((await Promise.all(requests)).flat().map((one) => [one.partition, one]))
  return metadata.partitions.map((_, partition) => {
    const description = found.get(partition)
    if (description === undefined) throw backlogUnknown(`${topic}-${partition}`)
    return description
  })
}

async function describeLed({ access }: Caller, broker: DescribeBacklogDeps, topicId: string): Promise<BacklogDescription[]> {
  const topic = broker.backlogs.of(topicId)
  await topic?.measure()
  return (topic?.partitions ?? []).map(({ partition: { partition }, limit, records, groups }) => ({
    partition,
    limit,
    records,
    groups: groups.filter(({ group }) => access.allows('describe', 'group', group)),
  }))
}
