/** The health warning for stored settings whose duration has the unit `M`, which may have been meant as minutes or as months. */
import { ambiguityEffect, settingAmbiguity } from '../../protocol/settings/setting-spellings.ts'
import { type Access, CLUSTER_NAME } from '../access/access.ts'
import type { PartitionServices } from '../partitions/services.ts'
import { type HealthReason, listedWarnings } from '../telemetry/warnings.ts'

type SettingWarningsDeps = Pick<PartitionServices, 'view'>

/** The warnings name only resources that the caller may describe. */
export function healthWarnings(access: Access, broker: SettingWarningsDeps): HealthReason[] {
  const found = [...ambiguities(access, broker)]
  const messageOf = ([resource, ambiguity]: readonly [string, string]): string => `${resource}: ${ambiguity}`
  return listedWarnings('AMBIGUOUS_DURATION', found, messageOf, 'settings have this warning')
}

function* ambiguities(access: Access, { view: { image } }: SettingWarningsDeps): Generator<readonly [string, string]> {
  const within = (texts: Readonly<Record<string, string>>): string[] =>
    Object.entries(texts).flatMap(([key, text]) => {
      const ambiguity = settingAmbiguity(key, text)
      return ambiguity === undefined ? [] : `${ambiguity}. ${ambiguityEffect(key, text)}`
    })
  if (access.allows('describe-configs', 'cluster', CLUSTER_NAME))
    for (const ambiguity of within(image.clusterConfigs)) yield ['the cluster-wide defaults', ambiguity]
  for (const { name, configs } of image.topics.values())
    for (const ambiguity of within(configs)) if (access.allows('describe', 'topic', name)) yield [`topic ${name}`, ambiguity]
  for (const [name, configs] of image.groupConfigs)
    for (const ambiguity of within(configs)) if (access.allows('describe', 'group', name)) yield [`group ${name}`, ambiguity]
}
