/** Topics and settings: what goes through the controller, and what is read from its image. */
import type { MetadataImage, NodeMetadata, TopicMetadata } from '../../../controller/metadata/image.ts'
import { stayingBrokers } from '../../../controller/metadata/lookup.ts'
import { REPLICAS_USUAL } from '../../../controller/metadata/topic-defaults.ts'
import type {
  CreateTopicResult,
  CreateTopicsRequest,
  CreateTopicsResponse,
  DeleteTopicsRequest,
  GrowTopicsRequest,
  TopicResult,
  TopicResults,
} from '../../../controller/requests.ts'
import { splitAddress } from '../../../protocol/addresses.ts'
import { TidemarkError } from '../../../protocol/errors.ts'
import { isInternalTopic } from '../../../protocol/internal-topics.ts'
import { topicCollisionKey } from '../../../protocol/names.ts'
import { type Access, CLUSTER_NAME } from '../../access/access.ts'
import { onlyAllowed } from '../../access/only-allowed.ts'
import type { Broker } from '../../broker.ts'
import { isWildcard } from '../../config/setting-values.ts'
import { fromPresentImage } from '../../membership/current-image.ts'
import type { RequestContext } from '../../access/request-context.ts'

/** Longest time a question for newer metadata is parked. */
const METADATA_WAIT_MAX_MS = 300_000

export interface ClusterDescription {
  readonly featureLevel: number
  readonly clusterId: string
  /** -1: none, as far as this node knows. */
  readonly controllerId: number
  /** By id, each with the address that the caller can reach. */
  readonly nodes: readonly NodeMetadata[]
  readonly metadataVersion: number
}

export interface DescribeTopicsRequest {
  /** By name. Not looked at when `all` are wanted. */
  readonly topics: readonly string[]
  readonly all: boolean
  /** Parks the request until the metadata is newer than `afterVersion`. 0: answered at once. */
  readonly maxWaitMs: number
  readonly afterVersion: number
  /** Those of the names that are created when they do not exist, where nodes do so. */
  readonly create: readonly string[]
  /** Settings of what is created. */
  readonly configs?: Readonly<Record<string, string>>
  /** Topics that were deleted after this version are not brought back by `create`. */
  readonly asOfVersion?: number | undefined
  /** The answer has everything that was decided before the request, or the call is refused. */
  readonly current: boolean
}

export interface DescribedTopic {
  readonly name: string
  readonly error: TidemarkError | undefined
  /** Undefined with an error. */
  readonly topic: TopicMetadata | undefined
}

export interface TopicDescriptions {
  readonly metadataVersion: number
  /** In the order of the request, or by name. */
  readonly topics: readonly DescribedTopic[]
  /** Every node that leads one of the partitions, with the address that the caller can reach. */
  readonly nodes: readonly NodeMetadata[]
}

export async function describeCluster(context: RequestContext, broker: Broker): Promise<ClusterDescription> {
  broker.checkServing()
  const image = broker.view.image
  return {
    clusterId: image.clusterId,
    featureLevel: image.featureLevel,
    controllerId: broker.controllerId(),
    nodes: [...image.nodes.values()].sort((a, b) => a.nodeId - b.nodeId).map(addressedFor(broker, context)),
    metadataVersion: image.version,
  }
}

export async function describeTopics(context: RequestContext, broker: Broker, request: DescribeTopicsRequest): Promise<TopicDescriptions> {
  broker.checkServing()
  if (request.maxWaitMs > 0) {
    const timeoutMs = Math.min(request.maxWaitMs, METADATA_WAIT_MAX_MS)
    await broker.view.waitForVersion(request.afterVersion, { timeoutMs, signal: context.signal })
  }
  // Whoever asks for all topics takes a topic that is missing for deleted, so the list has to be complete.
  if (request.all || request.current) {
    const isPresent = await broker.catchUp.present()
    if (request.current && !isPresent)
      throw new TidemarkError('NOT_CONTROLLER', `node ${broker.config.nodeId} cannot find out what was decided: no controller answers it`)
  } else await broker.catchUp.knowing(request.topics)
  if (broker.config.autoCreateTopics && !request.all) await createMissing(context, broker, request)
  const image = broker.view.image
  const { access } = context
  const topics = request.all
    ? [...image.topics.values()]
        .filter(({ name }) => access.allows('describe', 'topic', name))
        .sort(byName)
        .map((topic) => ({ name: topic.name, error: undefined, topic }))
    : request.topics.map((name) => describeNamed(image, name, access))
  const leaders = new Set(topics.flatMap(({ topic }) => topic?.partitions.map(({ leader }) => leader) ?? []))
  const nodes = [...image.nodes.values()].filter((node) => leaders.has(node.nodeId)).map(addressedFor(broker, context))
  return { metadataVersion: image.version, topics, nodes }
}

/** Answers once the partitions of the new topics can be written and read on this node. */
export async function createTopics(context: RequestContext, broker: Broker, request: CreateTopicsRequest): Promise<CreateTopicsResponse> {
  broker.checkServing()
  const topics = await onlyAllowed(
    request.topics,
    ({ name }) => creationRefusal(context.access, name),
    async (allowed) => (await createAndOpen(broker, { ...request, topics: allowed }, context)).topics,
    ({ name }, error): CreateTopicResult => ({ name, error }),
  )
  return { topics: topics.map((result) => withoutHiddenCollision(result, context.access, broker.view.image)) }
}

/** The controller's error for a name collision names the existing topic, which the caller may not be allowed to describe. */
function withoutHiddenCollision(result: CreateTopicResult, access: Access, image: MetadataImage): CreateTopicResult {
  const { name, error } = result
  if (error?.code !== 'INVALID_TOPIC_NAME') return result
  const key = topicCollisionKey(name)
  const other = image.topics.keys().find((existing) => topicCollisionKey(existing) === key)
  if (other === undefined || access.allows('describe', 'topic', other)) return result
  return { ...result, error: new TidemarkError(error.code, `topic name ${name} differs from an existing one only in dots and underscores`) }
}

export async function deleteTopics(context: RequestContext, broker: Broker, request: DeleteTopicsRequest): Promise<TopicResults> {
  broker.checkServing()
  const topics = await onlyAllowed(
    request.names,
    (name) => context.access.refusal('delete', 'topic', name),
    async (names) => (await broker.controller.ask('deleteTopics', { ...request, names }, context)).topics,
    (name, error) => ({ name, error }),
  )
  return { topics }
}

/** Goes by the id alone: a topic that was made anew under the same name stays. One result per id, in order. */
export async function deleteTopicsById(context: RequestContext, broker: Broker, topicIds: readonly string[]): Promise<TopicResult[]> {
  broker.checkServing()
  return fromPresentImage(broker, topicIds, async (wanted, image) => {
    const names = wanted.map((topicId) => nameForDeletion(context, image, topicId))
    const known = names.filter((name) => name !== undefined)
    const request = { names: known, asOfVersion: image.version }
    const answers = (known.length === 0 ? [] : (await deleteTopics(context, broker, request)).topics).values()
    return names.map((name, at) =>
      name === undefined
        ? { name: '', error: new TidemarkError('UNKNOWN_TOPIC_ID', `no topic has the id ${wanted[at]}`) }
        : (answers.next().value as TopicResult),
    )
  })
}

/** Who may not see a topic learns nothing from its id. */
function nameForDeletion({ access }: RequestContext, image: MetadataImage, topicId: string): string | undefined {
  const name = image.topicNamesById.get(topicId)
  return name !== undefined && access.allows('describe', 'topic', name) ? name : undefined
}

export async function growTopics(context: RequestContext, broker: Broker, request: GrowTopicsRequest): Promise<TopicResults> {
  broker.checkServing()
  const topics = await onlyAllowed(
    request.topics,
    ({ name }) => context.access.refusal('alter', 'topic', name),
    async (allowed) => (await broker.controller.ask('growTopics', { ...request, topics: allowed }, context)).topics,
    ({ name }, error) => ({ name, error }),
  )
  await broker.partitions.opened(request.topics.map(({ name }) => name))
  return { topics }
}

/** Who may create any topic needs no right for this one. */
function creationRefusal(access: Access, name: string): TidemarkError | undefined {
  return access.allows('create', 'cluster', CLUSTER_NAME) ? undefined : access.refusal('create', 'topic', name)
}

/** The replication factor of a new topic if neither its creator nor `default.replication.factor` gives one. */
export function defaultReplicas({ config, view }: Broker): number {
  if (config.defaultReplicas > 0) return config.defaultReplicas
  return stayingBrokers(view.image).length >= REPLICAS_USUAL ? REPLICAS_USUAL : 1
}

async function createMissing(
  { access, peer }: RequestContext,
  broker: Broker,
  { create, configs = {}, asOfVersion }: DescribeTopicsRequest,
): Promise<void> {
  const missing = create.filter(
    (name) => !broker.view.image.topics.has(name) && !isInternalTopic(name) && creationRefusal(access, name) === undefined,
  )
  if (missing.length === 0) return
  const topics = missing.map((name) => ({ name, configs }))
  // A name that may not be created is reported as unknown by the description that follows.
  await createAndOpen(broker, { topics, validateOnly: false, asOfVersion }, { access, peer })
}

async function createAndOpen(
  broker: Broker,
  request: CreateTopicsRequest,
  asker: Pick<RequestContext, 'access' | 'peer'> & Partial<RequestContext>,
): Promise<CreateTopicsResponse> {
  const response = await broker.controller.ask('createTopics', request, asker)
  await broker.partitions.opened(request.topics.map(({ name }) => name))
  return response
}

function describeNamed(image: MetadataImage, name: string, access: Access): DescribedTopic {
  // The same whether the topic exists or not: who may not see it does not learn that it does.
  const refusal = access.refusal('describe', 'topic', name)
  if (refusal !== undefined) return { name, error: refusal, topic: undefined }
  const topic = image.topics.get(name)
  const error = topic === undefined ? new TidemarkError('UNKNOWN_TOPIC', `no topic named ${JSON.stringify(name)}`) : undefined
  return { name, error, topic }
}

/**
 * Gives nodes the addresses that this caller can reach: those at the same place in each node's list. The place is that of the port which
 * the caller came to, or, where all come to one port, that of the address which it dialled. A node without an address there has its first.
 */
export function addressedFor(
  { view, config }: Broker,
  { listener, arrivedAt }: Pick<RequestContext, 'listener' | 'arrivedAt'>,
): (node: NodeMetadata) => NodeMetadata {
  const dialledAt = view.image.nodes.get(config.nodeId)?.alternatives.indexOf(listener) ?? -1
  const place = config.listen.length > 1 ? arrivedAt - 1 : dialledAt
  return (node) => {
    const alternative = isWildcard(node.host) ? dialled(listener, node.port) : splitAddress(node.alternatives[place] ?? '')
    return { ...node, host: alternative?.host ?? node.host, port: alternative?.port ?? node.port }
  }
}

/** A node that listens on every address does not know its own: it is where the caller found it. */
function dialled(listener: string, port: number): { readonly host: string; readonly port: number } | undefined {
  return listener === '' ? undefined : (splitAddress(listener) ?? { host: listener, port })
}

function byName(a: TopicMetadata, b: TopicMetadata): number {
  return a.name < b.name ? -1 : 1
}
