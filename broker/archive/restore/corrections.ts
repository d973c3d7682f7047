/**
 * Adjusts the coordinators' state to a restored cluster. The adjustments are records that are appended to the archived log of an internal
 * topic, so they take effect before its coordinator serves any request.
 */
import type { MetadataImage } from '../../../controller/metadata/image.ts'
import { topicById } from '../../../controller/metadata/lookup.ts'
import { BatchBuilder } from '../../../protocol/batch-builder.ts'
import { patchBatch } from '../../../protocol/batch-header.ts'
import { readRecords, splitBatches } from '../../../protocol/batch-reader.ts'
import { NO_LEADER_EPOCH } from '../../../protocol/ids.ts'
import { CONSUMER_OFFSETS_TOPIC, SCHEDULED_TOPIC } from '../../../protocol/internal-topics.ts'
import type { EncodedRecord } from '../../coordinator/shard-log.ts'
import { decodeRecord, encodeRecord } from '../../groups/group-records.ts'
import { decodeKey, decodeSchedule, encodeSchedule } from '../../schedules/schedule-records.ts'
import { CHUNK_BYTES } from '../chunks.ts'
import type { ArchiveLoader, ManifestIndex } from '../manifest-index.ts'

/** Returns the record that must replace the given one, or undefined if it can stay. */
export type Correction = (key: Buffer, value: Buffer) => EncodedRecord | undefined

/** The correction for a topic, if it needs one. `image` must already have the other restored topics. */
export function correctionFor(topic: string, image: MetadataImage): Correction | undefined {
  if (topic === CONSUMER_OFFSETS_TOPIC) return (key, value) => correctGroupRecord(image, key, value)
  return topic === SCHEDULED_TOPIC ? pauseSchedule : undefined
}

/** The offset at which a restored partition ended. Records from there on are new. */
export function restoredEnd(image: MetadataImage, topicId: string, partition: number): number {
  return topicById(image, topicId)?.archives?.get(partition)?.restoredOffset ?? 0
}

/** Lowers an offset beyond the restored log, where the group would skip new records. Drops the offsets of an unfinished transaction. */
function correctGroupRecord(image: MetadataImage, key: Buffer, value: Buffer): EncodedRecord | undefined {
  const record = decodeRecord(key, value)
  if (record.kind === 'pending') return { key, value: null }
  if (record.kind !== 'offset' || record.value === null) return undefined
  if (!image.topicNamesById.has(record.topicId)) return { key, value: null }
  const offset = restoredEnd(image, record.topicId, record.partition)
  return record.value.offset <= offset
    ? undefined
    : encodeRecord({ ...record, value: { ...record.value, offset, leaderEpoch: NO_LEADER_EPOCH } })
}

function pauseSchedule(key: Buffer, value: Buffer): EncodedRecord | undefined {
  const entry = decodeKey(key)
  if (entry.kind !== 'schedule') return undefined
  const schedule = decodeSchedule(value)
  return schedule.isPaused ? undefined : encodeSchedule(entry.name, { ...schedule, isPaused: true, nextMs: undefined })
}

/** Reads the whole partition, and returns batches with the corrections of each key's last record. They continue the partition's offsets. */
export async function correctingBatches(
  index: ManifestIndex,
  loader: ArchiveLoader,
  correct: Correction,
  nowMs: number,
): Promise<Buffer[]> {
  const { startOffset, endOffset, epochs } = index.manifest
  const corrections = new Map<string, EncodedRecord>()
  for await (const ref of index.chunks(startOffset, endOffset)) {
    for (const batch of splitBatches((await loader.chunk(ref)).batches)) {
      for (const { key, value } of await readRecords(batch)) {
        if (key === null) continue
        const correction = value === null ? undefined : correct(Buffer.from(key), value)
        if (correction === undefined) corrections.delete(key.toString('latin1'))
        else corrections.set(key.toString('latin1'), correction)
      }
    }
  }
  const builders: BatchBuilder[] = []
  for (const { key, value } of corrections.values()) {
    if ((builders.at(-1)?.sizeBytes ?? CHUNK_BYTES) >= CHUNK_BYTES) builders.push(new BatchBuilder())
    builders.at(-1)?.append(key, value, nowMs)
  }
  let nextOffset = endOffset
  return builders.map((builder) => {
    const batch = builder.buildSync()
    patchBatch(batch, 0, nextOffset, epochs.at(-1)?.epoch ?? 0)
    nextOffset += builder.recordCount
    return batch
  })
}
