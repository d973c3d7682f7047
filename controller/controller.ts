/**
 * The controller's request handling: a thin I/O layer around the pure decision functions in `metadata/`.
 *
 * Requests are decided one at a time (`request-queue.ts`). Each waits until the previous request's records are committed and applied, so it
 * sees the effect of every earlier decision. Requests that are waiting at the same time are committed as one batch (`request-batcher.ts`),
 * and a heartbeat that changes nothing bypasses the queue.
 */
import { TidemarkError, withOutcome } from '../protocol/errors.ts'
import type { MetadataRecord } from '../protocol/gen/tidemark/v1/metadata.ts'
import { encodeUuid } from '../protocol/naming/ids.ts'
import { sleep } from '../protocol/retry.ts'
import type { Runtime, Timer } from '../runtime/runtime.ts'
import { chunksOf, nextTurn } from '../runtime/turns.ts'
import { alterTopology } from './metadata/alter-topology.ts'
import { alterMirror } from './metadata/mirrors.ts'
import { allocateSchemaId } from './metadata/schema-ids.ts'
import { RequestBatcher, type RequestBatcherParts } from './requests/request-batcher.ts'
import { Balancer } from './balancer.ts'
import { Demotions } from './liveness/demotions.ts'
import { FollowerTimes } from './quorum/follower-times.ts'
import { HeartbeatDecisions } from './requests/heartbeat-decisions.ts'
import { LogReports } from './liveness/log-reports.ts'
import { alterAccess } from './metadata/access.ts'
import { alterNodes } from './metadata/alter-nodes.ts'
import { alterPartitions } from './metadata/alter-partitions.ts'
import { applyBatch } from './metadata/apply.ts'
import { alterConfigs } from './metadata/configs.ts'
import type { Decision } from './metadata/decision.ts'
import { distrustReplicas } from './metadata/distrust-replicas.ts'
import { electLeaders } from './metadata/elections.ts'
import { olderNodesError, raiseFeatureLevel } from './metadata/feature-levels.ts'
import type { MetadataImage, NodeMetadata } from './metadata/image.ts'
import { electByComparison, type ReportedLogsOf, removeDamaged } from './metadata/log-comparison.ts'
import { isAvailable } from './metadata/lookup.ts'
import { fenceNodes, heartbeatChange } from './metadata/node-states.ts'
import { allocateProducerIds, heartbeat, isCurrentIncarnation, assignClusterId, registerNode } from './metadata/nodes.ts'
import { commitArchives } from './metadata/archives.ts'
import { restoreMetadata } from './metadata/restore.ts'
import { alterRoute } from './metadata/routes.ts'
import { alterPush } from './metadata/webhooks.ts'
import { listReassignments, reassign } from './metadata/reassign.ts'
import { type CreateContext, createTopics, deleteTopics, growTopics } from './metadata/topics.ts'
import type { Leadership, MetadataLog, Unfollow } from './feed/metadata-log.ts'
import { MetadataView } from './feed/metadata-view.ts'
import { NodeClocks } from './liveness/node-clocks.ts'
import { NodeConditions } from './liveness/node-conditions.ts'
import { NodeSessions } from './liveness/node-sessions.ts'
import { describeObservers, withRegistered } from './quorum/quorum-changes.ts'
import type { ControllerCalls, ElectLeaderResult, HeartbeatRequest, RequestOf, ResponseOf } from './requests/requests.ts'
import { RequestQueue, type RequestSource } from './requests/request-queue.ts'

/** The balancer's interval, as a fraction of the session timeout. */
const BALANCE_INTERVAL_RATIO = 0.1

/** How long a heartbeat's response waits for the change that the heartbeat causes. It must be well below the node's request timeout. */
const HEARTBEAT_WAIT_MAX_MS = 500

/** Every node fetches and applies every batch, so in a large cluster archive commits wait for each other to share one. */
const LINGER_NODES_MIN = 10
const LINGER_MS_PER_NODE = 1

/** From this size on, deciding, checking and proposing a change to a node's partitions each get their own turn of the event loop. */
const PACED_PARTITIONS_MIN = 5000
const ELECTIONS_PER_BATCH = 1000

export interface ControllerParts {
  readonly runtime: Pick<Runtime, 'clock' | 'timers' | 'random' | 'log'>
  /** A node is fenced after this long without a heartbeat. */
  readonly sessionTimeoutMs: number
  /** How long an election waits for a second replica's log. */
  readonly recoveryWaitMs: number
  /** Defaults for values that a create topic request omits. */
  readonly defaults: CreateContext['defaults']
  /** Breaks a tie between the node clocks. See `NodeClocks`. */
  readonly agreedTime?: () => number | undefined
}

export class Controller implements ControllerCalls {
  /** This node's metadata, maintained whether or not it is the active controller. */
  readonly view: MetadataView
  readonly #log: MetadataLog
  readonly #parts: ControllerParts
  readonly #unfollow: readonly Unfollow[]
  readonly #queue = new RequestQueue()
  readonly #batchers: Readonly<Record<RequestSource, RequestBatcher>>
  readonly #heartbeats: HeartbeatDecisions
  /** The current or most recent quorum leader, or -1 if unknown. */
  #leaderId = -1
  /** The leader before `#leaderId`, or -1 if unknown. Reset once this node becomes active. */
  #formerLeaderId = -1
  readonly #sessions: NodeSessions
  readonly #conditions: NodeConditions
  readonly #demotions: Demotions
  #isReviewingDemotions = false
  readonly #clocks: NodeClocks
  readonly #logReports: LogReports
  readonly #observerTimes: FollowerTimes
  readonly #balancer: Balancer
  readonly #balanceTimer: Timer
  /** For each node in controlled shutdown, the metadata version at which the shutdown began. */
  readonly #shutdownVersions = new Map<number, number>()
  #archiveLinger: Promise<void> | undefined
  #closing: Promise<void> | undefined

  /** Subscribes to the log. Throws `DATA_DIR_INVALID` if this version cannot apply its records. */
  constructor(log: MetadataLog, parts: ControllerParts, view: MetadataView = new MetadataView(parts.runtime.timers)) {
    this.#log = log
    this.#parts = parts
    this.view = view
    const batching: RequestBatcherParts = {
      image: () => this.image,
      readBarrier: () => log.readBarrier(),
      commit: async (records) => {
        await log.propose({ records: [...records] })
      },
    }
    this.#batchers = { nodes: new RequestBatcher(batching), clients: new RequestBatcher(batching) }
    const heartbeatWaitMs = Math.min(HEARTBEAT_WAIT_MAX_MS, parts.sessionTimeoutMs / 8)
    this.#heartbeats = new HeartbeatDecisions(parts.runtime.timers, heartbeatWaitMs, (request) => this.#decideHeartbeat(request))
    this.#sessions = new NodeSessions(parts.runtime.clock, parts.sessionTimeoutMs)
    this.#conditions = new NodeConditions(parts.runtime.clock, parts.sessionTimeoutMs)
    this.#demotions = new Demotions(parts.runtime, this.#conditions)
    this.#clocks = new NodeClocks(parts.runtime.clock, parts.agreedTime)
    this.#logReports = new LogReports(parts.runtime.clock, parts.recoveryWaitMs)
    this.#observerTimes = new FollowerTimes(parts.runtime.clock)
    this.#balancer = new Balancer(this.#sessions, parts.runtime.log)
    this.#unfollow = [
      log.follow(0, {
        apply: (offset, batch) => view.apply(offset, batch),
        load: (snapshot) => view.load(snapshot),
        takeSnapshot: () => view.takeSnapshot(),
      }),
      log.onLeadership(({ isActive, leaderId }) => {
        // A new leader is reported before it becomes active, so `#formerLeaderId` is set by the time `#becomeActive` reads it.
        if (leaderId >= 0 && leaderId !== this.#leaderId) {
          this.#formerLeaderId = this.#leaderId
          this.#leaderId = leaderId
        }
        if (isActive) this.#becomeActive()
      }),
      view.subscribe((image, delta) => {
        this.#trackShutdowns(image, delta.changedNodes)
        this.#conditions.recordVersion(image.version)
        this.#balancer.follow(image, delta)
        this.#demotions.follow(image, delta, this.leadership.isActive)
      }),
    ]
    this.#balanceTimer = parts.runtime.timers.every(parts.sessionTimeoutMs * BALANCE_INTERVAL_RATIO, () => {
      this.#logReports.prune(this.image)
      if (!this.leadership.isActive || this.#closing !== undefined) return
      void this.#reviewDemotions()
      void this.#balancer.run((step) => this.#decide((image) => ({ records: step(image), response: undefined })))
    })
  }

  get image(): MetadataImage {
    return this.view.image
  }

  get leadership(): Leadership {
    return this.#log.leadership
  }

  /** Resolves with the error if the controller fails permanently. */
  get failed(): Promise<Error> {
    return this.#log.failed
  }

  /** Assigns the cluster id if there is none yet. */
  bootstrap(): Promise<void> {
    return this.#decide((image) => assignClusterId(image, this.#newId()))
  }

  createTopics(request: RequestOf<'createTopics'>, signal?: AbortSignal): Promise<ResponseOf<'createTopics'>> {
    const context = { defaults: this.#parts.defaults, newTopicId: () => this.#newId() }
    return this.#decideForClient((image) => createTopics(image, request, context), signal)
  }

  deleteTopics(request: RequestOf<'deleteTopics'>, signal?: AbortSignal): Promise<ResponseOf<'deleteTopics'>> {
    return this.#decideForClient((image) => deleteTopics(image, request), signal)
  }

  growTopics(request: RequestOf<'growTopics'>, signal?: AbortSignal): Promise<ResponseOf<'growTopics'>> {
    return this.#decideForClient((image) => growTopics(image, request), signal)
  }

  alterConfigs(request: RequestOf<'alterConfigs'>, signal?: AbortSignal): Promise<ResponseOf<'alterConfigs'>> {
    return this.#decideForClient((image) => alterConfigs(image, request), signal)
  }

  alterAccess(request: RequestOf<'alterAccess'>, signal?: AbortSignal): Promise<ResponseOf<'alterAccess'>> {
    return this.#decideForClient((image) => alterAccess(image, request), signal)
  }

  alterPush(request: RequestOf<'alterPush'>, signal?: AbortSignal): Promise<ResponseOf<'alterPush'>> {
    return this.#decideForClient((image) => alterPush(image, request), signal)
  }

  alterRoute(request: RequestOf<'alterRoute'>, signal?: AbortSignal): Promise<ResponseOf<'alterRoute'>> {
    return this.#decideForClient((image) => alterRoute(image, request), signal)
  }

  async alterMirror(request: RequestOf<'alterMirror'>, signal?: AbortSignal): Promise<ResponseOf<'alterMirror'>> {
    const context = { defaults: this.#parts.defaults, newTopicId: () => this.#newId() }
    return this.#decideForClient((image) => alterMirror(image, request, context), signal)
  }

  async alterTopology(request: RequestOf<'alterTopology'>, signal?: AbortSignal): Promise<ResponseOf<'alterTopology'>> {
    return this.#decideForClient((image) => alterTopology(image, request), signal)
  }

  async commitArchives(request: RequestOf<'commitArchives'>, signal?: AbortSignal): Promise<ResponseOf<'commitArchives'>> {
    const nodeCount = this.image.nodes.size
    if (nodeCount >= LINGER_NODES_MIN) {
      this.#archiveLinger ??= sleep(nodeCount * LINGER_MS_PER_NODE, this.#parts.runtime.timers).then(() => {
        this.#archiveLinger = undefined
      })
      await this.#archiveLinger
    }
    // These requests can wait, so they must not delay heartbeats and ISR changes.
    return this.#decideForClient((image) => commitArchives(image, request), signal)
  }

  restoreMetadata(request: RequestOf<'restoreMetadata'>, signal?: AbortSignal): Promise<ResponseOf<'restoreMetadata'>> {
    return this.#decideForClient((image) => restoreMetadata(image, request), signal)
  }

  raiseFeatureLevel({ level }: RequestOf<'raiseFeatureLevel'>, signal?: AbortSignal): Promise<ResponseOf<'raiseFeatureLevel'>> {
    return this.#decideForClient((image) => raiseFeatureLevel(image, level), signal)
  }

  allocateSchemaId({ atLeast }: RequestOf<'allocateSchemaId'>, signal?: AbortSignal): Promise<ResponseOf<'allocateSchemaId'>> {
    return this.#decideForClient((image) => allocateSchemaId(image, atLeast), signal)
  }

  registerNode(request: RequestOf<'registerNode'>, signal?: AbortSignal): Promise<ResponseOf<'registerNode'>> {
    // A registration is not batched, because its node epoch is the version of its batch.
    return this.#decide((image) => {
      if (signal?.aborted) throw new TidemarkError('CANCELLED', undefined, { outcome: 'failed' })
      const decision = registerNode(image, request, (nodeId) => this.#sessions.isAlive(nodeId))
      this.#sessions.renew(request.nodeId, decision.response.nodeEpoch, 0)
      return decision
    })
  }

  async heartbeat(request: RequestOf<'heartbeat'>): Promise<ResponseOf<'heartbeat'>> {
    const { nodeId, nodeEpoch, metadataVersion, wantShutdown, logs = [] } = request
    this.#checkActive()
    const known = this.image.nodes.get(nodeId)
    if (known === undefined || !isCurrentIncarnation(this.image, request)) await this.#decideHeartbeat(request)
    else {
      this.#sessions.renew(nodeId, nodeEpoch, metadataVersion)
      this.#observerTimes.recordContact(nodeId, metadataVersion, this.image.version)
      this.#clocks.recordClock(nodeId, request.clockMs)
      this.#balancer.recordSpace(nodeId, request.space)
      this.#conditions.recordHeartbeat(this.image, known, request)
      const effective = this.#conditions.isCutOff(known) ? { ...request, wantFence: true } : request
      if (logs.length > 0 || this.#heartbeats.isDeciding(nodeId) || heartbeatChange(known, effective) !== undefined)
        await this.#heartbeats.submit(effective)
    }
    // The response renews the node's metadata lease, although a batch may be committed that this image lacks. That lasts no longer than a
    // deposed controller keeps responding, because a controller sends no Raft heartbeats while it writes. `staleLeaderMaxMs` covers both.
    this.#checkActive()
    const node = this.image.nodes.get(nodeId)
    // The node may stop only once all other nodes have applied its shutdown record. Until then they may still treat it as a partition
    // leader.
    const shutdownVersion = this.#shutdownVersions.get(nodeId) ?? this.image.version
    const isHandedOver = node === undefined || !isAvailable(node)
    const mayShutDown = wantShutdown && isHandedOver && this.#sessions.othersReached(this.image, nodeId, shutdownVersion)
    return {
      fenced: node?.fenced ?? true,
      mayShutDown,
      metadataVersion: this.image.version,
      time: this.#clocks.time(this.image),
    }
  }

  /** Records whether a node responds to its peers. One that does not is demoted at once. */
  recordReachable(node: NodeMetadata, isReachable: boolean): void {
    if (!this.leadership.isActive) return
    this.#conditions.recordReachable(node, isReachable)
    if (!isReachable && node.degradation === undefined) void this.#reviewDemotions()
  }

  /** Fences a node whose process has exited. Resolves to false if the node is already fenced, or has registered again since `nodeEpoch`. */
  fenceCrashed(nodeId: number, nodeEpoch: number): Promise<boolean> {
    return this.#decide((image) => {
      const records = image.nodes.get(nodeId)?.nodeEpoch === nodeEpoch ? fenceNodes(image, [nodeId]) : []
      return { records, response: records.length > 0 }
    })
  }

  alterPartitions(request: RequestOf<'alterPartitions'>, signal?: AbortSignal): Promise<ResponseOf<'alterPartitions'>> {
    return this.#decideInBatch('nodes', (image) => alterPartitions(image, request), signal)
  }

  distrustReplicas(request: RequestOf<'distrustReplicas'>, signal?: AbortSignal): Promise<ResponseOf<'distrustReplicas'>> {
    return this.#decideInBatch('nodes', (image) => distrustReplicas(image, request), signal)
  }

  async describeQuorum(_request: RequestOf<'describeQuorum'>): Promise<ResponseOf<'describeQuorum'>> {
    const quorum = this.#log.describeQuorum()
    const observers = this.leadership.isActive ? describeObservers(this.image, quorum.members, this.#observerTimes) : []
    return { ...quorum, members: withRegistered(quorum.members, this.image), observers }
  }

  async alterQuorum(request: RequestOf<'alterQuorum'>): Promise<ResponseOf<'alterQuorum'>> {
    if (!this.#log.leadership.isActive) throw this.#log.notController()
    // Confirm leadership first. A deposed controller might still list a removed member as a voter and report that there is nothing to do.
    await this.#log.readBarrier()
    try {
      await this.#log.alterQuorum(request)
      return { error: undefined }
    } catch (error) {
      // Return a version conflict in the response instead of rejecting. A client retries a rejected request unchanged, but after a conflict
      // it must first read the current quorum membership.
      if (TidemarkError.is(error) && error.code === 'INVALID_UPDATE_VERSION') return { error }
      throw error
    }
  }

  allocateProducerIds(request: RequestOf<'allocateProducerIds'>, signal?: AbortSignal): Promise<ResponseOf<'allocateProducerIds'>> {
    return this.#decideInBatch('nodes', (image) => allocateProducerIds(image, request), signal)
  }

  async readMetadataVersion(_request: RequestOf<'readMetadataVersion'>): Promise<ResponseOf<'readMetadataVersion'>> {
    if (!this.leadership.isActive) throw this.#log.notController()
    await this.#log.readBarrier()
    return { metadataVersion: this.image.version }
  }

  /** In a large cluster, an election for all topics takes several batches, because every node applies a batch in one turn. */
  async electLeaders(request: RequestOf<'electLeaders'>, signal?: AbortSignal): Promise<ResponseOf<'electLeaders'>> {
    const elect = (among?: readonly string[]): Promise<ResponseOf<'electLeaders'>> =>
      this.#decideForClient((image) => electLeaders(image, request, this.#logsIn(image), among), signal)
    const { topics, partitionCount } = this.image
    if (request.topics.length > 0 || partitionCount < PACED_PARTITIONS_MIN) return elect()
    const partitions: ElectLeaderResult[] = []
    for (const names of chunksOf(topics.keys(), Math.ceil((ELECTIONS_PER_BATCH * topics.size) / partitionCount))) {
      const elected = await elect(names).catch((error: unknown) => {
        throw partitions.length === 0 ? error : withOutcome(TidemarkError.from(error), 'indeterminate')
      })
      partitions.push(...elected.partitions)
    }
    return { partitions }
  }

  reassign(request: RequestOf<'reassign'>, signal?: AbortSignal): Promise<ResponseOf<'reassign'>> {
    return this.#decideForClient((image) => {
      const decision = reassign(image, request)
      this.#balancer.keep(decision.response.partitions.filter(({ error }) => error === undefined))
      return decision
    }, signal)
  }

  listReassignments(_request: RequestOf<'listReassignments'>, signal?: AbortSignal): Promise<ResponseOf<'listReassignments'>> {
    return this.#decideForClient((image) => ({ records: [], response: listReassignments(image) }), signal)
  }

  alterNodes(request: RequestOf<'alterNodes'>, signal?: AbortSignal): Promise<ResponseOf<'alterNodes'>> {
    return this.#decideForClient((image) => alterNodes(image, request), signal)
  }

  /** Finishes the current request, rejects the queued ones, and releases metadata long polls. Idempotent. */
  close(): Promise<void> {
    this.#closing ??= this.#stop()
    return this.#closing
  }

  async #stop(): Promise<void> {
    this.#balanceTimer.cancel()
    this.view.close()
    try {
      await this.#log.close()
    } finally {
      await this.#queue.done()
      for (const stop of this.#unfollow) stop()
    }
  }

  #becomeActive(): void {
    this.#parts.runtime.log.info('controller.activated', { epoch: this.leadership.epoch, formerId: this.#formerLeaderId })
    this.#sessions.restart(this.image, this.#formerLeaderId)
    this.#formerLeaderId = -1
    this.#conditions.clear()
    this.#clocks.restart()
    this.#logReports.clear()
    this.#observerTimes.clear()
    this.#balancer.restart(this.image)
    // If this node loses leadership first, the next active controller assigns the cluster id.
    this.bootstrap().catch(() => {})
  }

  async #reviewDemotions(): Promise<void> {
    if (this.#isReviewingDemotions) return
    this.#isReviewingDemotions = true
    // After a failure, which is usually the loss of leadership, the next review decides again.
    await this.#decide((image) => ({ records: this.#demotions.next(image), response: undefined })).catch((error: unknown) =>
      this.#parts.runtime.log.debug('demotions.not-reviewed', { error }),
    )
    this.#isReviewingDemotions = false
  }

  /** The steps can change the same partition, so each is committed before the next is decided. */
  async #decideHeartbeat(request: HeartbeatRequest): Promise<void> {
    const { nodeId, logs = [] } = request
    // Two changes of one partition cannot be computed from the same image.
    const reports = [...new Map(logs.map((report) => [`${report.topicId}-${report.partition}`, report])).values()]
    const step = (recordsOf: (image: MetadataImage) => MetadataRecord[]): Promise<void> =>
      this.#decide((image) => ({ records: isCurrentIncarnation(image, request) ? recordsOf(image) : [], response: undefined }))
    if (reports.some(({ isDamaged }) => isDamaged)) await step((image) => removeDamaged(image, nodeId, reports))
    await this.#decide((image) => heartbeat(image, request))
    if (reports.length === 0) return
    await step((image) => {
      this.#logReports.add(image, request, reports)
      return electByComparison(image, reports, this.#logsIn(image))
    })
  }

  #logsIn(image: MetadataImage): ReportedLogsOf {
    return (topicId, partition, state) => this.#logReports.of(image, topicId, partition, state)
  }

  #trackShutdowns({ version }: MetadataImage, changed: readonly NodeMetadata[]): void {
    for (const { nodeId, shuttingDown } of changed) {
      if (!shuttingDown) this.#shutdownVersions.delete(nodeId)
      else if (!this.#shutdownVersions.has(nodeId)) this.#shutdownVersions.set(nodeId, version)
    }
  }

  /** A node that waits for older nodes to stop can be elected. It then refuses changes, because those nodes may be unable to read them. */
  #decideForClient<Response>(decide: (image: MetadataImage) => Decision<Response>, signal?: AbortSignal): Promise<Response> {
    const decideReadable = (image: MetadataImage): Decision<Response> => {
      const error = olderNodesError(image, this.leadership.leaderId)
      if (error !== undefined) throw error
      return decide(image)
    }
    return this.#decideInBatch('clients', decideReadable, signal)
  }

  /** Queues a request, to be committed in one batch with other waiting requests of its source. It is skipped if `signal` is aborted by then. */
  async #decideInBatch<Response>(
    source: RequestSource,
    decide: (image: MetadataImage) => Decision<Response>,
    signal: AbortSignal | undefined,
  ): Promise<Response> {
    this.#checkActive()
    this.#queue.checkCapacity(source)
    const run = this.#batchers[source].add((image) => {
      this.#checkActive()
      return decide(image)
    }, signal)
    return this.#queue.enqueue(source, run)
  }

  async #decide<Response>(decide: (image: MetadataImage) => Decision<Response>): Promise<Response> {
    // Check leadership before queueing, because a deposed controller's queue may be blocked on a stalled disk.
    this.#checkActive()
    return this.#queue.enqueue('nodes', () => this.#decideAndCommit(decide))
  }

  async #decideAndCommit<Response>(decide: (image: MetadataImage) => Decision<Response>): Promise<Response> {
    this.#checkActive()
    const { image } = this
    const { records, response } = await this.#decideAsLeader(decide)
    if (image.partitionCount >= PACED_PARTITIONS_MIN) await this.#pause(image)
    if (records.length === 0) return response
    const batch = { records: [...records] }
    // Apply the batch as a dry run. A decision that contradicts the image is a bug, and must fail this request rather than corrupt the log.
    applyBatch(this.image, this.image.version, batch)
    if (records.length >= PACED_PARTITIONS_MIN) await this.#pause(image)
    await this.#log.propose(batch)
    return response
  }

  /** Lets heartbeats through. The queue stays blocked, so only another controller can have changed the metadata. */
  async #pause(image: MetadataImage): Promise<void> {
    await nextTurn(this.#parts.runtime.timers)
    this.#checkActive()
    if (this.image !== image) throw this.#log.notController()
  }

  #checkActive(): void {
    if (this.#closing !== undefined) throw new TidemarkError('SHUTTING_DOWN', undefined, { outcome: 'failed' })
    // Use the metadata log's current leadership state, because the log detects a loss of leadership before it notifies listeners.
    if (!this.#log.leadership.isActive) throw this.#log.notController()
  }

  /**
   * Runs `decide`. If it throws, confirms that this node is still the leader before rethrowing. The error could make the requesting node
   * exit, although a newer controller may already have accepted that node.
   */
  async #decideAsLeader<Response>(decide: (image: MetadataImage) => Decision<Response>): Promise<Decision<Response>> {
    try {
      return decide(this.image)
    } catch (rejection) {
      await this.#log.readBarrier()
      throw rejection
    }
  }

  #newId(): string {
    return encodeUuid(this.#parts.runtime.random.bytes(16))
  }
}
