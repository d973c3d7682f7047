/** Restores one topic, under its own name or a new one. */
import { createHash } from 'node:crypto'
import type { MetadataImage, TopicMetadata } from '../../../controller/metadata/image.ts'
import { topicById } from '../../../controller/metadata/lookup.ts'
import { pausedByRestore } from '../../../controller/metadata/restore.ts'
import type { RestoreTopicRequest, RestoreTopicResponse } from '../../../protocol/gen/tidemark/v1/archive.ts'
import { targetIn } from '../../../protocol/jobs/dead-letter-targets.ts'
import { TidemarkError } from '../../../protocol/errors.ts'
import { encodeUuid } from '../../../protocol/naming/ids.ts'
import { isInternalTopic, SCHEMAS_TOPIC } from '../../../protocol/naming/internal-topics.ts'
import { ambiguityRefusal } from '../../../protocol/settings/setting-spellings.ts'
import { isCompacted, parseTopicConfig } from '../../../protocol/settings/topic-config.ts'
import { authorize } from '../../access/access.ts'
import { ownerOf } from '../../access/owner-access.ts'
import type { RequestContext } from '../../access/request-context.ts'
import { targetPermissions } from '../../topics/dead-letter-target.ts'
import { type ArchivedTopic, type Catalog, knownTopics } from '../catalog.ts'
import { timeText } from '../restore/point-source.ts'
import { type PreparedTopic, prepareTopic, restoredRange, type TopicRestore } from '../restore/prepare-topic.ts'
import { tableSource } from '../restore/select-point.ts'
import { findRestorable, keepLaterRecords } from '../restore/undeletion.ts'
import type { ArchiveServices } from '../services.ts'
import { type ArchiveOperationDeps, beginOperation, findSource, notInArchive, openCatalog } from './source.ts'

const DAY_MS = 86_400_000

export async function restoreTopic(
  context: RequestContext,
  broker: ArchiveOperationDeps,
  request: RestoreTopicRequest,
): Promise<RestoreTopicResponse> {
  const { access, signal } = context
  const name = request.target || request.topic
  const services = await beginOperation(context, broker)
  const permissions = [
    ['read', 'topic', request.topic],
    ['create', 'topic', name],
  ] as const
  authorize(access, permissions)
  if (isInternalTopic(name))
    throw new TidemarkError('INVALID_REQUEST', `topic ${name} is internal: restore it under another name, or restore the whole cluster`)
  const ambiguity = ambiguityRefusal(request.configs)
  if (ambiguity !== undefined) throw ambiguity
  const restoreId = newTopicId(services, request)
  const created = broker.view.image.topics.get(name)
  if (created !== undefined && (created.restoreId ?? created.topicId) === restoreId) {
    const partitions = created.partitions.map((_, partition) => restoredRange(partition, created.archives?.get(partition)))
    return { topic: { name, partitions }, warnings: [], momentMs: 0 }
  }
  const found = await findSource(services, request.source ?? {}, !request.source?.url, signal)
  const hasOnlyOwn = found.clusters.length === 1 && found.clusters[0]?.clusterId === broker.view.image.clusterId
  const catalog = await openCatalog(services, hasOnlyOwn ? { ...found, clusterId: broker.view.image.clusterId } : found, signal)
  const { source, otherIds } = await findTopic(catalog, request, catalog.clusterId === broker.view.image.clusterId)
  checkSamePartitioner(source, request.configs)
  const restorable = name === source.name ? findRestorable(services, catalog, source) : undefined
  const { 'remote.storage.enable': _enabled, 'remote.log.delete.on.disable': _deleted, ...configs } = source.configs
  // A copy under another name has other subjects, so it would refuse every record.
  if (name !== source.name) delete configs['schema.required']
  const relaxed = request.includeDeleted ? relaxedRetention({ ...broker.view.image.clusterConfigs, ...configs }, request.configs) : {}
  const ids = { topicId: restorable?.topicId ?? restoreId, restoreId }
  const settings = { ...configs, ...relaxed, ...request.configs }
  const deadLetters = deadLetterState(context, name === source.name ? topicById(catalog.image, source.topicId) : undefined, settings)
  const hasDefaultReplicas = request.replicas ? false : source.hasDefaultReplicas
  const target = { name, ...ids, replicas: request.replicas || source.replicas, hasDefaultReplicas, configs: settings, deadLetters }
  authorize(access, targetPermissions(name, settings))
  await checkCreatable(context, broker, { ...target, partitions: source.partitions })
  const { untilMs, includeDeleted } = request
  // Job ids and route origins contain the topic's name, so only a copy under another name may use the offsets of missing records.
  const mayLackRecords = restorable?.complete !== true || untilMs !== undefined
  const skipsOffsets = name === source.name && mayLackRecords
  const restore = { catalog, source, target, untilMs, includeDeleted, isUndeletion: restorable !== undefined, skipsOffsets, signal }
  const { topic, response } = await prepare(services, restore, restoreId)
  // A permission may have been revoked while the manifests were written.
  await beginOperation(context, broker)
  authorize(access, permissions)
  if (restorable !== undefined && findRestorable(services, catalog, source)?.untilMs !== restorable.untilMs)
    throw new TidemarkError('UNAVAILABLE', `another request has restored ${name}, or its positions have expired`, { outcome: 'failed' })
  if (source.isDeleted && request.topicId === '' && otherIds.length > 0)
    response.warnings.push(`this is the last deleted topic named ${source.name}; --topic-id selects an earlier one: ${otherIds.join(', ')}`)
  for (const [key, value] of Object.entries(relaxed))
    response.warnings.push(`${name} has ${key}=${value}, because the earlier limit would soon delete the restored records again`)
  if (catalog.clusterId !== broker.view.image.clusterId && catalog.image.topics.has(SCHEMAS_TOPIC))
    response.warnings.push(
      `schema ids in the records of ${name} belong to the registry of cluster ${catalog.clusterId}, and may name other schemas here`,
    )
  response.warnings.push(...continuityWarnings(context, broker.view.image, restore))
  await broker.controller.send('restoreMetadata', { topics: [topic], records: [], nextProducerId: 0 }, context)
  if (restorable !== undefined && (broker.view.image.topics.get(name)?.restoreId ?? restoreId) !== restoreId)
    throw new TidemarkError('TOPIC_ALREADY_EXISTS', `another request has restored ${name}`, { outcome: 'failed' })
  return response
}

/** The records return to their partitions, so another partitioner would send later records of a key elsewhere. */
function checkSamePartitioner({ name, configs }: ArchivedTopic, requested: RestoreTopicRequest['configs']): void {
  const { partitioner } = parseTopicConfig(configs)
  if ((requested['partitioner']?.trim() ?? partitioner) === partitioner) return
  throw new TidemarkError(
    'INVALID_CONFIG',
    `the keys of ${name} were placed with partitioner=${partitioner}, which a restore cannot change; omit the setting`,
  )
}

/** The caller becomes the owner of the restored topic's dead-letter target. */
function deadLetterState(
  context: RequestContext,
  archived: TopicMetadata | undefined,
  configs: TopicMetadata['configs'],
): TopicMetadata['deadLetters'] {
  const formerTopicIds = archived?.deadLetters?.formerTopicIds ?? []
  return targetIn(configs) === '' && formerTopicIds.length === 0 ? undefined : { ...ownerOf(context), formerTopicIds }
}

/** Writes the manifests of the topic as it was at `untilMs`. `spareId` is for the records that an undeletion leaves out. */
async function prepare(
  services: ArchiveServices,
  restore: TopicRestore,
  spareId: string,
): Promise<{ readonly topic: PreparedTopic['topic']; readonly response: RestoreTopicResponse }> {
  const { catalog, source, untilMs, includeDeleted, signal } = restore
  const isTable = isCompacted(parseTopicConfig({ 'cleanup.policy': source.configs['cleanup.policy'] ?? 'delete' }))
  const { point, isExact = true } = isTable && untilMs !== undefined ? await tableSource(services, catalog, source, untilMs, signal) : {}
  const { topic, info, cutCount, newestMs, keptFromMs, warnings } = await prepareTopic(services, { ...restore, point })
  if (keptFromMs !== undefined) {
    const hint = includeDeleted ? '' : '; --include-deleted also restores the records that were deleted within archive.kept'
    throw notInArchive(
      `cannot restore ${source.name} as of ${timeText(untilMs ?? 0)}: its records are kept from ${timeText(keptFromMs)} on${hint}`,
    )
  }
  const pointMs = isExact ? undefined : point?.name.timeMs
  if (pointMs !== undefined)
    warnings.push(
      `compaction has removed earlier values of ${source.name}, so it is restored as of the restore point of ${timeText(pointMs)}`,
    )
  const isLive = services.node.view.image.topicNamesById.has(source.topicId) && point === undefined && cutCount < topic.partitions.length
  if (isLive) warnings.push(`${source.name} still exists; any of its records that are not archived yet are not included`)
  const isCut = cutCount > 0 || point !== undefined
  if (restore.isUndeletion && isCut) {
    await keepLaterRecords(
      services,
      restore,
      spareId,
      info.partitions.map(({ endOffset }) => endOffset),
    )
    const command = `tidemark archive restore ${source.name} --topic-id=${spareId} --as NEW_NAME`
    warnings.push(`the later records of ${source.name} stay in the archive for archive.kept; to read them, run \`${command}\``)
  }
  return { topic, response: { topic: info, warnings, momentMs: pointMs ?? (isCut ? (untilMs ?? 0) : newestMs) } }
}

/** Replaces the inherited limits that may have deleted the records, unless the request sets them. */
function relaxedRetention(inherited: RestoreTopicRequest['configs'], requested: RestoreTopicRequest['configs']): Record<string, string> {
  const limits = Object.entries(inherited).filter(([key]) => (key === 'retention.ms' || key === 'retention.bytes') && !(key in requested))
  const { retentionMs, retentionBytes } = parseTopicConfig(Object.fromEntries(limits))
  return {
    ...(retentionMs < DAY_MS && { 'retention.ms': '1d' }),
    ...(Number.isFinite(retentionBytes) && { 'retention.bytes': 'unlimited' }),
  }
}

/** Says what does not continue where the source has ended. */
function continuityWarnings(
  { access }: RequestContext,
  image: MetadataImage,
  { source, target, isUndeletion, skipsOffsets }: TopicRestore,
): string[] {
  const isReplacement = target.name === source.name && !isUndeletion
  const warnings: string[] = []
  if (!(image.restorableTopics.get(source.topicId)?.complete ?? !isReplacement))
    warnings.push(`the archive may lack the last records of ${source.name}`)
  if (isReplacement)
    warnings.push(
      `${target.name} has a new topic id: its groups, queues and offset stores have no positions, and its records have new webhook ids`,
    )
  const shown = (name: string): string => (access.allows('describe', 'group', name) ? name : '(hidden)')
  for (const route of image.routes.values().filter((one) => skipsOffsets === true && one.target === target.name))
    warnings.push(
      `route ${shown(route.name)} does not copy the records that ${target.name} lacks again, unless you pause it and run \`tidemark group reset\` for it`,
    )
  const paused = pausedByRestore(image, target).map(shown)
  if (paused.length > 0)
    warnings.push(`these webhooks and routes are paused, because they would process ${target.name} from its start: ${paused.join(', ')}`)
  return warnings
}

/** A retry gets the same id, by which it finds the topic that the first attempt has created. */
function newTopicId({ node }: ArchiveServices, { requestId, topic, target }: RestoreTopicRequest): string {
  if (requestId === '') return encodeUuid(node.runtime.random.bytes(16))
  return encodeUuid(
    createHash('sha256')
      .update(JSON.stringify([requestId, topic, target]))
      .digest()
      .subarray(0, 16),
  )
}

/** For a deleted source, `otherIds` are those of the other topics that have had the name. */
async function findTopic(
  catalog: Catalog,
  { topic: name, topicId }: RestoreTopicRequest,
  isOwnCluster: boolean,
): Promise<{ readonly source: ArchivedTopic; readonly otherIds: readonly string[] }> {
  // An existing topic is the newest with its name. Listing all topics would take several requests for each deleted one.
  const existing = isOwnCluster && topicId === '' ? knownTopics(catalog.image).find((topic) => topic.name === name) : undefined
  const source = existing && (await catalog.withPartitions(existing))
  if (source !== undefined && source.storedPartitions.size > 0) return { source, otherIds: [] }
  const named = (await catalog.topics()).filter((topic) => topic.name === name)
  const found = named.find((topic) => topicId === '' || topic.topicId === topicId)
  const where = `the archive of cluster ${catalog.clusterId} in ${catalog.store.url}`
  if (found === undefined && named.length > 0)
    throw notInArchive(`${where} has no topic ${name} with that id, only with ${named.map((topic) => topic.topicId).join(', ')}`)
  if (found === undefined) throw notInArchive(`${where} has no topic ${JSON.stringify(name.slice(0, 255))}`)
  const stored = await catalog.withPartitions(found)
  // Records that were only kept aside have no metadata version.
  const otherIds = named.filter((topic) => topic !== found && topic.metadataVersion > 0).map((topic) => topic.topicId)
  if (stored.storedPartitions.size > 0) return { source: stored, otherIds }
  const older = named.filter((topic) => topic !== found).map((topic) => topic.topicId)
  throw notInArchive(
    `${where} has no records of ${name}${older.length === 0 ? '' : `; deleted topics with this name have the ids ${older.join(', ')}`}`,
  )
}

/** Fails before anything is written to the store if the name is taken, a setting is invalid or there are too few nodes. */
async function checkCreatable(
  { signal, electionWaitMs }: RequestContext,
  { controller }: ArchiveOperationDeps,
  { name, partitions, replicas, configs }: Pick<ArchivedTopic, 'name' | 'partitions' | 'replicas' | 'configs'>,
): Promise<void> {
  const request = { topics: [{ name, partitions, replicas, configs }], validateOnly: true }
  const error = (await controller.send('createTopics', request, { signal, electionWaitMs })).topics[0]?.error
  if (error === undefined) return
  const hint =
    error.code === 'TOPIC_ALREADY_EXISTS' ? '; restore it under a new name, or delete it and select the earlier topic with --topic-id' : ''
  throw new TidemarkError(error.code, `${error.message}${hint}`, { outcome: 'failed' })
}
