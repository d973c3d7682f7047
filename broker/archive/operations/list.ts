/** Lists the clusters in a store, and the topics that can be restored from one of them. */
import type { RequestContext } from '../../access/request-context.ts'
import { visibleTo } from '../../access/topic-visibility.ts'
import type { ArchivedCluster } from '../catalog.ts'
import { listPoints } from '../points/series.ts'
import { type ArchiveOperationDeps, type ArchiveSource, beginOperation, findSource, openCatalog } from './source.ts'

export interface ArchiveListing {
  readonly clusters: ArchivedCluster[]
  /** The cluster whose topics are listed. Empty if the request does not determine one. */
  readonly clusterId: string
  readonly topics: { readonly name: string; readonly topicId: string; readonly partitions: number; readonly deleted: boolean }[]
  readonly points: { readonly timeMs: number; readonly requested: boolean }[]
}

export async function listArchive(
  context: RequestContext,
  broker: ArchiveOperationDeps,
  request: { readonly source: ArchiveSource | undefined },
): Promise<ArchiveListing> {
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
