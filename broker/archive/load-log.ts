/**
 * Makes the log of an elected replica continue the archive, after a restore or after an election that has lost archived records. The log
 * restarts empty at the end of the archive. A compacted partition is downloaded instead, because compaction needs all of its records.
 * A restored mirror also gets the tail of its manifest, which reopens the transactions that only its source can end.
 */
import { type ArchiveState, archivedBelow, isTiered } from '../../controller/metadata/archives.ts'
import { withoutAborted } from '../../log/transactions/committed-reads.ts'
import { NO_PRODUCER } from '../../protocol/records/batch-builder.ts'
import { patchProducer, readBaseOffset, readLastOffset } from '../../protocol/records/batch-header.ts'
import { splitBatches } from '../../protocol/records/batch-reader.ts'
import { TidemarkError } from '../../protocol/errors.ts'
import { isCompacted } from '../../protocol/settings/topic-config.ts'
import { mapConcurrently } from '../../runtime/concurrently.ts'
import { chunksOf } from './chunks.ts'
import { retentionStartMs } from './manifest.ts'
import { ManifestIndex } from './manifest-index.ts'
import type { ManifestWriter } from './manifest-writer.ts'
import { STORE_CONCURRENCY } from './store/object-store.ts'

export function needsDownload({ partition }: ManifestWriter, state: ArchiveState): boolean {
  return isCompacted(partition.config) && !isTiered(state) && state.endOffset > state.startOffset
}

export async function loadLog(writer: ManifestWriter, state: ArchiveState): Promise<void> {
  const { partition } = writer
  const { logStartOffset, logEndOffset } = partition.log
  const fields = { topic: partition.topic, partition: partition.partition, logEndOffset, archivedOffset: archivedBelow(state) }
  if (needsDownload(writer, state)) await download(writer, state)
  else {
    await writer.commitOffsets(state.startOffset, archivedBelow(state))
    await reset(writer, archivedBelow(state))
  }
  if (partition.log.logEndOffset < state.restoredOffset) await appendTail(writer)
  writer.services.node.runtime.log[logEndOffset > logStartOffset ? 'warn' : 'info']('archive.log-loaded', fields)
  partition.reviewRole()
  // Coordinators check for leadership when the metadata changes.
  await writer.commitOffsets(state.startOffset, 0)
}

async function reset(writer: ManifestWriter, offset: number): Promise<void> {
  checkLoading(writer)
  await writer.services.node.partitions.reset(writer.partition, offset)
}

function checkLoading({ partition, signal, leaderEpoch }: ManifestWriter): void {
  signal.throwIfAborted()
  if (!partition.isBehindArchive || partition.leaderEpoch !== leaderEpoch)
    throw new TidemarkError('CANCELLED', `the leadership of ${partition.name} has changed`)
}

async function appendTail(writer: ManifestWriter): Promise<void> {
  const { services, partition, leaderEpoch } = writer
  const manifest = await writer.load()
  for (const object of manifest.tail) {
    for (const ref of chunksOf(object).filter(({ endOffset }) => endOffset > partition.log.logEndOffset)) {
      const batches = splitBatches((await services.stores.chunk(ref)).batches).filter(
        (batch) => readLastOffset(batch) >= partition.log.logEndOffset,
      )
      // The log start offset can be inside a batch.
      const baseOffset = readBaseOffset(batches[0] as Buffer)
      if (baseOffset < partition.log.logEndOffset) await reset(writer, baseOffset)
      checkLoading(writer)
      for (const batch of batches) partition.log.appendAsFollower(batch, leaderEpoch, readBaseOffset(batch), manifest.restoredMs)
      await partition.log.flush()
    }
  }
  if (partition.log.logEndOffset < manifest.restoredOffset)
    throw new TidemarkError('ARCHIVE_CORRUPT', `the manifest of ${partition.name} has no object for offset ${manifest.restoredOffset - 1}`)
}

async function download(writer: ManifestWriter, { startOffset, endOffset }: ArchiveState): Promise<void> {
  const { services, partition, leaderEpoch } = writer
  const manifest = await writer.load()
  let isReset = false
  for await (const object of new ManifestIndex(manifest, services.stores).objects(startOffset)) {
    const refs = chunksOf(object).filter((ref) => ref.endOffset > startOffset)
    const chunks = await mapConcurrently(refs, STORE_CONCURRENCY, (ref) => services.stores.chunk(ref))
    const batches = chunks.flatMap(({ batches: stored, aborted }) => withoutAborted({ batches: [stored], aborted })).flatMap(splitBatches)
    const retained = batches.filter((batch) => readLastOffset(batch) >= startOffset)
    // Keep the old log until the store has responded.
    if (!isReset) await reset(writer, Math.min(startOffset, readBaseOffset(retained[0] as Buffer)))
    isReset = true
    const { log, metadata } = partition
    if (metadata.leaderEpoch !== leaderEpoch) throw new TidemarkError('CANCELLED', `the leadership of ${partition.name} has changed`)
    const lateAppendMs = retentionStartMs(manifest, object)
    // The archive does not record whether its compactions have removed tombstones.
    log.compactor.noteExpired(manifest.compactedOffset)
    for (const batch of retained) {
      // A producer's sequence numbers from another topic or cluster would make its new batches look like duplicates.
      patchProducer(batch, 0, NO_PRODUCER)
      log.appendAsFollower(batch, leaderEpoch, endOffset, lateAppendMs)
    }
    await log.flush()
  }
  if (!isReset || partition.log.logEndOffset < endOffset)
    throw new TidemarkError('ARCHIVE_CORRUPT', `the manifest of ${partition.name} has no object for offset ${endOffset - 1}`)
}
