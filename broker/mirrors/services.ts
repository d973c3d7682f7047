/** The services of a node that mirrors use, and the calls between nodes. The `mirror*.proto` files document the fields of the types. */
import type { StoredMirror } from '../../controller/metadata/mirror-state.ts'
import type { RequestOf } from '../../controller/requests/requests.ts'
import type {
  MirrorNodeRequest,
  MirrorReport,
  SyncMirrorGroupsRequest,
  SyncMirrorGroupsResponse,
} from '../../protocol/gen/tidemark/v1/mirror_nodes.ts'
import type { PromoteMirrorResponse, VerifyMirrorRequest, VerifyMirrorResponse } from '../../protocol/gen/tidemark/v1/mirrors.ts'
import type { RemoteGroups } from '../groups/operations/groups.ts'
import type { TopicGroupsDeps } from '../groups/topic-groups.ts'
import type { PartitionServices } from '../partitions/services.ts'
import type { Retention } from '../retention/retention.ts'
import type { Router } from '../records/router.ts'
import type { RegistryDeps, RemoteRegistry } from '../schemas/operations/registry.ts'
import { type OpenSource, type Source, type SourceCluster, sourceError } from './source.ts'

export type {
  MirrorNodeRequest,
  MirrorReport,
  MirrorWarning,
  SyncMirrorGroupsRequest,
  SyncMirrorGroupsResponse,
} from '../../protocol/gen/tidemark/v1/mirror_nodes.ts'
export type { MirrorSettings, PromotedPartition } from '../../protocol/gen/tidemark/v1/mirror_types.ts'
export type {
  CreateMirrorRequest,
  CreateMirrorResponse,
  MirrorDescription,
  MirrorPartition,
  PromoteMirrorRequest,
  PromoteMirrorResponse,
  ResumeMirrorRequest,
  UpdateMirrorRequest,
  VerifyMirrorRequest,
  VerifyMirrorResponse,
} from '../../protocol/gen/tidemark/v1/mirrors.ts'

export type MirrorRequest = Pick<StoredMirror, 'name'>

/** The mirror operations of another node. */
export interface RemoteMirrors {
  reportMirror(request: MirrorNodeRequest): Promise<MirrorReport>
  readMirrorEnds(request: MirrorNodeRequest): Promise<PromoteMirrorResponse>
  syncMirrorGroups(request: SyncMirrorGroupsRequest): Promise<SyncMirrorGroupsResponse>
  compareMirrorPage(request: VerifyMirrorRequest): Promise<VerifyMirrorResponse>
}

export type MirrorServices = {
  readonly router: Router<RemoteMirrors & RemoteGroups & RemoteRegistry>
  readonly openSource: OpenSource
  readonly retention: Pick<Retention, 'neededOffset'>
} & PartitionServices &
  TopicGroupsDeps &
  RegistryDeps

/** A mirror with a client of its source, and recent metadata of that source. */
export interface Link {
  readonly broker: MirrorServices
  readonly mirror: StoredMirror
  readonly source: Source
  readonly cluster: SourceCluster
  /** Aborts when the client is closed. */
  readonly signal: AbortSignal
}

export function openSourceOf({ openSource, runtime }: MirrorServices, { settings, sourceClusterId }: StoredMirror): Promise<Source> {
  if (settings?.source === undefined) return Promise.reject(sourceError('the mirror has no source; update it with --from'))
  return openSource({ runtime, source: settings.source, clusterId: sourceClusterId || undefined })
}

/** Runs `work` with its own connections to the source. */
export async function withLink<Result>(
  broker: MirrorServices,
  mirror: StoredMirror,
  work: (link: Link) => Promise<Result>,
): Promise<Result> {
  const [source, abort] = [await openSourceOf(broker, mirror), new AbortController()]
  const close = (): void => {
    abort.abort()
    source.close()
  }
  const unregister = broker.onStop(close)
  try {
    return await work({ broker, mirror, source, cluster: await source.describe(), signal: abort.signal })
  } catch (error) {
    // A shutdown is not a failure of the source, and the client can retry at another node.
    broker.checkServing()
    throw error
  } finally {
    unregister()
    close()
  }
}

/** Resolves when this node's metadata has the change. */
export async function alterMirror(
  { controller }: MirrorServices,
  { name, mirrorId }: StoredMirror,
  change: RequestOf<'alterMirror'>['change'],
): Promise<void> {
  await controller.send('alterMirror', { name, mirrorId, change })
}
