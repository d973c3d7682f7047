/** Reads batches from a local partition for the node's own use: coordinator replay, queues, dead letters, schedules and offset lookups. */
import { readCommitted, type TransactionalLog } from '../../log/transactions/committed-reads.ts'
import { splitBatches } from '../../protocol/records/batch-reader.ts'

/** The default size of one read. */
export const READ_STEP_BYTES: number = 256 * 1024

type ReadableLog = Omit<TransactionalLog, 'readCached'>

/**
 * Returns about `maxBytes` of whole batches before `endOffset`, starting with the one that contains `from`. With a `maxBytes` of 1, returns
 * one batch. The result is empty if compaction has removed every record in the range.
 *
 * `endOffset` must be at or below the last stable offset. Aborted batches and markers are returned without their records.
 */
export async function readLog(log: ReadableLog, from: number, endOffset: number, maxBytes: number = READ_STEP_BYTES): Promise<Buffer[]> {
  return (await readCommitted(log, from, maxBytes, endOffset)).flatMap(splitBatches)
}

/**
 * Checks whether a batch from `readLog` that could not be decoded is corrupt on disk, by repeating the read with checksum verification. If
 * it is, the log takes the replica offline so that a healthy one becomes leader, and this function rejects.
 */
export async function verifyRead(log: ReadableLog, from: number, endOffset: number, maxBytes: number): Promise<void> {
  await log.read(from, maxBytes, endOffset, true)
}
