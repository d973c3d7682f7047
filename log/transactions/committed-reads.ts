/**
 * Read-committed reads of a log. The end offset of every read must be at or below the last stable offset.
 *
 * Kafka clients filter aborted records themselves, so they get the stored batches and a list of aborted transactions. Every other reader
 * gets aborted batches and markers as batches without records, like those that compaction leaves, and needs no knowledge of transactions.
 */
import {
  isChecksumValid,
  isControl,
  isTransactional,
  readAttributes,
  readBaseOffset,
  readBatchSize,
  readLastOffset,
  readProducerId,
} from '../../protocol/records/batch-header.ts'
import type { Loan } from '../../protocol/bytes/message-pool.ts'
import { splitBatches } from '../../protocol/records/batch-reader.ts'
import { asPlainBatch, withoutRecords } from '../../protocol/records/batch-rewrite.ts'
import { readMarker } from '../../protocol/records/control-batch.ts'
import { type AbortedIndex, type AbortedTransaction, indexOfMarker } from './aborted-index.ts'

/** The members of `PartitionLog` that these reads use. */
export interface TransactionalLog {
  /** Undefined unless the log has had a transactional batch. */
  readonly transactions: { readonly aborted: Pick<AbortedIndex, 'dropCount' | 'findInMemory'> } | undefined
  read(offset: number, maxBytes: number, endOffset: number, isSuspect?: boolean): Promise<Buffer[]>
  readCached(offset: number, maxBytes: number, endOffset: number, loan?: Loan): Buffer[] | undefined
  findAborted(from: number, endOffset: number): Promise<AbortedTransaction[]>
}

/** Stored batches, and the aborted transactions that overlap them. Each buffer holds one or more whole batches. */
export interface BatchesWithAborted {
  readonly batches: Buffer[]
  readonly aborted: readonly AbortedTransaction[]
}

const NONE: readonly AbortedTransaction[] = []

/** Like `PartitionLog.read`, but with the aborted transactions. */
export async function readWithAborted(
  log: Omit<TransactionalLog, 'readCached'>,
  offset: number,
  maxBytes: number,
  endOffset: number,
  isSuspect = false,
): Promise<BatchesWithAborted> {
  for (;;) {
    const dropCount = log.transactions?.aborted.dropCount ?? 0
    const batches = await log.read(offset, maxBytes, endOffset, isSuspect)
    const range = log.transactions && transactionalRange(batches)
    if (range === undefined) return { batches, aborted: NONE }
    const aborted = await log.findAborted(range.from, range.endOffset)
    // If entries were dropped meanwhile, the batches may be from a segment that has since been compacted or deleted.
    if (log.transactions?.aborted.dropCount === dropCount) return { batches, aborted }
  }
}

/** Like `readWithAborted`, but synchronous. Returns undefined if a file would have to be read. */
export function readCachedWithAborted(
  log: TransactionalLog,
  offset: number,
  maxBytes: number,
  endOffset: number,
  loan?: Loan,
): BatchesWithAborted | undefined {
  const batches = log.readCached(offset, maxBytes, endOffset, loan)
  if (batches === undefined) return undefined
  const range = log.transactions && transactionalRange(batches)
  const aborted = range === undefined ? NONE : log.transactions?.aborted.findInMemory(range.from, range.endOffset)
  return aborted && { batches, aborted }
}

/** Like `PartitionLog.read`, but aborted batches and markers have no records. */
export async function readCommitted(
  log: Omit<TransactionalLog, 'readCached'>,
  offset: number,
  maxBytes: number,
  endOffset: number,
  isSuspect = false,
): Promise<Buffer[]> {
  const read = await readWithAborted(log, offset, maxBytes, endOffset, isSuspect)
  return log.transactions === undefined ? read.batches : withoutAborted(read)
}

/** Replaces aborted batches and markers with batches without records. The other batches are not copied. */
export function withoutAborted({ batches, aborted }: BatchesWithAborted): Buffer[] {
  const transactionOf = abortedLookup(aborted)
  const visible: Buffer[] = []
  for (const buffer of batches) {
    let keptFrom = 0
    for (let at = 0; at < buffer.length; at += readBatchSize(buffer, at)) {
      const isHidden = isControl(readAttributes(buffer, at)) || transactionOf(buffer, at) !== undefined
      // A corrupt header can make a committed batch look aborted. Leave such a batch as it is, so that the reader detects the corruption.
      if (!isHidden || !isChecksumValid(buffer, at)) continue
      if (at > keptFrom) visible.push(buffer.subarray(keptFrom, at))
      visible.push(withoutRecords(buffer.subarray(at)))
      keptFrom = at + readBatchSize(buffer, at)
    }
    if (keptFrom < buffer.length) visible.push(keptFrom === 0 ? buffer : buffer.subarray(keptFrom))
  }
  return visible
}

/** Applies the outcomes as compaction does, so that no batch needs its marker: aborted ones lose their records, and committed ones their flag. */
export function withOutcomesApplied({ batches, aborted }: BatchesWithAborted): Buffer[] {
  if (transactionalRange(batches) === undefined) return batches
  const transactionOf = abortedLookup(aborted)
  const applied = batches.flatMap(splitBatches).map((batch) => {
    const attributes = readAttributes(batch)
    // A new checksum would hide the corruption of a batch.
    if (!isTransactional(attributes) || isControl(attributes) || !isChecksumValid(batch)) return batch
    return transactionOf(batch) === undefined ? asPlainBatch(batch) : withoutRecords(batch)
  })
  return [Buffer.concat(applied)]
}

/**
 * Returns the aborted transactions that a Kafka client needs to filter exactly these batches, ordered by first offset.
 *
 * A client drops a producer's batches from a listed first offset until the next abort marker. A transaction whose records and marker were
 * compacted away is therefore omitted, or the client would drop the producer's later, committed records. Every abort marker gets an entry,
 * because some clients fail on a marker without one.
 *
 * `firstOffset` is that of the transaction's first batch or marker among these batches, even if the transaction began earlier. kafkajs
 * applies at most one entry per record, so it would deliver aborted records if several entries preceded the same record.
 */
export function abortedForKafka({ batches, aborted }: BatchesWithAborted): AbortedTransaction[] {
  const transactionOf = abortedLookup(aborted)
  const seen = new Set<AbortedTransaction>()
  const listed: AbortedTransaction[] = []
  for (const buffer of batches) {
    for (let at = 0; at < buffer.length; at += readBatchSize(buffer, at)) {
      const found = transactionOf(buffer, at)
      const offset = readBaseOffset(buffer, at)
      if (found === undefined) {
        if (readMarker(buffer, at)?.committed === false)
          listed.push({ producerId: readProducerId(buffer, at), firstOffset: offset, markerOffset: offset })
      } else if (!seen.has(found)) {
        seen.add(found)
        listed.push({ ...found, firstOffset: offset })
      }
    }
  }
  return listed
}

/** Returns a function that finds the aborted transaction to which a batch or marker belongs. `aborted` must be ordered by marker offset. */
export function abortedLookup(aborted: readonly AbortedTransaction[]): (buffer: Buffer, at?: number) => AbortedTransaction | undefined {
  if (aborted.length === 0) return () => undefined
  const byProducer = Map.groupBy(aborted, ({ producerId }) => producerId)
  return (buffer, at = 0) => {
    if (!isTransactional(readAttributes(buffer, at))) return undefined
    const offset = readBaseOffset(buffer, at)
    const ofProducer = byProducer.get(readProducerId(buffer, at)) ?? NONE
    const next = ofProducer[indexOfMarker(ofProducer, offset)]
    return next !== undefined && next.firstOffset <= offset ? next : undefined
  }
}

/** The offsets from the first to the last transactional batch or marker. Undefined if there is none. */
export function transactionalRange(batches: readonly Buffer[]): { readonly from: number; readonly endOffset: number } | undefined {
  let from: number | undefined
  let endOffset = 0
  for (const buffer of batches) {
    for (let at = 0; at < buffer.length; at += readBatchSize(buffer, at)) {
      if (!isTransactional(readAttributes(buffer, at))) continue
      from ??= readBaseOffset(buffer, at)
      endOffset = readLastOffset(buffer, at) + 1
    }
  }
  return from === undefined ? undefined : { from, endOffset }
}
