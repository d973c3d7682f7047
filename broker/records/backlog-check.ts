/**
 * Refuses a produced batch if its topic has too many unprocessed records: for `backlog.max.records`, or for the disk (`../retention/`).
 * `../backlogs/` measures the backlogs.
 */
import { producerOf } from '../../log/append-checks.ts'
import { BATCH_HEADER_BYTES, isTransactionalBatch } from '../../protocol/records/batch-header.ts'
import { TidemarkError } from '../../protocol/errors.ts'
import { type Access, NODE_ACCESS } from '../access/access.ts'
import type { Partition } from '../partitions/partition.ts'

/** `node` is for the records that a node writes on its own behalf, such as delayed records that are due. */
export type BacklogWriter = 'producer' | 'transaction' | 'node'

export interface BacklogGate {
  /** Returns the error for new records, or undefined if the partition has room. */
  refusal(partition: Partition, writer: BacklogWriter): TidemarkError | undefined
}

export interface BacklogCheckDeps {
  readonly backlogs: BacklogGate
  readonly retention: { refusesWrites(topic: string): boolean; writeRefusal(topic: string): TidemarkError }
}

/** Returns the error with which the leader must refuse the batch, if any. The append must follow synchronously. */
export function backlogRefusal(
  { backlogs, retention }: BacklogCheckDeps,
  partition: Partition,
  batch: Buffer,
  access: Access,
  usesReserve = false,
): TidemarkError | undefined {
  // On a full disk, retention refuses every topic that it holds. The reserve then bounds the writes that let workers finish.
  const isRefused = retention.refusesWrites(partition.topic) && !(usesReserve && partition.log.isDiskFull)
  if (isRefused && !isExempt(partition, batch)) return retention.writeRefusal(partition.topic)
  const limit = partition.config.backlogMaxRecords
  if (limit === Number.POSITIVE_INFINITY) return undefined
  if (partition.log.logEndOffset - partition.records.logStartOffset < limit || isExempt(partition, batch)) return undefined
  return backlogs.refusal(partition, isTransactionalBatch(batch) ? 'transaction' : access === NODE_ACCESS ? 'node' : 'producer')
}

export function backlogUnknown(name: string): TidemarkError {
  const message = `the leader of ${name} has not yet received the progress of its groups, which backlog.max.records requires`
  return new TidemarkError('COORDINATOR_LOAD_IN_PROGRESS', message, { retryAfterMs: 20, outcome: 'failed' })
}

function isExempt({ log }: Partition, batch: Buffer): boolean {
  // The log rejects such a batch as corrupt.
  if (batch.length < BATCH_HEADER_BYTES) return true
  const producer = producerOf(batch)
  if (producer === undefined) return false
  // The records of an open transaction cannot be consumed until it ends, so it would be waiting for itself.
  return log.transactions?.open.get(producer.producerId)?.epoch === producer.epoch || log.isDuplicate(producer)
}
