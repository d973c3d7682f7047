/**
 * The interface between a node and the network: listening and dialling other nodes. `tcp-network.ts` is the real implementation.
 * Simulations provide their own, and run the same node on it.
 */
import type { Dial } from '../../protocol/grpc/grpc-dial.ts'
import type { Runtime } from '../../runtime/runtime.ts'
import type { Guard } from '../access/guard.ts'
import type { Broker } from '../broker.ts'
import type { NodeConfig } from '../config/node-config.ts'
import type { ClusterMember } from '../membership/controller-node.ts'
import type { LagHistory } from '../monitoring/lag-history.ts'
import type { PortStats } from '../monitoring/node-status.ts'
import type { Traffic } from '../monitoring/traffic.ts'
import type { NodeTls } from './tls/node-tls.ts'

/** The console's files by path, such as `assets/index.js`. */
export type ConsoleFiles = ReadonlyMap<string, { readonly brotli: Buffer; readonly gzip: Buffer }>

export interface ServedConsole {
  open(): Promise<ConsoleFiles>
  /** Returns the node's throughput history, or undefined until the broker has started. */
  traffic(): Traffic | undefined
  /** Returns the lag history of groups and queues, or undefined until the broker has started. */
  lags(): LagHistory | undefined
}

/**
 * The parts of a node that the transports serve. Each is undefined until it has started, and calls that need it are rejected until then.
 */
export interface ServedNode extends ClusterMember {
  readonly broker: () => Broker | undefined
  /** Authenticates and authorizes callers. It is available before the broker has started, and undefined if authentication is disabled. */
  readonly guard: Guard | undefined
  /** Undefined if the node serves no console. */
  readonly console: ServedConsole | undefined
}

/** A node's open listeners. */
export interface Listening {
  /** The port numbers, in the order of the `listen` setting. */
  readonly ports: readonly number[]
  readonly stats: PortStats
  /** Stops accepting connections. Existing ones stay open. */
  stop(): void
  /** Gives calls in flight `graceMs` to finish, then cancels them. Resolves when all have ended. */
  drain(graceMs: number): Promise<void>
  /** Closes all connections. */
  destroy(): void
}

export interface NodeNetwork {
  /** Opens connections to other nodes. Defaults to TCP, which also carries direct streams. */
  readonly dial?: Dial
  /** Opens all listeners. If one fails, none stays open, and the promise rejects with an error such as `ADDRESS_IN_USE`. */
  listen(node: ServedNode, config: NodeConfig, runtime: Runtime, tls: NodeTls | undefined): Promise<Listening>
}
