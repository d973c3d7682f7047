/** The storage of one queue. Everything else treats durable and temporary queues alike. */
import type * as wire from '../../../protocol/gen/tidemark/v1/exchange_nodes.ts'
import { DEAD_LETTER_HOLDER_PREFIX } from '../../queues/exchange-workers.ts'
import type { DeliveredJob } from '../../queues/leader/job-request.ts'
import type { Message } from '../message.ts'

export type QueuedMessage = wire.QueuedMessage
export type LeasedMessage = wire.LeasedMessage & Pick<DeliveredJob, 'isReserved' | 'isAhead'> & { readonly message: QueuedMessage }

/** A message whose dead letter is not written yet. */
export type DeadMessage = LeasedMessage & { readonly worker: string }

/** `release` returns a message that no client has seen. `defer` passes its lease to `deadLetterHolderOf`, where it does not expire. */
export type Action = 'ack' | 'requeue' | 'requeue-at-back' | 'release' | 'defer' | 'extend'

/** `full` is for a length limit, and from a `Store` for lack of memory. After an error, the message may have been stored. */
export type AppendResult = 'stored' | 'full' | Error

export const LEASE_MS = 30_000
/** The time between two attempts to write a dead letter. */
export const DEFER_MS = 5000
/** How long the subscriber of a full temporary queue may block its publishers without acknowledging anything. */
export const STUCK_MS = 60_000

/** The limits of one `work` call. The first message may be larger. */
export const WORK_MESSAGES_MAX = 1000
export const WORK_BYTES_MAX: number = 1024 * 1024

export interface Store {
  /** Returns one result per message. Retries during a failover, without duplicates. Dead letters may use the reserve of a full disk. */
  append(messages: readonly QueuedMessage[], areDeadLetters?: boolean): Promise<AppendResult[]>
  /**
   * Makes one attempt. Waits for messages only if the request has no settlements. If `reserve` is set, a durable queue may add that many
   * reserved messages, and use advance leases.
   */
  work(request: wire.MessageWork, reserve?: number): Promise<LeasedMessage[]>
  /** Removes the ready messages. */
  purge(): Promise<void>
}

/** A store on the queue's home node. */
export interface HomeStore extends Store {
  /** True if the queue is known to have no messages, not even leased ones. */
  readonly isDrained: boolean
  countReady(): Promise<number>
  /** Counts the leased messages, and those that wait for their dead letter. */
  countHeld(): Promise<number>
  /** The first ready messages. */
  peek(max: number): Promise<LeasedMessage[]>
  /** The messages that wait for their dead letters, in the order of their offsets. A page may be short. */
  peekDead(fromOffset: number, max: number): Promise<DeadMessage[]>
  /** Requeues the messages of the workers that `isGone` selects. */
  recover(isGone: (worker: string) => boolean): Promise<void>
}

export const NO_WORK: Omit<wire.MessageWork, 'worker'> = {
  settlements: [],
  max: 0,
  waitMs: 0,
  endsPoll: false,
  retires: false,
  received: [],
}

export function deadLetterHolderOf({ reason = 'rejected' }: wire.MessageSettlement): string {
  return DEAD_LETTER_HOLDER_PREFIX + reason
}

/** The size that counts against quotas. */
export function sizeOf({ properties, body }: Message): number {
  return properties.length + body.length
}

export function memoryOf(message: Message): number {
  return sizeOf(message) + 512
}
