/** Reads batches from a local partition for the node's own use: coordinator replay, queues, dead letters, schedules and offset lookups. */
import { readCommitted, type TransactionalLog } from '../../log/transactions/committed-reads.ts'
import { TidemarkError } from '../../protocol/errors.ts'
import { splitBatches } from '../../protocol/records/batch-reader.ts'
import type { Partition } from './partition.ts'
import { replicaCorrupt } from './partition-errors.ts'

/** The default size of one read. */
export const READ_STEP_BYTES: number = 256 * 1024

export type ReadIsolation = 'committed' | 'uncommitted'

/**
 * Returns about `maxBytes` of whole batches before `endOffset`, starting with the one that contains `from`. With a `maxBytes` of 1, returns
 * one batch. The result is empty if compaction has removed every record in the range.
 *
 * A committed read must end at or below the last stable offset. It returns aborted batches and markers without their records.
 *
 * Batches from the disk are verified, and the result ends before a corrupt one. If that is the first, the log reports its replica as
 * damaged, and this function rejects with `CORRUPT_LOG`.
 */
export async function readLog(
  log: TransactionalLog,
  from: number,
  endOffset: number,
  maxBytes: number = READ_STEP_BYTES,
  isolation: ReadIsolation = 'committed',
): Promise<Buffer[]> {
  const isCold = isColdRead(log, from, endOffset)
  const read =
    isolation === 'committed' ? readCommitted(log, from, maxBytes, endOffset, isCold) : log.read(from, maxBytes, endOffset, isCold)
  return (await read).flatMap(splitBatches)
}

/** Whether a read misses the tail cache. Only such reads are verified, because verification bypasses the cache. */
export function isColdRead(log: TransactionalLog, from: number, endOffset: number): boolean {
  return log.readCached(from, 1, endOffset) === undefined
}

/** Like `readLog`, but includes archived records, and corruption is a retriable error if another replica is about to take over. */
export async function readPartition(
  partition: Partition,
  from: number,
  endOffset: number,
  maxBytes?: number,
  isolation?: ReadIsolation,
): Promise<Buffer[]> {
  try {
    return await readLog(partition.records, from, endOffset, maxBytes, isolation)
  } catch (error) {
    throw readErrorOf(partition, error)
  }
}

/** Replaces `CORRUPT_LOG` with a retriable error if another replica is about to take over. */
export function readErrorOf(partition: Partition, caught: unknown): TidemarkError {
  const error = TidemarkError.from(caught)
  return error.code === 'CORRUPT_LOG' && partition.isRelinquished ? replicaCorrupt(`${partition.topic}-${partition.partition}`) : error
}
