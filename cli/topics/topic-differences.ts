/** Compares an existing topic with the options of `topic create --if-not-exists`. */
import { normalized } from '../../client/admin/declarative/topic-settings.ts'
import type { Admin, CreateTopicOptions } from '../../client/index.ts'
import { checkTopicConfig } from '../../protocol/settings/topic-config.ts'

/** Describes each requested value that the topic does not have. An inherited setting or another spelling of a value is no difference. */
export async function topicDifferences(admin: Admin, name: string, wanted: CreateTopicOptions): Promise<string[]> {
  const { partitions, replicas, configs = {} } = wanted
  const differences: string[] = []
  if (partitions !== undefined || replicas !== undefined) {
    const topic = await admin.describeTopic(name)
    const count = topic.partitions.length
    if ((partitions ?? count) !== count) differences.push(`partitions is ${count}, not ${partitions}`)
    if ((replicas ?? topic.replicas) !== topic.replicas) differences.push(`replicas is ${topic.replicas}, not ${replicas}`)
  }
  if (Object.keys(configs).length === 0) return differences
  checkTopicConfig(configs)
  const entries = await admin.describeConfigs(name)
  for (const [key, text] of Object.entries(configs)) {
    const value = entries.find((entry) => entry.key === key)?.value
    if (value === undefined || normalized(key, value) !== normalized(key, text))
      differences.push(`${key} is ${value || 'unset'}, not ${text}`)
  }
  return differences
}
