/** The state of a node's components, for health checks, metrics and the console. */
import type { TidemarkError } from '../../protocol/errors.ts'

export interface NodeStatus {
  /** The version of the package. */
  readonly version: string
  portStats(): PortStats
  storageStats(): StorageStats
  /** Undefined if the node has no TLS certificate. */
  certificate(): CertificateStatus | undefined
  /** Why the data directory rejects writes: it is offline or full. Undefined if it is healthy. */
  storageError(): TidemarkError | undefined
  /** Whether the controller has fenced this node, so that it cannot lead partitions. */
  isFenced(): boolean
  /** The time since a controller last responded to this node. */
  controllerSilenceMs(): number
  /** False on a controller that was removed from the quorum or has not been admitted yet. */
  hasVote(): boolean
  /** Why another cluster regards this node as one of its members. Undefined if none does. */
  foreignClaim(): string | undefined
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

export type Protocol = 'grpc' | 'http' | 'kafka'
