/**
 * The active controller: a thin shell around the pure decisions of `metadata/`.
 *
 * Requests are decided one at a time (`request-queue.ts`). Each waits until the records of the one before are committed and applied, so
 * that it is decided against an image with every earlier decision in it. Clients that wait together share a turn and a batch
 * (`request-batcher.ts`).
 */
import { TidemarkError } from '../protocol/errors.ts'
import { encodeUuid } from '../protocol/ids.ts'
import type { Runtime, Timer } from '../runtime/runtime.ts'
import { RequestBatcher } from './request-batcher.ts'
import { Balancer } from './balancer.ts'
import { FirstReleaseNodes } from './first-release-nodes.ts'
import { FollowerTimes } from './follower-times.ts'
import { alterAccess } from './metadata/access.ts'
import { alterNodes } from './metadata/alter-nodes.ts'
import { alterPartitions } from './metadata/alter-partitions.ts'
import { applyBatch } from './metadata/apply.ts'
import { alterConfigs } from './metadata/configs.ts'
import type { Decision } from './metadata/decision.ts'
import { distrustReplicas } from './metadata/distrust-replicas.ts'
import { electLeaders } from './metadata/elections.ts'
import { raiseFeatureLevel } from './metadata/feature-levels.ts'
import type { MetadataImage, NodeMetadata } from './metadata/image.ts'
import { allocateProducerIds, heartbeat, isOfRun, nameCluster, registerNode } from './metadata/nodes.ts'
import { alterPush } from './metadata/push.ts'
import { listReassignments, reassign } from './metadata/reassign.ts'
import { type CreateContext, createTopics, deleteTopics, growTopics } from './metadata/topics.ts'
import type { Leadership, MetadataLog, Unfollow } from './metadata-log.ts'
import { MetadataView } from './metadata-view.ts'
import { NodeClocks } from './node-clocks.ts'
import { NodeSessions } from './node-sessions.ts'
import { describeObservers, withRegistered } from './quorum-changes.ts'
import type * as requests from './requests.ts'
import { RequestQueue } from './request-queue.ts'

/** Silent nodes are looked for, and replicas balanced, at this part of a session's length. */
const WATCH_PART = 0.1

export interface ControllerParts {
  readonly runtime: Pick<Runtime, 'clock' | 'timers' | 'random' | 'log'>
  /** How long a node may be silent before it is fenced. */
  readonly sessionTimeoutMs: number
  /** For topics whose creator does not say. */
  readonly defaults: CreateContext['defaults']
}

export class Controller implements requests.ControllerCalls {
  /** What this node knows, whether it is active or not. */
  readonly view: MetadataView
  readonly #log: MetadataLog
  readonly #parts: ControllerParts
  readonly #unfollow: readonly Unfollow[]
  readonly #queue = new RequestQueue()
  readonly #batcher: RequestBatcher
  /** The node that leads the quorum, or led it last; -1: not known. */
  #leaderId = -1
  /** The node that led the quorum before that; -1: not known. Forgotten once this node has become active. */
  #formerLeaderId = -1
  readonly #sessions: NodeSessions
  readonly #clocks: NodeClocks
  readonly #observerTimes: FollowerTimes
  readonly #firstReleaseNodes = new FirstReleaseNodes()
  readonly #balancer: Balancer
  readonly #watch: Timer
  /** For each node that is shutting down, the metadata version in which it began to. */
  readonly #retired = new Map<number, number>()
  #closing: Promise<void> | undefined

  /** Follows the log. Throws `DATA_DIR_INVALID` when this version does not understand what the log has. */
  constructor(log: MetadataLog, parts: ControllerParts, view: MetadataView = new MetadataView(parts.runtime.timers)) {
    this.#log = log
    this.#parts = parts
    this.view = view
    this.#batcher = new RequestBatcher({
      image: () => this.image,
      readBarrier: () => log.readBarrier(),
      commit: async (records) => void (await log.propose({ records: [...records] })),
    })
    this.#sessions = new NodeSessions(parts.runtime.clock, parts.sessionTimeoutMs)
    this.#clocks = new NodeClocks(parts.runtime.clock)
    this.#observerTimes = new FollowerTimes(parts.runtime.clock)
    this.#balancer = new Balancer(this.#sessions, parts.runtime.log)
    this.#unfollow = [
      log.follow(0, {
        apply: (offset, batch) => view.apply(offset, batch),
        load: (snapshot) => view.load(snapshot),
        takeSnapshot: () => view.takeSnapshot(),
      }),
      log.onLeadership(({ isActive, leaderId }) => {
        // A node hears who leads before that leader is active.
        if (leaderId >= 0 && leaderId !== this.#leaderId) {
          this.#formerLeaderId = this.#leaderId
          this.#leaderId = leaderId
        }
        if (isActive) this.#becomeActive()
      }),
      view.subscribe((image, delta) => {
        this.#noteRetired(image, delta.changedNodes)
        this.#balancer.follow(image, delta)
      }),
    ]
    this.#watch = parts.runtime.timers.every(parts.sessionTimeoutMs * WATCH_PART, () => {
      if (!this.leadership.isActive || this.#closing !== undefined) return
      void this.#balancer.run((step) => this.#decide((image) => ({ records: step(image), response: undefined })))
    })
  }

  get image(): MetadataImage {
    return this.view.image
  }

  get leadership(): Leadership {
    return this.#log.leadership
  }

  /** Resolves, with the reason, when the controller can no longer do its work. */
  get failed(): Promise<Error> {
    return this.#log.failed
  }

  /** Names the cluster, if it has no name yet. */
  bootstrap(): Promise<void> {
    return this.#decide((image) => nameCluster(image, this.#newId()))
  }

  createTopics(request: requests.CreateTopicsRequest, signal?: AbortSignal): Promise<requests.CreateTopicsResponse> {
    const context = { defaults: this.#parts.defaults, newTopicId: () => this.#newId() }
    return this.#decideOfClient((image) => createTopics(image, request, context), signal)
  }

  deleteTopics(request: requests.DeleteTopicsRequest, signal?: AbortSignal): Promise<requests.TopicResults> {
    return this.#decideOfClient((image) => deleteTopics(image, request), signal)
  }

  growTopics(request: requests.GrowTopicsRequest, signal?: AbortSignal): Promise<requests.TopicResults> {
    return this.#decideOfClient((image) => growTopics(image, request), signal)
  }

  alterConfigs(request: requests.AlterConfigsRequest, signal?: AbortSignal): Promise<requests.AlterConfigsResponse> {
    return this.#decideOfClient((image) => alterConfigs(image, request), signal)
  }

  alterAccess(request: requests.AlterAccessRequest, signal?: AbortSignal): Promise<requests.Empty> {
    return this.#decideOfClient((image) => alterAccess(image, request), signal)
  }

  alterPush(request: requests.AlterPushRequest, signal?: AbortSignal): Promise<requests.Empty> {
    return this.#decideOfClient((image) => alterPush(image, request), signal)
  }

  raiseFeatureLevel({ level }: { readonly level: number }, signal?: AbortSignal): Promise<requests.Empty> {
    return this.#decideOfClient((image) => raiseFeatureLevel(image, level), signal)
  }

  registerNode(request: requests.RegisterNodeRequest): Promise<requests.RegisterNodeResponse> {
    return this.#decide((image) => {
      const decision = registerNode(image, request, (nodeId) => this.#sessions.isAlive(nodeId))
      this.#sessions.heard(request.nodeId, decision.response.nodeEpoch, 0)
      return decision
    })
  }

  async heartbeat(request: requests.HeartbeatRequest): Promise<requests.HeartbeatResponse> {
    const { nodeId, nodeEpoch, metadataVersion, wantShutdown } = request
    // Noted at once: by the request's turn the node might count as silent.
    if (this.leadership.isActive && isOfRun(this.image, request)) {
      this.#sessions.heard(nodeId, nodeEpoch, metadataVersion)
      this.#observerTimes.heard(nodeId, metadataVersion, this.image.version)
      this.#clocks.heard(nodeId, request.clockMs)
      this.#firstReleaseNodes.observe(request)
    }
    // Answered in its turn all the same: the answer tells the node that it is up to date, which it is not while a decision about it is
    // under way.
    await this.#decide((image) => heartbeat(image, request))
    const node = this.image.nodes.get(nodeId)
    // Nodes that have not heard that it retires still take it for a leader, and would wait for it in vain.
    const retiredAt = this.#retired.get(nodeId) ?? this.image.version
    const mayShutDown = wantShutdown && this.#sessions.othersReached(this.image, nodeId, retiredAt)
    return {
      fenced: node?.fenced ?? true,
      mayShutDown,
      metadataVersion: this.image.version,
      time: this.#clocks.time(this.image),
    }
  }

  alterPartitions(request: requests.AlterPartitionsRequest): Promise<requests.AlterPartitionsResponse> {
    return this.#decide((image) => alterPartitions(image, request))
  }

  distrustReplicas(request: requests.DistrustReplicasRequest): Promise<requests.DistrustReplicasResponse> {
    return this.#decide((image) => distrustReplicas(image, request))
  }

  async describeQuorum(_request: requests.Empty): Promise<requests.DescribeQuorumResponse> {
    const quorum = this.#log.describeQuorum()
    const observers = this.leadership.isActive ? describeObservers(this.image, quorum.members, this.#observerTimes) : []
    return { ...quorum, members: withRegistered(quorum.members, this.image), observers }
  }

  async alterQuorum(request: requests.AlterQuorumRequest): Promise<requests.AlterQuorumResponse> {
    if (!this.#log.leadership.isActive) throw this.#log.notController()
    // A controller that was deposed and does not know it may take a removed member for a voter, and answer that there is nothing to do.
    await this.#log.readBarrier()
    try {
      await this.#log.alterQuorum(request)
      return { error: undefined }
    } catch (error) {
      // An answer, not a rejection: clients repeat rejected requests, and this one has to look at the quorum again first.
      if (TidemarkError.is(error) && error.code === 'INVALID_UPDATE_VERSION') return { error }
      throw error
    }
  }

  allocateProducerIds(request: requests.NodeRun): Promise<requests.ProducerIdBlock> {
    return this.#decide((image) => allocateProducerIds(image, request))
  }

  async readMetadataVersion(_request: requests.Empty): Promise<{ readonly metadataVersion: number }> {
    if (!this.leadership.isActive) throw this.#log.notController()
    await this.#log.readBarrier()
    return { metadataVersion: this.image.version }
  }

  electLeaders(request: requests.ElectLeadersRequest, signal?: AbortSignal): Promise<requests.ElectLeadersResponse> {
    return this.#decideOfClient((image) => electLeaders(image, request), signal)
  }

  reassign(request: requests.ReassignRequest, signal?: AbortSignal): Promise<requests.ReassignResponse> {
    return this.#decideOfClient((image) => reassign(image, request), signal)
  }

  listReassignments(_request: requests.Empty, signal?: AbortSignal): Promise<requests.ListReassignmentsResponse> {
    return this.#decideOfClient((image) => ({ records: [], response: listReassignments(image) }), signal)
  }

  alterNodes(request: requests.AlterNodesRequest, signal?: AbortSignal): Promise<requests.AlterNodesResponse> {
    return this.#decideOfClient((image) => alterNodes(image, request), signal)
  }

  /**
   * Finishes the request in hand, refuses those behind it, and releases requests that wait for newer metadata. May be called more than
   * once.
   */
  close(): Promise<void> {
    this.#closing ??= this.#stop()
    return this.#closing
  }

  async #stop(): Promise<void> {
    this.#watch.cancel()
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
    this.#clocks.restart()
    this.#observerTimes.clear()
    this.#balancer.restart(this.image)
    // If this node is deposed meanwhile, the next active controller names the cluster.
    this.bootstrap().catch(() => {})
  }

  #noteRetired({ version }: MetadataImage, changed: readonly NodeMetadata[]): void {
    for (const { nodeId, shuttingDown } of changed) {
      if (!shuttingDown) this.#retired.delete(nodeId)
      else if (!this.#retired.has(nodeId)) this.#retired.set(nodeId, version)
    }
  }

  /** `signal`: aborted when the client gives up. */
  async #decideOfClient<Response>(decide: (image: MetadataImage) => Decision<Response>, signal?: AbortSignal): Promise<Response> {
    this.#checkActive()
    this.#queue.checkRoom('clients')
    const answer = this.#batcher.add((image) => {
      const decision = decide(image)
      this.#firstReleaseNodes.checkReadable(image, decision.records)
      return decision
    }, signal)
    return this.#queue.take('clients', answer)
  }

  async #decide<Response>(decide: (image: MetadataImage) => Decision<Response>): Promise<Response> {
    // Refused before the queue: a controller that was deposed may be waiting for its disk, and its queue with it.
    this.#checkActive()
    return this.#queue.take('nodes', () => this.#takeTurn(decide))
  }

  async #takeTurn<Response>(decide: (image: MetadataImage) => Decision<Response>): Promise<Response> {
    this.#checkActive()
    const { records, response } = await this.#decideAsLeader(decide)
    if (records.length === 0) return response
    const batch = { records: [...records] }
    // Applied before it is proposed: a decision that contradicts the image is a bug, and costs one request instead of the log.
    applyBatch(this.image, this.image.version, batch)
    await this.#log.propose(batch)
    return response
  }

  #checkActive(): void {
    if (this.#closing !== undefined) throw new TidemarkError('SHUTTING_DOWN', undefined, { outcome: 'failed' })
    // The log knows first when this node does not lead any more.
    if (!this.#log.leadership.isActive) throw this.#log.notController()
  }

  /**
   * Refuses only while this node still leads. A refusal may end a node, which a successor that this controller has not heard of may have
   * let in.
   */
  async #decideAsLeader<Response>(decide: (image: MetadataImage) => Decision<Response>): Promise<Decision<Response>> {
    try {
      return decide(this.image)
    } catch (refusal) {
      await this.#log.readBarrier()
      throw refusal
    }
  }

  #newId(): string {
    return encodeUuid(this.#parts.runtime.random.bytes(16))
  }
}
