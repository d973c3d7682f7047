/** Relates the transactions that are open in a copy to those of its source. */
import type { OpenTransaction } from '../../log/transactions/transaction-state.ts'
import { isTransactionalBatch, readBaseOffset, readProducerId } from '../../protocol/records/batch-header.ts'
import { isAbortedOrMarker } from '../../protocol/records/batch-rewrite.ts'
import { isPlaceholder } from '../partitions/gap-batches.ts'
import type { Partition } from '../partitions/partition.ts'
import { markerAt } from './batches.ts'
import { type CopiedRange, fetchPage } from './history-check.ts'
import { localIdOf, nextLocalId, replaceProducerId, storedIdOf } from './producer-id.ts'
import type { FetchedPartition } from './source.ts'

const NONE: ReadonlyMap<number, OpenTransaction> = new Map()

export class OpenTransactions {
  readonly #partition: Pick<Partition, 'log'>
  /** The source's producer id of each open transaction. It is not stored, so a new leader fetches their first batches again. */
  readonly #sourceIds = new WeakMap<OpenTransaction, number>()
  /** The last local id of the producers whose usual one was taken, by their id at the source. */
  readonly #movedIds = new Map<number, number>()
  /** A transaction that the source has ended. Its marker must be below `markerBelow`, which a later response sets. */
  #ended: { readonly open: OpenTransaction; markerBelow?: number } | undefined

  constructor(partition: Pick<Partition, 'log'>) {
    this.#partition = partition
  }

  get #open(): ReadonlyMap<number, OpenTransaction> {
    return this.#partition.log.transactions?.open ?? NONE
  }

  /** The first offset of a transaction that stays open in the copy, because the source has ended it without a marker. */
  get unmarkedOffset(): number | undefined {
    const { log } = this.#partition
    const { open, markerBelow = Number.POSITIVE_INFINITY } = this.#ended ?? {}
    return open === log.transactions?.oldestOpen && log.logEndOffset >= markerBelow ? open?.firstOffset : undefined
  }

  /** The lowest offset from `from` on at which a transaction of an unknown producer begins. */
  nextUnidentified(from: number): number | undefined {
    return this.#open.values().find((open) => open.firstOffset >= from && !this.#sourceIds.has(open))?.firstOffset
  }

  /** Learns the producers from batches of the source that the copy already has. */
  identify(batches: readonly Buffer[]): void {
    const byOffset = new Map(this.#open.values().map((open) => [open.firstOffset, open]))
    for (const batch of batches) {
      const open = byOffset.get(readBaseOffset(batch))
      if (open !== undefined && readProducerId(batch) >= 0 && !isPlaceholder(batch)) this.#noteProducer(open, readProducerId(batch))
    }
  }

  /** Gives a batch of the source its local producer id, and calls `append`. */
  appendAsLocal(batch: Buffer, append: () => void): void {
    const sourceId = readProducerId(batch)
    const localId = isTransactionalBatch(batch) ? this.#localIdFor(sourceId) : localIdOf(sourceId)
    if (sourceId >= 0) replaceProducerId(batch, storedIdOf(batch, localId))
    append()
    const open = this.#open.get(localId)
    if (open !== undefined && isTransactionalBatch(batch)) this.#noteProducer(open, sourceId)
  }

  /** Notes the source's offsets. Kafka reads its last stable offset after its end offset, so one response proves nothing. */
  noteOffsets({ startOffset, stableOffset = 0, endOffset }: FetchedPartition): void {
    const open = this.#partition.log.transactions?.oldestOpen
    if (open === undefined) return
    if (this.#ended?.open === open) this.#ended.markerBelow ??= endOffset
    else if (open.firstOffset >= startOffset && open.firstOffset < stableOffset) this.#ended = { open }
  }

  /**
   * Asks the source for the outcomes of the open transactions, and returns their markers, which continue the log. Returns undefined if the
   * source no longer has the first batch of one.
   */
  async fetchMarkers(range: CopiedRange, nowMs: number): Promise<Buffer[] | undefined> {
    const markers: Buffer[] = []
    const { logEndOffset } = this.#partition.log
    for (const open of [...this.#open.values()]) {
      if (open.firstOffset < range.startOffset) return undefined
      const { batches, aborted = [] } = await fetchPage(range, open.firstOffset, true)
      const first = batches[0] as Buffer
      if (readBaseOffset(first) !== open.firstOffset || isPlaceholder(first)) return undefined
      const isListed = aborted.some(
        ({ producerId, firstOffset }) => producerId === readProducerId(first) && firstOffset <= open.firstOffset,
      )
      markers.push(markerAt(logEndOffset + markers.length, open, !isListed && !isAbortedOrMarker(first), nowMs))
    }
    return markers
  }

  /**
   * A source that was a copy itself has producers of several clusters, which can have the same usual id. Two of their transactions must not
   * share it, or the first marker would end both. A transaction whose first batch the source has deleted belongs to its next producer.
   */
  #localIdFor(sourceId: number): number {
    const movedId = this.#movedIds.get(sourceId)
    const moved = movedId === undefined ? undefined : this.#open.get(movedId)
    if (moved !== undefined && this.#sourceIds.get(moved) === sourceId) return moved.producerId
    for (let localId = localIdOf(sourceId); ; localId = nextLocalId(localId)) {
      const open = this.#open.get(localId)
      if (open === undefined || (this.#sourceIds.get(open) ?? sourceId) === sourceId) return localId
    }
  }

  #noteProducer(open: OpenTransaction, sourceId: number): void {
    this.#sourceIds.set(open, sourceId)
    if (open.producerId !== localIdOf(sourceId)) this.#movedIds.set(sourceId, open.producerId)
  }
}
