/** The state of a node's components, for health checks, metrics and the console. */
import type { TidemarkError } from '../../protocol/errors.ts'
import type { LostRecords } from '../partitions/replication/log-reporter.ts'

export interface NodeStatus {
  /** The tidemark version that this node runs. */
  readonly version: string
  portStats(): PortStats
  storageStats(): StorageStats
  /** The expiry and warnings of the node's TLS certificate. Undefined if it has none. */
  certificate(): CertificateStatus | undefined
  /** Why the data directory rejects writes: it is offline or full. Undefined if it is healthy. */
  storageError(): TidemarkError | undefined
  /** Whether the controller has fenced this node, so that it cannot lead partitions. */
  isFenced(): boolean
  /** Whether this node reaches no active controller, and the fault is probably on its own side of the network. */
  isIsolated(): boolean
  /** Set while a broken link keeps this node from serving the clients that cannot connect to the leaders themselves. */
  forwardingError(): TidemarkError | undefined
  /** The time since a controller last responded to this node. */
  controllerSilenceMs(): number
  /**
   * False if this node has the controller role but is not a voter: it was removed from the quorum, or has not been added yet. Otherwise
   * true.
   */
  hasVote(): boolean
  /** The duration of a write to this controller's Raft store, if the store is slow. */
  slowQuorumWriteMs(): number | undefined
  /** A description of the conflict if another cluster treats this node as one of its members. Otherwise undefined. */
  foreignClaim(): string | undefined
  /** The losses to disk damage since this node started that no other replica could repair. */
  lostRecords(): readonly LostRecords[]
  /** The paths of the files with records that were saved before a truncation. */
  salvagedFiles(): readonly string[]
}

export type ServingState = 'starting' | 'serving' | 'stopping'

export interface StorageStats {
  readonly syncCount: number
  readonly syncTotalMs: number
  readonly tailCacheBytes: number
  readonly openFileCount: number
}

export interface CertificateStatus {
  /** Days until the first certificate of the chain expires. Negative once it has expired. */
  readonly daysLeft: number
  /** Problems that an operator has to fix. */
  readonly warnings: readonly string[]
}

/** Connection counts over all listeners. */
export interface PortStats {
  readonly connectionCount: number
  readonly refusedCount: number
  /** Connections refused because of a per-address limit. */
  readonly refusedByAddressCount: number
  /** Connections whose protocol was not recognized. */
  readonly unknownCount: number
  /** Open TLS connections. */
  readonly tlsCount: number
  /** Open connections by protocol. */
  readonly protocols: Readonly<Record<Protocol, number>>
}

export type Protocol = 'grpc' | 'http' | 'kafka' | 'amqp' | 'stomp'
