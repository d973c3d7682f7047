/**
 * Prepares the restore of a topic. Each partition gets a first manifest in its own folder that lists the source's pages and objects. No
 * records are copied yet, so the time does not depend on the topic's size.
 */
import { enableFeature } from '../../../controller/requests/enable-feature.ts'
import { type ArchiveState, EMPTY_ARCHIVE } from '../../../controller/metadata/archives.ts'
import { topicById } from '../../../controller/metadata/lookup.ts'
import { isMirrored } from '../../../controller/metadata/mirror-state.ts'
import type { BatchesWithAborted } from '../../../log/transactions/committed-reads.ts'
import { TidemarkError } from '../../../protocol/errors.ts'
import type { RestoredRange, RestoredTopicInfo } from '../../../protocol/gen/tidemark/v1/archive.ts'
import { type Extent, Manifest } from '../../../protocol/gen/tidemark/v1/archive_records.ts'
import type { RestoredPartition, RestoredTopic } from '../../../protocol/gen/tidemark/v1/controller.ts'
import { countOffsets, skipGap } from '../../../protocol/records/offset-gaps.ts'
import { isCompacted, parseTopicConfig } from '../../../protocol/settings/topic-config.ts'
import { mapConcurrently } from '../../../runtime/concurrently.ts'
import { type ArchivedTopic, type Catalog, type NewestManifest, newestEpoch } from '../catalog.ts'
import { ObjectBuilder } from '../chunks.ts'
import { corruptObject, encodeDocument, ifCorrupt } from '../documents.ts'
import { manifestFolder, manifestName, objectName, partitionFolder, RESTORE_MANIFEST_NUMBER } from '../layout.ts'
import { emptyManifest, summarize } from '../manifest.ts'
import { ManifestIndex } from '../manifest-index.ts'
import type { ArchiveServices } from '../services.ts'
import { STORE_CONCURRENCY } from '../store/object-store.ts'
import { type Correction, correctingBatches } from './corrections.ts'
import { cutAt, type WriteObject } from '../cut.ts'
import { cutAtPoint, cutMirrorAtPoint, type PartitionCut, type WasCommitted, withMarkers } from './cut-at-point.ts'
import type { PartitionAtPoint, PointSource } from './point-source.ts'
import { extendTo, firstNewOffset, restoredGaps } from './skip-offsets.ts'

/**
 * A restored partition's leader epoch is at least this much above the last one in the archive. Groups, queues and clients may know later epochs of
 * the source than the archive does, and would reject a leader with a lower one.
 */
const EPOCH_MARGIN = 10_000

export interface TopicRestore {
  readonly catalog: Catalog
  /** A result of `Catalog.withPartitions`. */
  readonly source: ArchivedTopic
  readonly target: Omit<RestoredTopic, 'partitions'>
  /** If undefined, each partition's newest manifest is restored. */
  readonly point?: PointSource | undefined
  /** Adds the records that only this point has to the newest manifests: those behind a transaction that was open. */
  readonly lastPoint?: PointSource | undefined
  readonly untilMs?: number | undefined
  readonly includeDeleted?: boolean
  /** Set if the target continues the source in its own folder. */
  readonly isUndeletion?: boolean
  /** Set if records may have been lost. New records then start after a gap, so that they do not get the lost records' offsets. */
  readonly skipsOffsets?: boolean
  readonly correction?: Correction | undefined
  readonly signal: AbortSignal
}

export interface PreparedTopic {
  readonly topic: RestoredTopic
  readonly info: RestoredTopicInfo
  /** The number of partitions in which the archive has a record at or after `untilMs`. */
  readonly cutCount: number
  /** The number of archived offsets after the point. */
  readonly laterCount: number
  /** The largest timestamp among the restored records, or 0. */
  readonly newestMs: number
  /** Set if nothing is left of the topic as it was at `untilMs`: the timestamp of its oldest record. */
  readonly keptFromMs: number | undefined
  readonly warnings: string[]
}

interface PreparedPartition {
  readonly restored: RestoredPartition
  readonly range: RestoredRange
  /** The timestamp of the first record at or after `untilMs`. */
  readonly cutMs?: number | undefined
  readonly laterCount: number
  readonly newestMs: number
  readonly warning?: string | undefined
}

export async function prepareTopic(services: ArchiveServices, restore: TopicRestore): Promise<PreparedTopic> {
  const nowMs = Math.ceil(services.node.time.atMost())
  const numbers = Array.from({ length: restore.source.partitions }, (_, partition) => partition)
  const partitions = await mapConcurrently(numbers, STORE_CONCURRENCY, (partition) =>
    preparePartition(services, restore, partition, nowMs).catch((error: unknown) => rethrow(error, restore, partition)),
  )
  const cuts = partitions.flatMap(({ cutMs }) => cutMs ?? [])
  const isGone =
    partitions.every(({ range }) => range.endOffset === range.startOffset) && partitions.some(({ range }) => range.startOffset > 0)
  return {
    topic: { ...restore.target, hasGrown: restore.source.hasGrown, partitions: partitions.map(({ restored }) => restored) },
    info: { name: restore.target.name, partitions: partitions.map(({ range }) => range) },
    cutCount: cuts.length,
    laterCount: partitions.reduce((sum, { laterCount }) => sum + laterCount, 0),
    newestMs: Math.max(...partitions.map(({ newestMs }) => newestMs)),
    keptFromMs: isGone && cuts.length > 0 ? Math.min(...cuts) : undefined,
    warnings: partitions.flatMap(({ warning }) => warning ?? []),
  }
}

/** Adds the partition and the ways to continue to the error for a damaged object. */
function rethrow(error: unknown, { catalog, source }: TopicRestore, partition: number): never {
  if (!TidemarkError.is(error) || error.code !== 'ARCHIVE_CORRUPT') throw error
  const folder = `${catalog.store.url}/${partitionFolder(catalog.clusterId, source.topicId, partition)}`
  const advice = `the restore is incomplete: repair the object, or move ${folder} away to restore this partition empty, and then repeat the restore`
  throw new TidemarkError(error.code, `cannot restore ${source.name}-${partition}: ${error.message}; ${advice}`, { outcome: 'failed' })
}

/** Returns a warning if a partition without a manifest has had records in the archive. */
async function lostManifestWarning({ catalog, source, signal }: TopicRestore, partition: number): Promise<string | undefined> {
  const folder = partitionFolder(catalog.clusterId, source.topicId, partition)
  const wasCommitted = Boolean(topicById(catalog.image, source.topicId)?.archives?.get(partition)?.manifest)
  const objects = source.storedPartitions.has(partition) ? await Array.fromAsync(catalog.store.list(folder, signal)) : []
  if (!wasCommitted && objects.length === 0) return undefined
  return `${source.name}-${partition} is restored empty, because ${catalog.store.url}/${manifestFolder(folder)} has no manifest: it was lost, or the first upload was interrupted`
}

interface SourcePartition {
  /** Undefined if there are no records. */
  readonly manifest: Manifest | undefined
  readonly atPoint?: PartitionAtPoint | undefined
  /** The partition at `lastPoint`. */
  readonly later?: PartitionAtPoint | undefined
  readonly newest: NewestManifest | undefined
  readonly warning?: string | undefined
}

async function readSource(restore: TopicRestore, partition: number): Promise<SourcePartition> {
  const { catalog, source, point } = restore
  const reading = source.storedPartitions.has(partition) ? catalog.manifest(source.topicId, partition) : undefined
  if (point === undefined) {
    const newest = await reading
    const later = await restore.lastPoint?.partition(source.topicId, partition).catch(ifCorrupt)
    // A transaction at the start of the log keeps all records out of the manifests.
    const isComplete = newest !== undefined || (later !== undefined && later.stableOffset <= later.manifest.startOffset)
    return { manifest: newest?.manifest, newest, later, warning: isComplete ? undefined : await lostManifestWarning(restore, partition) }
  }
  const newest = await reading?.catch(ifCorrupt)
  try {
    const atPoint = await point.partition(source.topicId, partition)
    return { manifest: atPoint?.manifest, atPoint, newest }
  } catch (error) {
    ifCorrupt(error)
    const folder = partitionFolder(catalog.clusterId, source.topicId, partition)
    if ((await Array.fromAsync(catalog.store.list(folder, restore.signal))).length > 0) throw error
    const warning = `${source.name}-${partition} is restored empty, because ${catalog.store.url}/${folder} is gone; other topics may refer to its records`
    return { manifest: undefined, newest, warning }
  }
}

/** A point that was taken soon after a restore lists objects of that restore's source, which may have been deleted since. */
async function checkBorrowed({ stores }: ArchiveServices, manifest: Manifest, folder: string, signal: AbortSignal): Promise<void> {
  const borrowed = [...manifest.pages, ...manifest.objects].filter(({ key }) => !key.startsWith(folder))
  for (const { url, key } of new Set([borrowed[0], borrowed.at(-1)].filter((one) => one !== undefined))) {
    const store = await stores.at(url)
    if ((await store.get(key, { start: 0, length: 1 }, signal)) === undefined)
      throw corruptObject(
        store,
        key,
        'is missing; the restore point had borrowed it from an earlier cluster or topic, so try a later point',
      )
  }
}

async function preparePartition(
  services: ArchiveServices,
  restore: TopicRestore,
  partition: number,
  nowMs: number,
): Promise<PreparedPartition> {
  const { node, stores } = services
  const { catalog, source, target, point, signal } = restore
  const store = await stores.at()
  const folder = partitionFolder(node.view.image.clusterId, target.topicId, partition)
  const { manifest: archived, atPoint, later, newest, warning } = await readSource(restore, partition)
  const known = topicById(point?.image ?? catalog.image, source.topicId)
  // The folder has manifests if the same cluster was restored here before.
  const lastEpochs = [newest?.leaderEpoch ?? 0, known?.partitions[partition]?.leaderEpoch ?? 0, await newestEpoch(store, folder, signal)]
  // Concurrent restores into one folder can have different contents, so they must not overwrite each other's manifests.
  const leaderEpoch = Math.max(...lastEpochs) + Math.floor(EPOCH_MARGIN * (1 + node.runtime.random.float()))
  const laterCount = point === undefined ? 0 : countOffsets(newest?.manifest.gaps, atPoint?.endOffset ?? 0, newest?.manifest.endOffset ?? 0)
  if (archived === undefined && later === undefined && !restore.skipsOffsets) {
    const range = { partition, startOffset: 0, endOffset: 0, sizeBytes: 0 }
    return { restored: { leaderEpoch, archive: undefined }, range, laterCount, newestMs: 0, warning }
  }

  const write = async (content: BatchesWithAborted): Promise<Extent> => {
    const builder = new ObjectBuilder()
    builder.add(content)
    const { extent } = builder.finish((baseOffset) => folder + objectName('log', baseOffset, leaderEpoch, node.runtime.random.bytes(6)), 0)
    await store.put(extent.key, builder.parts, signal)
    return extent
  }
  const borrowed =
    archived === undefined ? emptyManifest(0) : borrow(services, restore, archived, known?.archives?.get(partition)?.startOffset ?? 0)
  const { manifest: whole, markers } =
    atPoint === undefined
      ? await withLastPoint(services, restore, partition, borrowed, later, write)
      : await endAtPoint(services, restore, partition, { ...atPoint, manifest: borrowed }, write)
  const { untilMs } = restore
  const first =
    untilMs === undefined ? undefined : await new ManifestIndex(whole, stores).findTimestamp(untilMs, whole.startOffset, whole.endOffset)
  const cut = first === undefined ? whole : await cutAt(whole, first.offset, stores, write)
  const corrected = await withCorrections(services, cut, restore.correction, write)
  const restoredOffset = Math.max(corrected.startOffset, corrected.endOffset, corrected.tail.at(-1)?.endOffset ?? 0)
  const archivedEnd = Math.max(restoredOffset, newest?.manifest.startOffset ?? 0, newest?.manifest.endOffset ?? 0)
  const nextOffset = restore.skipsOffsets ? firstNewOffset(nowMs, archivedEnd) : restoredOffset
  if (!Number.isSafeInteger(nextOffset))
    throw new TidemarkError('ARCHIVE_CORRUPT', `its manifest ends at offset ${archivedEnd}, which is out of range`)
  const skipped = restore.skipsOffsets ? await extendTo(corrected, nextOffset, write) : corrected
  const extended = await withMarkers(skipped, markers, nowMs, write)
  const gaps = restoredGaps(archived?.gaps, restoredOffset, nextOffset)
  const { name: topicName, replicas, hasDefaultReplicas, configs } = target
  const metadataVersion = node.view.image.version
  const topic = { name: topicName, partitions: source.partitions, replicas, hasDefaultReplicas, configs, metadataVersion }
  const manifest = { ...extended, topic, gaps, restoredOffset, restoredMs: nowMs }
  const name = manifestName(leaderEpoch, RESTORE_MANIFEST_NUMBER)
  await store.put(manifestFolder(folder) + name, encodeDocument(Manifest, manifest), signal)

  const isDownloaded = isCompacted(parseTopicConfig({ 'cleanup.policy': policyOf(restore) }))
  const archive = {
    ...summarize(manifest, name, folder),
    localStartOffset: isDownloaded ? 0 : Math.max(manifest.startOffset, manifest.endOffset),
  }
  const range = restoredRange(partition, archive)
  const newestMs = [...cut.pages, ...cut.objects, ...cut.tail].reduce((max, { maxTimestamp }) => Math.max(max, maxTimestamp), 0)
  const missing =
    warning ?? (restore.includeDeleted && archived ? await missingDeletedWarning(services, restore, partition, archived) : undefined)
  return { restored: { leaderEpoch, archive }, range, cutMs: first?.timestampMs, laterCount, newestMs, warning: missing }
}

async function endAtPoint(
  services: ArchiveServices,
  { catalog, source, target, point, lastPoint, signal }: TopicRestore,
  partition: number,
  at: PartitionAtPoint,
  write: WriteObject,
  head?: Manifest,
): Promise<PartitionCut> {
  await checkBorrowed(services, at.manifest, partitionFolder(catalog.clusterId, source.topicId, partition), signal)
  if (isMirrored(target)) {
    if (at.stableOffset < at.endOffset) await enableFeature(services.node, 'restored-tails', signal)
    return cutMirrorAtPoint(at, services.stores, write, head)
  }
  const participant = { kind: 'partition', topic: source.name, topicId: source.topicId, partition } as const
  const wasCommitted: WasCommitted = async (transaction) => (await (point ?? lastPoint)?.wasCommitted(transaction, participant)) === true
  return cutAtPoint(at, services.stores, write, wasCommitted, head)
}

/** Continues the newest manifest with the rest of the last point. It stays as it is if that is damaged, or does not continue it. */
async function withLastPoint(
  services: ArchiveServices,
  restore: TopicRestore,
  partition: number,
  newest: Manifest,
  at: PartitionAtPoint | undefined,
  write: WriteObject,
): Promise<PartitionCut> {
  const unchanged = { manifest: newest, markers: [] }
  if (at === undefined) return unchanged
  const stableOffset = Math.max(newest.startOffset, newest.endOffset, at.manifest.startOffset)
  if (stableOffset < at.stableOffset || stableOffset >= at.endOffset) return unchanged
  const rest = { ...at, stableOffset, manifest: services.stores.locate(at.manifest, restore.catalog.store.url) }
  const head = newest.endOffset === stableOffset ? newest : emptyManifest(stableOffset)
  return (await endAtPoint(services, restore, partition, rest, write, head).catch(ifCorrupt)) ?? unchanged
}

/** Records that were deleted while the store was down are missing between the objects. */
async function missingDeletedWarning(
  { stores }: ArchiveServices,
  { catalog, source }: TopicRestore,
  partition: number,
  archived: Manifest,
): Promise<string | undefined> {
  const { purgedOffset, startOffset, compactedOffset, gaps } = archived
  if (compactedOffset > 0) return undefined
  let missingCount = countOffsets(gaps, purgedOffset, startOffset)
  for await (const { baseOffset, endOffset } of new ManifestIndex(stores.locate(archived, catalog.store.url), stores).objects(
    purgedOffset,
  )) {
    if (baseOffset >= startOffset) break
    missingCount -= countOffsets(gaps, Math.max(baseOffset, purgedOffset), Math.min(endOffset, startOffset))
  }
  return missingCount > 0 ? `${missingCount} offsets of ${source.name}-${partition} were deleted before they could be archived` : undefined
}

/** Describes what a partition was restored with. */
export function restoredRange(partition: number, state: ArchiveState = EMPTY_ARCHIVE): RestoredRange {
  const { restoredOffset: endOffset, sizeBytes, gaps } = state
  const startOffset = Math.min(state.startOffset, endOffset)
  const nextOffset = skipGap(gaps, endOffset)
  return {
    partition,
    startOffset,
    endOffset,
    sizeBytes,
    ...(nextOffset > endOffset && { nextOffset }),
    gaps: restoredGaps(gaps, endOffset, endOffset),
  }
}

function policyOf({ source, target }: TopicRestore): string {
  return target.configs['cleanup.policy'] ?? source.configs['cleanup.policy'] ?? 'delete'
}

/** Returns a manifest with the source's records that are to be restored. The source may have deleted those below `deletedBelow` since. */
function borrow({ stores }: ArchiveServices, restore: TopicRestore, source: Manifest, deletedBelow: number): Manifest {
  const { catalog, includeDeleted, isUndeletion } = restore
  // The deleted records stay restorable.
  if (isUndeletion && !includeDeleted) return { ...stores.locate(source, catalog.store.url), tail: [] }
  const first = source.pages[0] ?? source.objects[0]
  const startOffset =
    includeDeleted && first !== undefined ? Math.max(source.purgedOffset, first.baseOffset) : Math.max(source.startOffset, deletedBelow)
  if (startOffset >= source.endOffset) return emptyManifest(startOffset)
  const isKept = ({ endOffset }: Extent): boolean => endOffset > startOffset
  const { endOffset, epochs, hasTransactions, pages, objects } = stores.locate(source, catalog.store.url)
  return { ...emptyManifest(startOffset), endOffset, epochs, hasTransactions, pages: pages.filter(isKept), objects: objects.filter(isKept) }
}

async function withCorrections(
  { stores, node }: ArchiveServices,
  manifest: Manifest,
  correction: Correction | undefined,
  write: WriteObject,
): Promise<Manifest> {
  if (correction === undefined) return manifest
  const objects = [...manifest.objects]
  for (const batch of await correctingBatches(new ManifestIndex(manifest, stores), correction, Math.floor(node.time.atMost())))
    objects.push(await write({ batches: [batch], aborted: [] }))
  return { ...manifest, objects, endOffset: objects.at(-1)?.endOffset ?? manifest.endOffset }
}
