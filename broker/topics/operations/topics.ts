/** Topic and cluster metadata operations. Changes go through the active controller; reads use the local metadata image. */
import { machineCount } from '../../../controller/metadata/machines.ts'
import type { MetadataImage, NodeMetadata, TopicMetadata } from '../../../controller/metadata/image.ts'
import { undrainedBrokers } from '../../../controller/metadata/lookup.ts'
import { REPLICAS_USUAL } from '../../../controller/metadata/topic-defaults.ts'
import { PARTITIONS_MAX } from '../../../controller/metadata/topics.ts'
import type {
  CreateTopic,
  CreateTopicResult,
  DeleteTopicsRequest,
  RequestOf,
  ResponseOf,
  TopicResult,
  TopicResults,
} from '../../../controller/requests/requests.ts'
import { splitAddress } from '../../../protocol/naming/addresses.ts'
import { TidemarkError } from '../../../protocol/errors.ts'
import { isInternalTopic } from '../../../protocol/naming/internal-topics.ts'
import { topicCollisionKey } from '../../../protocol/naming/names.ts'
import { ambiguityRefusal } from '../../../protocol/settings/setting-spellings.ts'
import { sleep } from '../../../protocol/retry.ts'
import { linkAbort, routineAbort } from '../../../runtime/abort.ts'
import { type Access, CLUSTER_NAME } from '../../access/access.ts'
import { onlyAllowed } from '../../access/only-allowed.ts'
import type { RequestContext } from '../../access/request-context.ts'
import { isWildcard } from '../../config/setting-values.ts'
import { withCurrentImage } from '../../membership/current-image.ts'
import type { NodeServices } from '../../membership/services.ts'
import type { PartitionServices } from '../../partitions/services.ts'
import { settingsOwner, targetRefusal } from '../dead-letter-target.ts'
import type { SpreadDeps } from '../metadata-spread.ts'
import { type AddedPartitions, withPartitionMemory } from '../partition-memory.ts'
import { confirmRecreated } from '../recreated-topics.ts'

export type TopicsDeps = Pick<
  PartitionServices,
  'catchUp' | 'checkServing' | 'config' | 'controller' | 'controllerId' | 'onStop' | 'partitions' | 'runtime' | 'stateMemory' | 'view'
> &
  SpreadDeps

export interface DeletionDeps extends TopicsDeps {
  /** Deletes topics once the archive, which is a higher layer, has their last records. `commit` replaces the request to the controller. */
  deleteArchivedTopics(
    context: RequestContext,
    request: DeleteTopicsRequest,
    commit?: (uploaded: DeleteTopicsRequest) => Promise<TopicResults>,
  ): Promise<TopicResults>
}

/** Maximum duration of a metadata long poll. */
const METADATA_WAIT_MAX_MS = 300_000

export interface ClusterDescription {
  readonly featureLevel: number
  readonly clusterId: string
  /** The node id of the active controller, or -1 if this node knows of none. */
  readonly controllerId: number
  /** The cluster's nodes, sorted by id, each with the address that the caller can reach. */
  readonly nodes: readonly NodeMetadata[]
  readonly metadataVersion: number
}

export interface DescribeTopicsRequest {
  /** Topic names. Ignored if `all` is set. */
  readonly topics: readonly string[]
  readonly all: boolean
  /** How long to wait for metadata that is newer than `afterVersion` (a long poll). 0 returns immediately. */
  readonly maxWaitMs: number
  readonly afterVersion: number
  /** The topics to create if they are missing, `auto_create_topics` is on and the caller may create them. */
  readonly create: readonly string[]
  /** Settings for the topics created through `create`. */
  readonly configs?: Readonly<Record<string, string>>
  /** The metadata version that the client knows. Topics listed in `create` are not recreated if they were deleted after this version. */
  readonly asOfVersion?: number | undefined
  /** If true, the response includes all changes committed before the request, or the call fails. */
  readonly current: boolean
  /** Set if the client retries `UNKNOWN_TOPIC`. Otherwise the call fails if this node cannot confirm that a topic does not exist. */
  readonly retriesUnknown?: boolean
}

export interface DescribedTopic {
  readonly name: string
  readonly error: TidemarkError | undefined
  /** The topic's metadata. Undefined on error. */
  readonly topic: TopicMetadata | undefined
}

export interface TopicDescriptions {
  readonly metadataVersion: number
  /** The topics in request order, or sorted by name if the request set `all`. */
  readonly topics: readonly DescribedTopic[]
  /** Every node that leads one of the partitions, with the address that the caller can reach. */
  readonly nodes: readonly NodeMetadata[]
}

export async function describeCluster(context: RequestContext, broker: TopicsDeps): Promise<ClusterDescription> {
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

export async function describeTopics(
  context: RequestContext,
  broker: TopicsDeps,
  request: DescribeTopicsRequest,
): Promise<TopicDescriptions> {
  broker.checkServing()
  if (request.maxWaitMs > 0 && broker.view.image.version <= request.afterVersion) {
    await waitForNewerMetadata(context, broker, request)
    broker.checkServing()
  }
  // A client that lists all topics treats a missing topic as deleted, so the list must be current.
  const isConfirmed = await (request.all || request.current ? broker.catchUp.sync() : broker.catchUp.lookForTopics(request.topics))
  if (request.current && !isConfirmed)
    throw new TidemarkError(
      'NOT_CONTROLLER',
      `node ${broker.config.nodeId} cannot confirm that its metadata is current: no controller is responding`,
    )
  if (broker.config.autoCreateTopics && !request.all) await createMissing(context, broker, request)
  const { access } = context
  // The whole call fails, because clients then try another node. They treat the error of one topic as final.
  if (!isConfirmed && !request.all && request.retriesUnknown !== true)
    broker.catchUp.requireKnown(request.topics.filter((name) => access.allows('describe', 'topic', name)))
  const image = broker.view.image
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

/**
 * Parks a metadata long poll. Every idle consumer may have one, so it must neither delay a shutdown nor use `MetadataView.waitForVersion`,
 * whose limited capacity the nodes need for themselves. The limits on connections and their streams bound these polls.
 */
async function waitForNewerMetadata(context: RequestContext, broker: TopicsDeps, request: DescribeTopicsRequest): Promise<void> {
  const { signal, abort, release } = linkAbort(context.signal)
  const end = (): void => abort(routineAbort())
  const unsubscribe = broker.view.subscribe(({ version }) => {
    if (version > request.afterVersion) end()
  })
  const unwatchStop = broker.onStop(end)
  await sleep(Math.min(request.maxWaitMs, METADATA_WAIT_MAX_MS), broker.runtime.timers, signal).catch(() => {})
  for (const cleanUp of [release, unsubscribe, unwatchStop]) cleanUp()
}

/** Creates topics, and resolves once this node's replicas of them are open for reads and writes. */
export async function createTopics(
  context: RequestContext,
  broker: TopicsDeps,
  request: RequestOf<'createTopics'>,
): Promise<ResponseOf<'createTopics'>> {
  broker.checkServing()
  const owner = settingsOwner(context, request)
  const topics = await onlyAllowed(
    request.topics,
    ({ name, configs }) =>
      creationRefusal(context.access, name) ??
      targetRefusal(context.access, name, configs) ??
      // A forwarded request was checked where it entered, or copies stored settings, as for a restore or a dead-letter topic.
      (context.isForwarded ? undefined : ambiguityRefusal(configs, broker.view.image.topics.get(name)?.configs)),
    async (allowed) => (await createAndOpen(broker, { ...request, owner, topics: allowed }, context)).topics,
    ({ name }, error): CreateTopicResult => ({ name, error }),
  )
  return { topics: topics.map((result) => withoutHiddenCollision(result, context.access, broker.view.image)) }
}

/**
 * Replaces the controller's error for a topic name collision if the caller may not describe the existing topic, because that error names
 * it.
 */
function withoutHiddenCollision(result: CreateTopicResult, access: Access, image: MetadataImage): CreateTopicResult {
  const { name, error } = result
  if (error?.code !== 'INVALID_TOPIC_NAME') return result
  const key = topicCollisionKey(name)
  const other = image.topics.keys().find((existing) => topicCollisionKey(existing) === key)
  if (other === undefined || access.allows('describe', 'topic', other)) return result
  return { ...result, error: new TidemarkError(error.code, `topic name ${name} differs from an existing one only in dots and underscores`) }
}

export async function deleteTopics(context: RequestContext, broker: DeletionDeps, request: DeleteTopicsRequest): Promise<TopicResults> {
  broker.checkServing()
  const { asOfVersion, knownDependents } = request
  const { url, keptMs } = broker.config.archive
  const remove = (names: readonly string[]): Promise<TopicResults> => {
    if (context.isForwarded) return broker.controller.send('deleteTopics', { ...request, names }, context)
    if (url !== '' && keptMs > 0) return broker.deleteArchivedTopics(context, { names, asOfVersion, knownDependents })
    return broker.controller.send('deleteTopics', { names, asOfVersion, knownDependents }, context)
  }
  const topics = await onlyAllowed(
    request.names,
    (name) => context.access.refusal('delete', 'topic', name),
    async (names) => (await remove(names)).topics,
    (name, error) => ({ name, error }),
  )
  return { topics }
}

/** Deletes by topic id, so a topic recreated under the same name is unaffected. Returns one result per id, in order. */
export async function deleteTopicsById(context: RequestContext, broker: DeletionDeps, topicIds: readonly string[]): Promise<TopicResult[]> {
  broker.checkServing()
  return withCurrentImage(broker, topicIds, async (requestedIds, image) => {
    const names = requestedIds.map((topicId) => nameForDeletion(context, image, topicId))
    const known = names.filter((name) => name !== undefined)
    const request = { names: known, asOfVersion: image.version }
    const results = (known.length === 0 ? [] : (await deleteTopics(context, broker, request)).topics).values()
    return names.map((name, at) =>
      name === undefined
        ? { name: '', error: new TidemarkError('UNKNOWN_TOPIC_ID', `no topic has the id ${requestedIds[at]}`) }
        : (results.next().value as TopicResult),
    )
  })
}

/**
 * Resolves a topic id to its name. If the caller may not describe the topic, the id is treated as unknown, so that the response does not
 * reveal the topic.
 */
function nameForDeletion({ access }: RequestContext, image: MetadataImage, topicId: string): string | undefined {
  const name = image.topicNamesById.get(topicId)
  return name !== undefined && access.allows('describe', 'topic', name) ? name : undefined
}

export async function growTopics(context: RequestContext, broker: TopicsDeps, request: RequestOf<'growTopics'>): Promise<TopicResults> {
  broker.checkServing()
  const addedBy = ({ name, partitions: total }: RequestOf<'growTopics'>['topics'][number]): AddedPartitions => {
    const { partitions } = broker.view.image.topics.get(name) ?? {}
    const isChecked = partitions !== undefined && total <= PARTITIONS_MAX && !context.isForwarded
    return { topic: name, count: isChecked ? total - partitions.length : 0, replicas: partitions?.[0]?.replicas.length ?? 1 }
  }
  const topics = await withPartitionMemory(broker, (reserve) =>
    onlyAllowed(
      request.topics,
      (topic) => context.access.refusal('alter', 'topic', topic.name) ?? reserve(addedBy(topic)),
      async (allowed) => (await broker.controller.send('growTopics', { ...request, topics: allowed }, context)).topics,
      ({ name }, error) => ({ name, error }),
    ),
  )
  await broker.partitions.opened(request.topics.map(({ name }) => name))
  return { topics }
}

/**
 * Returns the authorization error if the caller may not create the topic. The `create` permission on the cluster allows creating any topic.
 */
function creationRefusal(access: Access, name: string): TidemarkError | undefined {
  return access.allows('create', 'cluster', CLUSTER_NAME) ? undefined : access.refusal('create', 'topic', name)
}

/** The replication factor of a new topic if neither the request nor `default.replication.factor` sets one. */
export function defaultReplicas({ config, view }: Pick<NodeServices, 'config' | 'view'>): number {
  if (config.defaultReplicas > 0) return config.defaultReplicas
  return machineCount(undrainedBrokers(view.image)) >= REPLICAS_USUAL ? REPLICAS_USUAL : 1
}

async function createMissing(
  { access, peer }: RequestContext,
  broker: TopicsDeps,
  { create, configs = {}, asOfVersion }: DescribeTopicsRequest,
): Promise<void> {
  const missing = create.filter(
    (name) => !broker.view.image.topics.has(name) && !isInternalTopic(name) && creationRefusal(access, name) === undefined,
  )
  if (missing.length === 0) return
  const topics = missing.map((name) => ({ name, configs }))
  // Creation errors are ignored: the description that follows reports those topics as unknown.
  await createAndOpen(broker, { topics, validateOnly: false, asOfVersion }, { access, peer })
}

async function createAndOpen(
  broker: TopicsDeps,
  request: RequestOf<'createTopics'>,
  caller: Pick<RequestContext, 'access' | 'peer'> & Partial<RequestContext>,
): Promise<ResponseOf<'createTopics'>> {
  const topics = await withPartitionMemory(broker, (reserve) =>
    onlyAllowed(
      request.topics,
      // A forwarded request was checked where it entered, or is for a topic that a node needs, such as a dead-letter topic.
      (topic) => (caller.isForwarded === true ? undefined : reserve(partitionsAddedBy(broker, topic))),
      async (allowed) => (await broker.controller.send('createTopics', { ...request, topics: allowed }, caller)).topics,
      ({ name }, error): CreateTopicResult => ({ name, error }),
    ),
  )
  await broker.partitions.opened(request.topics.map(({ name }) => name))
  return { topics: request.validateOnly || caller.isForwarded === true ? topics : await confirmRecreated(broker, topics, caller.signal) }
}

/** Counts no partitions for a topic that exists or is too large, so that the controller reports that instead. */
function partitionsAddedBy(broker: TopicsDeps, { name, partitions, replicas, places }: CreateTopic): AddedPartitions {
  const { topics, clusterConfigs } = broker.view.image
  const count = places?.length ?? partitions ?? Number(clusterConfigs['num.partitions'] ?? broker.config.defaultPartitions)
  return {
    topic: name,
    count: topics.has(name) || count > PARTITIONS_MAX ? 0 : count,
    replicas: places?.[0]?.length ?? replicas ?? defaultReplicas(broker),
  }
}

function describeNamed(image: MetadataImage, name: string, access: Access): DescribedTopic {
  // Authorize first, so that the error does not reveal whether the topic exists.
  const refusal = access.refusal('describe', 'topic', name)
  if (refusal !== undefined) return { name, error: refusal, topic: undefined }
  const topic = image.topics.get(name)
  const error = topic === undefined ? new TidemarkError('UNKNOWN_TOPIC', `no topic named ${JSON.stringify(name)}`) : undefined
  return { name, error, topic }
}

/**
 * Returns a function that gives each node the advertised address that this caller can reach: the one at the same index in every node's
 * list. The index is that of the listener that the caller connected to or, with a single listener, of the address that it used. A node with
 * no address at that index keeps its first.
 */
export function addressedFor(
  { view, config }: Pick<NodeServices, 'config' | 'view'>,
  { listener, arrivedAt }: Pick<RequestContext, 'listener' | 'arrivedAt'>,
): (node: NodeMetadata) => NodeMetadata {
  const dialledAt = view.image.nodes.get(config.nodeId)?.alternatives.indexOf(listener) ?? -1
  const addressIndex = config.listen.length > 1 ? arrivedAt - 1 : dialledAt
  return (node) => {
    const alternative = isWildcard(node.host) ? dialled(listener, node.port) : splitAddress(node.alternatives[addressIndex] ?? '')
    return { ...node, host: alternative?.host ?? node.host, port: alternative?.port ?? node.port }
  }
}

/**
 * Returns the address that the caller connected to. It is advertised for a node that listens on a wildcard address and so has no address of
 * its own.
 */
function dialled(listener: string, port: number): { readonly host: string; readonly port: number } | undefined {
  return listener === '' ? undefined : (splitAddress(listener) ?? { host: listener, port })
}

function byName(a: TopicMetadata, b: TopicMetadata): number {
  return a.name < b.name ? -1 : 1
}
