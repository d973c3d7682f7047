/** The parts of a node that the HTTP server uses. */
import type net from 'node:net'
import type { Clock, Timers } from '../../../runtime/runtime.ts'
import type { Broker } from '../../broker.ts'
import type { ServedConsole } from '../node-network.ts'
import type { NodeTls } from '../tls/node-tls.ts'
import type { Wire } from '../wire.ts'

export interface HttpNode {
  /** Returns undefined until startup has created the broker. */
  readonly broker: () => Broker | undefined
  readonly console: ServedConsole | undefined
  readonly tls: NodeTls | undefined
  readonly clock: Clock
  readonly timers: Timers
  /** Takes over a connection that has been upgraded at `/ws`. */
  readonly serveWebSocket?: (socket: net.Socket, listenerIndex: number, wire: Wire) => void
}
