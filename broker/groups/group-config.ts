/** What holds for the members of a group: its settings as the metadata has them. A group need not exist to have some. */
import type { MetadataImage } from '../../controller/metadata/image.ts'
import { DEFAULT_GROUP_CONFIG, type GroupConfig, parseGroupConfig } from '../../protocol/group-config.ts'
import type { Broker } from '../broker.ts'

export function groupConfigOf({ groupConfigs }: Pick<MetadataImage, 'groupConfigs'>, group: string): GroupConfig {
  const texts = groupConfigs.get(group)
  return texts === undefined ? DEFAULT_GROUP_CONFIG : parseGroupConfig(texts)
}

/** A paused group gets no records. */
export async function setPaused({ controller }: Pick<Broker, 'controller'>, group: string, isPaused: boolean): Promise<void> {
  const change = isPaused ? { set: { paused: 'true' }, reset: [] } : { set: {}, reset: ['paused'] }
  const { resources } = await controller.ask('alterConfigs', {
    resources: [{ resource: { scope: 'group', name: group }, ...change }],
    validateOnly: false,
  })
  if (resources[0]?.error !== undefined) throw resources[0].error
}
