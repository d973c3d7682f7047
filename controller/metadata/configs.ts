/** Validates and changes the settings of topics, groups and the cluster. Pure. */
import { TARGET_KEY, targetIn } from '../../protocol/jobs/dead-letter-targets.ts'
import { TidemarkError } from '../../protocol/errors.ts'
import type { MetadataRecord } from '../../protocol/gen/tidemark/v1/metadata.ts'
import { parseGroupConfig } from '../../protocol/settings/group-config.ts'
import { keptSetting } from '../../protocol/settings/kept-settings.ts'
import { validateGroupId } from '../../protocol/naming/names.ts'
import { checkTopicConfig, keepsUnfinishedJobs, topicSetting } from '../../protocol/settings/topic-config.ts'
import type { AlterConfig, AlterConfigResult, RequestOf, ResponseOf } from '../requests/requests.ts'
import { applyBatch } from './apply.ts'
import { checkCompactable } from './archives.ts'
import { configRecord, implicitMinIsrRecord } from './config-records.ts'
import { deadLetterRecords, TargetChanges } from './dead-letter-targets.ts'
import { type Decision, decideEntry, repeatChecker } from './decision.ts'
import type { MetadataImage, TopicMetadata } from './image.ts'
import { existingTopic } from './lookup.ts'
import { alterNodeConfig } from './node-configs.ts'
import { changePartition, nodeStates } from './partition-change.ts'
import { checkSqsQueue } from './sqs-queues.ts'
import { effectiveConfig, MIN_ISR_KEY, needsImplicitMinIsr, USUAL_MIN_ISR } from './topic-defaults.ts'
import { isMirrored, isMirroredSetting, mirroredError } from './mirror-state.ts'

type Texts = Readonly<Record<string, string>>

/** Maximum length of a setting's value, in characters. It bounds the size of the metadata. */
export const CONFIG_TEXT_MAX_LENGTH = 256

/** Maximum characters of a list of throttled replicas, or of SQS tags: the longest string that Kafka's protocol can carry. */
export const REPLICA_LIST_MAX_LENGTH = 32_767

export function alterConfigs(image: MetadataImage, request: RequestOf<'alterConfigs'>): Decision<ResponseOf<'alterConfigs'>> {
  const records: MetadataRecord[] = []
  const targets = new TargetChanges(image, request.owner)
  const checkerOf = (scope: string, noun: string): ((name: string) => void) =>
    repeatChecker(
      noun,
      request.resources.flatMap(({ resource }) => (resource?.scope === scope ? [resource.name] : [])),
    )
  const checkUnique = { topic: checkerOf('topic', 'topic'), group: checkerOf('group', 'group'), cluster: checkerOf('cluster', 'node') }
  // Includes the changes of the request's earlier entries.
  let { clusterConfigs } = image
  const alter = (entry: AlterConfig): MetadataRecord[] => {
    if (entry.resource === undefined) throw new TidemarkError('INVALID_REQUEST', 'the settings change does not name a resource')
    const { scope, name } = entry.resource
    if (scope === undefined || scope === 'node')
      throw new TidemarkError(
        'INVALID_REQUEST',
        "only the settings of topics, groups and the cluster can be changed at run time; a node's settings come from its configuration file, environment or flags",
      )
    checkUnique[scope](name)
    const both = entry.reset.find((key) => Object.hasOwn(entry.set, key))
    if (both !== undefined) throw new TidemarkError('INVALID_REQUEST', `${both} is both set and reset`)
    if (scope === 'topic')
      return alterTopicConfig({ ...image, clusterConfigs }, existingTopic(image, name, request.asOfVersion), entry, targets)
    checkLengths(entry.set)
    if (scope === 'group') return alterGroupConfig(image, entry)
    const changes = alterNodeConfig(image, name, entry, request.asOfVersion)
    if (name === '' && image.topology.queues.size > 0) {
      const after = applyBatch(image, image.version, { records: [...records, ...changes] })
      for (const topic of after.delta.changedTopics) checkAmqpQueue(after.image, topic)
      clusterConfigs = after.image.clusterConfigs
    }
    return changes
  }
  const resources = request.resources.map((entry) =>
    decideEntry<AlterConfigResult>(
      () => {
        records.push(...alter(entry))
        return { resource: entry.resource, error: undefined }
      },
      (error) => ({ resource: entry.resource, error }),
    ),
  )
  return { records: request.validateOnly ? [] : withMinIsrEffects(image, records), response: { resources } }
}

/** Validates new values of topic settings. Throws `INVALID_CONFIG`. */
export function checkNewSettings(texts: Texts): void {
  checkLengths(texts)
  checkTopicConfig(texts)
}

function checkLengths(texts: Texts): void {
  for (const [key, text] of Object.entries(texts)) {
    const max = keptSetting(key)?.kind === 'list' || key === 'sqs.tags' ? REPLICA_LIST_MAX_LENGTH : CONFIG_TEXT_MAX_LENGTH
    if (text.length > max)
      throw new TidemarkError(
        'INVALID_CONFIG',
        `${JSON.stringify(key.slice(0, 80))} has a value of ${text.length} characters, at most ${max} are allowed`,
      )
  }
}

/** Returns the records that set a topic's `min.insync.replicas` and update its partitions to match. Also works for internal topics. */
export function setMinIsr(image: MetadataImage, topic: TopicMetadata, minIsr: number): MetadataRecord[] {
  const after = { ...topic, config: { ...topic.config, minInsyncReplicas: minIsr } }
  return [configRecord(topic.topicId, MIN_ISR_KEY, String(minIsr)), ...followMinIsr(image, topic, after)]
}

function alterTopicConfig(
  image: MetadataImage,
  topic: TopicMetadata,
  { set, reset }: AlterConfig,
  targets: TargetChanges,
): MetadataRecord[] {
  for (const key of [...Object.keys(set), ...reset]) {
    if (keptSetting(key) === undefined && topicSetting(key).fixed)
      throw new TidemarkError('INVALID_CONFIG', `${key} is fixed when a topic is created`)
    if (isMirrored(topic) && isMirroredSetting(key)) throw mirroredError(topic.name, `change ${key} of`)
  }
  checkNewSettings(set)
  checkCompactable(topic, set)
  const configs = changed(topic.configs, { set, reset })
  checkSqsQueue(image, topic.name, configs, topic.partitions.length)
  checkAmqpQueue(image, { ...topic, configs })
  const { topicId } = topic
  const changesTarget = Object.hasOwn(set, TARGET_KEY) || reset.includes(TARGET_KEY)
  const resetRecord = (key: string): MetadataRecord =>
    key === MIN_ISR_KEY && needsImplicitMinIsr(topic) ? implicitMinIsrRecord(topicId) : configRecord(topicId, key, undefined)
  return [
    // Record the reset even if the setting was not set. That advances the topic's version, so an older request to set it is rejected.
    ...[...new Set(reset)].map(resetRecord),
    ...Object.entries(set).map(([key, value]) => configRecord(topicId, key, value)),
    ...(changesTarget ? deadLetterRecords(topicId, targets.set(topic.name, targetIn(set))) : []),
  ]
}

/** Checks the settings that a topic would have after a change, including the cluster-wide defaults that it inherits. */
function checkAmqpQueue({ topology, clusterConfigs }: MetadataImage, topic: TopicMetadata): void {
  if (topology.queues.get(topic.name)?.id === topic.topicId && !keepsUnfinishedJobs(effectiveConfig(clusterConfigs, topic)))
    throw new TidemarkError(
      'INVALID_CONFIG',
      `topic ${topic.name} stores an AMQP queue, so it needs retention.hold.unfinished=true, and neither compaction nor jobs.retention.ms; to change a cluster-wide default, first override it on the topic`,
    )
}

/** Maximum number of groups with their own settings. The group of a route is exempt, so that the route can be paused. */
export const GROUP_CONFIGS_MAX = 100_000

/** Returns the records that change a group's settings. The group need not exist: the settings take effect when its first member joins. */
function alterGroupConfig(image: MetadataImage, entry: AlterConfig): MetadataRecord[] {
  const { groupConfigs } = image
  const group = entry.resource?.name ?? ''
  validateGroupId(group)
  const before = groupConfigs.get(group)
  if (before === undefined && groupConfigs.size >= GROUP_CONFIGS_MAX && !image.routes.has(group))
    throw new TidemarkError('LIMIT_EXCEEDED', `at most ${GROUP_CONFIGS_MAX} groups can have their own settings`)
  parseGroupConfig(changed(before ?? {}, entry))
  const record = (key: string, value: string | undefined): MetadataRecord => ({
    record: { $case: 'groupConfig', value: { group, key, value } },
  })
  return [
    ...entry.reset.filter((key) => Object.hasOwn(before ?? {}, key)).map((key) => record(key, undefined)),
    ...Object.entries(entry.set).map(([key, value]) => record(key, value)),
  ]
}

/** Returns the settings with the change applied. */
function changed(before: Texts, { set, reset }: Pick<AlterConfig, 'set' | 'reset'>): Record<string, string> {
  return { ...Object.fromEntries(Object.entries(before).filter(([key]) => !reset.includes(key))), ...set }
}

/**
 * Appends partition updates to `records` for every topic whose effective `min.insync.replicas` they change, either directly or through the
 * cluster-wide default.
 */
export function withMinIsrEffects(image: MetadataImage, records: MetadataRecord[]): MetadataRecord[] {
  const changesMinIsr = (kind: 'topicConfig' | 'nodeConfig'): boolean =>
    records.some(({ record }) => record?.$case === kind && record.value.key === MIN_ISR_KEY)
  if (!changesMinIsr('topicConfig') && !changesMinIsr('nodeConfig')) return records
  const all = changesMinIsr('nodeConfig') ? [...restateUsualMinIsr(image), ...records] : records
  const { changedTopics } = applyBatch(image, image.version, { records: all }).delta
  return [...all, ...changedTopics.flatMap((after) => followMinIsr(image, image.topics.get(after.name) ?? after, after))]
}

/**
 * Returns records that restate, for each topic with the standard `min.insync.replicas`, whether that value is a default or was set
 * explicitly.
 *
 * A snapshot from an older node turns the default into an explicit setting, so nodes can disagree after a rolling upgrade. The difference
 * matters once a cluster-wide default is set, because that overrides only the default. These records make every node agree with the
 * controller.
 */
function restateUsualMinIsr({ topics, clusterConfigs }: MetadataImage): MetadataRecord[] {
  if (Object.hasOwn(clusterConfigs, MIN_ISR_KEY)) return []
  const usual = String(USUAL_MIN_ISR)
  return [...topics.values()].flatMap(({ topicId, internal, configs, hasImplicitMinIsr }) => {
    if (hasImplicitMinIsr) return [implicitMinIsrRecord(topicId)]
    return !internal && configs[MIN_ISR_KEY] === usual ? [configRecord(topicId, MIN_ISR_KEY, usual)] : []
  })
}

/**
 * Updates the partition state that depends on `min.insync.replicas`: the eligible leader replicas (ELR), and whether a reassignment can
 * complete.
 */
function followMinIsr(image: MetadataImage, before: TopicMetadata, after: TopicMetadata): MetadataRecord[] {
  if (before.config.minInsyncReplicas === after.config.minInsyncReplicas) return []
  const nodes = nodeStates(image)
  return after.partitions.flatMap((_, number) => changePartition(after, number, { forceRecord: true }, nodes) ?? [])
}
