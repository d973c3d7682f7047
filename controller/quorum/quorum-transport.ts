/** The network interface through which the Raft driver exchanges messages with other controllers. */
import type { Message } from '../raft/messages.ts'
import type { QuorumVoter } from '../requests/requests.ts'

/** The sender fields that every message carries. */
export interface QuorumSender {
  /** The sender's cluster id. Empty until one has been assigned. */
  readonly clusterId: string
  readonly directoryId: string
  /**
   * How many times the sender has started with its data directory, or 0 if it does not track that. `incarnationId` identifies the process.
   */
  readonly starts: number
  readonly incarnationId: string
  /** The directory id that the sender expects the receiver to have. Empty if unknown. */
  readonly toDirectoryId: string
  /** The sender's address. Empty if the sender does not know it. */
  readonly host: string
  readonly port: number
  /** How many times quorum recovery has replaced the quorum, as known to the sender. See `RaftState.generation`. */
  readonly generation: number
  /** How the sender's previous process ended. Set from a restart until the sender has had a leader. */
  readonly wasCleanShutdown?: boolean | undefined
}

export interface QuorumTransport {
  /** Sends without blocking. Messages may be lost, but those to the same node stay in order. */
  send(to: QuorumVoter, message: Message, sender: QuorumSender): void
  close(): Promise<void>
}

/** The driver's callbacks for a transport. */
export interface QuorumReceiver {
  /** Delivers an incoming message. Throws a `TidemarkError` if the sender is rejected. */
  receive(message: Message, sender: QuorumSender): void
  /** Reports that a message to `nodeId` was lost. */
  unreachable(nodeId: number): void
  /**
   * Reports that the connection to `nodeId` broke and the messages in flight are lost. `rejection` is the error if the peer rejected this
   * controller.
   */
  disconnected(nodeId: number, rejection?: Error): void
  snapshotSent(nodeId: number, isDelivered: boolean): void
}

export type OpenQuorumTransport = (receiver: QuorumReceiver) => QuorumTransport
