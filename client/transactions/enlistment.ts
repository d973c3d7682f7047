/** The extension point through which consumer groups add offsets to a transaction, and queues add acknowledgements. */
import type { TidemarkError } from '../../protocol/errors.ts'
import type { ParticipantSet } from '../../protocol/gen/tidemark/v1/transactions.ts'
import type { ClusterClient } from '../cluster-client.ts'

/** Identifies one attempt of a transaction. */
export interface TransactionIdentity {
  readonly producerId: number
  readonly epoch: number
}

/** The offsets of one consumer group, or acknowledgements in one queue, that take effect if the transaction commits. */
export interface Enlistment {
  /** Must not change once the transaction has started to commit. */
  readonly participant: ParticipantSet
  /** Called once, before the remaining records are written. A rejection fails the transaction. */
  admit?(signal: AbortSignal): Promise<void>
  /**
   * Stores the offsets or acknowledgements as pending, and resolves when they are durable. It does its own retries; a rejection aborts the
   * transaction. If the transaction is sent again, it is called again with another identity.
   */
  stage(producer: TransactionIdentity, signal: AbortSignal): Promise<void>
  /** Called once with the final result: no error if the transaction has committed, and otherwise an error with an `outcome`. */
  ended?(error: TidemarkError | undefined): void
}

/** The enlistments of the messages and jobs that one transaction acknowledges. */
export interface Enlistments {
  /** The client that runs the transaction. */
  readonly client: ClusterClient
  /** Returns the enlistment for `owner`, such as a group session or a queue partition. Calls `create` if there is none yet. */
  of<E extends Enlistment>(owner: object, create: () => E): E
}

/** The key of the method that makes a message or job valid for `Transaction.ack`. On a prototype, it costs nothing per record. */
export const ENLIST: unique symbol = Symbol('enlist')

export interface Enlistable {
  /** Set for a start or a signal of a run, which acknowledges nothing. */
  readonly isRunMessage?: true
  /**
   * Adds this message or job to the enlistment of its owner. Called when the transaction starts to commit, and not at all if its function
   * throws. An exception fails the transaction.
   */
  [ENLIST](enlistments: Enlistments): void
}

export function isEnlistable(value: unknown): value is Enlistable {
  return typeof value === 'object' && value !== null && ENLIST in value
}
