/** The network interface through which the Raft driver exchanges messages with other controllers. */
import type { Message } from './raft/messages.ts'
import type { QuorumVoter } from './requests.ts'

/** The sender fields that every message carries. */
export interface QuorumSender {
  /** Empty until the cluster id has been assigned. */
  readonly clusterId: string
  readonly directoryId: string
  /** The start count of the sender's data directory, or 0 if it is not tracked. `incarnationId` identifies the process. */
  readonly starts: number
  readonly incarnationId: string
  /** The directory id that the sender expects the receiver to have. Empty if unknown. */
  readonly toDirectoryId: string
  /** The sender's address. Empty if the sender does not know it. */
  readonly host: string
  readonly port: number
  /** The generation of the sender's quorum. See `RaftState`. */
  readonly generation: number
}

export interface QuorumTransport {
  /** Sends without blocking. Messages may be lost, but those to the same node stay in order. */
  send(to: QuorumVoter, message: Message, sender: QuorumSender): void
  close(): Promise<void>
}

/** The driver's callbacks for a transport. */
export interface QuorumReceiver {
  /** Throws a `TidemarkError` if the sender is rejected. */
  receive(message: Message, sender: QuorumSender): void
  /** A message to `nodeId` was lost. */
  unreachable(nodeId: number): void
  /** The connection to `nodeId` broke, and messages in flight are lost. `rejection` is set if that node rejected this one. */
  disconnected(nodeId: number, rejection?: Error): void
  snapshotSent(nodeId: number, isDelivered: boolean): void
}

export type OpenQuorumTransport = (receiver: QuorumReceiver) => QuorumTransport
