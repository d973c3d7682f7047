/** The checks that a leader applies to a transactional batch before the log applies its own. */
import type { MetadataImage } from '../../controller/metadata/image.ts'
import { hasClientProducerId, readProducerEpoch, readProducerId } from '../../protocol/records/batch-header.ts'
import { isLaterTransaction } from '../../protocol/records/control-batch.ts'
import { TidemarkError } from '../../protocol/errors.ts'
import { TRANSACTION_STATE_TOPIC } from '../../protocol/naming/internal-topics.ts'
import type { Partition } from '../partitions/partition.ts'

interface TransactionalEntry {
  readonly batch: Buffer
  readonly transactionNumber?: number | undefined
}

/**
 * Throws unless the transactional batch may be appended. With `needsRegistration`, it may open a transaction only with a number from the
 * coordinator. Without that check, a delayed batch of a Kafka producer could become part of the producer's next transaction.
 */
export function checkTransactionalBatch(
  { log, name }: Pick<Partition, 'log' | 'name'>,
  { batch, transactionNumber }: TransactionalEntry,
  { acks, needsRegistration = false }: { readonly acks: string; readonly needsRegistration?: boolean },
  { topics }: { readonly topics: Pick<MetadataImage['topics'], 'has'> },
): void {
  // The log rejects such a batch as invalid.
  if (!hasClientProducerId(batch)) return
  const failed = { outcome: 'failed' } as const
  if (acks !== 'all') throw new TidemarkError('INVALID_ACKS', 'a transactional batch needs acks=all', failed)
  // Without a coordinator, nobody has allocated this producer. The error is retriable, because this node's metadata may lag.
  if (!topics.has(TRANSACTION_STATE_TOPIC))
    throw new TidemarkError('COORDINATOR_NOT_AVAILABLE', 'no transactional producer has been initialized in this cluster', failed)
  if (!needsRegistration) return
  const [producerId, epoch] = [readProducerId(batch), readProducerEpoch(batch)]
  if (log.transactions?.open.get(producerId)?.epoch === epoch) return
  const last = log.transactions?.lastMarkerOf(producerId)
  if (transactionNumber !== undefined && (last?.epoch !== epoch || isLaterTransaction(transactionNumber, last.number))) return
  // The retry asks the coordinator again, which knows the reason.
  throw new TidemarkError('CONCURRENT_TRANSACTIONS', `the transaction of producer ${producerId} in ${name} has just changed`, failed)
}
