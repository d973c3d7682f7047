/**
 * What the operations of a node share: its partitions, budgets, parked fetches, and its view of the cluster. `server.ts` builds it once. It
 * knows no transport.
 */
import type { ActiveController } from '../controller/active-controller.ts'
import type { AccessChange } from '../controller/metadata/access.ts'
import type { MetadataView } from '../controller/metadata-view.ts'
import { TidemarkError } from '../protocol/errors.ts'
import { CONSUMER_OFFSETS_TOPIC, QUEUE_STATE_TOPIC, SCHEDULED_TOPIC } from '../protocol/internal-topics.ts'
import type { Runtime, Timer } from '../runtime/runtime.ts'
import { type Access, FULL_ACCESS } from './access/access.ts'
import type { Guard } from './access/guard.ts'
import type { Audit } from './access/audit/audit.ts'
import { ByteBudget } from './limits/backpressure.ts'
import type { ClusterTime } from './membership/cluster-time.ts'
import type { ConfigSourceEntry, NodeConfig } from './config/config.ts'
import { Counters } from './limits/counters.ts'
import { MetadataCatchUp } from './membership/metadata-catch-up.ts'
import type { GroupCoordinator } from './groups/coordinator.ts'
import { LazyCoordinator } from './coordinator/lazy-coordinator.ts'
import { OffsetLookups } from './records/offset-lookups.ts'
import type { Partition } from './partitions/partition.ts'
import type { PartitionRegistry } from './partitions/partition-registry.ts'
import { ProducerIds } from './membership/producer-ids.ts'
import { Purgatory } from './partitions/purgatory.ts'
import { Quotas } from './access/quotas.ts'
import type { Queues } from './queues/queues.ts'
import { ReadMemory } from './limits/read-memory.ts'
import { ProducerPool } from './records/producer-pool.ts'
import { Router, type RouterParts } from './records/router.ts'
import type { Pushes } from './webhooks/webhooks.ts'
import type { ShareGroups } from './queues/shares/share-groups.ts'
import { ResponseMemory } from './limits/response-memory.ts'
import type { Schedules } from './schedules/schedules.ts'

/** How often waiting acknowledgements are checked against their deadlines, while there are any. */
const ACK_SWEEP_MS = 1000

/** Memory for the unsent answers of all connections, as a multiple of the largest answer. When it is used up, answers are small. */
const RESPONSE_MEMORY_FACTOR = 16

/** Numbers of the data directory, for `/metrics`. */
export interface StorageStats {
  readonly syncCount: number
  readonly syncTotalMs: number
  readonly tailCacheBytes: number
  readonly openFileCount: number
}

/** Replicas on this node whose records are not as they were written. */
export interface DamageView {
  readonly foundCount: number
  list(): readonly { readonly topic: string; readonly partition: number; readonly error: TidemarkError }[]
  /** This node leads the partition, and a replica that is counted on lacks committed records. */
  lacksRecords(partition: Partition, replicaId: number): void
  /** Another replica is about to lead. */
  isGivenUp(replica: { readonly topic: string; readonly partition: number }): boolean
}

/** The certificate that the node shows. */
export interface CertificateStatus {
  /** Until the first certificate of its chain expires; negative afterwards. */
  readonly daysLeft: number
  /** Problems that an operator has to fix. */
  readonly warnings: readonly string[]
}

/** Numbers of the ports, for `/metrics`. */
export interface PortStats {
  readonly connectionCount: number
  readonly refusedCount: number
  /** Refused because one address had too many. */
  readonly refusedByAddressCount: number
  readonly unknownCount: number
  /** Open connections with TLS. */
  readonly tlsCount: number
  /** Open connections by what they speak. */
  readonly protocols: Readonly<Record<Protocol, number>>
}

export type Protocol = 'grpc' | 'http' | 'kafka'

export type ServingState = 'starting' | 'serving' | 'stopping'

/** Parked requests are authorized again after a revocation, and their wait is recomputed after a change of a quota. */
function affectsParked({ before, after }: AccessChange): boolean {
  return before !== undefined || after?.$case === 'quota' || (after?.$case === 'acl' && after.value.denied)
}

export interface BrokerParts {
  readonly runtime: Runtime
  readonly time: ClusterTime
  readonly config: NodeConfig
  readonly configEntries: readonly ConfigSourceEntry[]
  readonly version: string
  readonly portStats: () => PortStats
  readonly certificate: () => CertificateStatus | undefined
  readonly guard: Guard | undefined
  readonly audit: Audit | undefined
  readonly storageStats: () => StorageStats
  readonly storageTrouble: () => TidemarkError | undefined
  readonly damage: () => DamageView | undefined
  readonly view: MetadataView
  readonly controller: Pick<ActiveController, 'ask'>
  readonly controllerId: () => number
  readonly isFenced: () => boolean
  readonly controllerSilenceMs: () => number
  readonly hasItsVote: () => boolean
  readonly claim: () => string | undefined
  readonly producerIds: ProducerIds
  /** Makes the registry. Partitions call `onWaiting` when an acknowledgement begins to wait. */
  readonly createPartitions: (onWaiting: (partition: Partition) => void) => PartitionRegistry
  readonly connect: RouterParts['connect']
  readonly createGroups: (partitions: PartitionRegistry) => Promise<GroupCoordinator>
  readonly createQueues: (broker: Broker) => Promise<Queues>
  readonly createSchedules: (broker: Broker) => Promise<Schedules>
}

export class Broker {
  readonly runtime: Runtime
  /** The time of the cluster, by the clocks of all nodes. */
  readonly time: ClusterTime
  readonly config: NodeConfig
  /** Where each setting comes from, for `DescribeConfigs`. */
  readonly configEntries: readonly ConfigSourceEntry[]
  /** The version of the package. */
  readonly version: string
  readonly portStats: () => PortStats
  /** Undefined where the node has none. */
  readonly certificate: () => CertificateStatus | undefined
  /** Undefined: everybody may do everything. */
  readonly guard: Guard | undefined
  /** Undefined: nobody asks who did what. */
  readonly audit: Audit | undefined
  readonly storageStats: () => StorageStats
  /** Why the data directory takes no records: it is out of service, or full. */
  readonly storageTrouble: () => TidemarkError | undefined
  readonly damage: () => DamageView | undefined
  /** The metadata, as far as this node has followed it. */
  readonly view: MetadataView
  /** Asks the active controller, whichever node that is. */
  readonly controller: Pick<ActiveController, 'ask'>
  readonly catchUp: MetadataCatchUp
  /** The node with the active controller, as far as this one knows; -1: none. */
  readonly controllerId: () => number
  /** The cluster does not count on this node at the moment. */
  readonly isFenced: () => boolean
  /** How long no controller has answered this node, in milliseconds. */
  readonly controllerSilenceMs: () => number
  /** False on a controller that is outside the quorum: removed from it, or not let in yet. */
  readonly hasItsVote: () => boolean
  /** Why another cluster takes this node for one of its own; undefined: none does. */
  readonly claim: () => string | undefined
  readonly partitions: PartitionRegistry
  readonly lazyGroups: LazyCoordinator<GroupCoordinator>
  readonly lazyQueues: LazyCoordinator<Queues>
  readonly lazySchedules: LazyCoordinator<Schedules>
  readonly lazyShares: LazyCoordinator<ShareGroups> = new LazyCoordinator(async () => {
    const { ShareGroups } = await import('./queues/shares/share-groups.ts')
    return new ShareGroups(this.runtime, this.config)
  })
  readonly lazyPushes: LazyCoordinator<Pushes> = new LazyCoordinator(async () => {
    const [{ Pushes }] = await Promise.all([import('./webhooks/webhooks.ts'), this.lazyQueues.load()])
    return new Pushes(this)
  })
  readonly router: Router
  readonly purgatory: Purgatory
  readonly producerIds: ProducerIds
  readonly producers: ProducerPool
  readonly produceBudget: ByteBudget
  readonly quotas: Quotas
  readonly responseMemory: ResponseMemory
  readonly readMemory: ReadMemory
  readonly offsetLookups: OffsetLookups
  readonly counters: Counters = new Counters()
  readonly #connections = new Map<string, ByteBudget>()
  readonly #waiting = new Set<Partition>()
  readonly #drains = new Set<() => void>()
  #ackSweep: Timer | undefined
  #state: ServingState = 'starting'

  constructor(parts: BrokerParts) {
    const { runtime, config } = parts
    this.runtime = runtime
    this.time = parts.time
    this.config = config
    this.configEntries = parts.configEntries
    this.version = parts.version
    this.portStats = parts.portStats
    this.certificate = parts.certificate
    this.guard = parts.guard
    this.audit = parts.audit
    this.storageStats = parts.storageStats
    this.storageTrouble = parts.storageTrouble
    this.damage = parts.damage
    this.view = parts.view
    this.controller = parts.controller
    this.catchUp = new MetadataCatchUp(parts.controller, parts.view, runtime.timers)
    this.controllerId = parts.controllerId
    this.isFenced = parts.isFenced
    this.controllerSilenceMs = parts.controllerSilenceMs
    this.hasItsVote = parts.hasItsVote
    this.claim = parts.claim
    this.partitions = parts.createPartitions((partition) => this.#watchWaiters(partition))
    this.lazyGroups = new LazyCoordinator(() => parts.createGroups(this.partitions))
    this.lazyQueues = new LazyCoordinator(() => parts.createQueues(this))
    this.lazySchedules = new LazyCoordinator(() => parts.createSchedules(this))
    const { nodeId, sessionTimeoutMs } = config
    this.router = new Router({ nodeId, sessionTimeoutMs, runtime, view: parts.view, catchUp: this.catchUp, connect: parts.connect })
    this.purgatory = new Purgatory(runtime.clock, runtime.timers, config.limits.fetchParkedMax)
    this.producerIds = parts.producerIds
    this.producers = new ProducerPool(parts.producerIds)
    this.produceBudget = new ByteBudget(
      'produce bytes in flight on this node',
      config.limits.produceInflightBytesMax,
      runtime.clock,
      runtime.log,
    )
    this.quotas = new Quotas(runtime.clock, parts.view.image.access)
    parts.view.subscribe((_, { changedAccess }) => {
      this.quotas.apply(changedAccess)
      if (changedAccess.some(affectsParked)) this.purgatory.wakeAll()
    })
    this.responseMemory = new ResponseMemory(RESPONSE_MEMORY_FACTOR * config.limits.fetchBytesMax)
    this.readMemory = new ReadMemory(config.limits.readMemoryBytes, runtime)
    this.offsetLookups = new OffsetLookups(this.readMemory)
  }

  /** Only for callers that have loaded the groups. */
  get groups(): GroupCoordinator {
    return this.lazyGroups.loaded
  }

  /** Only for callers that have loaded the queues. */
  get queues(): Queues {
    return this.lazyQueues.loaded
  }

  /** Only for callers that have loaded the share groups. */
  get shares(): ShareGroups {
    return this.lazyShares.loaded
  }

  get state(): ServingState {
    return this.#state
  }

  get isStopping(): boolean {
    return this.#state === 'stopping'
  }

  /** From now on requests are served. */
  serve(): void {
    this.#state = 'serving'
    const load = (isWanted: boolean, event: string, coordinator: { load(): Promise<unknown> }): void => {
      if (!isWanted) return
      // Happens when another version was installed over this one, and the node has not been restarted yet.
      coordinator.load().catch((error: unknown) => this.runtime.log.error(event, { error: TidemarkError.from(error) }))
    }
    const loadWanted = (): void => {
      const { topics, pushes } = this.view.image
      // Also when nobody asks: sessions, leases and offsets end by themselves, and `/metrics` shows the lag.
      load(topics.has(CONSUMER_OFFSETS_TOPIC), 'groups.not-loaded', this.lazyGroups)
      load(topics.has(QUEUE_STATE_TOPIC), 'queues.not-loaded', this.lazyQueues)
      load(topics.has(SCHEDULED_TOPIC), 'schedules.not-loaded', this.lazySchedules)
      load(pushes.size > 0, 'push.not-loaded', this.lazyPushes)
    }
    this.view.subscribe(loadWanted)
    loadWanted()
  }

  /** From now on new requests are refused and parked ones answered. */
  stopServing(): void {
    this.#state = 'stopping'
    this.router.stopRetrying()
    this.purgatory.wakeAll()
    const reason = new TidemarkError('SHUTTING_DOWN', undefined, { retryAfterMs: 500 })
    this.lazyGroups.close(reason)
    this.lazyQueues.close(reason)
    this.lazySchedules.close(reason)
    this.lazyPushes.close(reason)
    this.lazyShares.close(reason)
    for (const drain of [...this.#drains]) drain()
  }

  /** Calls `drain` when the node stops: for streams that would otherwise stay open. Returns how to take that back. */
  onStop(drain: () => void): () => void {
    this.#drains.add(drain)
    return () => this.#drains.delete(drain)
  }

  /** Throws while the node does not serve. */
  checkServing(): void {
    if (this.#state === 'serving') return
    if (this.#state === 'starting') throw new TidemarkError('UNAVAILABLE', 'the node is starting', { retryAfterMs: 20, outcome: 'failed' })
    throw new TidemarkError('SHUTTING_DOWN', undefined, { retryAfterMs: 500, outcome: 'failed' })
  }

  /** The produce budget of a connection, by the name of its other end. */
  connectionBudget(peer: string): ByteBudget {
    let budget = this.#connections.get(peer)
    if (budget === undefined) {
      budget = new ByteBudget(
        'produce bytes in flight on this connection',
        this.config.limits.produceInflightBytesPerConnectionMax,
        this.runtime.clock,
      )
      this.#connections.set(peer, budget)
    }
    return budget
  }

  /** The rights of a connection by itself, before anybody logs in on it. */
  accessOf(peer: string): Access {
    return this.guard?.accessOf(peer) ?? FULL_ACCESS
  }

  /** The connection is gone. Its bytes in flight still count in the budgets of the node and of the partitions. */
  connectionClosed(peer: string): void {
    this.#connections.delete(peer)
  }

  close(): void {
    this.stopServing()
    this.purgatory.close()
    this.#ackSweep?.cancel()
    this.#ackSweep = undefined
  }

  #watchWaiters(partition: Partition): void {
    this.#waiting.add(partition)
    this.#ackSweep ??= this.runtime.timers.after(ACK_SWEEP_MS, () => this.#sweepWaiters())
  }

  #sweepWaiters(): void {
    this.#ackSweep = undefined
    const nowMs = this.runtime.clock.monotonic()
    for (const partition of this.#waiting) {
      partition.expireWaiters(nowMs)
      if (!partition.isWaiting) this.#waiting.delete(partition)
    }
    // A waiter that was told that its time is over may have begun to wait again, which has started the next sweep.
    if (this.#waiting.size > 0 && !this.isStopping) this.#ackSweep ??= this.runtime.timers.after(ACK_SWEEP_MS, () => this.#sweepWaiters())
  }
}
