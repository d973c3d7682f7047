/** Kafka's DeleteGroups, whose request does not distinguish consumer groups from share groups. */
import { QUEUE_STATE_TOPIC } from '../../../protocol/naming/internal-topics.ts'
import type { RequestContext } from '../../access/request-context.ts'
import type { LazyCoordinator } from '../../coordinator/lazy-coordinator.ts'
import type { GroupsDeps } from '../../groups/operations/groups.ts'
import { deleteGroups, GROUPS_PER_REQUEST_MAX, type GroupResult } from '../../groups/operations/groups.ts'
import { checkCount } from '../../limits/request-checks.ts'
import type { Queues } from '../queues.ts'
import type { ShareGroups } from '../shares/share-groups.ts'
import type { ShareAdminDeps } from './share-admin.ts'

export type DeleteAnyGroupDeps = GroupsDeps &
  ShareAdminDeps & {
    readonly lazyQueues: LazyCoordinator<Queues>
    readonly lazyShares: LazyCoordinator<ShareGroups>
  }

/**
 * Deletes consumer groups and share groups, and returns one result per distinct name. A name that belongs to both a consumer group and a
 * share group is rejected as ambiguous: see `deleteShareGroups`.
 */
export async function deleteGroupsOfAnyType(
  context: RequestContext,
  broker: DeleteAnyGroupDeps,
  names: readonly string[],
): Promise<GroupResult[]> {
  broker.checkServing()
  checkCount('groups', names.length, GROUPS_PER_REQUEST_MAX)
  const groups = [...new Set(names)]
  const shareResults = await deleteAnyShareGroups(context, broker, groups)
  const handled = new Set(shareResults.map(({ group }) => group))
  const others = groups.filter((group) => !handled.has(group)).map((group) => ({ group, asOfVersion: undefined }))
  return [...shareResults, ...(await deleteGroups(context, broker, others))]
}

/** Deletes those of `groups` that are share groups. Loads the share group and queue modules only if the cluster uses them. */
async function deleteAnyShareGroups(
  context: RequestContext,
  broker: DeleteAnyGroupDeps,
  groups: readonly string[],
): Promise<GroupResult[]> {
  const { catchUp, view, lazyQueues, lazyShares } = broker
  await catchUp.lookForTopics([QUEUE_STATE_TOPIC])
  if (!view.image.topics.has(QUEUE_STATE_TOPIC) && lazyShares.present === undefined) return []
  const [{ deleteShareGroups }] = await Promise.all([import('./share-admin.ts'), lazyQueues.load(), lazyShares.load()])
  return deleteShareGroups(context, broker, groups)
}
