/** The services of a node that mirrors use, and their connections to a source. */
import type { StoredMirror } from '../../controller/metadata/mirror-state.ts'
import type { RequestOf } from '../../controller/requests/requests.ts'
import type { TopicGroupsDeps } from '../groups/topic-groups.ts'
import type { PartitionServices } from '../partitions/services.ts'
import type { Retention } from '../retention/retention.ts'
import type { Router } from '../records/router.ts'
import type { RegistryDeps } from '../schemas/operations/registry.ts'
import { type OpenSource, type Source, type SourceCluster, sourceError } from './source.ts'

export type MirrorRequest = Pick<StoredMirror, 'name'>

export type MirrorServices = {
  readonly router: Router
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
