/** The services of a node that the exchanges use, and their totals. */
import type { StaleLeases } from '../membership/stale-leases.ts'
import type { PartitionServices } from '../partitions/services.ts'
import type { ManagedQueueDeps } from '../queues/operations/managed-queues.ts'
import type { PurgeQueuesDeps } from '../queues/operations/purge-queues.ts'
import type { OpenWriterDeps } from '../records/operations/open-writer.ts'
import type { Router } from '../records/router.ts'
import type { LibraryTransactionsDeps } from '../transactions/operations/library-transactions.ts'
import type { Transactions } from '../transactions/transactions.ts'

export type ExchangeDeps = {
  readonly router: Router
  readonly transactions: Transactions
  /** See `../membership/metadata-lease.ts`. */
  readonly hasMetadataLease: () => boolean
  readonly staleLeases: StaleLeases
} & PartitionServices &
  ManagedQueueDeps &
  PurgeQueuesDeps &
  OpenWriterDeps &
  LibraryTransactionsDeps

/** The timeout of a call to another node. */
export const CALL_TIMEOUT_MS = 15_000

/** This node's totals, for the memory limits and the metrics. */
export class Usage {
  /** Published messages that are not stored yet. */
  unwrittenBytes = 0
  /** The messages of open transactions. */
  uncommittedBytes = 0
  temporaryBytes = 0
  /** Unacknowledged deliveries, and the messages that are kept in case they are dead-lettered. */
  retainedBytes = 0
  /** Wake the consumers that wait for `retainedBytes` to fall. */
  readonly memoryWaiters: Set<() => void> = new Set()
  published = 0
  unroutable = 0
  refused = 0
  delivered = 0
  deadLettered = 0
  discarded = 0
}

/** The limit of `temporaryBytes`, and that of `retainedBytes`. */
export function messageBytesMax({ stateMemory }: Pick<ExchangeDeps, 'stateMemory'>): number {
  return stateMemory.maxBytes / 4
}

export function randomId({ runtime }: Pick<ExchangeDeps, 'runtime'>): string {
  return runtime.random.bytes(12).toString('hex')
}
