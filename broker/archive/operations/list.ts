/** Lists the clusters in a store, and the topics that can be restored from one of them. */
import type { ListArchiveRequest, ListArchiveResponse } from '../../../protocol/gen/tidemark/v1/archive.ts'
import type { RequestContext } from '../../access/request-context.ts'
import { visibleTo } from '../../access/topic-visibility.ts'
import { listPoints } from '../points/series.ts'
import { type ArchiveOperationDeps, beginOperation, findSource, openCatalog } from './source.ts'

export async function listArchive(
  context: RequestContext,
  broker: ArchiveOperationDeps,
  request: ListArchiveRequest,
): Promise<ListArchiveResponse> {
  const services = await beginOperation(context, broker)
  const source = await findSource(services, request.source ?? {}, !request.source?.url, context.signal)
  const clusters = [...source.clusters]
  const [only] = clusters.length === 1 ? clusters : []
  const clusterId = source.clusterId ?? only?.clusterId
  if (clusterId === undefined) return { clusters, clusterId: '', topics: [], points: [] }
  const catalog = await openCatalog(services, { ...source, clusterId }, context.signal)
  const isVisible = visibleTo(context.access)
  const topics = (await catalog.topics())
    .filter(({ name }) => isVisible(name))
    .map(({ name, topicId, partitions, isDeleted }) => ({ name, topicId, partitions, deleted: isDeleted }))
  topics.sort((a, b) => Number(a.name > b.name) - Number(a.name < b.name))
  const points = await listPoints(source.store, clusterId, context.signal)
  return { clusters, clusterId, topics, points: points.map(({ timeMs, isRequested }) => ({ timeMs, requested: isRequested })) }
}
