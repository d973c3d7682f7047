/**
 * Applies records to an image. Pure and deterministic: the same records produce the same image on every node.
 *
 * A record that is unknown to this version, or that contradicts the image, stops the node. Continuing would make its image diverge from the
 * others.
 *
 * The cost of a batch depends on the topics that it changes, not on the total number of topics. Changing a topic default changes all
 * topics.
 */
import { isTopicDefault } from '../../protocol/settings/cluster-config.ts'
import type {
  AccessRecord,
  GroupConfigRecord,
  MetadataBatch,
  MetadataRecord,
  MirrorRecord,
  NodeConfigRecord,
  NodeStateRecord,
  PartitionRecord,
  ProducerIdBlockRecord,
  PushRecord,
  RegisterNodeRecord,
  RemoveTopicRecord,
  RestorableTopic,
  RouteRecord,
  StoredMirror,
  StoredRoute,
  StoredSubscription,
  TopicConfigRecord,
  TopicRecord,
} from '../../protocol/gen/tidemark/v1/metadata.ts'
import { invariant, unreachable } from '../../runtime/invariant.ts'
import { type AccessEntry, accessKey } from './access.ts'
import type { MetadataDelta, MetadataImage, NodeMetadata, TopicMetadata } from './image.ts'
import { setRestorable, withRemoved } from './removed-topics.ts'
import { TopicDraft } from './topic-draft.ts'
import { applyTopology } from './topology.ts'

export interface Applied {
  readonly image: MetadataImage
  readonly delta: MetadataDelta
}

/** Applies the batch at `offset` of the metadata log. */
export function applyBatch(image: MetadataImage, offset: number, batch: MetadataBatch): Applied {
  return applyBatches(image, offset, [batch])
}

/** Applies consecutive batches starting at `offset`. Cheaper than calling `applyBatch` for each. */
export function applyBatches(image: MetadataImage, offset: number, batches: readonly MetadataBatch[]): Applied {
  invariant(offset === image.version, `metadata is applied in order: ${image.version} is next, not ${offset}`)
  const draft = new ImageDraft(image)
  for (const [index, { records }] of batches.entries()) {
    for (const record of records) draft.apply(record, offset + index + 1)
  }
  const applied = draft.finish(offset + batches.length)
  const isProgress = batches.every(({ records }) => records.length > 0 && records.every(({ record }) => record?.$case === 'archive'))
  return isProgress ? { ...applied, delta: { ...applied.delta, isArchiveProgress: true } } : applied
}

/** A copy-on-write draft of an image. */
class ImageDraft {
  readonly #base: MetadataImage
  #clusterId: string
  #featureLevel: number
  #nextProducerId: number
  #highestSchemaId: number
  #nodes: Map<number, NodeMetadata> | undefined
  readonly #changedNodes = new Set<number>()
  /** Topic names that differ from the base image, by topic id. Undefined marks a deleted topic. */
  readonly #names = new Map<string, string | undefined>()
  /** Topics created or changed, by name. */
  readonly #topics = new Map<string, TopicDraft>()
  /** Topics of the base image that were deleted, by name. */
  readonly #removed = new Map<string, TopicMetadata>()
  /** The version in which each topic was deleted, by name, oldest first. */
  readonly #removedVersions = new Map<string, number>()
  /** A modified copy of the restorable topics. Undefined until a record changes them. */
  #restorable: Map<string, RestorableTopic> | undefined
  /** Changed access entries, by key. Undefined marks a removed entry. */
  readonly #access = new Map<string, AccessEntry | undefined>()
  /** A modified copy of the webhook definitions, by name. Undefined until a record changes a webhook. */
  #pushes: Map<string, StoredSubscription> | undefined
  /** Like `#pushes`, for routes. */
  #routes: Map<string, StoredRoute> | undefined
  #mirrors: Map<string, StoredMirror> | undefined
  /** Changed group settings, by group name. */
  readonly #groupConfigs = new Map<string, Readonly<Record<string, string>>>()
  #clusterConfigs: MetadataImage['clusterConfigs']
  #clusterConfigsVersion: number
  #nodeConfigs: MetadataImage['nodeConfigs']
  #topology: MetadataImage['topology']
  #hasNewDefaults = false

  constructor(base: MetadataImage) {
    this.#base = base
    this.#clusterId = base.clusterId
    this.#featureLevel = base.featureLevel
    this.#nextProducerId = base.nextProducerId
    this.#highestSchemaId = base.highestSchemaId
    this.#clusterConfigs = base.clusterConfigs
    this.#clusterConfigsVersion = base.clusterConfigsVersion
    this.#nodeConfigs = base.nodeConfigs
    this.#topology = base.topology
  }

  /** Applies one record to the draft. `version` is the image version after the record's batch. */
  apply({ record }: MetadataRecord, version: number): void {
    invariant(record !== undefined, 'every metadata record has a type known to this version; this one was written by a newer version')
    switch (record.$case) {
      case 'cluster':
        invariant(this.#clusterId === '', 'the cluster id is assigned once')
        this.#clusterId = record.value.clusterId
        this.#featureLevel = record.value.featureLevel
        return
      case 'featureLevel':
        invariant(record.value.level > this.#featureLevel, 'the feature level of a cluster only increases')
        this.#featureLevel = record.value.level
        return
      case 'registerNode':
        return this.#registerNode(record.value, version)
      case 'nodeState':
        return this.#setNodeState(record.value, version)
      case 'removeNode':
        return this.#removeNode(record.value.nodeId)
      case 'topic':
        return this.#createTopic(record.value, version)
      case 'partition':
        return this.#setPartition(record.value, version)
      case 'topicConfig':
        return this.#setConfig(record.value, version)
      case 'removeTopic':
        return this.#removeTopic(record.value, version)
      case 'schemaId':
        this.#highestSchemaId = Math.max(this.#highestSchemaId, record.value.highest)
        return
      case 'producerIdBlock':
        return this.#takeProducerIds(record.value)
      case 'access':
        return this.#setAccess(record.value)
      case 'groupConfig':
        return this.#setGroupConfig(record.value)
      case 'nodeConfig':
        return this.#setNodeConfig(record.value, version)
      case 'push':
        return this.#setPush(record.value)
      case 'route':
        return this.#setRoute(record.value)
      case 'mirror':
        return this.#setMirror(record.value)
      case 'topicMirror':
        return this.#topicOfId(record.value.topicId).setMirror(record.value.state)
      case 'topology':
        this.#topology = applyTopology(this.#topology, record.value)
        return
      case 'archive':
        return this.#topicOfId(record.value.topicId).setArchive(record.value)
      default:
        unreachable(record)
    }
  }

  finish(version: number): Applied {
    if (this.#hasNewDefaults)
      for (const { name, topicId } of this.#base.topics.values()) if (!this.#removed.has(name)) this.#topicOfId(topicId)
    const changed = [...this.#topics.values()].map((draft) => {
      const isNew = !this.#base.topicNamesById.has(draft.topicId)
      return { draft, topic: draft.finish(this.#clusterConfigs, this.#hasNewDefaults || isNew) }
    })
    const changedTopics = changed.map(({ topic }) => topic)
    const createdTopics = changedTopics.filter(({ topicId }) => !this.#base.topicNamesById.has(topicId))
    const removedTopics = [...this.#removed.values()]
    const nodes = this.#nodes ?? this.#base.nodes
    const image = {
      version,
      clusterId: this.#clusterId,
      featureLevel: this.#featureLevel,
      nodes,
      topics: this.#base.topics.with(
        this.#removed.keys(),
        changedTopics.map((topic) => [topic.name, topic]),
      ),
      topicNamesById: this.#base.topicNamesById.with(
        removedTopics.map(({ topicId }) => topicId),
        createdTopics.map(({ topicId, name }) => [topicId, name]),
      ),
      removedTopics:
        this.#removedVersions.size === 0 ? this.#base.removedTopics : withRemoved(this.#base.removedTopics, this.#removedVersions),
      restorableTopics: this.#restorable ?? this.#base.restorableTopics,
      partitionCount:
        this.#base.partitionCount + partitionsOf(changedTopics) - partitionsOf(this.#replaced(changedTopics)) - partitionsOf(removedTopics),
      nextProducerId: this.#nextProducerId,
      highestSchemaId: this.#highestSchemaId,
      access: this.#accessNow(),
      groupConfigs: this.#groupConfigsNow(),
      clusterConfigs: this.#clusterConfigs,
      clusterConfigsVersion: this.#clusterConfigsVersion,
      nodeConfigs: this.#nodeConfigs,
      pushes: this.#pushes ?? this.#base.pushes,
      routes: this.#routes ?? this.#base.routes,
      mirrors: this.#mirrors ?? this.#base.mirrors,
      topology: this.#topology,
    }
    const changedPartitions = changed.flatMap(({ draft, topic }) => [...draft.changedPartitions].map((partition) => ({ topic, partition })))
    const changedNodes = [...this.#changedNodes].flatMap((nodeId) => nodes.get(nodeId) ?? [])
    const removedNodes = [...this.#changedNodes].filter((nodeId) => !nodes.has(nodeId))
    const changedAccess = [...this.#access].map(([key, entry]) => ({ key, before: this.#base.access.get(key), after: entry }))
    const changedGroups = [...this.#groupConfigs.keys()]
    const changes = { changedTopics, createdTopics, removedTopics, changedPartitions, changedNodes, removedNodes }
    return { image, delta: { ...changes, changedAccess, changedGroups } }
  }

  #accessNow(): MetadataImage['access'] {
    const changes = [...this.#access]
    return this.#base.access.with(
      changes.flatMap(([key, entry]) => (entry === undefined ? [key] : [])),
      changes.flatMap(([key, entry]): [string, AccessEntry][] => (entry === undefined ? [] : [[key, entry]])),
    )
  }

  #groupConfigsNow(): MetadataImage['groupConfigs'] {
    const changes = [...this.#groupConfigs]
    const isEmpty = (configs: Readonly<Record<string, string>>): boolean => Object.keys(configs).length === 0
    return this.#base.groupConfigs.with(
      changes.flatMap(([group, configs]) => (isEmpty(configs) ? [group] : [])),
      changes.filter(([, configs]) => !isEmpty(configs)),
    )
  }

  /** Returns the previous state of each of `topics`, omitting topics that the base image does not contain. */
  #replaced(topics: readonly TopicMetadata[]): TopicMetadata[] {
    return topics.flatMap(({ name, topicId }) => {
      const before = this.#base.topics.get(name)
      return before?.topicId === topicId ? [before] : []
    })
  }

  #registerNode(record: RegisterNodeRecord, version: number): void {
    const before = this.#nodesNow().get(record.nodeId)
    invariant(record.nodeEpoch > (before?.nodeEpoch ?? 0), `node ${record.nodeId} registers with a higher node epoch than before`)
    const kept = { draining: before?.draining ?? false, moveThrottle: before?.moveThrottle }
    const healthy = { fencedVersion: undefined, diskMissingBytes: undefined, degradation: undefined }
    this.#setNode({ ...record, fenced: true, shuttingDown: false, ...kept, ...healthy, changedVersion: version })
  }

  #setNodeState({ nodeId, nodeEpoch, changedVersion = 0, ...state }: NodeStateRecord, version: number): void {
    const before = this.#nodesNow().get(nodeId)
    invariant(before?.nodeEpoch === nodeEpoch, `node ${nodeId} is registered with the node epoch ${nodeEpoch}`)
    const { fenced, shuttingDown, draining, diskMissingBytes, moveThrottle, degradation } = state
    this.#setNode({
      ...before,
      fenced,
      fencedVersion: fenced && !before.fenced ? version : (state.fencedVersion ?? before.fencedVersion),
      shuttingDown,
      draining,
      diskMissingBytes,
      moveThrottle,
      degradation,
      changedVersion: Math.max(changedVersion, version),
    })
  }

  #removeNode(nodeId: number): void {
    this.#nodes = new Map(this.#nodesNow())
    invariant(this.#nodes.delete(nodeId), `the removed node ${nodeId} is registered`)
    this.#replaceNodeConfigs(nodeId, {})
    this.#changedNodes.add(nodeId)
  }

  #nodesNow(): ReadonlyMap<number, NodeMetadata> {
    return this.#nodes ?? this.#base.nodes
  }

  #setNode(node: NodeMetadata): void {
    this.#nodes ??= new Map(this.#base.nodes)
    this.#nodes.set(node.nodeId, node)
    this.#changedNodes.add(node.nodeId)
  }

  #createTopic(record: TopicRecord, version: number): void {
    const { name, topicId } = record
    const exists = this.#topics.has(name) || (this.#base.topics.has(name) && !this.#removed.has(name))
    invariant(!exists, `topic ${name} is created once`)
    invariant(!this.#names.has(topicId) && !this.#base.topicNamesById.has(topicId), `topic id ${topicId} is unique`)
    this.#names.set(topicId, name)
    if (this.#base.restorableTopics.has(topicId)) this.#setRestorable(topicId, undefined)
    this.#topics.set(name, TopicDraft.create(record, version))
  }

  #setConfig(record: TopicConfigRecord, version: number): void {
    const { topicId, key, value, keptKey, keptValue, addedKey, addedValue, exactKey, exactValue, implicit } = record
    const topic = this.#topicOfId(topicId)
    if (implicit) topic.setImplicitMinIsr(version)
    else if (record.deadLetters !== undefined) topic.setDeadLetters(record.deadLetters)
    else if (record.hasDefaultReplicas !== undefined) topic.setDefaultReplicas(record.hasDefaultReplicas)
    // Versions up to 0.4.0 stored some settings in these fields, which still older nodes skipped.
    else if (exactKey !== undefined) topic.setConfig(exactKey, exactValue, version)
    else if (addedKey !== undefined) topic.setConfig(addedKey, addedValue, version)
    else if (keptKey !== undefined) topic.setConfig(keptKey, keptValue, version)
    else topic.setConfig(key, value, version)
  }

  #setPartition(record: PartitionRecord, version: number): void {
    const nodes = this.#nodesNow()
    for (const nodeId of record.replicas)
      invariant(nodes.has(nodeId), `replicas are on registered nodes, but node ${nodeId} is not registered`)
    this.#topicOfId(record.topicId).setPartition(record, version)
  }

  #removeTopic({ topicId, restorable }: RemoveTopicRecord, version: number): void {
    const { name } = this.#topicOfId(topicId)
    const before = this.#base.topics.get(name)
    if (before?.topicId === topicId) this.#removed.set(name, before)
    this.#topics.delete(name)
    this.#names.set(topicId, undefined)
    this.#removedVersions.delete(name)
    this.#removedVersions.set(name, version)
    if (restorable !== undefined) this.#setRestorable(topicId, { ...restorable, topicId })
  }

  #setRestorable(topicId: string, topic: RestorableTopic | undefined): void {
    this.#restorable ??= new Map(this.#base.restorableTopics)
    setRestorable(this.#restorable, topicId, topic)
  }

  #takeProducerIds({ firstProducerId, nextProducerId }: ProducerIdBlockRecord): void {
    invariant(
      firstProducerId === this.#nextProducerId,
      `producer id blocks are contiguous: ${this.#nextProducerId} is next, not ${firstProducerId}`,
    )
    invariant(nextProducerId > firstProducerId, 'a block of producer ids is not empty')
    this.#nextProducerId = nextProducerId
  }

  #setAccess({ entry, removed }: AccessRecord): void {
    invariant(entry !== undefined, 'every access entry has a type known to this version; this one was written by a newer version')
    this.#access.set(accessKey(entry), removed ? undefined : entry)
  }

  #setGroupConfig({ group, key, value }: GroupConfigRecord): void {
    this.#groupConfigs.set(group, withValue(this.#groupConfigs.get(group) ?? this.#base.groupConfigs.get(group), key, value))
  }

  #setNodeConfig({ nodeId, key, value }: NodeConfigRecord, version: number): void {
    if (nodeId === undefined) {
      this.#clusterConfigs = withValue(this.#clusterConfigs, key, value)
      this.#clusterConfigsVersion = version
      this.#hasNewDefaults ||= isTopicDefault(key)
    } else this.#replaceNodeConfigs(nodeId, withValue(this.#nodeConfigs.get(nodeId), key, value))
  }

  #replaceNodeConfigs(nodeId: number, configs: Readonly<Record<string, string>>): void {
    const all = new Map(this.#nodeConfigs)
    if (Object.keys(configs).length === 0) all.delete(nodeId)
    else all.set(nodeId, configs)
    this.#nodeConfigs = all
  }

  #setPush({ name, subscription }: PushRecord): void {
    this.#pushes ??= new Map(this.#base.pushes)
    if (subscription === undefined) this.#pushes.delete(name)
    else this.#pushes.set(name, subscription)
  }

  #setRoute({ name, route }: RouteRecord): void {
    this.#routes ??= new Map(this.#base.routes)
    if (route === undefined) this.#routes.delete(name)
    else this.#routes.set(name, route)
  }

  #setMirror({ name, mirror }: MirrorRecord): void {
    this.#mirrors ??= new Map(this.#base.mirrors)
    if (mirror === undefined) this.#mirrors.delete(name)
    else this.#mirrors.set(name, mirror)
  }

  #topicOfId(topicId: string): TopicDraft {
    const name = this.#names.has(topicId) ? this.#names.get(topicId) : this.#base.topicNamesById.get(topicId)
    invariant(name !== undefined, `records refer to existing topics, but topic id ${topicId} does not exist`)
    const present = this.#topics.get(name)
    if (present !== undefined) return present
    const base = this.#base.topics.get(name)
    invariant(base?.topicId === topicId, `topic ${name} has the id ${topicId}`)
    const draft = TopicDraft.of(base)
    this.#topics.set(name, draft)
    return draft
  }
}

function withValue(configs: Readonly<Record<string, string>> | undefined, key: string, value: string | undefined): Record<string, string> {
  const { [key]: _, ...others } = configs ?? {}
  return value === undefined ? others : { ...others, [key]: value }
}

function partitionsOf(topics: readonly TopicMetadata[]): number {
  return topics.reduce((sum, { partitions }) => sum + partitions.length, 0)
}
