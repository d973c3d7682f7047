/**
 * How a node is connected to the network: how it listens, and how it dials others. `transport/tcp-network.ts` is the real network. A
 * simulation brings its own, and runs the same node on it.
 */
import type { Dial } from '../../protocol/grpc-dial.ts'
import type { Runtime } from '../../runtime/runtime.ts'
import type { Guard } from '../access/guard.ts'
import type { Broker } from '../broker.ts'
import type { NodeConfig } from '../config/config.ts'
import type { ControllerNode } from '../membership/controller-node.ts'
import type { LagHistory } from '../monitoring/lag-history.ts'
import type { Traffic } from '../monitoring/traffic.ts'
import type { NodeTls } from './tls/node-tls.ts'
import type { PortStats } from '../monitoring/node-status.ts'

/** The files of the console, by their paths, as in `assets/index.js`. */
export type ConsoleFiles = ReadonlyMap<string, { readonly brotli: Buffer; readonly gzip: Buffer }>

export interface ServedConsole {
  open(): Promise<ConsoleFiles>
  /** Undefined until the node serves. */
  traffic(): Traffic | undefined
  /** Undefined: the node keeps no group and no queue. */
  lags(): LagHistory | undefined
}

/** What is served. Each part is undefined until the node has got far enough to have it. Calls that need it are refused until then. */
export interface ServedNode {
  readonly broker: () => Broker | undefined
  readonly controllerNode: () => ControllerNode | undefined
  /** There from the start, where rights are kept. */
  readonly guard: Guard | undefined
  /** Undefined: the node has none. */
  readonly console: ServedConsole | undefined
}

/** A node's open ports. */
export interface Listening {
  /** The numbers of the ports, in the order of `listen`. */
  readonly ports: readonly number[]
  readonly stats: PortStats
  /** Takes no new connections. Open ones stay. */
  stop(): void
  /** Lets calls under way finish for `graceMs`, then cuts them. Resolves when every call is over. */
  drain(graceMs: number): Promise<void>
  /** Ends every connection. */
  destroy(): void
}

export interface NodeNetwork {
  /** Default: dials as gRPC does. */
  readonly dial?: Dial
  /** Opens all ports, or none: rejects with `ADDRESS_IN_USE` and the like. */
  listen(node: ServedNode, config: NodeConfig, runtime: Runtime, tls: NodeTls | undefined): Promise<Listening>
}
