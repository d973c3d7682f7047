/**
 * The services of a node that do not belong to any feature. `Broker` provides them. An operation declares the few that it uses, as in
 * `Pick<NodeServices, 'view' | 'controller'>`.
 */
import type { ActiveController } from '../../controller/requests/active-controller.ts'
import type { MetadataView } from '../../controller/feed/metadata-view.ts'
import type { Runtime } from '../../runtime/runtime.ts'
import type { ConfigSourceEntry } from '../config/config.ts'
import type { NodeConfig } from '../config/node-config.ts'
import type { Counters } from '../limits/counters.ts'
import type { FailingTasks } from '../limits/failing-tasks.ts'
import type { ReadMemory } from '../limits/read-memory.ts'
import type { ResponseMemory } from '../limits/response-memory.ts'
import type { StateMemory } from '../limits/state-memory.ts'
import type { ClusterTime } from './cluster-time.ts'
import type { MetadataCatchUp } from './metadata-catch-up.ts'
import type { ProducerIds } from './producer-ids.ts'

export interface NodeServices {
  readonly runtime: Runtime
  readonly config: NodeConfig
  /** The source of each setting, for `DescribeConfigs`. */
  readonly configEntries: readonly ConfigSourceEntry[]
  readonly time: ClusterTime
  /** This node's copy of the metadata. It can lag behind the active controller. */
  readonly view: MetadataView
  readonly catchUp: MetadataCatchUp
  /** Whether this node has its metadata lease. */
  readonly isUpToDate: () => boolean
  /** Whether this node knows that it lacks confirmed changes, so that its topics may have been deleted and created again. */
  readonly isOvertaken: () => boolean
  /** Sends requests to the active controller, whichever node that is. */
  readonly controller: Pick<ActiveController, 'send'>
  /** The last known id of the active controller, or -1. */
  readonly controllerId: () => number
  readonly producerIds: ProducerIds
  readonly counters: Counters
  readonly failingTasks: FailingTasks
  readonly readMemory: ReadMemory
  readonly responseMemory: ResponseMemory
  readonly stateMemory: StateMemory
  readonly isStopping: boolean
  /** Throws while the node is starting or stopping. */
  checkServing(): void
  /**
   * Registers `drain` to be called when the node stops, so that it can end a stream that would otherwise stay open. Returns a function that
   * unregisters the callback.
   */
  onStop(drain: () => void): () => void
}
