/** Group settings, which are stored in the cluster metadata. A group can have settings before it exists. */
import type { MetadataImage } from '../../controller/metadata/image.ts'
import { allBrokers } from '../../controller/metadata/lookup.ts'
import { DEFAULT_GROUP_CONFIG, type GroupConfig, parseGroupConfig } from '../../protocol/settings/group-config.ts'
import type { NodeServices } from '../membership/services.ts'
import { type Router, THIS_NODE } from '../records/router.ts'

export type PauseDeps = Pick<NodeServices, 'view'> & { readonly router: Pick<Router, 'callNode'> }

/** How long a pause waits for a node. */
const PAUSE_WAIT_MS = 2000

export function groupConfigOf({ groupConfigs }: Pick<MetadataImage, 'groupConfigs'>, group: string): GroupConfig {
  const texts = groupConfigs.get(group)
  return texts === undefined ? DEFAULT_GROUP_CONFIG : parseGroupConfig(texts)
}

/** Pauses or resumes the delivery of records to a group. */
export async function setPaused({ controller }: Pick<NodeServices, 'controller'>, group: string, isPaused: boolean): Promise<void> {
  const change = isPaused ? { set: { paused: 'true' }, reset: [] } : { set: {}, reset: ['paused'] }
  const { resources } = await controller.send('alterConfigs', {
    resources: [{ resource: { scope: 'group', name: group }, ...change }],
    validateOnly: false,
  })
  if (resources[0]?.error !== undefined) throw resources[0].error
}

/** Resolves when every node that responds in time has applied a committed pause, so that it delivers no job that is added afterwards. */
export async function awaitPaused({ view, router }: PauseDeps): Promise<void> {
  const request = { topics: [], create: [], all: false, current: true, maxWaitMs: 0, afterVersion: 0 }
  const nodes = allBrokers(view.image).filter(({ fenced }) => !fenced)
  await Promise.allSettled(
    nodes.map(({ nodeId }) => router.callNode(THIS_NODE, nodeId, 'Cluster/DescribeTopics', request, { timeoutMs: PAUSE_WAIT_MS })),
  )
}
