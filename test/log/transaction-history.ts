/** The reference model of transactions: every batch that was appended to a log, and what a walk over the markers concludes from them. */
import type { ProducerStamp } from '../../protocol/records/batch-builder.ts'
import type { ReadRecord } from './transaction-support.ts'

export interface HistoryBatch {
  readonly kind: 'plain' | 'records' | 'commit' | 'abort'
  /** -1 for a plain batch. */
  readonly producerId: number
  readonly epoch: number
  readonly baseOffset: number
  readonly endOffset: number
  /** Empty for a marker. */
  readonly records: readonly ReadRecord[]
}

const isMarker = ({ kind }: HistoryBatch): boolean => kind === 'commit' || kind === 'abort'

/** Pairs each batch with the marker that ends its transaction, if there is one. */
function withMarkers(history: readonly HistoryBatch[]): [HistoryBatch, HistoryBatch | undefined][] {
  const nextMarkers = new Map<number, HistoryBatch>()
  const pairs = history.toReversed().map((batch): [HistoryBatch, HistoryBatch | undefined] => {
    if (isMarker(batch)) nextMarkers.set(batch.producerId, batch)
    return [batch, nextMarkers.get(batch.producerId)]
  })
  return pairs.reverse()
}

/** The plain and committed records. */
export function visibleRecords(history: readonly HistoryBatch[]): ReadRecord[] {
  return withMarkers(history).flatMap(([batch, marker]) => (batch.kind === 'plain' || marker?.kind === 'commit' ? batch.records : []))
}

/** The offset of the first transactional batch that has no marker below `highWatermark`, ignoring those below `startOffset`. */
export function firstUnstable(history: readonly HistoryBatch[], highWatermark: number, startOffset = 0): number {
  const unstable = withMarkers(history).find(
    ([{ kind, endOffset }, marker]) => kind === 'records' && endOffset > startOffset && (marker?.baseOffset ?? Infinity) >= highWatermark,
  )
  return Math.min(highWatermark, unstable?.[0].baseOffset ?? highWatermark)
}

/** The producer fields of the producer's next transactional batch. */
export function nextStamp(history: readonly HistoryBatch[], id: number): ProducerStamp {
  const epoch = history.findLast(({ producerId }) => producerId === id)?.epoch ?? 0
  let baseSequence = 0
  for (const batch of history) if (batch.producerId === id && batch.epoch === epoch) baseSequence += batch.records.length
  return { id, epoch, baseSequence, isTransactional: true }
}
