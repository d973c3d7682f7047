/**
 * Combines the services of a node with the coordinators of its features. `node/server.ts` creates it. The transports pass it to the
 * operations, each of which declares only the services that it uses (see `membership/services.ts`).
 */
import type { ActiveController } from '../controller/requests/active-controller.ts'
import type { AccessChange } from '../controller/metadata/access.ts'
import { levelOf } from '../controller/metadata/feature-levels.ts'
import type { TopicMetadata } from '../controller/metadata/image.ts'
import { isRevocation } from '../controller/metadata/revoked-sessions.ts'
import type { MetadataView } from '../controller/feed/metadata-view.ts'
import type { DeleteTopicsRequest, TopicResults } from '../controller/requests/requests.ts'
import { TidemarkError } from '../protocol/errors.ts'
import { CONSUMER_OFFSETS_TOPIC, QUEUE_STATE_TOPIC, SCHEDULED_TOPIC, SCHEMAS_TOPIC } from '../protocol/naming/internal-topics.ts'
import { Lazy } from '../runtime/lazy.ts'
import type { Runtime } from '../runtime/runtime.ts'
import { type Access, FULL_ACCESS } from './access/access.ts'
import type { Audit } from './access/audit/audit.ts'
import type { Guard } from './access/guard.ts'
import { Quotas } from './access/quotas.ts'
import type { RequestContext } from './access/request-context.ts'
import type { Archive } from './archive/archive.ts'
import type { RemoteSeals } from './archive/operations/delete-topics.ts'
import type { RemoteArchive } from './archive/operations/describe.ts'
import type { RemotePoints } from './archive/points/steps.ts'
import type { OpenStore } from './archive/store/object-store.ts'
import type { Backlogs } from './backlogs/backlogs.ts'
import type { RemoteLogSizes } from './previews/settings-effects.ts'
import type { RemoteBacklogs } from './backlogs/operations/describe-backlog.ts'
import type { ConfigSourceEntry } from './config/config.ts'
import type { NodeConfig } from './config/node-config.ts'
import { LazyCoordinator } from './coordinator/lazy-coordinator.ts'
import type { Exchanges } from './exchanges/exchanges.ts'
import type { RemoteExchanges } from './exchanges/services.ts'
import type { GroupCoordinator } from './groups/coordinator.ts'
import type { RemoteGroups } from './groups/operations/groups.ts'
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
import type { Mirrors } from './mirrors/mirrors.ts'
import type { RemoteMirrors } from './mirrors/services.ts'
import type { OpenSource } from './mirrors/source.ts'
import type { NodeStatus, ServingState } from './monitoring/node-status.ts'
import { AckTimeouts } from './partitions/ack-timeouts.ts'
import type { ArchiveLink, Partition } from './partitions/partition.ts'
import type { PartitionRegistry } from './partitions/partition-registry.ts'
import { Purgatory } from './partitions/purgatory.ts'
import type { DamageView, PartitionServices } from './partitions/services.ts'
import type { RemoteOriginals } from './queues/dead-letters/originals.ts'
import type { MoveTasks, RemoteMoveTasks } from './queues/move-tasks/tasks.ts'
import type { RemotePeek } from './queues/operations/at-leader.ts'
import type { RemoteDeadLetters } from './queues/operations/dead-letters.ts'
import type { RemoteJobs } from './queues/operations/jobs.ts'
import type { RemoteJobOptions } from './queues/coordinator/option-services.ts'
import type { RemoteJobStatus } from './queues/status/job-queries.ts'
import type { Queues } from './queues/queues.ts'
import type { RemoteQueues } from './queues/coordinator/remote-queues.ts'
import type { RemoteJobRetries } from './queues/retries/job-retries.ts'
import type { ShareGroups } from './queues/shares/share-groups.ts'
import type { Encoder } from './schemas/encoder.ts'
import { AppendOrder } from './records/append-order.ts'
import type { FrameDecoder } from './records/framed-records.ts'
import { OffsetLookups } from './records/offset-lookups.ts'
import { ProducerPool } from './records/producer-pool.ts'
import type { RemoteNode } from './records/remote-node.ts'
import { Router, type RouterParts } from './records/router.ts'
import type { SchemaValidator } from './records/schema-check.ts'
import type { NewRecord, WrittenRecord } from './records/topic-writer.ts'
import { Retention } from './retention/retention.ts'
import type { Routes } from './routes/routes.ts'
import type { RemoteRoutes } from './routes/services.ts'
import type { RemoteSchedules, Schedules } from './schedules/schedules.ts'
import type { RemoteRegistry } from './schemas/operations/registry.ts'
import type { Registry } from './schemas/registry.ts'
import type { SchemaThreads } from './schemas/threads.ts'
import type { RemoteTransactionAdmin } from './transactions/operations/admin.ts'
import type { GroupParticipant, QueueParticipant } from './transactions/participants.ts'
import type { RemoteTransactions } from './transactions/remote-transactions.ts'
import type { Transactions } from './transactions/transactions.ts'
import type { MarkerReceiver } from './transactions/write-markers.ts'
import type { RemoteWebhooks } from './webhooks/operations/webhooks.ts'
import type { Webhooks } from './webhooks/webhooks.ts'

/** Every operation that this node calls on another one. */
export type RemoteBroker = RemoteNode &
  RemoteTransactions &
  RemoteTransactionAdmin &
  RemoteGroups &
  RemoteQueues &
  RemoteJobOptions &
  RemoteJobRetries &
  RemoteJobStatus &
  RemoteJobs &
  RemotePeek &
  RemoteOriginals &
  RemoteDeadLetters &
  RemoteMoveTasks &
  RemoteRoutes &
  RemoteMirrors &
  RemoteExchanges &
  RemoteBacklogs &
  RemoteLogSizes &
  RemoteArchive &
  RemotePoints &
  RemoteSeals &
  RemoteSchedules &
  RemoteRegistry &
  RemoteWebhooks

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
  readonly connect: RouterParts<RemoteBroker>['connect']
  readonly createGroups: (partitions: PartitionRegistry) => Promise<GroupCoordinator>
  readonly createQueues: (broker: Broker) => Promise<Queues>
  readonly createRegistry: (broker: Broker) => Promise<Registry>
  readonly createSchedules: (broker: Broker) => Promise<Schedules>
  readonly createTransactions: (broker: Broker) => Promise<Transactions>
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
  readonly view: MetadataView
  readonly controller: Pick<ActiveController, 'send'>
  readonly catchUp: MetadataCatchUp
  readonly staleLeases: StaleLeases
  readonly controllerId: () => number
  readonly partitions: PartitionRegistry
  readonly lazyGroups: LazyCoordinator<GroupCoordinator>
  readonly lazyQueues: LazyCoordinator<Queues>
  readonly lazyRegistry: LazyCoordinator<Registry>
  readonly lazySchedules: LazyCoordinator<Schedules>
  readonly lazyTransactions: LazyCoordinator<Transactions>
  readonly lazyShares: LazyCoordinator<ShareGroups> = new LazyCoordinator(async () => {
    const { ShareGroups } = await import('./queues/shares/share-groups.ts')
    return new ShareGroups(this.runtime, this.config)
  })
  readonly lazyWebhooks: LazyCoordinator<Webhooks> = new LazyCoordinator(async () => {
    const [{ Webhooks }] = await Promise.all([import('./webhooks/webhooks.ts'), this.lazyQueues.load()])
    return new Webhooks(this)
  })
  readonly lazyRoutes: LazyCoordinator<Routes> = new LazyCoordinator(async () => {
    const [{ Routes }] = await Promise.all([import('./routes/routes.ts'), this.lazyGroups.load(), this.lazyTransactions.load()])
    return new Routes(this)
  })
  readonly lazyMirrors: LazyCoordinator<Mirrors> = new LazyCoordinator(async () => {
    const [{ Mirrors }] = await Promise.all([import('./mirrors/mirrors.ts'), this.lazyGroups.load()])
    return new Mirrors(this)
  })
  readonly lazyExchanges: LazyCoordinator<Exchanges> = new LazyCoordinator(async () => {
    const [{ Exchanges }] = await Promise.all([import('./exchanges/exchanges.ts'), this.lazyQueues.load()])
    return new Exchanges(this)
  })
  readonly lazyBacklogs: LazyCoordinator<Backlogs> = new LazyCoordinator(async () => {
    const { Backlogs } = await import('./backlogs/backlogs.ts')
    return new Backlogs(this)
  })
  readonly lazyArchive: LazyCoordinator<Archive> = new LazyCoordinator(async () => {
    const { Archive } = await import('./archive/archive.ts')
    return new Archive(this, this.#openStore)
  })
  readonly lazySchemaThreads: LazyCoordinator<SchemaThreads> = new LazyCoordinator(async () => {
    const { SchemaThreads } = await import('./schemas/threads.ts')
    return new SchemaThreads(this.runtime.timers)
  })
  readonly lazyValidator: LazyCoordinator<SchemaValidator> = new LazyCoordinator(async () => {
    const { Validator } = await import('./schemas/validation/validator.ts')
    return new Validator(this)
  })
  readonly lazyMoveTasks: Lazy<MoveTasks> = new Lazy(async () => {
    const [{ MoveTasks }] = await Promise.all([import('./queues/move-tasks/tasks.ts'), this.lazyQueues.load()])
    return new MoveTasks(this)
  })
  readonly lazyEncoder: Lazy<Encoder> = new Lazy(async () => new (await import('./schemas/encoder.ts')).Encoder(this))
  readonly lazyDecoder: Lazy<FrameDecoder> = new Lazy(async () => new (await import('./schemas/decoder.ts')).Decoder(this))
  readonly router: Router<RemoteBroker>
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
  readonly #openStore: OpenStore | undefined
  readonly #drains = new Set<() => void>()
  #state: ServingState = 'starting'

  constructor(parts: BrokerParts) {
    const { runtime, config } = parts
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
    this.view = parts.view
    this.controller = parts.controller
    this.catchUp = new MetadataCatchUp(parts.controller, parts.view, runtime.timers)
    this.staleLeases = trackStaleLeases(parts.view, runtime.clock, config)
    this.controllerId = parts.controllerId
    this.#ackTimeouts = new AckTimeouts(runtime)
    this.#openStore = parts.openStore
    this.openSource = parts.openSource
    this.partitions = parts.createPartitions((partition) => this.#ackTimeouts.watch(partition), {
      isConfigured: config.archive.url !== '',
      of: async (partition) => (this.lazyArchive.present ?? (await this.lazyArchive.load())).ledBy(partition),
      behind: (partition) => this.lazyArchive.present?.reviewSoon(partition),
      defers: (partition) => this.lazyArchive.present?.points.participant.defers(partition) === true,
    })
    this.lazyGroups = new LazyCoordinator(() => parts.createGroups(this.partitions))
    this.lazyQueues = new LazyCoordinator(() => parts.createQueues(this))
    this.lazyRegistry = new LazyCoordinator(() => parts.createRegistry(this))
    this.lazySchedules = new LazyCoordinator(() => parts.createSchedules(this))
    this.lazyTransactions = new LazyCoordinator(() => parts.createTransactions(this))
    const { nodeId, sessionTimeoutMs } = config
    this.router = new Router<RemoteBroker>({
      nodeId,
      sessionTimeoutMs,
      runtime,
      view: parts.view,
      catchUp: this.catchUp,
      connect: parts.connect,
    })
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
    parts.view.subscribe((_, { changedAccess }) => {
      this.quotas.apply(changedAccess)
      if (changedAccess.some(affectsParked)) this.purgatory.wakeAll()
    })
    this.responseMemory = new ResponseMemory(Math.ceil(RESPONSE_MEMORY_FACTOR / config.machine.nodeCount) * config.limits.fetchBytesMax)
    this.readMemory = new ReadMemory(config.limits.readMemoryBytes, runtime)
    this.disconnects = config.disconnectTimeoutMs > 0 ? new Disconnects(runtime.timers, config.disconnectTimeoutMs) : undefined
    this.offsetLookups = new OffsetLookups(this.readMemory)
    this.stateMemory = this.#createStateMemory()
  }

  readonly retryLetters: RemoteJobRetries['retryLetters'] = async (request) => {
    const [{ DeadLetterPages }] = await Promise.all([import('./queues/dead-letters/pages.ts'), this.lazyQueues.load()])
    return DeadLetterPages.of(this).retry(request)
  }

  #createStateMemory(): StateMemory {
    return new StateMemory({
      maxBytes: stateMemoryOf(this.config, this.runtime),
      isConfigured: this.config.limits.stateMemoryBytes > 0,
      nodeId: this.config.nodeId,
      view: this.view,
      replicaCount: () => this.partitions.count,
      messageBytes: () => this.lazyExchanges.present?.memoryBytes ?? 0,
      coordinators: {
        groups: () => (this.lazyGroups.present?.memoryBytes ?? 0) + (this.lazyShares.present?.memoryBytes ?? 0),
        queues: () => this.lazyQueues.present?.coordinator.memoryBytes ?? 0,
        transactions: () => this.lazyTransactions.present?.coordinator.memoryBytes ?? 0,
        delayed_records: () => this.lazySchedules.present?.memoryBytes ?? 0,
        schemas: () => this.lazyRegistry.present?.memoryBytes ?? 0,
      },
    })
  }

  /** The group coordinator. Throws if `lazyGroups` has not been loaded yet. */
  get groups(): GroupCoordinator {
    return this.lazyGroups.loaded
  }

  /** The queue service. Throws if `lazyQueues` has not been loaded yet. */
  get queues(): Queues {
    return this.lazyQueues.loaded
  }

  /** The Kafka share groups. Throws if `lazyShares` has not been loaded yet. */
  get shares(): ShareGroups {
    return this.lazyShares.loaded
  }

  /** The transaction subsystem. Throws if `lazyTransactions` has not been loaded yet. */
  get transactions(): Transactions {
    return this.lazyTransactions.loaded
  }

  async deleteArchivedTopics(
    context: RequestContext,
    request: DeleteTopicsRequest,
    commit?: (uploaded: DeleteTopicsRequest) => Promise<TopicResults>,
  ): Promise<TopicResults> {
    return (await import('./archive/operations/delete-topics.ts')).deleteArchivedTopics(context, this, request, commit)
  }

  async writeDelayed(context: RequestContext, topic: TopicMetadata, records: readonly NewRecord[]): Promise<WrittenRecord[]> {
    return (await import('./schedules/operations/delayed-writes.ts')).writeDelayed(context, this, topic, records)
  }

  /** Loads the feature that owns a participant of a transaction. */
  async markerReceiver(participant: GroupParticipant | QueueParticipant): Promise<MarkerReceiver> {
    if (participant.kind === 'group') {
      const [{ groupReceiver }] = await Promise.all([import('./groups/marker-receiver.ts'), this.lazyGroups.load()])
      return groupReceiver(this, participant)
    }
    const [{ queueReceiver }] = await Promise.all([import('./queues/coordinator/marker-receiver.ts'), this.lazyQueues.load()])
    return queueReceiver(this, participant)
  }

  get state(): ServingState {
    return this.#state
  }

  get isStopping(): boolean {
    return this.#state === 'stopping'
  }

  /** Starts accepting requests, and loads each coordinator as soon as the metadata shows that its feature is in use. */
  serve(): void {
    this.#state = 'serving'
    const load = (isInUse: boolean, event: string, coordinator: { load(): Promise<unknown> }): void => {
      if (!isInUse) return
      // The coordinator's module is imported on demand. The import can fail if another tidemark version was installed over this one and the
      // node has not been restarted yet.
      coordinator.load().catch((error: unknown) => this.runtime.log.error(event, { error: TidemarkError.from(error) }))
    }
    let hasBacklogLimit = false
    const loadCoordinators = (changedTopics: Iterable<TopicMetadata>): void => {
      const { topics, pushes, routes, mirrors, topology, featureLevel } = this.view.image
      // Coordinators must run even without requests: sessions, leases and offsets expire, and `/metrics` reports lag.
      load(topics.has(CONSUMER_OFFSETS_TOPIC), 'groups.not-loaded', this.lazyGroups)
      load(topics.has(QUEUE_STATE_TOPIC), 'queues.not-loaded', this.lazyQueues)
      load(topics.has(SCHEDULED_TOPIC), 'schedules.not-loaded', this.lazySchedules)
      load(topics.get(SCHEMAS_TOPIC)?.internal === true, 'schemas.not-loaded', this.lazyRegistry)
      // From this feature level on, partitions accept transactional batches, and must resolve those that stay open.
      load(featureLevel >= levelOf('transactions'), 'transactions.not-loaded', this.lazyTransactions)
      hasBacklogLimit ||= [...changedTopics].some(({ config }) => Number.isFinite(config.backlogMaxRecords))
      load(hasBacklogLimit && featureLevel >= levelOf('backlog-limit'), 'backlogs.not-loaded', this.lazyBacklogs)
      load(pushes.size > 0, 'push.not-loaded', this.lazyWebhooks)
      load(routes.size > 0, 'routes.not-loaded', this.lazyRoutes)
      load(mirrors.size > 0, 'mirrors.not-loaded', this.lazyMirrors)
      load(topology.queues.size > 0, 'exchanges.not-loaded', this.lazyExchanges)
      load(this.config.archive.url !== '' || featureLevel >= levelOf('archive'), 'archive.not-loaded', this.lazyArchive)
    }
    this.view.subscribe((_, { changedTopics }) => loadCoordinators(changedTopics))
    loadCoordinators(this.view.image.topics.values())
  }

  /** Rejects new requests and completes the parked ones. */
  stopServing(): void {
    this.#state = 'stopping'
    this.disconnects?.close()
    this.router.stopRetrying()
    this.purgatory.wakeAll()
    const reason = new TidemarkError('SHUTTING_DOWN', undefined, { retryAfterMs: 500 })
    this.lazyGroups.close(reason)
    this.lazyQueues.close(reason)
    this.lazyRegistry.close(reason)
    this.lazySchemaThreads.close(reason)
    this.lazyValidator.close(reason)
    this.lazySchedules.close(reason)
    this.lazyTransactions.close(reason)
    this.lazyWebhooks.close(reason)
    this.lazyRoutes.close(reason)
    this.lazyMirrors.close(reason)
    this.lazyExchanges.close(reason)
    this.lazyBacklogs.close(reason)
    this.lazyShares.close(reason)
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
    this.lazyArchive.close(new TidemarkError('SHUTTING_DOWN'))
    this.purgatory.close()
    this.#ackTimeouts.close()
  }
}
