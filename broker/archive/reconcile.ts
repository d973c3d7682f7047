/**
 * Looks for a newer manifest than the committed one, before a leader writes or deletes anything in its partition's folder.
 *
 * Usually such a manifest is one that the previous leader did not commit, and the log has all its records. After the metadata has been
 * rolled back, by a disk snapshot or by quorum recovery, it can be the only copy of later records.
 */
import { archivedBelow, EMPTY_ARCHIVE } from '../../controller/metadata/archives.ts'
import { AT, readBaseOffset, readLastOffset } from '../../protocol/records/batch-header.ts'
import { splitBatches } from '../../protocol/records/batch-reader.ts'
import { mayDifferByCompaction } from '../../protocol/records/batch-rewrite.ts'
import { TidemarkError } from '../../protocol/errors.ts'
import type { Manifest } from '../../protocol/gen/tidemark/v1/archive_records.ts'
import { isInternalTopic } from '../../protocol/naming/internal-topics.ts'
import { isCompacted } from '../../protocol/settings/topic-config.ts'
import { cutAt } from './cut.ts'
import { keepPartition, wasSkipped } from './diverged.ts'
import { ifCorrupt } from './documents.ts'
import { epochOfManifest, isRestoreManifest } from './layout.ts'
import { emptyManifest } from './manifest.ts'
import { ManifestIndex } from './manifest-index.ts'
import type { ManifestWriter } from './manifest-writer.ts'
import { readManifest } from './read-manifest.ts'

/** A name with a later epoch is ignored, because adopting it could overflow the 32 bits of a leader epoch. */
const EPOCH_MAX = 2_000_000_000

export async function reconcile(writer: ManifestWriter): Promise<void> {
  const { services, signal } = writer
  const store = await services.stores.at()
  const folder = writer.keyOf('')
  const names = await Array.fromAsync(store.list(folder, signal), ({ key }) => key.slice(folder.length))
  const newer = names
    .filter((name) => (epochOfManifest(name) ?? EPOCH_MAX) < EPOCH_MAX && name > writer.name && !isRestoreManifest(name))
    .sort()
  const newest = newer.at(-1)
  if (newest === undefined) return
  // A deposed leader sees the manifests of its successor.
  await services.node.catchUp.requireSync()
  signal.throwIfAborted()
  await writer.continueAfter(newest)
  for (const name of newer.reverse()) {
    const stored = await readManifest(store, folder + name, signal).catch(ifCorrupt)
    if (stored === undefined) continue
    await reconcileWith(writer, { ...stored, startOffset: Math.min(stored.startOffset, stored.endOffset) }, name)
    return
  }
}

async function reconcileWith(writer: ManifestWriter, stored: Manifest, name: string): Promise<void> {
  const { partition } = writer
  const committed = await writer.load().catch(ifCorrupt)
  const isUsable = stored.endOffset >= (partition.archiveState?.endOffset ?? 0)
  if (partition.isBehindArchive) {
    if (isUsable) await continueWith(writer, stored)
    return
  }
  const { logEndOffset, logStartOffset } = partition.log
  const relation = await compare(writer, stored, logEndOffset)
  // The positions in an internal topic would skip the records of a partition that has diverged.
  const mayAdvance = !isInternalTopic(partition.topic)
  if (relation === 'covered') {
    const hasGap = writer.name !== '' && logStartOffset > committedEnd(writer)
    if (isUsable && (committed === undefined || hasGap)) await continueWith(writer, stored)
  } else if (relation === 'ahead' && mayAdvance) await advanceLog(writer, stored, logEndOffset)
  else {
    const isShared = (await hasSameBatch(writer, stored, committedEnd(writer) - 1)) !== false && isUsable
    await keepPartition(writer, stored, name, isShared && !isCompacted(partition.config) ? committedEnd(writer) : 0)
    const own = committed ?? (await withoutLocal(writer, stored, isShared))
    if (own !== undefined) await writer.publish(own)
  }
}

async function continueWith(writer: ManifestWriter, stored: Manifest, beforeCommit?: () => void): Promise<void> {
  const { topic, partition } = writer.partition
  const fields = { topic, partition, committedOffset: committedEnd(writer), archivedOffset: stored.endOffset }
  await writer.publish(stored, beforeCommit)
  writer.services.node.runtime.log.warn('archive.continued', fields)
}

/** Commits a manifest that ends after the log. The next leader epoch then begins by loading the log from it. */
async function advanceLog(writer: ManifestWriter, stored: Manifest, comparedEndOffset: number): Promise<void> {
  const { partition, leaderEpoch } = writer
  let hasResigned = false
  try {
    await continueWith(writer, stored, () => {
      if (partition.log.logEndOffset !== comparedEndOffset) throw new TidemarkError('CANCELLED', `${partition.name} has new records`)
      partition.resign(leaderEpoch)
      hasResigned = true
    })
  } finally {
    if (hasResigned) await writer.startEpoch(leaderEpoch + 1)
  }
}

/** `covered`: the log has all records of the manifest. `ahead`: the manifest has all records of the log, and more. */
async function compare(writer: ManifestWriter, stored: Manifest, logEndOffset: number): Promise<'covered' | 'ahead' | 'diverged'> {
  const { partition, services } = writer
  const { logStartOffset, leaderEpochs } = partition.log
  // The replicas have freed their disks, but the recovered metadata does not know that the partition has an archive.
  const isForgotten = writer.name === '' && wasSkipped(services.node.view.image, stored.topic?.metadataVersion ?? 0)
  if (isForgotten && stored.startOffset < logStartOffset) return 'diverged'
  const last = Math.min(logEndOffset, stored.endOffset) - 1
  const isSame = await hasSameBatch(writer, stored, last)
  const isSettled = last < Math.max(logStartOffset, committedEnd(writer))
  if (stored.endOffset > logEndOffset) return (isSame ?? isSettled) ? 'ahead' : 'diverged'
  return (isSame ?? (isSettled || leaderEpochs.at(last).epoch === stored.epochs.at(-1)?.epoch)) ? 'covered' : 'diverged'
}

/**
 * Compares the checksums of the batches at `offset`, because two histories can use the same leader epoch. Undefined if either batch is
 * gone, or may have been rewritten by compaction or by a download.
 */
async function hasSameBatch(writer: ManifestWriter, stored: Manifest, offset: number): Promise<boolean | undefined> {
  const { log, config } = writer.partition
  if (offset < log.logStartOffset) return undefined
  const local = batchAt(await log.read(offset, 1, log.logEndOffset), offset)
  const archived = await archivedBatchAt(writer, stored, offset).catch(ifCorrupt)
  if (local === undefined || archived === undefined) return undefined
  if (local.compare(archived, 0, AT.attributes, 0, AT.attributes) === 0) return true
  const rewrittenBelow = Math.max(log.compactor.sparseBelow, stored.compactedOffset, isCompacted(config) ? committedEnd(writer) : 0)
  // A replica that fetches compacted batches raises its `sparseBelow` only if it meets a gap.
  return offset < rewrittenBelow || mayDifferByCompaction(local, archived) ? undefined : false
}

async function archivedBatchAt({ services: { stores } }: ManifestWriter, stored: Manifest, offset: number): Promise<Buffer | undefined> {
  const [ref] = await Array.fromAsync(new ManifestIndex(stored, stores).chunks(offset, offset + 1))
  return ref && batchAt([(await stores.chunk(ref)).batches], offset)
}

function batchAt(buffers: readonly Buffer[], offset: number): Buffer | undefined {
  return buffers.flatMap(splitBatches).find((batch) => readBaseOffset(batch) <= offset && offset <= readLastOffset(batch))
}

/** Replaces a lost manifest with the part of `stored` that is not on the disks. Undefined if `stored` has other records there. */
async function withoutLocal(writer: ManifestWriter, stored: Manifest, isShared: boolean): Promise<Manifest | undefined> {
  const { partition, services } = writer
  if (!partition.isTiered) return emptyManifest(partition.records.logStartOffset)
  if (!isShared) return undefined
  const localStart = Math.max(partition.log.logStartOffset, partition.archiveState?.localStartOffset ?? 0)
  if (stored.startOffset >= localStart) return emptyManifest(localStart)
  return await cutAt(stored, localStart, services.stores, (content) => writer.writeObject(content))
}

function committedEnd({ partition }: ManifestWriter): number {
  return archivedBelow(partition.archiveState ?? EMPTY_ARCHIVE)
}
