/** Kafka's DeleteGroups, whose request does not distinguish consumer groups from share groups. */
import { QUEUE_STATE_TOPIC } from '../../../protocol/naming/internal-topics.ts'
import type { RequestContext } from '../../access/request-context.ts'
import type { GroupsDeps } from '../../groups/operations/groups.ts'
import { deleteGroups, GROUPS_PER_REQUEST_MAX, type GroupResult } from '../../groups/operations/groups.ts'
import { checkCount } from '../../limits/request-checks.ts'
import { deleteShareGroups, type ShareAdminDeps } from './share-admin.ts'

export type DeleteAnyGroupDeps = GroupsDeps & ShareAdminDeps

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
  await broker.catchUp.lookForTopics([QUEUE_STATE_TOPIC])
  const mayHaveShareGroups = broker.view.image.topics.has(QUEUE_STATE_TOPIC) || Iterator.from(broker.shares.all()).some(() => true)
  const shareResults = mayHaveShareGroups ? await deleteShareGroups(context, broker, groups) : []
  const handled = new Set(shareResults.map(({ group }) => group))
  const others = groups.filter((group) => !handled.has(group)).map((group) => ({ group, asOfVersion: undefined }))
  return [...shareResults, ...(await deleteGroups(context, broker, others))]
}
