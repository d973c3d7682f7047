/** Share groups in lists. Apart from `share-groups.ts`, whose code only nodes with such groups load. */
import { QUEUE_STATE_TOPIC } from '../../../protocol/internal-topics.ts'
import type { Broker } from '../../broker.ts'
import type { RequestContext } from '../../access/request-context.ts'

export interface ShareGroupSummary {
  readonly group: string
  readonly memberCount: number
}

/** Groups that have members here, or whose queues this node keeps: all nodes together know all. */
export function listShareGroups({ access }: RequestContext, { lazyShares, lazyQueues }: Broker): ShareGroupSummary[] {
  const counts = new Map<string, number>()
  for (const { group } of lazyQueues.present?.coordinator.list(undefined, undefined).queues ?? []) counts.set(group, 0)
  for (const { group, members } of lazyShares.present?.all() ?? []) counts.set(group, members.size)
  return [...counts].flatMap(([group, memberCount]) => (access.allows('describe', 'group', group) ? [{ group, memberCount }] : []))
}

/** Whether `listShareGroups` may be incomplete, because this node has not loaded all queues that it coordinates. */
export function isLoadingQueues({ view, config, lazyQueues }: Broker): boolean {
  const led = view.image.topics.get(QUEUE_STATE_TOPIC)?.partitions.filter(({ leader }) => leader === config.nodeId) ?? []
  return (lazyQueues.present?.coordinator.shards().length ?? 0) < led.length
}
