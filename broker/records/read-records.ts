/** Reads and decodes the committed records of a local partition. A permit limits how many such reads a node runs at a time. */
import { readLastOffset } from '../../protocol/records/batch-header.ts'
import { TidemarkError } from '../../protocol/errors.ts'
import type { ReadLease } from '../limits/read-memory.ts'
import { readLog, verifyRead } from '../partitions/log-reads.ts'
import type { Partition } from '../partitions/partition.ts'
import { type Decoded, decodeRecords, type Selection } from './decode-records.ts'

export interface ReadStep extends Selection {
  /** How many bytes of batches to read. With 1, one batch is read. */
  readonly stepBytes: number
  /** At most the last stable offset. */
  readonly endOffset: number
}

/** Like `decodeRecords`, for the next batches of the log, which it returns too. Rejects with `OFFSET_OUT_OF_RANGE` if `from` is deleted. */
export async function readRecords(
  partition: Partition,
  lease: ReadLease,
  step: ReadStep,
): Promise<Decoded & { readonly batches: readonly Buffer[] }> {
  const { from, endOffset, stepBytes } = step
  const { records: log } = partition
  const { logReads } = lease.memory
  const download = partition.download(from)
  if (download !== undefined) await download
  await logReads.acquire()
  try {
    const batches = await readLog(log, from, endOffset, stepBytes)
    const last = batches.at(-1)
    // Compaction has removed all records between `from` and `endOffset`.
    if (last === undefined) return { records: [], nextOffset: Math.max(endOffset, from + 1), stoppedAtMs: undefined, batches }
    const decoded = await decodeRecords(lease, batches, step).catch(async (error: unknown) => {
      if (TidemarkError.from(error).code === 'CORRUPT_BATCH') await verifyRead(log, from, readLastOffset(last) + 1, stepBytes)
      throw TidemarkError.from(error)
    })
    return { ...decoded, batches }
  } finally {
    logReads.release()
  }
}
