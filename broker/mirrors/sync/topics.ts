/** Creates the topics of a mirror, and copies their partition counts and effective settings. */
import { isCopying, isMirroredSetting } from '../../../controller/metadata/mirror-state.ts'
import { REPLICAS_USUAL } from '../../../controller/metadata/topic-defaults.ts'
import { TidemarkError } from '../../../protocol/errors.ts'
import type { MirrorWarning } from '../../../protocol/gen/tidemark/v1/mirror_nodes.ts'
import { topicNameProblem } from '../../../protocol/naming/names.ts'
import { parseTopicConfig, topicSetting } from '../../../protocol/settings/topic-config.ts'
import { formatDuration } from '../../../protocol/text/units.ts'
import { mapConcurrently } from '../../../runtime/concurrently.ts'
import { withPartitionMemory } from '../../topics/partition-memory.ts'
import { alterMirror, type Link } from '../services.ts'
import { selector } from '../settings.ts'
import { type SourceSettings, type SourceTopic, sourceError } from '../source.ts'

/** Bounds the size of the metadata change that creates a mirror. */
const FIRST_TOPICS_MAX = 200

/** The source topics that match the patterns or have a copy, except promoted ones. By convention, names with `__` are internal. */
export function selectedTopics({ broker, mirror, cluster }: Link): SourceTopic[] {
  const [matches, promoted] = [selector(mirror.settings?.topics, mirror.settings?.excludeTopics), new Set(mirror.promotedTopics)]
  return [...cluster.topics.values()]
    .filter(({ name }) => !name.startsWith('__') && topicNameProblem(name) === undefined && !promoted.has(name))
    .filter(({ name }) => matches(name) || broker.view.image.topics.get(name)?.mirror?.name === mirror.name)
    .sort((a, b) => (a.name < b.name ? -1 : 1))
}

/** Returns why the mirror cannot use the name, if a local topic has it. */
function conflictOf({ broker, mirror }: Link, name: string): string | undefined {
  const local = broker.view.image.topics.get(name)
  if (local === undefined || local.mirror?.name === mirror.name) return undefined
  const cause = local.mirror === undefined ? 'already exists in the target cluster' : `belongs to mirror ${local.mirror.name}`
  return `it ${cause}; omit it from this mirror with --exclude-topics`
}

export function nameConflicts(link: Link, topics: readonly SourceTopic[]): string[] {
  return topics.flatMap(({ name }) => {
    const conflict = conflictOf(link, name)
    return conflict === undefined ? [] : `cannot mirror topic ${name}: ${conflict}`
  })
}

/** Creates a mirror and its first topics in one metadata change, so that a mirror that loses a race for a name leaves nothing behind. */
export async function createWithTopics(link: Link, authorize: () => Promise<void>): Promise<void> {
  const { broker, source, cluster } = link
  const mirror = { ...link.mirror, sourceClusterId: cluster.clusterId }
  const first = selectedTopics(link).slice(0, FIRST_TOPICS_MAX)
  const settings = await source.settings(first.map(({ name }) => name))
  const topics = first.map((topic) => changeOf(link, topic, settings.get(topic.name)))
  await withPartitionMemory(broker, async (reserve) => {
    for (const { name, partitions } of topics) {
      const refusal = reserve({ topic: name, count: partitions, replicas: REPLICAS_USUAL })
      if (refusal !== undefined) throw refusal
    }
    await authorize()
    await alterMirror(broker, mirror, { $case: 'creation', value: { mirror, topics } })
  })
}

function changeOf(link: Link, { name, topicId, partitions }: SourceTopic, settings: SourceSettings | undefined) {
  // Only tidemark has `partitioner`. It lists `schema.required` once all its nodes support feature level 8.
  const sourceDropsMarkers = settings?.values['partitioner'] !== undefined && settings.values['schema.required'] === undefined
  return { name, sourceTopicId: topicId, sourceDropsMarkers, partitions: partitions.length, configs: changedSettings(link, name, settings) }
}

/** Returns a warning for each topic that has failed. `new` reads the settings only of topics that are missing or have grown. */
export async function syncTopics(link: Link, scope: 'new' | 'all'): Promise<MirrorWarning[]> {
  const { broker, mirror, source } = link
  if (mirror.promoted) return []
  const isNew = ({ name, partitions }: SourceTopic): boolean =>
    partitions.length > (broker.view.image.topics.get(name)?.partitions.length ?? 0)
  const selected = selectedTopics(link)
  const names = selected.filter((topic) => scope === 'all' || isNew(topic)).map(({ name }) => name)
  // A copy may have been deleted because the source topic was recreated, and must not get the old topic id again.
  const { topics } = selected.some(isNew) ? await source.describe() : link.cluster
  const settings = await source.settings(names)
  const warnings: MirrorWarning[] = []
  await mapConcurrently(
    names.flatMap((name) => topics.get(name) ?? []),
    16,
    async (topic) => {
      const problem =
        conflictOf(link, topic.name) ??
        (await syncTopic(link, topic, settings.get(topic.name)).catch((error: unknown) => TidemarkError.from(error).message))
      if (problem !== undefined) warnings.push({ topic: topic.name, message: `cannot mirror topic ${topic.name}: ${problem}` })
    },
  )
  return warnings
}

async function syncTopic(link: Link, { name, topicId, partitions }: SourceTopic, settings: SourceSettings | undefined): Promise<undefined> {
  const { broker, mirror, signal } = link
  const local = broker.view.image.topics.get(name)
  // The settings of a recreated source topic could make compaction remove the records of the old one.
  if (signal.aborted || (local !== undefined && (!isCopying(local) || (local.mirror?.sourceTopicId || topicId) !== topicId))) return
  const [change, count] = [changeOf(link, { name, topicId, partitions }, settings), partitions.length - (local?.partitions.length ?? 0)]
  if (count <= 0 && Object.keys(change.configs).length === 0) return
  await withPartitionMemory(broker, async (reserve) => {
    const refusal = reserve({ topic: name, count, replicas: REPLICAS_USUAL })
    if (refusal !== undefined) throw refusal
    await alterMirror(broker, mirror, { $case: 'topic', value: change })
  })
}

/** The source's settings whose effective local values differ. Throws if they are unreadable or invalid. */
export function changedSettings({ broker, mirror }: Link, name: string, settings: SourceSettings | undefined): Record<string, string> {
  if (settings === undefined || settings.error !== undefined)
    throw sourceError(`reading its settings needs describe-configs on the topic, and the source returned ${settings?.error ?? 'no result'}`)
  const { topics, clusterConfigs } = broker.view.image
  // Before Kafka 3.6, one setting limits timestamps in both directions.
  const limit = settings.values['message.timestamp.difference.max.ms']
  const wanted: Record<string, string> = {
    partitioner: 'murmur2',
    ...(limit !== undefined && { 'message.timestamp.before.max.ms': limit, 'message.timestamp.after.max.ms': limit }),
    ...Object.fromEntries(Object.entries(settings.values).filter(([key]) => isMirroredSetting(key))),
  }
  const { retentionMs = 0 } = mirror.settings ?? {}
  if (retentionMs > 0) wanted['retention.bytes'] = 'unlimited'
  if (retentionMs > parseTopicConfig(wanted).retentionMs) wanted['retention.ms'] = formatDuration(retentionMs)
  if (topics.has(name)) delete wanted['partitioner']
  const [theirs, ours] = [parseTopicConfig(wanted), parseTopicConfig(topics.get(name)?.configs ?? {}, clusterConfigs)]
  // A new copy always gets these two, because a default could otherwise compact it, or map its keys to other partitions.
  const isUnset = (key: string): boolean => (key === 'cleanup.policy' || key === 'partitioner') && !topics.has(name)
  return Object.fromEntries(
    Object.entries(wanted).filter(([key]) => isUnset(key) || theirs[topicSetting(key).field] !== ours[topicSetting(key).field]),
  )
}
