/**
 * Combines the services of a node with the coordinators of its features. `node/server.ts` creates it. The transports pass it to the
 * operations, each of which declares only the services that it uses (see `membership/services.ts`).
 */
import type { ActiveController } from '../controller/requests/active-controller.ts'
import type { AccessChange } from '../controller/metadata/access.ts'
import type { TopicMetadata } from '../controller/metadata/image.ts'
import { isRevocation } from '../controller/metadata/revoked-sessions.ts'
import type { MetadataView } from '../controller/feed/metadata-view.ts'
import type { DeleteTopicsRequest, TopicResults } from '../controller/requests/requests.ts'
import { TidemarkError } from '../protocol/errors.ts'
import type { Runtime } from '../runtime/runtime.ts'
import { type Access, FULL_ACCESS } from './access/access.ts'
import type { Audit } from './access/audit/audit.ts'
import type { Guard } from './access/guard.ts'
import { PendingExchanges } from './access/pending-exchanges.ts'
import { Quotas } from './access/quotas.ts'
import type { RequestContext } from './access/request-context.ts'
import { Archive } from './archive/archive.ts'
import { deleteArchivedTopics } from './archive/operations/delete-topics.ts'
import type { OpenStore } from './archive/store/object-store.ts'
import { Backlogs } from './backlogs/backlogs.ts'
import { groupReceiver } from './groups/marker-receiver.ts'
import type { ConfigSourceEntry } from './config/config.ts'
import type { NodeConfig } from './config/node-config.ts'
import { Exchanges } from './exchanges/exchanges.ts'
import { createCoordinator, type GroupCoordinator } from './groups/coordinator.ts'
import { JobOutput } from './journals/job-output.ts'
import { ByteBudget } from './limits/backpressure.ts'
import { Counters } from './limits/counters.ts'
import { Disconnects } from './limits/disconnects.ts'
import type { FailingTasks } from './limits/failing-tasks.ts'
import { stateMemoryOf } from './limits/memory-limits.ts'
import { ReadMemory } from './limits/read-memory.ts'
import { ResponseMemory } from './limits/response-memory.ts'
import { StateMemory } from './limits/state-memory.ts'
import type { ClusterTime } from './membership/cluster-time.ts'
import { MetadataCatchUp } from './membership/metadata-catch-up.ts'
import { ProducerIds } from './membership/producer-ids.ts'
import { type StaleLeases, trackStaleLeases } from './membership/stale-leases.ts'
import { Mirrors } from './mirrors/mirrors.ts'
import type { OpenSource } from './mirrors/source.ts'
import type { NodeStatus, ServingState } from './monitoring/node-status.ts'
import { AckTimeouts } from './partitions/ack-timeouts.ts'
import type { ArchiveLink, Partition } from './partitions/partition.ts'
import type { PartitionRegistry } from './partitions/partition-registry.ts'
import { Purgatory } from './partitions/purgatory.ts'
import type { DamageView, PartitionServices } from './partitions/services.ts'
import { queueReceiver } from './queues/coordinator/marker-receiver.ts'
import { DeadLetterPages } from './queues/dead-letters/pages.ts'
import { MoveTasks } from './queues/move-tasks/tasks.ts'
import { type AdvancedClock, Queues } from './queues/queues.ts'
import { ShareGroups } from './queues/shares/share-groups.ts'
import { type MethodTable, runMethod } from './records/method.ts'
import { nodeContext } from './records/node-context.ts'
import { writeDelayed } from './schedules/operations/delayed-writes.ts'
import { Decoder } from './schemas/decoder.ts'
import { Encoder } from './schemas/encoder.ts'
import { AppendOrder } from './records/append-order.ts'
import { OffsetLookups } from './records/offset-lookups.ts'
import { ProducerPool } from './records/producer-pool.ts'
import { Router, type RouterParts } from './records/router.ts'
import type { NewRecord, WrittenRecord } from './records/topic-writer.ts'
import { Retention } from './retention/retention.ts'
import { Routes } from './routes/routes.ts'
import { Schedules } from './schedules/schedules.ts'
import { Registry } from './schemas/registry.ts'
import { SchemaThreads } from './schemas/threads.ts'
import { Validator } from './schemas/validation/validator.ts'
import type { CoordinatedParticipant } from './transactions/participants.ts'
import { Transactions } from './transactions/transactions.ts'
import type { MarkerReceiver } from './transactions/write-markers.ts'
import { Webhooks } from './webhooks/webhooks.ts'
import { Workflows } from './workflows/workflows.ts'

/**
 * The node-wide memory budget for unsent fetch responses, as a multiple of the maximum response size (`limits.fetch_bytes`). While the
 * budget is exhausted, the node sends only small responses.
 */
const RESPONSE_MEMORY_FACTOR = 16

/**
 * Whether an ACL, credential or quota change requires waking the parked requests. After a revocation they must be authorized again, and
 * after a quota change their throttle time must be recomputed.
 */
function affectsParked({ before, after }: AccessChange): boolean {
  return before !== undefined || isRevocation(after) || after?.$case === 'quota' || (after?.$case === 'acl' && after.value.denied)
}

export interface BrokerParts {
  readonly runtime: Runtime
  readonly time: ClusterTime
  readonly config: NodeConfig
  readonly configEntries: readonly ConfigSourceEntry[]
  readonly status: NodeStatus
  readonly guard: Guard | undefined
  readonly audit: Audit | undefined
  readonly failingTasks: FailingTasks
  readonly damage: () => DamageView | undefined
  readonly servesAsFollower: (partition: Partition) => boolean
  readonly hasMetadataLease: () => boolean
  readonly view: MetadataView
  readonly controller: Pick<ActiveController, 'send'>
  readonly controllerId: () => number
  readonly producerIds: ProducerIds
  /** Creates the registry of local partitions. A partition calls `onWaiting` when a write starts to wait for its acknowledgement. */
  readonly createPartitions: (onWaiting: (partition: Partition) => void, archive: ArchiveLink) => PartitionRegistry
  /** Replaces the object stores that `archive.url` and restores name. */
  readonly openStore?: OpenStore | undefined
  readonly openSource: OpenSource
  readonly connect: RouterParts['connect']
  readonly methods: MethodTable<Broker>
  readonly lease: CoordinatorLease
  readonly testClock?: AdvancedClock | undefined
}

/** When a leader or a coordinator may rely on its leadership. */
interface CoordinatorLease {
  readonly isUpToDate: () => boolean
  readonly isOvertaken: () => boolean
  readonly graceMs: () => number
}

/** A feature that has no state starts no timer. */
interface Feature {
  /** Called when the local partitions are open. */
  start?(): void
  close(reason: TidemarkError): void
}

export class Broker implements PartitionServices {
  readonly runtime: Runtime
  readonly time: ClusterTime
  readonly config: NodeConfig
  readonly configEntries: readonly ConfigSourceEntry[]
  readonly status: NodeStatus
  readonly guard: Guard | undefined
  readonly audit: Audit | undefined
  readonly failingTasks: FailingTasks
  readonly damage: () => DamageView | undefined
  readonly servesAsFollower: (partition: Partition) => boolean
  readonly hasMetadataLease: () => boolean
  readonly isUpToDate: () => boolean
  readonly isOvertaken: () => boolean
  readonly view: MetadataView
  readonly controller: Pick<ActiveController, 'send'>
  readonly catchUp: MetadataCatchUp
  readonly staleLeases: StaleLeases
  readonly controllerId: () => number
  readonly partitions: PartitionRegistry
  readonly transactions: Transactions
  readonly groups: GroupCoordinator
  readonly queues: Queues
  /** The share groups of Kafka. */
  readonly shares: ShareGroups
  readonly deadLetters: DeadLetterPages
  readonly moveTasks: MoveTasks
  readonly schedules: Schedules
  readonly jobOutput: JobOutput
  readonly workflows: Workflows
  readonly registry: Registry
  readonly schemaThreads: SchemaThreads
  readonly validator: Validator
  readonly encoder: Encoder
  readonly decoder: Decoder
  readonly backlogs: Backlogs
  readonly webhooks: Webhooks
  readonly routes: Routes
  readonly mirrors: Mirrors
  readonly exchanges: Exchanges
  readonly archive: Archive
  readonly pendingLogins: PendingExchanges
  readonly router: Router
  readonly openSource: OpenSource
  readonly purgatory: Purgatory
  readonly producerIds: ProducerIds
  readonly producers: ProducerPool
  readonly produceBudget: ByteBudget
  readonly appendOrder: AppendOrder = new AppendOrder()
  readonly retention: Retention = new Retention(this)
  readonly quotas: Quotas
  readonly responseMemory: ResponseMemory
  readonly readMemory: ReadMemory
  readonly stateMemory: StateMemory
  readonly offsetLookups: OffsetLookups
  /** Undefined unless `disconnect_timeout` is set. */
  readonly disconnects: Disconnects | undefined
  readonly counters: Counters = new Counters()
  readonly #connections = new Map<string, ByteBudget>()
  readonly #ackTimeouts: AckTimeouts
  readonly #features: Feature[] = []
  readonly #drains = new Set<() => void>()
  #state: ServingState = 'starting'

  constructor(parts: BrokerParts) {
    const { runtime, config, lease } = parts
    this.runtime = runtime
    this.time = parts.time
    this.config = config
    this.configEntries = parts.configEntries
    this.status = parts.status
    this.guard = parts.guard
    this.audit = parts.audit
    this.failingTasks = parts.failingTasks
    this.damage = parts.damage
    this.servesAsFollower = parts.servesAsFollower
    this.hasMetadataLease = parts.hasMetadataLease
    this.isUpToDate = lease.isUpToDate
    this.isOvertaken = lease.isOvertaken
    this.view = parts.view
    this.controller = parts.controller
    this.catchUp = new MetadataCatchUp(parts.controller, parts.view, runtime.timers)
    this.staleLeases = trackStaleLeases(parts.view, runtime.clock, config)
    this.controllerId = parts.controllerId
    this.#ackTimeouts = new AckTimeouts(runtime)
    this.openSource = parts.openSource
    this.pendingLogins = new PendingExchanges(runtime)
    this.router = this.#createRouter(parts)
    this.purgatory = new Purgatory(runtime.clock, runtime.timers, config.limits.fetchParkedMax)
    this.producerIds = parts.producerIds
    this.producers = new ProducerPool(parts.producerIds)
    this.produceBudget = new ByteBudget(
      'produce bytes in flight on this node',
      config.limits.produceInflightBytesMax,
      runtime.clock,
      runtime.log,
    )
    this.quotas = new Quotas(runtime.clock, parts.view.image.access, config.machine.nodeCount)
    this.#followAccess()
    this.responseMemory = new ResponseMemory(Math.ceil(RESPONSE_MEMORY_FACTOR / config.machine.nodeCount) * config.limits.fetchBytesMax)
    this.readMemory = new ReadMemory(config.limits.readMemoryBytes, runtime)
    this.disconnects = config.disconnectTimeoutMs > 0 ? new Disconnects(runtime.timers, config.disconnectTimeoutMs) : undefined
    this.offsetLookups = new OffsetLookups(this.readMemory)
    this.stateMemory = this.#createStateMemory()
    // The partitions are created first, so that they apply each metadata change before the features do.
    this.partitions = parts.createPartitions((partition) => this.#ackTimeouts.watch(partition), {
      isConfigured: config.archive.url !== '',
      of: async (partition) => this.archive.ledBy(partition),
      behind: (partition) => this.archive.reviewSoon(partition),
      defers: (partition) => this.archive.points.participant.defers(partition),
    })
    this.transactions = this.#add(new Transactions(this, lease))
    this.groups = this.#add(createCoordinator(this, { ...lease, inquire: (inquiry) => this.transactions.inquire(inquiry) }))
    this.queues = this.#add(new Queues(this, lease, parts.testClock))
    this.shares = this.#add(new ShareGroups(runtime, config))
    this.deadLetters = new DeadLetterPages(this)
    this.moveTasks = new MoveTasks(this)
    this.schedules = this.#add(new Schedules(this, parts.testClock))
    this.jobOutput = this.#add(new JobOutput(this, lease))
    this.workflows = this.#add(new Workflows(this, lease))
    this.registry = this.#add(new Registry(this, lease.isUpToDate))
    this.schemaThreads = this.#add(new SchemaThreads(runtime.timers))
    this.validator = this.#add(new Validator(this))
    this.encoder = new Encoder(this)
    this.decoder = new Decoder(this)
    this.backlogs = this.#add(new Backlogs(this))
    this.webhooks = this.#add(new Webhooks(this))
    this.routes = this.#add(new Routes(this))
    this.mirrors = this.#add(new Mirrors(this))
    this.exchanges = this.#add(new Exchanges(this))
    // The archive is closed after the others, because it takes the last restore point when clients can no longer write.
    this.archive = new Archive(this, parts.openStore)
  }

  #followAccess(): void {
    this.view.subscribe((_, { changedAccess }) => {
      this.quotas.apply(changedAccess)
      if (changedAccess.some(affectsParked)) this.purgatory.wakeAll()
    })
  }

  #add<Added extends Feature>(feature: Added): Added {
    this.#features.push(feature)
    return feature
  }

  #createRouter({ config: { nodeId, sessionTimeoutMs }, runtime, view, connect, methods }: BrokerParts): Router {
    const runLocally: RouterParts['runLocally'] = (name, caller, request) => {
      const context = { ...nodeContext(this, 'local calls', caller), clientId: caller.clientId, isForwarded: true }
      return runMethod(methods[name], context, this, request)
    }
    return new Router({ nodeId, sessionTimeoutMs, runtime, view, catchUp: this.catchUp, connect, methods, runLocally })
  }

  #createStateMemory(): StateMemory {
    return new StateMemory({
      maxBytes: stateMemoryOf(this.config, this.runtime),
      isConfigured: this.config.limits.stateMemoryBytes > 0,
      nodeId: this.config.nodeId,
      view: this.view,
      replicaCount: () => this.partitions.count,
      messageBytes: () => this.exchanges.memoryBytes,
      coordinators: {
        groups: () => this.groups.memoryBytes + this.shares.memoryBytes,
        queues: () => this.queues.coordinator.memoryBytes,
        transactions: () => this.transactions.coordinator.memoryBytes,
        delayed_records: () => this.schedules.memoryBytes,
        schemas: () => this.registry.memoryBytes,
        workflows: () => this.workflows.runs.memoryBytes,
        job_output: () => this.jobOutput.journals.memoryBytes,
      },
    })
  }

  deleteArchivedTopics(
    context: RequestContext,
    request: DeleteTopicsRequest,
    commit?: (uploaded: DeleteTopicsRequest) => Promise<TopicResults>,
  ): Promise<TopicResults> {
    return deleteArchivedTopics(context, this, request, commit)
  }

  writeDelayed(context: RequestContext, topic: TopicMetadata, records: readonly NewRecord[]): Promise<WrittenRecord[]> {
    return writeDelayed(context, this, topic, records)
  }

  async markerReceiver(participant: CoordinatedParticipant): Promise<MarkerReceiver> {
    if (participant.kind === 'delayed') return this.schedules.markerReceiver(participant)
    if (participant.kind === 'run') return this.workflows.staging.markerReceiver(participant)
    return participant.kind === 'group' ? groupReceiver(this, participant) : queueReceiver(this, participant)
  }

  get state(): ServingState {
    return this.#state
  }

  get isStopping(): boolean {
    return this.#state === 'stopping'
  }

  /** Starts accepting requests, and the background work of the features. */
  serve(): void {
    this.#state = 'serving'
    for (const feature of [...this.#features, this.archive]) feature.start?.()
  }

  /** Rejects new requests and completes the parked ones. */
  stopServing(): void {
    this.#state = 'stopping'
    this.disconnects?.close()
    this.router.stopRetrying()
    this.purgatory.wakeAll()
    const reason = new TidemarkError('SHUTTING_DOWN', undefined, { retryAfterMs: 500 })
    for (const feature of this.#features) feature.close(reason)
    for (const drain of [...this.#drains]) drain()
  }

  onStop(drain: () => void): () => void {
    this.#drains.add(drain)
    return () => this.#drains.delete(drain)
  }

  checkServing(): void {
    if (this.#state === 'serving') return
    if (this.#state === 'starting') throw new TidemarkError('UNAVAILABLE', 'the node is starting', { retryAfterMs: 20, outcome: 'failed' })
    throw new TidemarkError('SHUTTING_DOWN', undefined, { retryAfterMs: 500, outcome: 'failed' })
  }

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

  /** The permissions of a connection that has not presented a password or token. */
  accessOf(peer: string): Access {
    return this.guard?.accessOf(peer) ?? FULL_ACCESS
  }

  /**
   * Discards the produce budget of a closed connection. Its unacknowledged bytes continue to count against the budgets of the node and the
   * partitions.
   */
  connectionClosed(peer: string): void {
    if (!this.isStopping) this.disconnects?.connectionClosed(peer)
    this.#connections.delete(peer)
  }

  close(): void {
    this.stopServing()
    this.archive.close(new TidemarkError('SHUTTING_DOWN'))
    this.purgatory.close()
    this.#ackTimeouts.close()
  }
}
