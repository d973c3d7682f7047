/**
 * Adjusts the coordinators' state to a restored cluster. The adjustments are records that are appended to the archived log of an internal
 * topic, so they take effect before its coordinator serves any request.
 */
import type { MetadataImage } from '../../../controller/metadata/image.ts'
import { topicById } from '../../../controller/metadata/lookup.ts'
import { BatchBuilder } from '../../../protocol/records/batch-builder.ts'
import { patchBatch, readBaseSequence, readProducerId } from '../../../protocol/records/batch-header.ts'
import { readRecords } from '../../../protocol/records/batch-reader.ts'
import { NO_LEADER_EPOCH } from '../../../protocol/naming/ids.ts'
import { CONSUMER_OFFSETS_TOPIC, SCHEDULED_TOPIC, TRANSACTION_STATE_TOPIC } from '../../../protocol/naming/internal-topics.ts'
import { TRANSACTION_EPOCH_MAX } from '../../../protocol/transactions/limits.ts'
import type { EncodedRecord } from '../../coordinator/shard-log.ts'
import { decodeRecord, encodeRecord } from '../../groups/group-records.ts'
import type { PendingOffset, StoredOffset } from '../../groups/group-state.ts'
import { partitionOf, topicIdOf } from '../../groups/partition-keys.ts'
import { decodeKey, decodeMove, decodeSchedule, encodeSchedule, type Move, moveKey } from '../../schedules/schedule-records.ts'
import { decodeRecord as decodeProducer, encodeRecord as encodeProducer } from '../../transactions/producer-records.ts'
import { CHUNK_BYTES } from '../chunks.ts'
import type { ManifestIndex, Span } from '../manifest-index.ts'
import type { PointSource } from './point-source.ts'

/** A batch is stamped when it is written, after its move has begun. The clocks of two nodes may differ by this much. */
const CLOCK_MARGIN_MS = 60_000

/** The record that replaces one, or a function that computes the records to append. It runs only for the last record of a key. */
type Replacement = EncodedRecord | ((index: ManifestIndex) => Promise<readonly EncodedRecord[]>)

/** Returns undefined if the record can stay. */
export type Correction = (key: Buffer, value: Buffer, timestampMs: number) => Replacement | undefined

export interface CorrectionContext {
  /** Must already have the other restored topics. */
  readonly image: MetadataImage
  /** Undefined if the newest records are restored, without the state of transactions. */
  readonly point: PointSource | undefined
  readonly nowMs: number
}

/** The correction for a topic, if it needs one. */
export function correctionFor(name: string, context: CorrectionContext): Correction | undefined {
  if (name === CONSUMER_OFFSETS_TOPIC) return (key, value) => correctGroupRecord(context, key, value)
  if (name === TRANSACTION_STATE_TOPIC) return fenceProducer
  if (name !== SCHEDULED_TOPIC) return undefined
  const { point } = context
  return (key, value, timestampMs) => {
    const entry = decodeKey(key)
    if (entry.kind === 'schedule') return pauseSchedule(entry.name, value)
    if (entry.kind !== 'move' || point === undefined) return undefined
    const move = decodeMove(value)
    return async (index) => ((await isWritten(point, move, timestampMs)) ? endMove(entry.offset, move, index) : [])
  }
}

/** The offset at which a restored partition ended. Records from there on are new. */
export function restoredEnd(image: MetadataImage, topicId: string, partition: number): number {
  return topicById(image, topicId)?.archives?.get(partition)?.restoredOffset ?? 0
}

/** Removes the members, who belong to the lost cluster. Lowers an offset beyond the restored log, where the group would skip new records. */
function correctGroupRecord({ image, point, nowMs }: CorrectionContext, key: Buffer, value: Buffer): EncodedRecord | undefined {
  const record = decodeRecord(key, value)
  const lowered = <Offset extends PendingOffset | StoredOffset>(stored: Offset, topicId: string, partition: number): Offset => {
    const offset = restoredEnd(image, topicId, partition)
    return stored.offset <= offset ? stored : { ...stored, offset, leaderEpoch: NO_LEADER_EPOCH }
  }
  if (record.value === null) return undefined
  switch (record.kind) {
    case 'group':
      return encodeRecord({ ...record, value: { ...record.value, classic: undefined, emptySinceMs: nowMs } })
    case 'member':
      return { key, value: null }
    case 'offset': {
      if (!image.topicNamesById.has(record.topicId)) return { key, value: null }
      const offset = lowered(record.value, record.topicId, record.partition)
      return offset === record.value ? undefined : encodeRecord({ ...record, value: offset })
    }
    case 'pending': {
      // Without a point, no coordinator knows the transaction's outcome.
      if (point === undefined) return { key, value: null }
      const offsets = new Map(record.value.offsets.entries().map(([at, one]) => [at, lowered(one, topicIdOf(at), partitionOf(at))]))
      return encodeRecord({ ...record, value: { ...record.value, offsets } })
    }
  }
}

/**
 * Keeps only the decided transactions, whose markers the coordinator sends again. Groups and queues abort those of an unknown producer. The
 * exhausted epoch stops a surviving client from committing a later transaction, whose records the restore has aborted.
 */
function fenceProducer(key: Buffer, value: Buffer): EncodedRecord {
  const { id, value: producer } = decodeProducer(key, value)
  const isDecided = producer?.state === 'ending'
  return encodeProducer({ id, value: isDecided ? { ...producer, epoch: TRANSACTION_EPOCH_MAX + 1, previous: undefined } : null })
}

function pauseSchedule(name: string, value: Buffer): EncodedRecord | undefined {
  const schedule = decodeSchedule(value)
  return schedule.isPaused ? undefined : encodeSchedule(name, { ...schedule, isPaused: true, nextMs: undefined })
}

/** Whether the move's batch is in its target partition. The restored partition has no producer state, and would accept it again. */
async function isWritten(point: PointSource, move: Move, begunMs: number): Promise<boolean> {
  for await (const batch of point.batches(move.topicId, move.partition, begunMs - CLOCK_MARGIN_MS))
    if (readProducerId(batch) === move.producerId && readBaseSequence(batch) === move.baseSequence) return true
  return false
}

/** Returns the tombstones of a move and of its records. */
async function endMove(moveOffset: number, { offsets }: Move, index: ManifestIndex): Promise<EncodedRecord[]> {
  const [keys, wanted] = [[moveKey(moveOffset)], new Set(offsets)]
  const hasWanted = ({ baseOffset, endOffset }: Span): boolean => offsets.some((offset) => offset >= baseOffset && offset < endOffset)
  for await (const batch of index.batches(0, moveOffset, hasWanted))
    for (const { offset, key } of await readRecords(batch)) if (key !== null && wanted.has(offset)) keys.push(Buffer.from(key))
  return keys.map((key) => ({ key, value: null }))
}

/** Reads the whole partition, and returns batches with the corrections of each key's last record. They continue the partition's offsets. */
export async function correctingBatches(index: ManifestIndex, correct: Correction, nowMs: number): Promise<Buffer[]> {
  const { startOffset, endOffset, epochs } = index.manifest
  const replacements = new Map<string, Replacement>()
  for await (const batch of index.batches(startOffset, endOffset)) {
    for (const { key, value, timestampMs } of await readRecords(batch)) {
      if (key === null) continue
      const replacement = value === null ? undefined : correct(Buffer.from(key), value, timestampMs)
      if (replacement === undefined) replacements.delete(key.toString('latin1'))
      else replacements.set(key.toString('latin1'), replacement)
    }
  }
  const corrections: EncodedRecord[] = []
  for (const one of replacements.values()) corrections.push(...(typeof one === 'function' ? await one(index) : [one]))
  const builders: BatchBuilder[] = []
  for (const { key, value } of corrections) {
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
