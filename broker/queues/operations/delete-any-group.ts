/** Kafka's DeleteGroups, which does not say whether it means a consumer group or a share group. */
import { QUEUE_STATE_TOPIC } from '../../../protocol/internal-topics.ts'
import type { Broker } from '../../broker.ts'
import { deleteGroups, GROUPS_PER_REQUEST_MAX, type GroupResult } from '../../groups/operations/groups.ts'
import type { RequestContext } from '../../access/request-context.ts'
import { checkCount } from '../../limits/request-checks.ts'

/** One result per distinct name. A name that both kinds of group have is refused: see `deleteShareGroups`. */
export async function deleteGroupsOfAnyType(context: RequestContext, broker: Broker, names: readonly string[]): Promise<GroupResult[]> {
  broker.checkServing()
  checkCount('groups', names.length, GROUPS_PER_REQUEST_MAX)
  const groups = [...new Set(names)]
  const shareResults = await deleteAnyShareGroups(context, broker, groups)
  const handled = new Set(shareResults.map(({ group }) => group))
  const others = groups.filter((group) => !handled.has(group)).map((group) => ({ group, asOfVersion: undefined }))
  return [...shareResults, ...(await deleteGroups(context, broker, others))]
}

/** Loads the code of share groups and queues only in a cluster that has some. */
async function deleteAnyShareGroups(context: RequestContext, broker: Broker, groups: readonly string[]): Promise<GroupResult[]> {
  const { catchUp, view, lazyQueues, lazyShares } = broker
  await catchUp.knowing([QUEUE_STATE_TOPIC])
  if (!view.image.topics.has(QUEUE_STATE_TOPIC) && lazyShares.present === undefined) return []
  const [{ deleteShareGroups }] = await Promise.all([import('./share-admin.ts'), lazyQueues.load(), lazyShares.load()])
  return deleteShareGroups(context, broker, groups)
}
