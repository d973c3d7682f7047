/** Creating and deleting topics, and adding partitions. Pure. */
import { clusterNumber } from '../../protocol/settings/cluster-config.ts'
import { targetIn } from '../../protocol/jobs/dead-letter-targets.ts'
import { TidemarkError } from '../../protocol/errors.ts'
import type { MetadataRecord } from '../../protocol/gen/tidemark/v1/metadata.ts'
import { INTERNAL_TOPICS, isInternalTopic } from '../../protocol/naming/internal-topics.ts'
import { topicCollisionKey, validateTopicName } from '../../protocol/naming/names.ts'
import { NEW_TOPIC_PARTITIONER } from '../../protocol/settings/topic-config.ts'
import { machineCount } from './machines.ts'
import { placementNodes, placeReplicas } from './placement.ts'
import type {
  CreateTopic,
  CreateTopicResult,
  DeleteTopicsRequest,
  GrowTopic,
  RequestOf,
  ResponseOf,
  TopicResult,
  TopicResults,
} from '../requests/requests.ts'
import { configRecord, implicitMinIsrRecord } from './config-records.ts'
import { checkNewSettings } from './configs.ts'
import { deadLetterRecords, TargetChanges } from './dead-letter-targets.ts'
import { type Decision, decideEntry, repeatChecker } from './decision.ts'
import { inheritedDefaultReplicas, supportedDefaultReplicas } from './default-replicas.ts'
import type { MetadataImage, NodeMetadata, TopicMetadata } from './image.ts'
import {
  checkKnownNames,
  dependentsOf,
  checkUnchanged,
  existingTopic,
  hasRoom,
  isAvailable,
  replicaCount,
  undrainedBrokers,
} from './lookup.ts'
import { checkTarget } from './reassign.ts'
import { removedVersion } from './removed-topics.ts'
import { checkSqsQueue } from './sqs-queues.ts'
import { MIN_ISR_KEY, REPLICAS_USUAL, USUAL_MIN_ISR } from './topic-defaults.ts'
import { isMirrored, mirroredError } from './mirror-state.ts'

/** Maximum partitions per topic. */
export const PARTITIONS_MAX = 10_000
/** Maximum partitions of a small cluster. Each costs its replicas file descriptors and a few kilobytes of memory. */
export const CLUSTER_PARTITIONS_MAX = 100_000
const PARTITIONS_PER_BROKER = 4000
/** Every node holds the whole metadata, and receives its snapshot in one message. */
const LARGE_CLUSTER_PARTITIONS_MAX = 500_000

/** Each dot or underscore in a name doubles the number of its spellings. */
const SEPARATORS_MAX = 6

export interface CreateContext {
  /** Defaults for values that the request omits. */
  readonly defaults: { readonly partitions: number; readonly replicas: number }
  /** Generates a new id in the format of `encodeUuid`. */
  readonly newTopicId: () => string
  /** A restore keeps the settings of its topics as they are. It adds them in any order, so their dead-letter targets are not checked. */
  readonly isRestore?: boolean
}

export function clusterPartitionsMax(image: MetadataImage): number {
  return Math.min(LARGE_CLUSTER_PARTITIONS_MAX, Math.max(CLUSTER_PARTITIONS_MAX, PARTITIONS_PER_BROKER * undrainedBrokers(image).length))
}

export function createTopics(
  image: MetadataImage,
  request: RequestOf<'createTopics'>,
  context: CreateContext,
): Decision<ResponseOf<'createTopics'>> {
  const plan = new Plan(image)
  const targets = context.isRestore ? undefined : new TargetChanges(image, request.owner)
  const checkUnique = repeatChecker(
    'topic',
    request.topics.map(({ name }) => name),
  )
  const taken = new Map<string, string>()
  const spellings = request.topics.map(({ name }) => spellingsOf(name))
  const candidates = spellings.includes(undefined) ? image.topics.keys() : spellings.flatMap((names) => names ?? [])
  for (const name of candidates) if (image.topics.has(name)) taken.set(topicCollisionKey(name), name)
  const topics = request.topics.map((requested) =>
    decideEntry<CreateTopicResult>(
      () => {
        checkUnique(requested.name)
        checkName(image, requested.name, taken)
        checkUnchanged(`topic ${requested.name}`, removedVersion(image.removedTopics, requested.name), request.asOfVersion)
        checkNewSettings(requested.configs)
        const result = createTopic(image, plan, requested, context, targets)
        taken.set(topicCollisionKey(requested.name), requested.name)
        return result
      },
      (error) => ({ name: requested.name, error }),
    ),
  )
  return { records: request.validateOnly ? [] : plan.records, response: { topics } }
}

export function deleteTopics(image: MetadataImage, request: DeleteTopicsRequest): Decision<TopicResults> {
  const records: MetadataRecord[] = []
  const { untilMs = 0, topics: uploads = [] } = request.finalUploads ?? {}
  const sealedEpochs = new Map(uploads.map(({ topicId, leaderEpochs }) => [topicId, leaderEpochs]))
  const topics = decideByName(request.names, (name) => {
    const { topicId, partitions } = existingTopic(image, name, request.asOfVersion)
    checkKnownNames(`the routes or webhooks of topic ${name}`, dependentsOf(image, name), request.knownDependents)
    const epochs = sealedEpochs.get(topicId)
    // A seal lasts until its leader epoch ends, so an unchanged epoch proves that nothing was written after the upload.
    const restorable = epochs && { topicId, untilMs, complete: partitions.every(({ leaderEpoch }, at) => leaderEpoch === epochs[at]) }
    records.push({ record: { $case: 'removeTopic', value: { topicId, restorable } } })
  })
  return { records, response: { topics } }
}

export function growTopics(image: MetadataImage, request: RequestOf<'growTopics'>): Decision<TopicResults> {
  const plan = new Plan(image)
  const requested = new Map(request.topics.map((topic) => [topic.name, topic]))
  const topics = decideByName(
    request.topics.map(({ name }) => name),
    (name) => growTopic(image, plan, existingTopic(image, name, request.asOfVersion), requested.get(name) as GrowTopic),
  )
  return { records: request.validateOnly ? [] : plan.records, response: { topics } }
}

/** Accumulates the partitions that one request adds, so that each entry accounts for the earlier ones. */
class Plan {
  readonly records: MetadataRecord[] = []
  readonly #image: MetadataImage
  readonly #available: readonly NodeMetadata[]
  readonly #unavailable: readonly NodeMetadata[]
  #clusterPartitions: number

  constructor(image: MetadataImage) {
    this.#image = image
    const brokers = undrainedBrokers(image)
    const alive = brokers.filter(isAvailable)
    const withSpace = alive.filter(hasRoom)
    this.#available = withSpace.length > 0 ? withSpace : alive
    // As a fallback, prefer a node with a full disk to one that is down.
    this.#unavailable = [...new Set([...alive, ...brokers])].filter((node) => !this.#available.includes(node))
    this.#clusterPartitions = image.partitionCount
  }

  /** The default replication factor: enough to survive the loss of a machine, if the cluster is large enough. */
  get usualReplicas(): number {
    return this.#assignableCount >= REPLICAS_USUAL ? REPLICAS_USUAL : 1
  }

  /** The number of machines that can be assigned a replica, or 0 while no node could lead the partition. */
  get #assignableCount(): number {
    return this.#available.length === 0 ? 0 : machineCount([...this.#available, ...this.#unavailable])
  }

  /** Throws `INVALID_REPLICATION_FACTOR` without replicas, or when there are fewer machines than replicas. */
  checkReplicas(replicas: number, isDefault = false): void {
    if (replicas < 1) throw new TidemarkError('INVALID_REPLICATION_FACTOR', 'a topic needs at least one replica')
    if (replicas > this.#assignableCount) {
      const source = isDefault ? ' (the default: default.replication.factor or default_replicas)' : ''
      const unit = this.#image.nodes.values().some(({ firstNodeId }) => firstNodeId !== undefined) ? 'machines' : 'nodes'
      const message = `${replicas} replicas${source} need as many ${unit}, but only ${this.#assignableCount} can host replicas`
      throw new TidemarkError('INVALID_REPLICATION_FACTOR', message)
    }
  }

  /** Throws `INVALID_PARTITIONS` if a total of `partitions` exceeds the topic limit, or `added` more exceed the cluster limit. */
  checkPartitions(partitions: number, added: number): void {
    if (partitions < 1) throw new TidemarkError('INVALID_PARTITIONS', 'a topic needs at least one partition')
    if (partitions > PARTITIONS_MAX)
      throw new TidemarkError(
        'INVALID_PARTITIONS',
        `${partitions} partitions were requested, but a topic can have at most ${PARTITIONS_MAX}`,
      )
    const total = this.#clusterPartitions + added
    const max = clusterPartitionsMax(this.#image)
    if (added > 0 && total > max) {
      throw new TidemarkError('INVALID_PARTITIONS', `the cluster would have ${total} partitions, at most ${max} are allowed`)
    }
  }

  /** Validates an explicit replica assignment for new partitions. Throws `INVALID_REPLICA_ASSIGNMENT`. */
  checkAssignment(topic: string, first: number, replicas: number, places: readonly (readonly number[])[]): void {
    for (const [index, nodeIds] of places.entries()) {
      checkTarget(this.#image, { topic, partition: first + index, replicas: nodeIds })
      const where = `${topic}-${first + index}`
      if (nodeIds.length === 0 || nodeIds.length !== replicas)
        throw new TidemarkError(
          'INVALID_REPLICA_ASSIGNMENT',
          `${where} would have ${nodeIds.length} replicas, but the topic's other partitions have ${replicas}`,
        )
      if (!this.#available.some(({ nodeId }) => nodeIds.includes(nodeId)))
        throw new TidemarkError(
          'INVALID_REPLICA_ASSIGNMENT',
          `${where} would have no leader: none of the nodes ${nodeIds.join(', ')} is alive and has free disk space`,
        )
    }
  }

  /**
   * Adds the records for new partitions. Without an explicit assignment, nodes that are down or have a full disk get replicas only if too
   * few other nodes or racks are available. Those replicas join the ISR when their nodes recover.
   */
  addPartitions(topicId: string, first: number, added: number, replicas: number, places: CreateTopic['places']): void {
    const nodes = placementNodes(this.#available, this.#unavailable, replicas)
    const placed = places ?? placeReplicas(nodes, added, replicas, this.#clusterPartitions)
    const isUnavailable = (nodeId: number): boolean => this.#unavailable.some((node) => node.nodeId === nodeId)
    placed.forEach((nodeIds, index) => {
      const isr = nodeIds.filter((nodeId) => !isUnavailable(nodeId))
      this.records.push(newPartition(topicId, first + index, nodeIds, isr))
    })
    this.#clusterPartitions += added
  }
}

/** All names that differ from this one only in dots and underscores, and itself. Undefined if it is cheaper to scan the existing names. */
function spellingsOf(name: string): string[] | undefined {
  const [first = '', ...parts] = name.split(/[._]/)
  if (parts.length > SEPARATORS_MAX) return undefined
  return parts.reduce((prefixes, part) => prefixes.flatMap((prefix) => [`${prefix}.${part}`, `${prefix}_${part}`]), [first])
}

function checkName(image: MetadataImage, name: string, taken: ReadonlyMap<string, string>): void {
  validateTopicName(name)
  if (image.topics.has(name)) throw new TidemarkError('TOPIC_ALREADY_EXISTS', `topic ${name} already exists`)
  const other = taken.get(topicCollisionKey(name))
  if (other !== undefined)
    throw new TidemarkError('INVALID_TOPIC_NAME', `topic name ${name} differs from ${other} only in dots and underscores`)
}

function createTopic(
  image: MetadataImage,
  plan: Plan,
  requested: CreateTopic,
  context: CreateContext,
  targets: TargetChanges | undefined,
): CreateTopicResult {
  const { places } = requested
  if (places !== undefined && (requested.partitions !== undefined || requested.replicas !== undefined))
    throw new TidemarkError(
      'INVALID_REQUEST',
      `topic ${requested.name} cannot have both a replica assignment and a partition or replica count`,
    )
  const ownConfigs = INTERNAL_TOPICS.get(requested.name)
  const cluster = ownConfigs === undefined ? image.clusterConfigs : {}
  const partitions = places?.length ?? requested.partitions ?? clusterNumber(cluster, 'num.partitions') ?? context.defaults.partitions
  const configured = clusterNumber(cluster, 'default.replication.factor') ?? (context.defaults.replicas || undefined)
  const chosenReplicas = places?.[0]?.length ?? requested.replicas ?? configured
  const replicas = chosenReplicas ?? plan.usualReplicas
  // Internal topics are created on first use, and routes, groups and queues cannot run without them.
  plan.checkPartitions(partitions, isInternalTopic(requested.name) ? 0 : partitions)
  if (places !== undefined) plan.checkAssignment(requested.name, 0, replicas, places)
  plan.checkReplicas(replicas, places === undefined && requested.replicas === undefined)
  if (ownConfigs !== undefined && Object.keys(requested.configs).length > 0)
    throw new TidemarkError('INVALID_CONFIG', `topic ${requested.name} is an internal topic, and its settings are fixed`)
  // The partitioner cannot change later, so the topic keeps the default that applies now.
  const { partitioner = NEW_TOPIC_PARTITIONER } = cluster
  const configs = ownConfigs ?? { ...(!context.isRestore && { partitioner }), ...requested.configs }
  if (!context.isRestore) checkSqsQueue(image, requested.name, configs, partitions)
  const deadLetters = targetIn(configs) === '' ? undefined : targets?.set(requested.name, targetIn(configs))
  const topicId = context.newTopicId()
  plan.records.push({
    record: { $case: 'topic', value: { name: requested.name, topicId, internal: ownConfigs !== undefined, changedVersion: 0 } },
  })
  plan.records.push(...Object.entries(configs).map(([key, value]) => configRecord(topicId, key, value)))
  if (replicas >= REPLICAS_USUAL && !Object.hasOwn(configs, MIN_ISR_KEY))
    plan.records.push(ownConfigs === undefined ? implicitMinIsrRecord(topicId) : configRecord(topicId, MIN_ISR_KEY, String(USUAL_MIN_ISR)))
  if (replicas < REPLICAS_USUAL && ownConfigs === undefined && !context.isRestore) {
    const isDefault = chosenReplicas === undefined || inheritedDefaultReplicas(image, requested.name)
    plan.records.push(...supportedDefaultReplicas(image, topicId, isDefault))
  }
  plan.records.push(...deadLetterRecords(topicId, deadLetters))
  plan.addPartitions(topicId, 0, partitions, replicas, places)
  return { name: requested.name, error: undefined, topicId, partitions, replicas }
}

function growTopic(image: MetadataImage, plan: Plan, topic: TopicMetadata, requested: GrowTopic): void {
  if (isMirrored(topic)) throw mirroredError(topic.name, 'add partitions to')
  if (image.topology.queues.get(topic.name)?.id === topic.topicId)
    throw new TidemarkError('INVALID_PARTITIONS', `cannot add partitions to ${topic.name}: an AMQP queue has one partition`)
  const currentCount = topic.partitions.length
  const added = requested.partitions - currentCount
  if (added <= 0)
    throw new TidemarkError(
      'INVALID_PARTITIONS',
      `topic ${topic.name} has ${currentCount} partitions and can only grow, but ${requested.partitions} were requested`,
    )
  checkSqsQueue(image, topic.name, topic.configs, requested.partitions)
  const replicas = replicaCount(topic)
  plan.checkPartitions(requested.partitions, added)
  const { places } = requested
  if (places !== undefined && places.length !== added)
    throw new TidemarkError(
      'INVALID_REPLICA_ASSIGNMENT',
      `${added} partitions would be added to ${topic.name}, but the assignment lists ${places.length}`,
    )
  if (places === undefined) plan.checkReplicas(replicas)
  else plan.checkAssignment(topic.name, currentCount, replicas, places)
  plan.addPartitions(topic.topicId, currentCount, added, replicas, places)
}

function decideByName(names: readonly string[], decide: (name: string) => void): TopicResult[] {
  const checkUnique = repeatChecker('topic', names)
  return names.map((name) =>
    decideEntry<TopicResult>(
      () => {
        checkUnique(name)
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
