/** What the dispatcher and the upkeep of a queue share. */
import type { StoredQueue } from '../../../protocol/gen/tidemark/v1/topology.ts'
import type { TaskSubject } from '../../limits/failing-tasks.ts'
import type { QueueOptions } from '../arguments.ts'
import type { ExchangeDeps } from '../services.ts'
import type { LeasedMessage, QueuedMessage } from '../stores/store.ts'
import type { Lease } from './leases.ts'

/** How long after its expiry a message can still reach a consumer that was already waiting. It covers the commit and the lease. */
export const EXPIRY_GRACE_MS = 2000

export type DeathReason = 'rejected' | 'expired' | 'maxlen' | 'delivery_limit'

export interface QueueParts {
  readonly broker: ExchangeDeps
  readonly stored: StoredQueue
  readonly options: QueueOptions
  readonly subject: TaskSubject
  /** Aborts when the queue is deleted or the node stops. */
  readonly signal: AbortSignal
  /** The number of messages that the consumers on all reachable nodes can take now. */
  credit(): Promise<number>
  /** Dead-letters or discards a message, which may be omitted if there is no dead-letter exchange. Resolves after one attempt. */
  drop(lease: Lease, message: QueuedMessage | undefined, reason: DeathReason): Promise<void>
}

/** When the message expires, in cluster time. */
export function expiryOf({ ttlMs }: QueueOptions, { enqueuedMs, message }: LeasedMessage): number {
  return enqueuedMs + Math.min(ttlMs, message.ttlMs ?? ttlMs)
}
