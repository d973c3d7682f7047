/**
 * The partitions of the transaction model. A partition's state is the number of its log. Every question about a log is answered by the
 * production code, from a `ProducerState` that has replayed it.
 */
import { checkTransactionalBatch } from '../../../broker/records/transactional-batches.ts'
import { hangingAbort, type Marker, markerToAppend, type ProducerEpoch, type Resolution } from '../../../broker/transactions/markers.ts'
import { producerOf } from '../../../log/append-checks.ts'
import { withoutAborted } from '../../../log/transactions/committed-reads.ts'
import type { PartitionLog } from '../../../log/partition-log.ts'
import { type ProducerBatch, ProducerState } from '../../../log/producer-state.ts'
import type { OpenTransaction } from '../../../log/transactions/transaction-state.ts'
import { TRANSACTION_STATE_TOPIC } from '../../../protocol/naming/internal-topics.ts'
import { BatchBuilder } from '../../../protocol/records/batch-builder.ts'
import { patchBatch, readRecordCount } from '../../../protocol/records/batch-header.ts'
import { buildMarker, type StoredMarker } from '../../../protocol/records/control-batch.ts'
import { TidemarkError } from '../../../protocol/errors.ts'
import { Interned } from './interned.ts'

/** A batch with one record. */
export interface Batch extends ProducerEpoch {
  readonly sequence: number
  /** The index of the client's transaction. The production code does not see it. */
  readonly transaction: number
}

/** What a read-committed consumer finds of a transaction's batch. */
export type Visibility = 'absent' | 'unstable' | 'committed' | 'aborted'

type Entry = Batch | StoredMarker

interface Log {
  readonly entries: readonly Entry[]
  readonly producers: ProducerState
  /** By transaction index. */
  readonly visibility: readonly Visibility[]
}

export class ModelPartitions {
  readonly #logs = new Interned<Log>()
  readonly empty: number = this.#numberOf([])

  visibility(log: number, transaction: number): Visibility {
    return this.#logs.get(log).visibility[transaction] ?? 'absent'
  }

  oldestOpen(log: number): OpenTransaction | undefined {
    return this.#logs.get(log).producers.transactions?.oldestOpen
  }

  /** Whether the leader must ask the coordinator before it appends a Kafka producer's batch. */
  wouldOpen(log: number, { producerId, epoch }: Batch): boolean {
    return this.#logs.get(log).producers.transactions?.open.get(producerId)?.epoch !== epoch
  }

  /** Returns the log after a produce request, or undefined if the batch is rejected. A duplicate leaves the log unchanged. */
  produce(log: number, batch: Batch, needsRegistration: boolean, transactionNumber: number | undefined): number | undefined {
    const { entries, producers } = this.#logs.get(log)
    const bytes = bytesOf(batch, entries.length)
    const partition = { name: 'model', log: { transactions: producers.transactions } as PartitionLog }
    const image = { topics: new Set([TRANSACTION_STATE_TOPIC]) }
    try {
      checkTransactionalBatch(partition, { batch: bytes, transactionNumber }, { acks: 'all', needsRegistration }, image)
      producers.transactions?.check(bytes)
      return producers.check(producerOf(bytes) as ProducerBatch) === undefined ? this.#numberOf([...entries, batch]) : log
    } catch (error) {
      if (TidemarkError.is(error)) return undefined
      throw error
    }
  }

  applyMarker(log: number, marker: Marker): number {
    const { entries, producers } = this.#logs.get(log)
    const { transactions } = producers
    const stored = markerToAppend(transactions?.open.get(marker.producerId), transactions?.lastMarkerOf(marker.producerId), marker)
    return stored === undefined ? log : this.#numberOf([...entries, stored])
  }

  /** Applies the coordinator's final response to an inquiry about the oldest open transaction. */
  applyResolution(log: number, resolution: Resolution): number {
    const open = this.oldestOpen(log) as OpenTransaction
    const marked = resolution.marker === undefined ? log : this.applyMarker(log, resolution.marker)
    if (this.oldestOpen(marked)?.firstOffset !== open.firstOffset) return marked
    const { entries, producers } = this.#logs.get(marked)
    return this.#numberOf([...entries, hangingAbort(open, producers.transactions?.lastMarkerOf(open.producerId), resolution)])
  }

  describe(log: number): string {
    const textOf = (entry: Entry): string =>
      'transaction' in entry
        ? `T${entry.transaction}(epoch ${entry.epoch})`
        : `${entry.committed ? 'commit' : 'abort'}(epoch ${entry.epoch}, number ${entry.number})`
    return `[${this.#logs.get(log).entries.map(textOf).join(' ')}]`
  }

  #numberOf(entries: readonly Entry[]): number {
    return this.#logs.add(JSON.stringify(entries), () => replay(entries))
  }
}

function replay(entries: readonly Entry[]): Log {
  const producers = new ProducerState()
  const batches = entries.map(bytesOf)
  for (const [offset, batch] of batches.entries()) {
    const producer = producerOf(batch)
    if (producer !== undefined) producers.update(producer, offset, 0, offset + 1)
    producers.updateTransactions(batch, 0, offset + 1)
  }
  const stableOffset = producers.transactions?.stableOffset(entries.length) ?? 0
  const aborted = producers.transactions?.aborted.findInMemory(0, stableOffset) ?? []
  const read = withoutAborted({ batches: batches.slice(0, stableOffset), aborted })
  const visibility: Visibility[] = []
  for (const [offset, entry] of entries.entries()) {
    const batch = read[offset]
    if ('transaction' in entry)
      visibility[entry.transaction] = batch === undefined ? 'unstable' : readRecordCount(batch) > 0 ? 'committed' : 'aborted'
  }
  return { entries, producers, visibility }
}

function bytesOf(entry: Entry, offset: number): Buffer {
  const bytes = 'transaction' in entry ? buildBatch(entry) : buildMarker(entry, 0)
  patchBatch(bytes, 0, offset, 0)
  return bytes
}

function buildBatch({ producerId, epoch, sequence }: Batch): Buffer {
  const builder = new BatchBuilder(128)
  builder.append(null, Buffer.from('x'), 0)
  return builder.buildSync('none', { id: producerId, epoch, baseSequence: sequence, isTransactional: true })
}
