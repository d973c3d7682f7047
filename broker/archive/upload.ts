/**
 * Copies records from the leader's log to the store. Only records below the last stable offset are copied, so they are committed and the
 * outcome of their transactions is known. Objects are independent of segments, whose boundaries differ between replicas.
 */
import { readWithAborted } from '../../log/transactions/committed-reads.ts'
import { freeRead } from '../../log/read-memory.ts'
import type { Manifest } from '../../protocol/gen/tidemark/v1/archive_records.ts'
import { sleep } from '../../protocol/retry.ts'
import type { Partition } from '../partitions/partition.ts'
import { ObjectBuilder } from './chunks.ts'
import { type Uploaded, withObjects } from './manifest.ts'
import type { ManifestWriter } from './manifest-writer.ts'
import { type IsPaced, PACED_STEP_BYTES, PAUSE_MS } from './store/pacing.ts'

/** The target size of an object. */
export const OBJECT_BYTES: number = 16 * 1024 * 1024

/** Smaller objects are uploaded again together with the next records, so that a quiet partition does not have many tiny objects. */
const MERGED_BYTES_MAX = 1024 * 1024

/** A backlog is committed in steps of this many objects, so that the disks are freed on the way. */
const OBJECTS_PER_STEP = 4

/** With a larger backlog there are no pauses, so that the uploads keep up with any producer. */
const PACED_BYTES_MAX = 2 * OBJECT_BYTES

export interface UploadResult {
  readonly manifest: Manifest
  /** False if records that were ready at the start remain. */
  readonly isComplete: boolean
}

/** The offset below which records can be uploaded. They must be on this disk, or a crash would leave the log behind the archive. */
export function uploadableBelow({ stableOffset, log }: Partition): number {
  return Math.min(stableOffset, log.flushedOffset)
}

/** Whether compaction has removed records since the partition was last copied as a whole. */
export function needsRewrite(partition: Partition, manifest: Manifest): boolean {
  return !partition.isTiered && partition.log.compactor.sparseBelow > manifest.compactedOffset
}

/** Uploads the next records, and returns the manifest that lists them. */
export async function upload(writer: ManifestWriter, manifest: Manifest): Promise<UploadResult> {
  const { partition } = writer
  const { log, records } = partition
  const { compactor } = log
  const endOffset = uploadableBelow(partition)
  if (needsRewrite(partition, manifest) && !compactor.isRunning) return compactor.paused(() => rewrite(writer, manifest, endOffset))
  const localStart = Math.max(records.logStartOffset, log.logStartOffset)
  if (Math.max(manifest.endOffset, localStart) >= endOffset) return { manifest, isComplete: !needsRewrite(partition, manifest) }
  const from = mergedFrom(manifest, Math.max(localStart, compactor.sparseBelow), endOffset) ?? Math.max(manifest.endOffset, localStart)
  // The archive must not skip a compacted range, which may have had the tombstone of a record that the archive has.
  const hasGap = (): boolean => !partition.isTiered && compactor.sparseBelow > Math.max(from, manifest.compactedOffset)
  const uploaded = hasGap() ? [] : await uploadRange(writer, from, endOffset, OBJECTS_PER_STEP)
  const nextOffset = uploaded.at(-1)?.extent.endOffset ?? 0
  if (hasGap() || nextOffset <= manifest.endOffset) return { manifest, isComplete: false }
  return { manifest: withObjects(manifest, uploaded), isComplete: nextOffset >= endOffset }
}

/**
 * The start of the last small objects that the upload replaces, if any. An object is replaced only by one that has at least half as many
 * records again, so the number of times that a record is uploaded is logarithmic, and so is the number of small objects.
 */
function mergedFrom({ objects }: Manifest, lowestOffset: number, endOffset: number): number | undefined {
  let from: number | undefined
  for (const object of objects.toReversed()) {
    const isSmall = object.sizeBytes < MERGED_BYTES_MAX && object.endOffset - object.baseOffset <= 2 * (endOffset - object.endOffset)
    if (!isSmall || object.baseOffset < lowestOffset) break
    from = object.baseOffset
  }
  return from
}

/** Replaces all objects with a copy of the compacted log. With only some replaced, a restore could find a record without its tombstone. */
async function rewrite(writer: ManifestWriter, manifest: Manifest, endOffset: number): Promise<UploadResult> {
  const { log, records } = writer.partition
  const [from, compactedOffset] = [records.logStartOffset, log.compactor.sparseBelow]
  const uploaded = await uploadRange(writer, from, endOffset, Number.POSITIVE_INFINITY)
  // The end offset must not decrease. It would if the log's last batch after the gap is not stable yet.
  if ((uploaded.at(-1)?.extent.endOffset ?? from) < manifest.endOffset) return { manifest, isComplete: false }
  return { manifest: withObjects({ ...manifest, pages: [], objects: [], compactedOffset }, uploaded), isComplete: true }
}

/** Reads one object at a time, and uploads several in parallel. */
export async function uploadRange(writer: ManifestWriter, from: number, endOffset: number, objectsMax: number): Promise<Uploaded[]> {
  const { uploads, stores, counters } = writer.services
  const store = await stores.at()
  const uploaded: Uploaded[] = []
  const puts: Promise<void>[] = []
  const failures: unknown[] = []
  const put = async ({ extent }: Uploaded, parts: readonly Buffer[]): Promise<void> => {
    await store.put(extent.key, parts, writer.signal, pacingOf(writer, extent.baseOffset, extent.sizeBytes))
    counters.uploadedBytes += extent.sizeBytes
    for (const part of parts) freeRead(part)
  }
  const fail = (error: unknown): undefined => void failures.push(error)
  for (let next = from; next < endOffset && uploaded.length < objectsMax && failures.length === 0;) {
    await uploads.acquire()
    const object = await readObject(writer, next, endOffset).catch(fail)
    if (object === undefined) {
      uploads.release()
      break
    }
    uploaded.push(object.uploaded)
    next = object.uploaded.extent.endOffset
    puts.push(
      put(object.uploaded, object.parts)
        .catch(fail)
        .finally(() => uploads.release()),
    )
  }
  await Promise.all(puts)
  if (failures.length > 0) throw failures[0]
  return uploaded
}

/** An object is paced unless it is small, its partition has a large backlog, or another upload waits for it. */
function pacingOf({ partition, services }: ManifestWriter, baseOffset: number, sizeBytes: number): IsPaced {
  const mayPause = sizeBytes >= PACED_STEP_BYTES / 2 && partition.log.estimateBytesFrom(baseOffset) <= PACED_BYTES_MAX
  return () => mayPause && !services.uploads.hasWaiters
}

/** Returns undefined if no batch is left in the range. */
async function readObject(
  writer: ManifestWriter,
  from: number,
  endOffset: number,
): Promise<{ readonly uploaded: Uploaded; readonly parts: readonly Buffer[] } | undefined> {
  const { log } = writer.partition
  const builder = new ObjectBuilder()
  let lateAppendMs = 0
  for (let next = from; next < endOffset && builder.sizeBytes < OBJECT_BYTES; next = builder.endOffset) {
    if (pacingOf(writer, from, builder.sizeBytes)()) await sleep(PAUSE_MS, writer.services.node.runtime.timers)
    writer.signal.throwIfAborted()
    // Verify the checksums, because the archive may become the only copy.
    const read = await readWithAborted(log, next, Math.min(PACED_STEP_BYTES, builder.chunkRoomBytes), endOffset, true)
    if (read.batches.length === 0) break
    builder.add(read)
    lateAppendMs = Math.max(lateAppendMs, log.lateAppendMsAt(next))
  }
  if (builder.sizeBytes === 0) return undefined
  return { uploaded: builder.finish((baseOffset) => writer.newKey('log', baseOffset), lateAppendMs), parts: builder.parts }
}
