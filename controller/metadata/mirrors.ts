/** Decides the changes to mirrors and their topics. Every change can be repeated. Pure. */
import type { TidemarkError } from '../../protocol/errors.ts'
import type {
  AlterMirrorRequest,
  MirrorCheckpointChange,
  MirrorCreation,
  MirrorPromotion,
  MirrorResumption,
  MirrorTopicChange,
} from '../../protocol/gen/tidemark/v1/controller.ts'
import { type MetadataRecord, StoredMirror } from '../../protocol/gen/tidemark/v1/metadata.ts'
import { DEFAULT_TOPIC_CONFIG } from '../../protocol/settings/topic-config.ts'
import { alterConfigs } from './configs.ts'
import type { Decision } from './decision.ts'
import type { MetadataImage } from './image.ts'
import { topicById } from './lookup.ts'
import { checkpointOf, isCopying, isMirrored, type MirrorTopic, mirrorRecord, topicMirrorRecord, topicsOfMirror } from './mirror-state.ts'
import { isApplied, refusal } from './named-resources.ts'
import { type CreateContext, createTopics, growTopics } from './topics.ts'

/** Each mirror has its own connections and fetch buffers on every node. */
const MIRRORS_MAX = 32

export function alterMirror(image: MetadataImage, request: AlterMirrorRequest, context: CreateContext): Decision<Record<string, never>> {
  return { records: recordsFor(image, request, context), response: {} }
}

function recordsFor(image: MetadataImage, { name, mirrorId, change }: AlterMirrorRequest, context: CreateContext): MetadataRecord[] {
  if (change?.$case === 'definition') return define(image, name, change.value.before, change.value.after)
  if (change?.$case === 'creation') return create(image, name, change.value, context)
  const mirror = image.mirrors.get(name)
  if (mirror?.mirrorId !== mirrorId) throw refusal('UNKNOWN_MIRROR', `mirror ${name} was deleted`)
  switch (change?.$case) {
    case 'topic':
      return syncTopic(image, mirror, change.value, context)
    case 'checkpoints':
      return saveCheckpoints(image, change.value.partitions)
    case 'stop': {
      const ids = new Set(change.value.topicIds)
      const topics = topicsOfMirror(image, name).filter((topic) => ids.has(topic.topicId) && isCopying(topic))
      return topics.map((topic) => topicMirrorRecord(topic.topicId, { ...topic.mirror, stopped: true }))
    }
    case 'promotion':
      return promote(image, mirror, change.value)
    case 'resumption':
      return resume(image, mirror, change.value)
    case undefined:
      throw refusal('INVALID_REQUEST', `the request has no change to mirror ${name}`)
  }
}

function define(image: MetadataImage, name: string, before: StoredMirror | undefined, after: StoredMirror | undefined): MetadataRecord[] {
  if (isApplied('mirror', StoredMirror, image.mirrors, { name, before, after })) return []
  if (before === undefined && image.mirrors.size >= MIRRORS_MAX)
    throw refusal('LIMIT_EXCEEDED', `the cluster has reached its limit of ${MIRRORS_MAX} mirrors`)
  if (after !== undefined) return [mirrorRecord(name, after)]
  const topics = topicsOfMirror(image, name)
  if (topics.some(isMirrored))
    throw refusal('MIRROR_NOT_READY', `cannot delete mirror ${name}, which has read-only topics: promote it, or pause it and delete them`)
  return [...topics.map(({ topicId }) => topicMirrorRecord(topicId, undefined)), mirrorRecord(name, undefined)]
}

function create(image: MetadataImage, name: string, { mirror, topics }: MirrorCreation, context: CreateContext): MetadataRecord[] {
  const records = define(image, name, undefined, mirror)
  return records.length === 0 ? [] : [...records, ...createCopies(image, name, topics, context)]
}

/** A topic is created together with its mirror state, so that it is never writable. Throws unless all topics can be created. */
function createCopies(
  image: MetadataImage,
  mirror: string,
  changes: readonly MirrorTopicChange[],
  context: CreateContext,
): MetadataRecord[] {
  const ids = changes.map(() => context.newTopicId())
  const unused = [...ids]
  // A node of version 0.4.0 omits the source's partitioner if it equals this one.
  const { partitioner = DEFAULT_TOPIC_CONFIG.partitioner } = image.clusterConfigs
  const topics = changes.map(({ name, partitions, configs }) => ({ name, partitions, configs: { partitioner, ...configs } }))
  const { records, response } = createTopics(
    image,
    { topics, validateOnly: false },
    { ...context, newTopicId: () => unused.shift() as string },
  )
  throwIfFailed(response.topics)
  const states = changes.map(({ sourceTopicId, sourceDropsMarkers }, at) =>
    topicMirrorRecord(ids[at] as string, { name: mirror, sourceTopicId, sourceDropsMarkers, stopped: false, checkpoints: [], ends: [] }),
  )
  return [...records, ...states]
}

function syncTopic(image: MetadataImage, mirror: StoredMirror, change: MirrorTopicChange, context: CreateContext): MetadataRecord[] {
  const { name, partitions, configs } = change
  const topic = image.topics.get(name)
  if (mirror.paused || mirror.promoted || mirror.promotedTopics.includes(name)) return []
  if (topic === undefined) return createCopies(image, mirror.name, [change], context)
  if (topic.mirror?.name !== mirror.name) throw refusal('TOPIC_ALREADY_EXISTS', `topic ${name} already exists`)
  if (!isCopying(topic)) return []
  // Clients may not make these changes to a mirrored topic.
  const unlocked = { ...image, topics: image.topics.with([], [[name, { ...topic, mirror: undefined }]]) }
  const { partitioner: _fixed, ...set } = configs
  const altered = alterConfigs(unlocked, { resources: [{ resource: { scope: 'topic', name }, set, reset: [] }], validateOnly: false })
  const grown = growTopics(unlocked, { topics: partitions > topic.partitions.length ? [{ name, partitions }] : [], validateOnly: false })
  throwIfFailed([...altered.response.resources, ...grown.response.topics])
  return [...altered.records, ...grown.records]
}

function throwIfFailed(results: readonly { readonly error: TidemarkError | undefined }[]): void {
  for (const { error } of results) if (error !== undefined) throw error
}

/** Ignores the changes of former leaders. A leader reads the result from the metadata. */
function saveCheckpoints(image: MetadataImage, changes: readonly MirrorCheckpointChange[]): MetadataRecord[] {
  return [...Map.groupBy(changes, ({ topicId }) => topicId)].flatMap(([topicId, ofTopic]) => {
    const topic = topicById(image, topicId)
    if (topic?.mirror === undefined || !isMirrored(topic)) return []
    const checkpoints = topic.partitions.map((_, partition) => checkpointOf(topic, partition))
    for (const { partition, leaderEpoch, checkpoint } of ofTopic) {
      const before = checkpointOf(topic, partition)
      if (checkpoint === undefined || topic.partitions[partition]?.leaderEpoch !== leaderEpoch || before.blocked !== '') continue
      const sourceEpoch = Math.max(before.sourceEpoch, checkpoint.sourceEpoch)
      const wasComplete = before.wasComplete || checkpoint.wasComplete
      checkpoints[partition] = { ...checkpoint, sourceEpoch, wasComplete, skipsMissing: before.skipsMissing && checkpoint.skipsMissing }
    }
    return [topicMirrorRecord(topicId, { ...topic.mirror, checkpoints })]
  })
}

function promote(image: MetadataImage, mirror: StoredMirror, { topicIds, ends, isWhole, isForced }: MirrorPromotion): MetadataRecord[] {
  const [ids, endsByTopic] = [new Set(topicIds), Map.groupBy(ends, ({ topic }) => topic)]
  const topics = topicsOfMirror(image, mirror.name).filter((topic) => isMirrored(topic) && (isWhole || ids.has(topic.topicId)))
  const records = topics.map(({ name, topicId, partitions, mirror: state }) => {
    const sorted = (endsByTopic.get(name) ?? []).sort((a, b) => a.partition - b.partition)
    const isReady = isForced ? state.stopped : state.checkpoints.every(({ blocked }) => blocked === '')
    if (!ids.has(topicId) || sorted.length !== partitions.length || !isReady)
      throw refusal('INVALID_UPDATE_VERSION', `a topic of mirror ${mirror.name} changed during the promotion`)
    return topicMirrorRecord(topicId, { ...state, stopped: false, checkpoints: [], ends: sorted })
  })
  const promotedTopics = [...mirror.promotedTopics, ...topics.map(({ name }) => name)]
  return [...records, mirrorRecord(mirror.name, { ...mirror, promotedTopics, promoted: mirror.promoted || isWhole })]
}

/** The blocked partitions that a resumption unblocks, by topic. A gap that has changed since the operator saw it stays blocked. */
export function skippedBy(image: MetadataImage, name: string, { skipMissing, gaps }: MirrorResumption): Map<MirrorTopic, Set<number>> {
  const confirmed = new Map(gaps.map(({ topic, partition, error }) => [`${topic}-${partition}`, error]))
  return new Map(
    topicsOfMirror(image, name).map((topic) => {
      const isSkipped = (partition: number): boolean => {
        const { isSkippable, blocked } = checkpointOf(topic, partition)
        return isSkippable && (skipMissing || confirmed.get(`${topic.name}-${partition}`) === blocked)
      }
      return [topic, new Set(topic.mirror.checkpoints.keys().filter(isSkipped))]
    }),
  )
}

function resume(image: MetadataImage, mirror: StoredMirror, resumption: MirrorResumption): MetadataRecord[] {
  const unblocked = { blocked: '', isSkippable: false, skipsMissing: true, ...(resumption.skipMissing && { skipBelow: undefined }) }
  const records = [...skippedBy(image, mirror.name, resumption)].flatMap(([{ topicId, mirror: state }, skipped]) => {
    if (!state.stopped && skipped.size === 0) return []
    const checkpoints = state.checkpoints.map((one, partition) => (skipped.has(partition) ? { ...one, ...unblocked } : one))
    return [topicMirrorRecord(topicId, { ...state, stopped: false, checkpoints })]
  })
  return [...records, mirrorRecord(mirror.name, { ...mirror, paused: false })]
}
