/** Selects the restore point for the restore of a cluster, or of a compacted topic as it was at an earlier time. */
import { readLastOffset, readRecordCount } from '../../../protocol/records/batch-header.ts'
import { TidemarkError } from '../../../protocol/errors.ts'
import { countOffsets } from '../../../protocol/records/offset-gaps.ts'
import { mapConcurrently } from '../../../runtime/concurrently.ts'
import type { ArchivedTopic, Catalog } from '../catalog.ts'
import { listDiverged } from '../diverged.ts'
import { ifCorrupt } from '../documents.ts'
import { type PointName, pointKey, restoredFromKey, snapshotKey } from '../layout.ts'
import { ManifestIndex } from '../manifest-index.ts'
import { listPoints } from '../points/series.ts'
import type { ArchiveServices } from '../services.ts'
import { STORE_CONCURRENCY } from '../store/object-store.ts'
import { outsidePoints, PointSource, timeText } from './point-source.ts'

/** The content of the `restored-from` object if the newest records are restored. Otherwise it is the key of the point. */
const LATEST = 'latest'

export interface PointChoice {
  readonly untilMs?: number | undefined
  readonly latest: boolean
}

/**
 * Returns the point from which a cluster is restored, or undefined for the newest records. Once the restore has created topics, it continues
 * with the same point, whichever node gets the call and whatever the source has written since.
 */
export async function clusterPoint(
  services: ArchiveServices,
  catalog: Catalog,
  choice: PointChoice,
  signal: AbortSignal,
): Promise<PointSource | undefined> {
  const { untilMs, latest } = choice
  const { image } = services.node.view
  const subject = `cluster ${catalog.clusterId}`
  const refusal = (problem: string): TidemarkError =>
    new TidemarkError('INVALID_REQUEST', `cannot restore ${subject}: ${problem}`, { outcome: 'failed' })
  if (latest && untilMs !== undefined) throw refusal('pass either a time (--until) or --latest, not both')
  const points = await listPoints(catalog.store, catalog.clusterId, signal)
  const keyOf = (point: PointName | undefined): string => (point === undefined ? LATEST : pointKey(catalog.clusterId, point))
  let point = latest ? undefined : points.findLast(({ timeMs }) => timeMs <= (untilMs ?? timeMs))
  if (point === undefined && untilMs !== undefined) throw outsidePoints(subject, untilMs, points)
  if (image.topics.values().some(({ internal }) => !internal)) {
    const begun = String((await (await services.stores.at()).get(restoredFromKey(image.clusterId), undefined, signal)) ?? LATEST)
    const isConflicting = begun !== keyOf(point) && (latest || untilMs !== undefined)
    point = points.find((one) => keyOf(one) === begun)
    if (keyOf(point) !== begun) throw refusal('the restore point with which the restore began is gone; start again with an empty cluster')
    const source = point === undefined ? 'the newest records' : `the restore point of ${timeText(point.timeMs)}`
    if (isConflicting) throw refusal(`the restore began with ${source}; continue it without --until and --latest, or use an empty cluster`)
  }
  return point && openPoint(services, catalog, point, signal)
}

/** A restore of the newest records has at least what this point has. It is the way around a damaged point, which is therefore ignored. */
export async function newestPoint({ stores }: ArchiveServices, catalog: Catalog, signal: AbortSignal): Promise<PointSource | undefined> {
  const { store, clusterId, image } = catalog
  // An operator has selected the metadata from before a rollback, whereas the newest point belongs to the history after it.
  const snapshot = snapshotKey(clusterId, image.version)
  if ((await listDiverged(store, clusterId, signal)).some((name) => snapshot.endsWith(`/${name}`))) return undefined
  const name = (await listPoints(store, clusterId, signal)).at(-1)
  return name && PointSource.open(catalog, stores, name, signal).catch(ifCorrupt)
}

/** Must precede the creation of the first topic. */
export async function noteClusterPoint(
  { node, stores }: ArchiveServices,
  catalog: Catalog,
  point: PointSource | undefined,
  signal: AbortSignal,
): Promise<void> {
  const content = point === undefined ? LATEST : pointKey(catalog.clusterId, point.name)
  await (await stores.at()).put(restoredFromKey(node.view.image.clusterId), [Buffer.from(content)], signal)
}

export interface TableSource {
  /** Undefined if the newest manifests have the state. */
  readonly point: PointSource | undefined
  /** False if the state is that of the point, which is before the requested time. */
  readonly isExact: boolean
}

/**
 * Finds where a compacted topic still has its state at `untilMs`. Compaction removes old values because of later records, so a manifest
 * qualifies only if it has no later records, has all earlier ones, or has not been compacted since the last point before that time.
 */
export async function tableSource(
  services: ArchiveServices,
  catalog: Catalog,
  topic: ArchivedTopic,
  untilMs: number,
  signal: AbortSignal,
): Promise<TableSource> {
  const { stores } = services
  const points = await listPoints(catalog.store, catalog.clusterId, signal)
  const at = points.findLastIndex(({ timeMs }) => timeMs <= untilMs)
  const open = async (name: PointName | undefined): Promise<PointSource | undefined> => name && openPoint(services, catalog, name, signal)
  const before = await open(points[at])
  const numbers = Array.from({ length: topic.partitions }, (_, partition) => partition)
  const bases = await mapConcurrently(
    numbers,
    STORE_CONCURRENCY,
    async (partition) => (await before?.partition(topic.topicId, partition))?.manifest,
  )
  const hasState = async (point: PointSource | undefined): Promise<boolean> => {
    const results = await mapConcurrently(numbers, STORE_CONCURRENCY, async (partition) => {
      const { manifest } = (await (point?.partition(topic.topicId, partition) ?? catalog.manifest(topic.topicId, partition))) ?? {}
      const base = bases[partition]
      // A restored topic has the gaps of its source.
      const isUnchanged =
        manifest?.compactedOffset === (base?.compactedOffset ?? 0) && (base !== undefined || manifest.restoredOffset === 0)
      if (manifest === undefined || isUnchanged) return true
      const index = new ManifestIndex(stores.locate(manifest, catalog.store.url), stores)
      const later = await index.findTimestamp(untilMs, manifest.startOffset, manifest.endOffset)
      return later === undefined || hasAllBelow(index, later.offset)
    })
    return results.every(Boolean)
  }
  if (await hasState(undefined)) return { point: undefined, isExact: true }
  const after = await open(points[at + 1])
  if (after?.image.topicNamesById.has(topic.topicId) && (await hasState(after))) return { point: after, isExact: true }
  if (before?.image.topicNamesById.has(topic.topicId)) return { point: before, isExact: false }
  throw outsidePoints(`the compacted topic ${topic.name}`, untilMs, points.slice(at + 1))
}

/** Whether compaction has removed no record below `offset`. Stops reading at the first missing one. */
async function hasAllBelow(index: ManifestIndex, offset: number): Promise<boolean> {
  const { gaps } = index.manifest
  let count = 0
  for await (const batch of index.batches(0, offset)) {
    count += readRecordCount(batch)
    if (count < countOffsets(gaps, 0, readLastOffset(batch) + 1)) return false
  }
  return count >= countOffsets(gaps, 0, offset)
}

async function openPoint({ stores }: ArchiveServices, catalog: Catalog, name: PointName, signal: AbortSignal): Promise<PointSource> {
  try {
    return await PointSource.open(catalog, stores, name, signal)
  } catch (caught) {
    const { code, message } = TidemarkError.from(caught)
    if (code !== 'ARCHIVE_CORRUPT') throw caught
    throw new TidemarkError(code, `${message}; delete that object to restore from the previous restore point`, { outcome: 'failed' })
  }
}
