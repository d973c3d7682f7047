/** The parts of a node that the HTTP server uses. */
import type { Timers } from '../../../runtime/runtime.ts'
import type { Broker } from '../../broker.ts'
import type { ServedConsole } from '../node-network.ts'
import type { NodeTls } from '../tls/node-tls.ts'

export interface HttpNode {
  /** Returns undefined until startup has created the broker. */
  readonly broker: () => Broker | undefined
  readonly console: ServedConsole | undefined
  readonly tls: NodeTls | undefined
  readonly timers: Timers
}
