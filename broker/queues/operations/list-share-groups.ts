/** Lists share groups. */
import { QUEUE_STATE_TOPIC } from '../../../protocol/naming/internal-topics.ts'
import type { RequestContext } from '../../access/request-context.ts'
import type { NodeServices } from '../../membership/services.ts'
import type { Queues } from '../queues.ts'
import type { ShareGroups } from '../shares/share-groups.ts'

export type ListShareGroupsDeps = Pick<NodeServices, 'config' | 'view'> & {
  readonly queues: Queues
  readonly shares: ShareGroups
}

export interface ShareGroupSummary {
  readonly group: string
  readonly memberCount: number
}

/**
 * Lists the share groups for which this node coordinates the members or at least one queue. A client gets the full list by combining the
 * results of all nodes.
 */
export function listShareGroups({ access }: RequestContext, { shares, queues }: ListShareGroupsDeps): ShareGroupSummary[] {
  const counts = new Map<string, number>()
  for (const { group } of queues.coordinator.list().queues) counts.set(group, 0)
  for (const { group, members } of shares.all()) counts.set(group, members.size)
  return [...counts].flatMap(([group, memberCount]) => (access.allows('describe', 'group', group) ? [{ group, memberCount }] : []))
}

/** Whether `listShareGroups` may be incomplete, because this node has not loaded all queues that it coordinates. */
export function isLoadingQueues({ view, config, queues }: ListShareGroupsDeps): boolean {
  const led = view.image.topics.get(QUEUE_STATE_TOPIC)?.partitions.filter(({ leader }) => leader === config.nodeId) ?? []
  return queues.coordinator.shards().length < led.length
}
