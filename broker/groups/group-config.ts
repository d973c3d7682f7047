/** Group settings, which are stored in the cluster metadata. A group can have settings before it exists. */
import type { MetadataImage } from '../../controller/metadata/image.ts'
import { DEFAULT_GROUP_CONFIG, type GroupConfig, parseGroupConfig } from '../../protocol/settings/group-config.ts'
import type { NodeServices } from '../membership/services.ts'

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
