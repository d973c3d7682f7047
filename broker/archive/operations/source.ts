/** Authorizes an operation on the archive, and opens the archive of the cluster that its request names. */
import { TidemarkError } from '../../../protocol/errors.ts'
import type { ArchiveSource } from '../../../protocol/gen/tidemark/v1/archive.ts'
import { CLUSTER_NAME } from '../../access/access.ts'
import type { RequestContext } from '../../access/request-context.ts'
import type { NodeServices } from '../../membership/services.ts'
import { type ArchivedCluster, Catalog, listClusters } from '../catalog.ts'
import type { ArchiveServices } from '../services.ts'
import type { ObjectStore } from '../store/object-store.ts'

export type ArchiveOperationDeps = Pick<NodeServices, 'catchUp' | 'checkServing' | 'controller' | 'view'> & {
  readonly archive: ArchiveServices
}

/** Requires `alter` on the cluster, because the node's credentials reach deleted records and the data of other clusters. */
export async function beginOperation({ access }: RequestContext, broker: ArchiveOperationDeps): Promise<ArchiveServices> {
  broker.checkServing()
  access.check('alter', 'cluster', CLUSTER_NAME)
  await broker.catchUp.requireSync()
  return broker.archive
}

export interface Source {
  readonly store: ObjectStore
  readonly clusters: readonly ArchivedCluster[]
  /** Undefined if the request does not determine a cluster. */
  readonly clusterId: string | undefined
}

/** Without a cluster id, selects this cluster if `prefersOwn`, and otherwise the only other cluster in the store. */
export async function findSource(
  { node, stores }: ArchiveServices,
  { url = '', clusterId = '' }: Partial<ArchiveSource>,
  prefersOwn: boolean,
  signal: AbortSignal,
): Promise<Source> {
  const store = await stores.at(stores.relativeUrl(url))
  const clusters = await listClusters(store, signal)
  const ids = clusters.map((cluster) => cluster.clusterId)
  const ownId = node.view.image.clusterId
  if (clusterId !== '' && !ids.includes(clusterId))
    throw notInArchive(`${store.url} has no cluster ${JSON.stringify(clusterId.slice(0, 80))}; it has ${describe(clusters)}`)
  const others = ids.filter((id) => id !== ownId)
  const chosen = clusterId || (prefersOwn ? ownId : others.length === 1 ? others[0] : undefined)
  return { store, clusters, clusterId: chosen }
}

export function openCatalog({ node }: ArchiveServices, { store, clusters, clusterId }: Source, signal: AbortSignal): Promise<Catalog> {
  const { image } = node.view
  if (clusterId === image.clusterId) return Promise.resolve(new Catalog(store, clusterId, image, signal))
  if (clusterId !== undefined) return Catalog.open(store, clusterId, signal)
  const others = clusters.filter((cluster) => cluster.clusterId !== image.clusterId)
  if (others.length === 0)
    throw notInArchive(`${store.url} has no archive${clusters.length === 0 ? '; check the URL' : ' of another cluster'}`)
  throw new TidemarkError('INVALID_REQUEST', `${store.url} has several clusters; select one by its id (--cluster): ${describe(others)}`, {
    outcome: 'failed',
  })
}

export function notInArchive(message: string): TidemarkError {
  return new TidemarkError('NOT_IN_ARCHIVE', message, { outcome: 'failed' })
}

function describe(clusters: readonly ArchivedCluster[]): string {
  const texts = clusters.map(({ clusterId, archivedMs }) => `${clusterId} (last written ${new Date(archivedMs).toISOString()})`)
  return texts.join(', ') || 'none'
}
