/** The batches that move a reader across the offsets that a restore has skipped. Pure. */
import { BatchBuilder } from '../../protocol/records/batch-builder.ts'
import {
  isChecksumValid,
  MIRRORED_PRODUCER_ID_MIN,
  patchBatch,
  readBatchSize,
  readLastOffset,
  readLeaderEpoch,
  readMaxTimestamp,
  readRecordCount,
} from '../../protocol/records/batch-header.ts'
import { withoutRecords } from '../../protocol/records/batch-rewrite.ts'
import { buildMarker, readMarker } from '../../protocol/records/control-batch.ts'

/** Returns a batch without records that occupies one offset. */
export function emptyBatch(offset: number, leaderEpoch: number): Buffer {
  const builder = new BatchBuilder()
  builder.append(null, null, 0)
  const batch = withoutRecords(builder.buildSync())
  patchBatch(batch, 0, offset, leaderEpoch)
  return batch
}

/**
 * Replaces a read that has only empty batches with a commit marker at its last offset. kafkajs advances past a marker, but would repeat
 * such a read forever. Clients ignore commit markers when they filter aborted records.
 */
export function markerIfEmpty(batches: Buffer[]): Buffer[] {
  let last: Buffer | undefined
  for (const buffer of batches) {
    for (let at = 0; at < buffer.length; at += readBatchSize(buffer, at)) {
      // A corrupt batch can look empty. The reader must get it, to detect the corruption.
      if (readRecordCount(buffer, at) > 0 || !isChecksumValid(buffer, at)) return batches
      last = buffer.subarray(at)
    }
  }
  if (last === undefined) return batches
  const marker = buildMarker({ producerId: 0, epoch: 0, committed: true, number: 0 }, 0)
  patchBatch(marker, 0, readLastOffset(last), readLeaderEpoch(last))
  return [marker]
}

/** Whether this is a marker of `markerIfEmpty`, or a mirror's copy of one. It does not end a transaction. */
export function isPlaceholder(batch: Buffer): boolean {
  const marker = readMarker(batch)
  return marker?.committed === true && marker.producerId % MIRRORED_PRODUCER_ID_MIN === 0 && readMaxTimestamp(batch) === 0
}
