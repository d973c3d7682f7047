/** Reads and decodes the committed records of a local partition. A permit limits how many such reads a node runs at a time. */
import type { ReadLease } from '../limits/read-memory.ts'
import { readPartition } from '../partitions/log-reads.ts'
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
  const { logReads } = lease.memory
  const download = partition.download(from)
  if (download !== undefined) await download
  await logReads.acquire()
  try {
    const batches = await readPartition(partition, from, endOffset, stepBytes)
    // Compaction has removed all records between `from` and `endOffset`.
    if (batches.length === 0) return { records: [], nextOffset: Math.max(endOffset, from + 1), stoppedAtMs: undefined, batches }
    return { ...(await decodeRecords(lease, batches, step)), batches }
  } finally {
    logReads.release()
  }
}
