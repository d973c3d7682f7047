/** Validates and changes the settings of topics, groups and the cluster. Pure. */
import { TidemarkError } from '../../protocol/errors.ts'
import type { MetadataRecord } from '../../protocol/gen/tidemark/v1/metadata.ts'
import { parseGroupConfig } from '../../protocol/group-config.ts'
import { keptSetting } from '../../protocol/kept-settings.ts'
import { validateGroupId } from '../../protocol/names.ts'
import { checkTopicConfig, topicSetting } from '../../protocol/topic-config.ts'
import type { AlterConfig, AlterConfigResult, AlterConfigsRequest, AlterConfigsResponse } from '../requests.ts'
import { applyBatch } from './apply.ts'
import { checkSettingsSupported, configRecord, implicitMinIsrRecord, isConsumerSetting, withRequiredLevel } from './config-records.ts'
import { type Decision, decideEntry, repeatChecker } from './decision.ts'
import { checkAllNodesSupport } from './feature-levels.ts'
import type { MetadataImage, TopicMetadata } from './image.ts'
import { existingTopic, targetReplicas } from './lookup.ts'
import { alterNodeConfig } from './node-configs.ts'
import { changePartition, nodeStates } from './partition-change.ts'
import { MIN_ISR_KEY, needsImplicitMinIsr, USUAL_MIN_ISR } from './topic-defaults.ts'

type Texts = Readonly<Record<string, string>>

/** Maximum characters of a value. It bounds the size of the metadata. */
export const CONFIG_TEXT_MAX_LENGTH = 256

/** Maximum characters of a list of throttled replicas: the longest string that Kafka's protocol can carry. */
export const REPLICA_LIST_MAX_LENGTH = 32_767

export function alterConfigs(image: MetadataImage, request: AlterConfigsRequest): Decision<AlterConfigsResponse> {
  const records: MetadataRecord[] = []
  const checkerOf = (scope: string, noun: string): ((name: string) => void) =>
    repeatChecker(
      noun,
      request.resources.flatMap(({ resource }) => (resource?.scope === scope ? [resource.name] : [])),
    )
  const refuseRepeated = { topic: checkerOf('topic', 'topic'), group: checkerOf('group', 'group'), cluster: checkerOf('cluster', 'node') }
  const alter = (wanted: AlterConfig): MetadataRecord[] => {
    if (wanted.resource === undefined) throw new TidemarkError('INVALID_REQUEST', 'the change does not say whose settings to change')
    const { scope, name } = wanted.resource
    if (scope === undefined || scope === 'node')
      throw new TidemarkError(
        'INVALID_REQUEST',
        'only settings of topics, groups and the cluster can be changed at run time; those of a node are in its configuration file, environment or flags',
      )
    refuseRepeated[scope](name)
    const both = wanted.reset.find((key) => Object.hasOwn(wanted.set, key))
    if (both !== undefined) throw new TidemarkError('INVALID_REQUEST', `${both} is both set and reset`)
    if (scope === 'topic') return alterTopicConfig(image, existingTopic(image, name, request.asOfVersion), wanted)
    checkLengths(wanted.set)
    return scope === 'group' ? alterGroupConfig(image, wanted) : alterNodeConfig(image, name, wanted, request.asOfVersion)
  }
  const resources = request.resources.map((wanted) =>
    decideEntry<AlterConfigResult>(
      () => {
        records.push(...alter(wanted))
        return { resource: wanted.resource, error: undefined }
      },
      (error) => ({ resource: wanted.resource, error }),
    ),
  )
  return { records: request.validateOnly ? [] : withRequiredLevel(image, withMinIsrEffects(image, records)), response: { resources } }
}

/** Validates new values of topic settings. Throws `INVALID_CONFIG`, or `UPGRADE_REQUIRED` if a node would not enforce one. */
export function checkNewSettings(image: MetadataImage, texts: Texts): void {
  checkLengths(texts)
  checkTopicConfig(texts)
  checkSettingsSupported(image, texts)
}

/** Older nodes refuse all writes to a partition with fewer replicas than `min.insync.replicas`. Throws `UPGRADE_REQUIRED` if there is one. */
export function checkMinIsrSupported(image: MetadataImage, texts: Texts, replicas: number): void {
  if (Number(texts[MIN_ISR_KEY]) > replicas) checkAllNodesSupport(image, 'capped-min-isr')
}

function checkLengths(texts: Texts): void {
  for (const [key, text] of Object.entries(texts)) {
    const max = keptSetting(key)?.kind === 'list' ? REPLICA_LIST_MAX_LENGTH : CONFIG_TEXT_MAX_LENGTH
    if (text.length > max)
      throw new TidemarkError(
        'INVALID_CONFIG',
        `${JSON.stringify(key.slice(0, 80))} has a value of ${text.length} characters, at most ${max} are allowed`,
      )
  }
}

/** Sets how many replicas must be in sync. Internal topics are allowed. */
export function setMinIsr(image: MetadataImage, topic: TopicMetadata, minIsr: number): MetadataRecord[] {
  const after = { ...topic, config: { ...topic.config, minInsyncReplicas: minIsr } }
  return [configRecord(topic.topicId, MIN_ISR_KEY, String(minIsr)), ...followMinIsr(image, topic, after)]
}

function alterTopicConfig(image: MetadataImage, topic: TopicMetadata, { set, reset }: AlterConfig): MetadataRecord[] {
  for (const key of [...Object.keys(set), ...reset]) {
    if (keptSetting(key) === undefined && topicSetting(key).fixed)
      throw new TidemarkError('INVALID_CONFIG', `${key} is fixed when a topic is created`)
  }
  checkNewSettings(image, set)
  checkMinIsrSupported(image, set, Math.min(...topic.partitions.map((state) => targetReplicas(state).length)))
  const { topicId } = topic
  const resetRecord = (key: string): MetadataRecord =>
    key === MIN_ISR_KEY && needsImplicitMinIsr(topic) ? implicitMinIsrRecord(topicId) : configRecord(topicId, key, undefined)
  return [
    // Also recorded for settings that were not set: an earlier request to set one comes too late from here on.
    ...[...new Set(reset)].map(resetRecord),
    ...Object.entries(set).map(([key, value]) => configRecord(topicId, key, value)),
  ]
}

/** Groups with settings of their own. */
const GROUPS_MAX = 100_000

/** A group need not exist: its settings count from its first member on. */
function alterGroupConfig(image: MetadataImage, wanted: AlterConfig): MetadataRecord[] {
  const { groupConfigs } = image
  const group = wanted.resource?.name ?? ''
  validateGroupId(group)
  const before = groupConfigs.get(group)
  if (before === undefined && groupConfigs.size >= GROUPS_MAX)
    throw new TidemarkError('LIMIT_EXCEEDED', `${GROUPS_MAX} groups have settings of their own, no more are allowed`)
  parseGroupConfig(changed(before ?? {}, wanted))
  if (Object.keys(wanted.set).some(isConsumerSetting)) checkAllNodesSupport(image, 'consumer-group-settings')
  const record = (key: string, value: string | undefined): MetadataRecord => ({
    record: { $case: 'groupConfig', value: { group, key, value } },
  })
  return [
    ...wanted.reset.filter((key) => Object.hasOwn(before ?? {}, key)).map((key) => record(key, undefined)),
    ...Object.entries(wanted.set).map(([key, value]) => record(key, value)),
  ]
}

/** Settings as they are after the change. */
function changed(before: Texts, { set, reset }: AlterConfig): Record<string, string> {
  return { ...Object.fromEntries(Object.entries(before).filter(([key]) => !reset.includes(key))), ...set }
}

/** Adds the partition changes for every topic whose effective `min.insync.replicas` the records change, directly or through the default. */
function withMinIsrEffects(image: MetadataImage, records: MetadataRecord[]): MetadataRecord[] {
  const changesMinIsr = (kind: 'topicConfig' | 'nodeConfig'): boolean =>
    records.some(({ record }) => record?.$case === kind && record.value.key === MIN_ISR_KEY)
  if (!changesMinIsr('topicConfig') && !changesMinIsr('nodeConfig')) return records
  const all = changesMinIsr('nodeConfig') ? [...restateUsualMinIsr(image), ...records] : records
  const { changedTopics } = applyBatch(image, image.version, { records: all }).delta
  return [...all, ...changedTopics.flatMap((after) => followMinIsr(image, image.topics.get(after.name) ?? after, after))]
}

/**
 * A snapshot from an older node turns an implicit minimum into the topic's own, so after a rolling upgrade nodes can disagree about which
 * it is. That matters once a cluster-wide default exists. These records make every node adopt the controller's view.
 */
function restateUsualMinIsr({ topics, clusterConfigs }: MetadataImage): MetadataRecord[] {
  if (Object.hasOwn(clusterConfigs, MIN_ISR_KEY)) return []
  const usual = String(USUAL_MIN_ISR)
  return [...topics.values()].flatMap(({ topicId, internal, configs, hasImplicitMinIsr }) => {
    if (hasImplicitMinIsr) return [implicitMinIsrRecord(topicId)]
    return !internal && configs[MIN_ISR_KEY] === usual ? [configRecord(topicId, MIN_ISR_KEY, usual)] : []
  })
}

/** Changes what depends on the minimum: which replicas are eligible to lead, and whether a move can end. */
function followMinIsr(image: MetadataImage, before: TopicMetadata, after: TopicMetadata): MetadataRecord[] {
  if (before.config.minInsyncReplicas === after.config.minInsyncReplicas) return []
  const nodes = nodeStates(image)
  return after.partitions.flatMap((_, number) => changePartition(after, number, { isNoted: true }, nodes) ?? [])
}
