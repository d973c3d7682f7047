/** Previews and confirms a change of a topic's settings. */
import { configLayers } from '../../../controller/metadata/topic-defaults.ts'
import type { AlterTopicRequest, AlterTopicResponse } from '../messages.ts'
import { affectsRetention, retentionWarnings } from '../../../protocol/settings/retention-warnings.ts'
import { parseTopicConfig } from '../../../protocol/settings/topic-config.ts'
import type { RequestContext } from '../../access/request-context.ts'
import { alterConfigs, type ConfigsDeps } from '../../topics/operations/configs.ts'
import { confirmedVersion, previewOf } from '../preview.ts'
import { currentTopic } from '../previewed-topic.ts'
import { type SettingsEffectsDeps, settingsEffects } from '../settings-effects.ts'

export type AlterTopicDeps = ConfigsDeps & SettingsEffectsDeps

export async function alterTopic(
  context: RequestContext,
  broker: AlterTopicDeps,
  { topic: name, set, reset, confirm }: AlterTopicRequest,
): Promise<AlterTopicResponse> {
  broker.checkServing()
  context.access.check('alter-configs', 'topic', name)
  const send = async (validateOnly: boolean, asOfVersion: number): Promise<void> => {
    const resources = [{ resource: { scope: 'topic', name } as const, set, reset }]
    const [result] = (await alterConfigs(context, broker, { resources, validateOnly, asOfVersion })).resources
    if (result?.error !== undefined) throw result.error
  }
  await send(true, 0)
  const { topic, metadataVersion } = await currentTopic(broker, name)
  const own = { ...Object.fromEntries(Object.entries(topic.configs).filter(([key]) => !reset.includes(key))), ...set }
  const { cluster } = configLayers(broker.view.image.clusterConfigs, { ...topic, configs: own })
  const effects = await settingsEffects(context, broker, topic, parseTopicConfig(own, cluster))
  if (confirm !== undefined) {
    await send(false, confirmedVersion(confirm, topic, effects).metadataVersion)
    return { preview: undefined }
  }
  const hasArchive = broker.config.archive.url !== ''
  const warnings = [...Object.keys(set), ...reset].some(affectsRetention) ? retentionWarnings(own, cluster, hasArchive) : []
  const remarks = warnings.map((warning) => ({ text: `${warning}.` }))
  return { preview: previewOf([...effects, ...remarks], { topicId: topic.topicId, metadataVersion }) }
}
