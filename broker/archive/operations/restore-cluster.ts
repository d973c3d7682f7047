/**
 * Restores another cluster into this one, from a restore point or from the newest records, in several calls. Each call compares the archive with the metadata and adds the next missing
 * part, so any node can continue an interrupted restore:
 *
 * 1. cluster settings, which the topics inherit;
 * 2. the topics, with their original ids, by which groups and queues refer to them;
 * 3. the internal topics, adjusted to where the other topics end;
 * 4. users, ACLs, group settings, webhooks, routes, mirrors and exchanges.
 */
import { type Feature, levelOf } from '../../../controller/metadata/feature-levels.ts'
import { enableFeature } from '../../../controller/requests/enable-feature.ts'
import { hasComparison } from '../../../protocol/records/filter.ts'
import { machineCount } from '../../../controller/metadata/machines.ts'
import type { MetadataImage } from '../../../controller/metadata/image.ts'
import { topicById, undrainedBrokers } from '../../../controller/metadata/lookup.ts'
import { idAfterLoss } from '../../../controller/metadata/schema-ids.ts'
import { imageToSnapshot } from '../../../controller/metadata/snapshot.ts'
import { REPLICAS_USUAL } from '../../../controller/metadata/topic-defaults.ts'
import type { RequestOf } from '../../../controller/requests/requests.ts'
import { TidemarkError } from '../../../protocol/errors.ts'
import type { RestoreClusterRequest, RestoreClusterResponse } from '../../../protocol/gen/tidemark/v1/archive.ts'
import {
  AUDIT_TOPIC,
  isInternalTopic,
  JOB_OUTPUT_TOPIC,
  QUEUE_STATE_TOPIC,
  RUNS_TOPIC,
  SCHEDULED_TOPIC,
  SCHEMAS_TOPIC,
  TRANSACTION_STATE_TOPIC,
} from '../../../protocol/naming/internal-topics.ts'
import { mapConcurrently } from '../../../runtime/concurrently.ts'
import { CLUSTER_NAME } from '../../access/access.ts'
import { matchesAsText } from '../../access/acl-hosts.ts'
import type { RequestContext } from '../../access/request-context.ts'
import { visibleTo } from '../../access/topic-visibility.ts'
import { type ArchivedTopic, Catalog } from '../catalog.ts'
import { listDiverged } from '../diverged.ts'
import { divergedFolder } from '../layout.ts'
import { correctionFor, restoredEnd } from '../restore/corrections.ts'
import type { PointSource } from '../restore/point-source.ts'
import { type PreparedTopic, prepareTopic } from '../restore/prepare-topic.ts'
import { clusterPoint, newestPoint, noteClusterPoint } from '../restore/select-point.ts'
import type { ArchiveServices } from '../services.ts'
import { STORE_CONCURRENCY } from '../store/object-store.ts'
import { type ArchiveOperationDeps, beginOperation, findSource, openCatalog } from './source.ts'
import { checkpointOf, isMirrored, type TopicMirror } from '../../../controller/metadata/mirror-state.ts'
import { isRestorable } from '../../../controller/metadata/topology.ts'

/** One call restores whole topics until it has reached this many partitions. */
const STEP_PARTITIONS = 256

const RECORDS_PER_REQUEST = 2000

/** The lost cluster may have allocated producer ids after its last snapshot. */
const PRODUCER_ID_MARGIN = 1_000_000_000

const NOT_ONE_MOMENT =
  'the newest records are not from one moment, so transactions can be torn, and groups, queues and routes can repeat or omit work'

const OFFSETS_REUSED =
  'offsets are reused: if the old cluster had later records, new records get their webhook ids, route origins and job ids, and consumers with offsets outside the cluster skip new records'

type RestoreMetadataRequest = RequestOf<'restoreMetadata'>
type MetadataRecord = RestoreMetadataRequest['records'][number]

interface Restore {
  readonly context: RequestContext
  readonly services: ArchiveServices
  readonly catalog: Catalog
  readonly point: PointSource | undefined
  /** Without `point`, the newest one. */
  readonly lastPoint: PointSource | undefined
  /** The metadata that is restored. */
  readonly archived: MetadataImage
  readonly replicasMax: number
  readonly reusesOffsets: boolean
}

export async function restoreCluster(
  context: RequestContext,
  broker: ArchiveOperationDeps,
  request: RestoreClusterRequest,
): Promise<RestoreClusterResponse> {
  const services = await beginOperation(context, broker)
  const { catalog, point, lastPoint } = await selectSource(services, request, context.signal)
  const { image } = broker.view
  const archived = point?.image ?? catalog.image
  const reusesOffsets = request.reuseOffsets === true
  const restore = {
    context,
    services,
    catalog,
    point,
    lastPoint,
    archived,
    reusesOffsets,
    replicasMax: request.replicas || Number.POSITIVE_INFINITY,
  }
  // The newest state of the transactions would not match the other topics. Without it, the open ones are aborted.
  const topics = point?.topics() ?? (await catalog.topics()).filter(({ isDeleted, name }) => !isDeleted && name !== TRANSACTION_STATE_TOPIC)
  checkTarget(restore, image, topics)
  for (const feature of featuresOf(archived, topics)) await enableFeature(broker, feature, context.signal)
  if (image.topics.values().every(({ internal }) => internal)) await noteClusterPoint(services, catalog, point, context.signal)
  await skipSchemaIds(restore)
  const { records } = imageToSnapshot(archived)
  const nextProducerId = Math.max(archived.nextProducerId, catalog.image.nextProducerId) + PRODUCER_ID_MARGIN
  await send(restore, { records: records.filter(({ record }) => record?.$case === 'nodeConfig'), nextProducerId })

  const missing = topics.filter(({ topicId }) => !image.topicNamesById.has(topicId))
  const ordinary = missing.filter(({ name }) => !isInternalTopic(name))
  const keepsAudit = image.topics.has(AUDIT_TOPIC) && missing.some(({ name }) => name === AUDIT_TOPIC)
  const internal = missing.filter(({ name }) => isInternalTopic(name) && !(keepsAudit && name === AUDIT_TOPIC))
  const step = ordinary.length > 0 ? firstStep(ordinary) : internal
  const restored = await restoreTopics(restore, step)
  const done = ordinary.length === 0
  if (done) await restoreEntries(restore, records)
  const warnings = [
    ...restored.flatMap((topic) => topic.warnings),
    ...step.flatMap(({ name, configs }) =>
      configs['remote.storage.enable']?.toLowerCase() === 'false' && visibleTo(context.access)(name)
        ? [`topic ${name} had remote.storage.enable=false, so its records are missing`]
        : [],
    ),
    ...(done && archived.version === 0 ? ['the archive has no metadata snapshot, so users, ACLs and settings are missing'] : []),
    ...(done && point === undefined ? [request.latest ? NOT_ONE_MOMENT : `the archive has no restore point; ${NOT_ONE_MOMENT}`] : []),
    ...(done ? schemaWarnings(restore, image, step) : []),
    ...(done && reusesOffsets ? [OFFSETS_REUSED] : []),
    ...(done ? await laterTopicWarnings(restore) : []),
    ...(done ? await divergedWarnings(restore) : []),
    ...(done && keepsAudit
      ? [
          `this cluster keeps its own ${AUDIT_TOPIC}; to restore the archived one, run \`tidemark archive restore ${AUDIT_TOPIC} --cluster ${catalog.clusterId} --as old-audit\``,
        ]
      : []),
  ]
  return {
    clusterId: catalog.clusterId,
    topics: restored.map(({ info }) => info),
    remainingTopics: ordinary.length + internal.length - step.length,
    done,
    warnings,
    pointMs: point?.name.timeMs ?? 0,
    laterOffsets: restored.reduce((sum, { info, laterCount }) => sum + (isInternalTopic(info.name) ? 0 : laterCount), 0),
  }
}

/** The features of the archived state that a node of version 0.4.0 would ignore or could not read. */
function* featuresOf(
  { access, featureLevel, pushes, routes }: MetadataImage,
  topics: readonly { readonly name: string }[],
): Generator<Feature> {
  if ([...pushes.values(), ...routes.values()].some(({ filter }) => hasComparison(filter))) yield 'comparisons'
  if (access.values().some(({ $case, value }) => $case === 'acl' && !matchesAsText(value.host))) yield 'acl-networks'
  if (featureLevel >= levelOf('staged-delays') && topics.some(({ name }) => name === SCHEDULED_TOPIC)) yield 'staged-delays'
  // The same level has the priorities and the holds of keys.
  if (featureLevel >= levelOf('custom-ids') && topics.some(({ name }) => name === QUEUE_STATE_TOPIC)) yield 'custom-ids'
  if (topics.some(({ name }) => name === RUNS_TOPIC || name === JOB_OUTPUT_TOPIC)) yield 'journals'
}

async function selectSource(
  services: ArchiveServices,
  request: RestoreClusterRequest,
  signal: AbortSignal,
): Promise<Pick<Restore, 'catalog' | 'point' | 'lastPoint'>> {
  const catalog = await openCatalog(services, await findSource(services, request.source ?? {}, false, signal), signal)
  const { store, clusterId, image } = catalog
  if (clusterId === services.node.view.image.clusterId) throw refusal(catalog, 'it is this cluster; restore its topics one at a time')
  const point = await clusterPoint(services, catalog, request, signal)
  const lastPoint = point === undefined ? await newestPoint(services, catalog, signal) : undefined
  const isPointNewer = lastPoint !== undefined && lastPoint.image.version > image.version
  return { catalog: isPointNewer ? new Catalog(store, clusterId, lastPoint.image, signal) : catalog, point, lastPoint }
}

/** Running producers and restored records can use schema ids that the archive does not know. */
async function skipSchemaIds({ services: { node }, catalog, archived, context }: Restore): Promise<void> {
  const highestId = Math.max(archived.highestSchemaId, catalog.image.highestSchemaId)
  const atLeast = idAfterLoss(highestId, node.time.atMost())
  if (atLeast > node.view.image.highestSchemaId) await node.controller.send('allocateSchemaId', { atLeast }, context)
}

function schemaWarnings({ archived, catalog }: Restore, before: MetadataImage, restored: readonly ArchivedTopic[]): string[] {
  const isReplaced = before.topics.has(SCHEMAS_TOPIC) && restored.some(({ name }) => name === SCHEMAS_TOPIC)
  return isReplaced || catalog.image.highestSchemaId > archived.highestSchemaId
    ? ['schemas that were registered after the restored state are missing; restart their producers, which still use the old ids']
    : []
}

async function laterTopicWarnings({ catalog, point, context }: Restore): Promise<string[]> {
  if (point === undefined) return []
  const isVisible = visibleTo(context.access)
  const isLater = ({ name, topicId, isDeleted }: ArchivedTopic): boolean =>
    !isDeleted && !isInternalTopic(name) && !point.image.topicNamesById.has(topicId) && isVisible(name)
  const command = (name: string): string => `tidemark archive restore ${name} --cluster ${catalog.clusterId}`
  return (await catalog.topics())
    .filter(isLater)
    .map(({ name }) => `topic ${name} is not in the restore point; to restore it, run \`${command(name)}\``)
}

async function divergedWarnings({ catalog: { store, clusterId }, context }: Restore): Promise<string[]> {
  if ((await listDiverged(store, clusterId, context.signal)).length === 0) return []
  return [`the archived cluster had been rolled back; ${store.url}/${divergedFolder(clusterId)} lists data that may not be restored`]
}

function refusal({ clusterId }: Catalog, problem: string): TidemarkError {
  return new TidemarkError('INVALID_REQUEST', `cannot restore cluster ${clusterId}: ${problem}`, { outcome: 'failed' })
}

function checkTarget({ catalog, context, replicasMax }: Restore, image: MetadataImage, topics: readonly ArchivedTopic[]): void {
  const ids = new Set(topics.map(({ topicId }) => topicId))
  const own = [...image.topics.values()].filter(({ internal, topicId }) => !internal && !ids.has(topicId))
  const example = own.find(({ name }) => visibleTo(context.access)(name))?.name
  if (own.length > 0)
    throw refusal(catalog, `this cluster must be empty, but has topics of its own${example === undefined ? '' : `, such as ${example}`}`)
  const registry = image.topics.get(SCHEMAS_TOPIC)
  // A restore that has begun has already moved new schema ids beyond the archived ones.
  const mayShareIds = image.highestSchemaId > 0 && image.topics.values().every(({ topicId }) => !ids.has(topicId))
  if (registry !== undefined && mayShareIds) throw refusal(catalog, 'this cluster must be empty, but has schemas of its own')
  const needed = Math.min(
    replicasMax,
    topics.reduce((max, { replicas }) => Math.max(max, replicas), 0),
  )
  const brokers = undrainedBrokers(image)
  const available = machineCount(brokers)
  if (needed <= available) return
  const message = `the archived topics have up to ${needed} replicas, but this cluster has ${available} ${available < brokers.length ? 'machines' : 'brokers'}; start more, or set a lower number of replicas`
  throw new TidemarkError('INVALID_REPLICATION_FACTOR', message, { outcome: 'failed' })
}

function firstStep(topics: readonly ArchivedTopic[]): ArchivedTopic[] {
  let count = 0
  return topics.filter(({ partitions }) => {
    count += partitions
    return count - partitions < STEP_PARTITIONS
  })
}

async function restoreTopics(restore: Restore, topics: readonly ArchivedTopic[]): Promise<PreparedTopic[]> {
  const { context, services, catalog, point, lastPoint, archived, replicasMax } = restore
  const prepared = await mapConcurrently(topics, STORE_CONCURRENCY, async (topic) => {
    const stored = await catalog.withPartitions(topic)
    const source = point === undefined ? stored : { ...stored, partitions: topic.partitions, hasGrown: topic.hasGrown }
    const { name, topicId } = source
    // The cluster's defaults are restored too, so a topic needs only its own settings.
    const { configs = source.configs, deadLetters, mirror } = topicById(archived, topicId) ?? {}
    const replicas = Math.min(source.replicas, replicasMax)
    // A topic that loses its standard replication factor to a smaller cluster regains it when nodes are added.
    const hasDefaultReplicas = (replicas < REPLICAS_USUAL && source.replicas >= REPLICAS_USUAL) || source.hasDefaultReplicas
    const target = { name, topicId, replicas, hasDefaultReplicas, configs: { ...configs }, deadLetters, mirror }
    const correction = correctionFor(name, { image: services.node.view.image, point, nowMs: Math.floor(services.node.time.atMost()) })
    // The id of a delayed record contains its offset. The offsets of the other internal topics identify nothing.
    // A mirror copies the lost records again, at the same offsets.
    const skipsOffsets = !restore.reusesOffsets && !isMirrored(target) && (!isInternalTopic(name) || name === SCHEDULED_TOPIC)
    const one = await prepareTopic(services, {
      catalog,
      source,
      target,
      point,
      lastPoint,
      correction,
      skipsOffsets,
      signal: context.signal,
    })
    const laterPartitions = Math.max(stored.partitions, topicById(catalog.image, topicId)?.partitions.length ?? 0)
    if (laterPartitions > source.partitions)
      one.warnings.push(
        `topic ${name} grew from ${source.partitions} to ${laterPartitions} partitions after the restore point; if you add them again, they start at offset 0, and their records get the ids of lost ones`,
      )
    return mirror === undefined ? one : { ...one, topic: { ...one.topic, mirror: restoredMirror(mirror, one, point ?? lastPoint) } }
  })
  if (prepared.length > 0) await send(restore, { topics: prepared.map((one) => one.topic) })
  return prepared.filter(({ info }) => visibleTo(context.access)(info.name))
}

/** The restored records can be older than the checkpoints. A copy is known to have been complete only if it has the records of a point. */
function restoredMirror(mirror: TopicMirror, { topic: { topicId }, info }: PreparedTopic, point: PointSource | undefined): TopicMirror {
  const atPoint = point && topicById(point.image, topicId)
  const checkpoints = mirror.checkpoints.map((checkpoint, partition) => {
    const hasRecords = (info.partitions[partition]?.endOffset ?? 0) >= (point?.endOffsetOf(topicId, partition) ?? Number.POSITIVE_INFINITY)
    return { ...checkpoint, syncedMs: hasRecords ? checkpointOf({ mirror: atPoint?.mirror }, partition).syncedMs : 0 }
  })
  return { ...mirror, checkpoints }
}

async function restoreEntries(restore: Restore, snapshot: readonly MetadataRecord[]): Promise<void> {
  const { image } = restore.services.node.view
  const records = snapshot.flatMap(({ record }): MetadataRecord[] => {
    if (record?.$case === 'access' || record?.$case === 'groupConfig' || record?.$case === 'push' || record?.$case === 'mirror')
      return [{ record }]
    if (record?.$case === 'topology') return isRestorable(restore.archived.topology, record.value) ? [{ record }] : []
    if (record?.$case !== 'route' || record.value.route === undefined) return []
    const { name, route } = record.value
    const startOffsets = route.startOffsets.map((offset, partition) => Math.min(offset, restoredEnd(image, route.sourceId, partition)))
    return [{ record: { $case: 'route', value: { name, route: { ...route, startOffsets } } } }]
  })
  // Access entries come last, because a restored ACL may deny the caller further requests.
  const ordered = records.toSorted((a, b) => Number(a.record?.$case === 'access') - Number(b.record?.$case === 'access'))
  for (let at = 0; at < ordered.length; at += RECORDS_PER_REQUEST)
    await send(restore, { records: ordered.slice(at, at + RECORDS_PER_REQUEST) })
}

async function send({ context, services }: Restore, request: Partial<RestoreMetadataRequest>): Promise<void> {
  context.access.check('alter', 'cluster', CLUSTER_NAME)
  await services.node.controller.send('restoreMetadata', { topics: [], records: [], nextProducerId: 0, ...request }, context)
}
