/** Creating, deleting and growing topics. Pure. */
import { clusterNumber } from '../../protocol/cluster-config.ts'
import { TidemarkError } from '../../protocol/errors.ts'
import type { MetadataRecord } from '../../protocol/gen/tidemark/v1/metadata.ts'
import { INTERNAL_TOPICS } from '../../protocol/internal-topics.ts'
import { topicCollisionKey, validateTopicName } from '../../protocol/names.ts'
import { placeReplicas } from '../placement.ts'
import type {
  CreateTopic,
  CreateTopicResult,
  CreateTopicsRequest,
  CreateTopicsResponse,
  DeleteTopicsRequest,
  GrowTopic,
  GrowTopicsRequest,
  TopicResult,
  TopicResults,
} from '../requests.ts'
import { configRecord, implicitMinIsrRecord, withRequiredLevel } from './config-records.ts'
import { checkMinIsrSupported, checkNewSettings } from './configs.ts'
import { type Decision, decideEntry, repeatChecker } from './decision.ts'
import type { MetadataImage, NodeMetadata, TopicMetadata } from './image.ts'
import { checkUnchanged, existingTopic, hasRoom, isPresent, replicaCount, stayingBrokers } from './lookup.ts'
import { checkTarget } from './reassign.ts'
import { removedVersion } from './removed-topics.ts'
import { MIN_ISR_KEY, REPLICAS_USUAL, USUAL_MIN_ISR } from './topic-defaults.ts'

/** Partitions of one topic. */
export const PARTITIONS_MAX = 10_000
/** Partitions of the whole cluster: each costs its leader open files and some kilobytes. */
export const CLUSTER_PARTITIONS_MAX = 100_000

export interface CreateContext {
  /** For topics whose creator does not say. */
  readonly defaults: { readonly partitions: number; readonly replicas: number }
  /** A fresh id, in the form of `encodeUuid`. */
  readonly newTopicId: () => string
}

export function createTopics(image: MetadataImage, request: CreateTopicsRequest, context: CreateContext): Decision<CreateTopicsResponse> {
  const plan = new Plan(image)
  const refuseRepeated = repeatChecker(
    'topic',
    request.topics.map(({ name }) => name),
  )
  const taken = new Map<string, string>()
  // A name without dots and underscores collides only with itself, so the common case looks at no other topic.
  if (request.topics.some(({ name }) => /[._]/.test(name))) {
    for (const name of image.topics.keys()) taken.set(topicCollisionKey(name), name)
  }
  const topics = request.topics.map((wanted) =>
    decideEntry<CreateTopicResult>(
      () => {
        refuseRepeated(wanted.name)
        checkName(image, wanted.name, taken)
        checkUnchanged(`topic ${wanted.name}`, removedVersion(image.removedTopics, wanted.name), request.asOfVersion)
        checkNewSettings(image, wanted.configs)
        const result = createTopic(image, plan, wanted, context)
        taken.set(topicCollisionKey(wanted.name), wanted.name)
        return result
      },
      (error) => ({ name: wanted.name, error }),
    ),
  )
  return { records: request.validateOnly ? [] : withRequiredLevel(image, plan.records), response: { topics } }
}

export function deleteTopics(image: MetadataImage, request: DeleteTopicsRequest): Decision<TopicResults> {
  const records: MetadataRecord[] = []
  const topics = decideByName(request.names, (name) => {
    const { topicId } = existingTopic(image, name, request.asOfVersion)
    records.push({ record: { $case: 'removeTopic', value: { topicId } } })
  })
  return { records, response: { topics } }
}

export function growTopics(image: MetadataImage, request: GrowTopicsRequest): Decision<TopicResults> {
  const plan = new Plan(image)
  const wanted = new Map(request.topics.map((topic) => [topic.name, topic]))
  const topics = decideByName(
    request.topics.map(({ name }) => name),
    (name) => growTopic(plan, existingTopic(image, name, request.asOfVersion), wanted.get(name) as GrowTopic),
  )
  return { records: request.validateOnly ? [] : plan.records, response: { topics } }
}

/** The partitions that one request adds. Each entry is decided with the partitions of the entries before it in place. */
class Plan {
  readonly records: MetadataRecord[] = []
  readonly #image: MetadataImage
  readonly #present: readonly NodeMetadata[]
  readonly #away: readonly NodeMetadata[]
  #clusterPartitions: number

  constructor(image: MetadataImage) {
    this.#image = image
    const brokers = stayingBrokers(image)
    const alive = brokers.filter(isPresent)
    const roomy = alive.filter(hasRoom)
    this.#present = roomy.length > 0 ? roomy : alive
    // A full disk is a better place than a node that does not answer.
    this.#away = [...new Set([...alive, ...brokers])].filter((node) => !this.#present.includes(node))
    this.#clusterPartitions = image.partitionCount
  }

  /** Replicas of a topic whose creator does not say: it survives the loss of a node where there are enough nodes. */
  get usualReplicas(): number {
    return this.#placesCount >= REPLICAS_USUAL ? REPLICAS_USUAL : 1
  }

  /** Nodes that may get a replica; none while there is no node to lead the partition. */
  get #placesCount(): number {
    return this.#present.length === 0 ? 0 : this.#present.length + this.#away.length
  }

  /** Throws `INVALID_REPLICATION_FACTOR` when there are fewer nodes than replicas. */
  checkReplicas(replicas: number, isDefault = false): void {
    if (replicas > this.#placesCount) {
      const source = isDefault ? ' (the default: default.replication.factor or default_replicas)' : ''
      const message = `${replicas} replicas${source} need as many nodes, ${this.#placesCount} may get some`
      throw new TidemarkError('INVALID_REPLICATION_FACTOR', message)
    }
  }

  /** Throws `INVALID_PARTITIONS` unless a topic may come to have `partitions` by adding `added`. */
  checkPartitions(partitions: number, added: number): void {
    if (partitions > PARTITIONS_MAX)
      throw new TidemarkError('INVALID_PARTITIONS', `${partitions} partitions were asked for, a topic may have ${PARTITIONS_MAX}`)
    const total = this.#clusterPartitions + added
    if (total > CLUSTER_PARTITIONS_MAX) {
      throw new TidemarkError(
        'INVALID_PARTITIONS',
        `the cluster would have ${total} partitions, at most ${CLUSTER_PARTITIONS_MAX} are allowed`,
      )
    }
  }

  /** Throws `INVALID_REPLICA_ASSIGNMENT` unless each of the new partitions can have its replicas where the request wants them. */
  checkPlaces(topic: string, first: number, replicas: number, places: readonly (readonly number[])[]): void {
    for (const [index, nodeIds] of places.entries()) {
      checkTarget(this.#image, { topic, partition: first + index, replicas: nodeIds })
      const where = `${topic}-${first + index}`
      if (nodeIds.length === 0 || nodeIds.length !== replicas)
        throw new TidemarkError(
          'INVALID_REPLICA_ASSIGNMENT',
          `${where} would have ${nodeIds.length} replicas, and other partitions of the topic ${replicas}`,
        )
      if (!this.#present.some(({ nodeId }) => nodeIds.includes(nodeId)))
        throw new TidemarkError(
          'INVALID_REPLICA_ASSIGNMENT',
          `${where} could not be led: no node of ${nodeIds.join(', ')} is alive and has room`,
        )
    }
  }

  /**
   * Nodes that are away or have no room get replicas only where too few others are left. Those replicas come into sync when their nodes are
   * back.
   */
  addPartitions(topicId: string, first: number, added: number, replicas: number, places: CreateTopic['places']): void {
    const nodes = [...this.#present, ...this.#away.slice(0, Math.max(0, replicas - this.#present.length))]
    const placed = places ?? placeReplicas(nodes, added, replicas, this.#clusterPartitions)
    const isAway = (nodeId: number): boolean => this.#away.some((node) => node.nodeId === nodeId)
    placed.forEach((nodeIds, index) => {
      const isr = nodeIds.filter((nodeId) => !isAway(nodeId))
      this.records.push(newPartition(topicId, first + index, nodeIds, isr))
    })
    this.#clusterPartitions += added
  }
}

function checkName(image: MetadataImage, name: string, taken: ReadonlyMap<string, string>): void {
  validateTopicName(name)
  if (image.topics.has(name)) throw new TidemarkError('TOPIC_ALREADY_EXISTS', `topic ${name} exists`)
  const other = taken.get(topicCollisionKey(name))
  if (other !== undefined)
    throw new TidemarkError('INVALID_TOPIC_NAME', `topic name ${name} differs from ${other} only in dots and underscores`)
}

function createTopic(image: MetadataImage, plan: Plan, wanted: CreateTopic, context: CreateContext): CreateTopicResult {
  const { places } = wanted
  if (places !== undefined && (wanted.partitions !== undefined || wanted.replicas !== undefined))
    throw new TidemarkError('INVALID_REQUEST', `the replicas of ${wanted.name} are both counted and placed`)
  const ownConfigs = INTERNAL_TOPICS.get(wanted.name)
  const cluster = ownConfigs === undefined ? image.clusterConfigs : {}
  const partitions = places?.length ?? wanted.partitions ?? clusterNumber(cluster, 'num.partitions') ?? context.defaults.partitions
  const defaultReplicas = clusterNumber(cluster, 'default.replication.factor') ?? (context.defaults.replicas || plan.usualReplicas)
  const replicas = places?.[0]?.length ?? wanted.replicas ?? defaultReplicas
  plan.checkPartitions(partitions, partitions)
  if (places !== undefined) plan.checkPlaces(wanted.name, 0, replicas, places)
  plan.checkReplicas(replicas, places === undefined && wanted.replicas === undefined)
  if (ownConfigs !== undefined && Object.keys(wanted.configs).length > 0)
    throw new TidemarkError('INVALID_CONFIG', `topic ${wanted.name} is kept by tidemark itself, and its settings are fixed`)
  // The partitioner cannot change later, so the topic keeps the default that applies now.
  const { partitioner } = cluster
  const configs = ownConfigs ?? { ...(partitioner !== undefined && { partitioner }), ...wanted.configs }
  checkMinIsrSupported(image, configs, replicas)
  const topicId = context.newTopicId()
  plan.records.push({
    record: { $case: 'topic', value: { name: wanted.name, topicId, internal: ownConfigs !== undefined, changedVersion: 0 } },
  })
  plan.records.push(...Object.entries(configs).map(([key, value]) => configRecord(topicId, key, value)))
  if (replicas >= REPLICAS_USUAL && !Object.hasOwn(configs, MIN_ISR_KEY))
    plan.records.push(ownConfigs === undefined ? implicitMinIsrRecord(topicId) : configRecord(topicId, MIN_ISR_KEY, String(USUAL_MIN_ISR)))
  plan.addPartitions(topicId, 0, partitions, replicas, places)
  return { name: wanted.name, error: undefined, topicId, partitions, replicas }
}

function growTopic(plan: Plan, topic: TopicMetadata, wanted: GrowTopic): void {
  const present = topic.partitions.length
  const added = wanted.partitions - present
  if (added <= 0)
    throw new TidemarkError(
      'INVALID_PARTITIONS',
      `topic ${topic.name} has ${present} partitions and can only grow, ${wanted.partitions} were asked for`,
    )
  const replicas = replicaCount(topic)
  plan.checkPartitions(wanted.partitions, added)
  const { places } = wanted
  if (places !== undefined && places.length !== added)
    throw new TidemarkError(
      'INVALID_REPLICA_ASSIGNMENT',
      `${added} partitions would be added to ${topic.name}, and ${places.length} are placed`,
    )
  if (places === undefined) plan.checkReplicas(replicas)
  else plan.checkPlaces(topic.name, present, replicas, places)
  plan.addPartitions(topic.topicId, present, added, replicas, places)
}

function decideByName(names: readonly string[], decide: (name: string) => void): TopicResult[] {
  const refuseRepeated = repeatChecker('topic', names)
  return names.map((name) =>
    decideEntry<TopicResult>(
      () => {
        refuseRepeated(name)
        decide(name)
        return { name, error: undefined }
      },
      (error) => ({ name, error }),
    ),
  )
}

function newPartition(topicId: string, partition: number, replicas: readonly number[], isr: number[]): MetadataRecord {
  return {
    record: {
      $case: 'partition',
      value: {
        topicId,
        partition,
        replicas: [...replicas],
        isr,
        leader: isr[0] as number,
        leaderEpoch: 0,
        partitionEpoch: 0,
        elr: [],
        addingReplicas: [],
        removingReplicas: [],
        lastKnownLeader: -1,
      },
    },
  }
}
