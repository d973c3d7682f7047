/** Settings of topics and groups: checking and changing them. Pure. */
import { TidemarkError } from '../../protocol/errors.ts'
import { parseGroupConfig } from '../../protocol/group-config.ts'
import { validateGroupId } from '../../protocol/names.ts'
import type { MetadataRecord, TopicConfigRecord } from '../../protocol/gen/tidemark/v1/metadata.ts'
import { keptSetting, parseTopicConfig, type TopicConfig, topicSetting } from '../../protocol/topic-config.ts'
import type { AlterConfig, AlterConfigResult, AlterConfigsRequest, AlterConfigsResponse } from '../requests.ts'
import { type Decision, decideEntry, repeatChecker } from './decision.ts'
import { checkAllNodesSupport, type Feature } from './feature-levels.ts'
import type { MetadataImage, TopicMetadata } from './image.ts'
import { checkMinInsync, existingTopic, targetReplicas } from './lookup.ts'
import { changePartition, nodeStates } from './partition-change.ts'

/** Characters of one value. No value that means anything has a tenth of that, and what is stored has to be bounded. */
export const CONFIG_TEXT_MAX_LENGTH = 256

/** Topic settings that older nodes do not know. */
const ADDED_SETTINGS: ReadonlyMap<string, Feature> = new Map([['retention.hold.unfinished', 'retention-hold']])

export function alterConfigs(image: MetadataImage, request: AlterConfigsRequest): Decision<AlterConfigsResponse> {
  const records: MetadataRecord[] = []
  const refuseRepeated = {
    topic: repeatChecker('topic', namesOf(request, 'topic')),
    group: repeatChecker('group', namesOf(request, 'group')),
  }
  const resources = request.resources.map((wanted) =>
    decideEntry<AlterConfigResult>(
      () => {
        refuseRepeated[wanted.resource?.scope === 'group' ? 'group' : 'topic'](wanted.resource?.name ?? '')
        if (wanted.resource?.scope === 'group') records.push(...alterGroupConfig(image, wanted))
        else records.push(...alterTopicConfig(image, wanted, request.asOfVersion))
        return { resource: wanted.resource, error: undefined }
      },
      (error) => ({ resource: wanted.resource, error }),
    ),
  )
  return { records: request.validateOnly ? [] : records, response: { resources } }
}

function namesOf({ resources }: AlterConfigsRequest, scope: 'topic' | 'group'): string[] {
  return resources.flatMap(({ resource }) => (resource?.scope === scope ? [resource.name] : []))
}

/** Parses settings. Throws `INVALID_CONFIG`. */
export function readTopicConfig(texts: Readonly<Record<string, string>>): TopicConfig {
  checkLengths(texts)
  return parseTopicConfig(texts)
}

/** Throws `UPGRADE_REQUIRED` if a node of the cluster would ignore one of the settings. */
export function checkSettingsSupported(image: MetadataImage, texts: Readonly<Record<string, string>>): void {
  for (const [key, feature] of ADDED_SETTINGS) if (Object.hasOwn(texts, key)) checkAllNodesSupport(image, feature)
}

function checkLengths(texts: Readonly<Record<string, string>>): void {
  for (const [key, text] of Object.entries(texts)) {
    if (text.length > CONFIG_TEXT_MAX_LENGTH) {
      throw new TidemarkError(
        'INVALID_CONFIG',
        `${JSON.stringify(key.slice(0, 80))} has a value of ${text.length} characters, at most ${CONFIG_TEXT_MAX_LENGTH} are allowed`,
      )
    }
  }
}

export function configRecord(topicId: string, key: string, value: string | undefined): MetadataRecord {
  const record = (fields: Omit<TopicConfigRecord, 'topicId'>): MetadataRecord => ({
    record: { $case: 'topicConfig', value: { topicId, ...fields } },
  })
  if (ADDED_SETTINGS.has(key)) return record({ key: '', value: undefined, addedKey: key, addedValue: value })
  return record(keptSetting(key) === undefined ? { key, value } : { key: '', value: undefined, keptKey: key, keptValue: value })
}

/** Sets how many replicas must be in sync. Internal topics are allowed. */
export function setMinIsr(image: MetadataImage, topic: TopicMetadata, minIsr: number): MetadataRecord[] {
  const [key, value] = ['min.insync.replicas', String(minIsr)]
  const configs = { ...topic.configs, [key]: value }
  return [configRecord(topic.topicId, key, value), ...followMinIsr(image, topic, { ...topic, configs, config: parseTopicConfig(configs) })]
}

function alterTopicConfig(image: MetadataImage, wanted: AlterConfig, asOfVersion: number | undefined): MetadataRecord[] {
  if (wanted.resource === undefined) throw new TidemarkError('INVALID_REQUEST', 'the change does not say whose settings to change')
  if (wanted.resource.scope !== 'topic') {
    throw new TidemarkError(
      'INVALID_REQUEST',
      'only settings of topics and groups can be changed while running; those of a node are in its configuration file, environment or flags',
    )
  }
  const topic = existingTopic(image, wanted.resource.name, asOfVersion)
  for (const key of [...Object.keys(wanted.set), ...wanted.reset]) {
    if (keptSetting(key) === undefined && topicSetting(key).fixed)
      throw new TidemarkError('INVALID_CONFIG', `${key} is fixed when a topic is created`)
  }
  const configs = changed(topic.configs, wanted)
  const config = readTopicConfig(configs)
  checkSettingsSupported(image, wanted.set)
  // A topic may have been stored with a minimum that is too high. Its other settings can be changed all the same.
  if (config.minInsyncReplicas !== topic.config.minInsyncReplicas) checkReplicas(topic, config)
  return [
    // Also recorded for settings that were not set: an earlier request to set one comes too late from here on.
    ...[...new Set(wanted.reset)].map((key) => configRecord(topic.topicId, key, undefined)),
    ...Object.entries(wanted.set).map(([key, value]) => configRecord(topic.topicId, key, value)),
    ...followMinIsr(image, topic, { ...topic, configs, config }),
  ]
}

/** Groups with settings of their own. */
const GROUPS_MAX = 100_000

/** A group need not exist: its settings count from its first member on. */
function alterGroupConfig({ groupConfigs }: MetadataImage, wanted: AlterConfig): MetadataRecord[] {
  const group = wanted.resource?.name ?? ''
  validateGroupId(group)
  const before = groupConfigs.get(group)
  if (before === undefined && groupConfigs.size >= GROUPS_MAX)
    throw new TidemarkError('LIMIT_EXCEEDED', `${GROUPS_MAX} groups have settings of their own, no more are allowed`)
  checkLengths(wanted.set)
  parseGroupConfig(changed(before ?? {}, wanted))
  const record = (key: string, value: string | undefined): MetadataRecord => ({
    record: { $case: 'groupConfig', value: { group, key, value } },
  })
  return [
    ...wanted.reset.filter((key) => Object.hasOwn(before ?? {}, key)).map((key) => record(key, undefined)),
    ...Object.entries(wanted.set).map(([key, value]) => record(key, value)),
  ]
}

/** Settings as they are after the change. */
function changed(before: Readonly<Record<string, string>>, { set, reset }: AlterConfig): Record<string, string> {
  const both = reset.find((key) => Object.hasOwn(set, key))
  if (both !== undefined) throw new TidemarkError('INVALID_REQUEST', `${both} is both set and reset`)
  return { ...Object.fromEntries(Object.entries(before).filter(([key]) => !reset.includes(key))), ...set }
}

/** Replicas that a move is still making count, so that an operator can raise replicas and minimum one after the other without waiting. */
function checkReplicas({ name, partitions }: TopicMetadata, config: TopicConfig): void {
  for (const [partition, state] of partitions.entries()) {
    const remedy = `first move it to ${config.minInsyncReplicas} nodes or more (tidemark cluster reassign move ${name} ${partition} <nodes>)`
    checkMinInsync(`${name}-${partition} has`, config, targetReplicas(state).length, { code: 'INVALID_CONFIG', remedy })
  }
}

/** Changes what depends on the minimum: which replicas are eligible to lead, and whether a move can end. */
function followMinIsr(image: MetadataImage, before: TopicMetadata, after: TopicMetadata): MetadataRecord[] {
  if (before.config.minInsyncReplicas === after.config.minInsyncReplicas) return []
  const nodes = nodeStates(image)
  return after.partitions.flatMap((_, number) => changePartition(after, number, { isNoted: true }, nodes) ?? [])
}
