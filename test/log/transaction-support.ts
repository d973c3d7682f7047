/** Helpers that write transactions to a log, and read it as read-committed consumers do. */
import { abortedForKafka, readCachedWithAborted, readCommitted, readWithAborted } from '../../log/transactions/committed-reads.ts'
import type { PartitionLog } from '../../log/partition-log.ts'
import { BatchBuilder, type ProducerStamp } from '../../protocol/records/batch-builder.ts'
import {
  isControl,
  isTransactional,
  readAttributes,
  readLastOffset,
  readProducerId,
  readRecordCount,
} from '../../protocol/records/batch-header.ts'
import { readRecords, splitBatches } from '../../protocol/records/batch-reader.ts'
import { buildMarker, readMarker } from '../../protocol/records/control-batch.ts'
import { bytesOf, type KeyedRecord, textOf } from './compaction-support.ts'
import { NOW } from './support.ts'

export interface ReadRecord {
  readonly offset: number
  readonly key: string | null
  readonly value: string | null
}

export function batchFrom(producer: ProducerStamp | undefined, records: readonly KeyedRecord[], timestampMs: number = NOW): Buffer {
  const builder = new BatchBuilder()
  for (const [key, value] of records) builder.append(bytesOf(key), bytesOf(value), timestampMs)
  return Buffer.from(builder.buildSync('none', producer))
}

export function markerOf(producerId: number, committed: boolean): Buffer {
  return buildMarker({ producerId, epoch: 0, number: 0, committed }, NOW)
}

/** Appends transactional batches and markers in epoch 0, and tracks the sequence numbers. */
export class TransactionWriter {
  log: PartitionLog
  readonly #sequences = new Map<number, number>()

  constructor(log: PartitionLog) {
    this.log = log
  }

  /** Appends a record to the producer's transaction. Returns its offset. */
  write(producerId: number, key: string, value: string | null = key): number {
    const baseSequence = this.#sequences.get(producerId) ?? 0
    const batch = batchFrom({ id: producerId, epoch: 0, baseSequence, isTransactional: true }, [[key, value]])
    const { baseOffset } = this.log.append(batch, { leaderEpoch: 0 })
    this.#sequences.set(producerId, baseSequence + 1)
    return baseOffset
  }

  end(producerId: number, committed: boolean): void {
    this.log.appendMarker({ producerId, epoch: 0, number: 0, committed }, 0)
  }

  /** Appends a transaction of one record, whose key and value are `text`. */
  transaction(producerId: number, text: string, committed: boolean): void {
    this.write(producerId, text)
    this.end(producerId, committed)
  }
}

/** The last stable offset, as a partition computes it. */
export function stableOffsetOf(log: PartitionLog, highWatermark: number = log.flushedOffset): number {
  return Math.min(highWatermark, Math.max(log.logStartOffset, log.transactions?.stableOffset(highWatermark) ?? highWatermark))
}

export interface ReadOptions {
  readonly from?: number
  readonly endOffset?: number
  readonly maxBytes?: number
}

/** Reads like tidemark's own consumers, which know nothing about transactions. */
export function committedRecords(log: PartitionLog, options: ReadOptions = {}): Promise<ReadRecord[]> {
  return readAll(log, options, async (...range) => {
    const batches = (await readCommitted(log, ...range)).flatMap(splitBatches)
    return { batches, delivered: batches }
  })
}

/** Reads like Kafka's Java consumer with `read_committed`, which filters each fetch response with its list of aborted transactions. */
export function kafkaCommittedRecords(log: PartitionLog, options: ReadOptions = {}): Promise<ReadRecord[]> {
  return readAll(log, options, async (...range) => {
    const read = readCachedWithAborted(log, ...range) ?? (await readWithAborted(log, ...range))
    const batches = read.batches.flatMap(splitBatches)
    const listed = abortedForKafka(read)
    const abortedProducers = new Set<number>()
    const delivered: Buffer[] = []
    for (const batch of batches) {
      // The client verifies the checksum before it looks at the batch.
      await readRecords(batch)
      const [producerId, attributes] = [readProducerId(batch), readAttributes(batch)]
      // Like kafkajs, apply at most one entry per batch with records. Java applies all that are due, which is then the same.
      if (readRecordCount(batch) > 0 && listed[0] !== undefined && listed[0].firstOffset <= readLastOffset(batch))
        abortedProducers.add(listed.shift()?.producerId ?? -1)
      // Java tolerates an abort marker of a transaction that is not listed, but other clients fail.
      if (readMarker(batch)?.committed === false && !abortedProducers.delete(producerId))
        throw new Error(`the abort marker at offset ${readLastOffset(batch)} is not listed`)
      if (!isControl(attributes) && !(isTransactional(attributes) && abortedProducers.has(producerId))) delivered.push(batch)
    }
    return { batches, delivered }
  })
}

type Fetch = (offset: number, maxBytes: number, endOffset: number) => Promise<{ batches: Buffer[]; delivered: Buffer[] }>

async function readAll(log: PartitionLog, options: ReadOptions, fetch: Fetch): Promise<ReadRecord[]> {
  const { from = log.logStartOffset, endOffset = stableOffsetOf(log), maxBytes = 1 << 20 } = options
  const records: ReadRecord[] = []
  for (let next = from; next < endOffset;) {
    const { batches, delivered } = await fetch(next, maxBytes, endOffset)
    for (const batch of delivered)
      for (const { offset, key, value } of await readRecords(batch))
        if (offset >= next) records.push({ offset, key: textOf(key), value: textOf(value) })
    // The rest of the range is a compaction gap.
    if (batches.length === 0) break
    next = readLastOffset(batches.at(-1) as Buffer) + 1
  }
  return records
}
