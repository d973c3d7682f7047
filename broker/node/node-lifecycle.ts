/**
 * The lifecycle of a node's cluster membership. `server.ts` calls these methods in order:
 *
 * ```
 * open ──> join ──────────────────────> enter ──────────────> leave ────────────────────────> close
 *          finds the cluster, joins     waits until the       transfers leadership
 *          the quorum, registers        node is unfenced      to other nodes
 * ```
 *
 * The class owns the node's metadata view (`view`), its client for the active controller (`controller`), its registration and, if the node
 * has the controller role, its local controller.
 */
import { ActiveController } from '../../controller/requests/active-controller.ts'
import { CrashDetector } from '../../controller/liveness/crash-detector.ts'
import { versionWithLevel } from '../../controller/metadata/feature-levels.ts'
import { MetadataObserver } from '../../controller/feed/metadata-observer.ts'
import { MetadataView } from '../../controller/feed/metadata-view.ts'
import { type PeerAddress, PeerChannels, type ProbeResult } from '../../controller/peers/peer-channels.ts'
import type { RaftStore } from '../../controller/quorum/raft-store.ts'
import { StallDetector } from '../../controller/liveness/stall-detector.ts'
import type { DataDirIdentity } from '../../log/directory/directory-owner.ts'
import { formatAddress } from '../../protocol/naming/addresses.ts'
import { TidemarkError } from '../../protocol/errors.ts'
import {
  ControllerService,
  type ProbeNodeRequest,
  type ProbeNodeResponse,
  type VoterDescription,
} from '../../protocol/gen/tidemark/v1/controller.ts'
import type { Dial } from '../../protocol/grpc/grpc-dial.ts'
import { encodeUuid } from '../../protocol/naming/ids.ts'
import { sleep } from '../../protocol/retry.ts'
import { VERSION } from '../../protocol/version.ts'
import { invariant } from '../../runtime/invariant.ts'
import type { Runtime } from '../../runtime/runtime.ts'
import type { NodeConfig } from '../config/node-config.ts'
import { isWildcard } from '../config/setting-values.ts'
import type { ClusterTime } from '../membership/cluster-time.ts'
import { type ControllerNode, openControllerNode } from '../membership/controller-node.ts'
import { handOver } from '../membership/handover.ts'
import { LinkMonitor } from '../membership/link-monitor.ts'
import { leaveQuorum } from '../membership/lost-state.ts'
import { type ClaimedDirectory, OtherCluster } from '../membership/other-cluster.ts'
import { PROBE_TIMEOUT_MS, REGISTRATION_WAIT_MS, whenReachable } from '../membership/reachability.ts'
import { type NodeReports, Registration } from '../membership/registration.ts'
import { staleLeaseMsOf } from '../membership/stale-leases.ts'

/** Interval between `quorum.awaited` or `cluster.join-delayed` log events during startup. */
const WAIT_LOG_INTERVAL_MS = 5000

/** Backoff between attempts to join the quorum. */
const JOIN_RETRY_MS = 200

/** Timeout for fetching the voters from one `join` address. */
const CONTACT_TIMEOUT_MS = 3000
const CONTACT_RETRY_MS = 200
/**
 * A failure to reach the cluster is logged once per this many attempts. That is about every five seconds if connections are refused
 * immediately.
 */
const CONTACTS_PER_REPORT = 25

export interface LifecycleOptions {
  /** Connects to other nodes. Undefined selects the default gRPC transport. */
  readonly dial: Dial | undefined
  /** Number of metadata batches between snapshots. Undefined selects the default. */
  readonly snapshotEvery: number | undefined
  /** Aborts when the node must stop, including while it is still looking for the cluster. */
  readonly signal: AbortSignal | undefined
  readonly wasCleanShutdown: boolean
  readonly directory: ClaimedDirectory
  /** The cluster time, which is updated from heartbeat responses. */
  readonly time: ClusterTime
}

export class NodeLifecycle {
  readonly view: MetadataView
  readonly controller: ActiveController
  readonly #config: NodeConfig
  readonly #runtime: Runtime
  #identity: DataDirIdentity
  /** A random id that distinguishes this run of the process from earlier runs of the same node. */
  readonly #incarnationId: string
  readonly #options: LifecycleOptions
  readonly #failed: PromiseWithResolvers<Error> = Promise.withResolvers<Error>()
  #controllerNode: ControllerNode | undefined
  #detectors: readonly (CrashDetector | StallDetector)[] = []
  #links: LinkMonitor | undefined
  #observer: MetadataObserver | undefined
  #registration: Registration | undefined
  #otherCluster: OtherCluster | undefined
  readonly channels: PeerChannels
  /**
   * The address that other nodes connect to. It stays empty until this node is listening, because the address from its previous run may now
   * belong to another node.
   */
  #address: PeerAddress = { host: '', port: 0 }
  readonly #closing = new AbortController()
  /** Aborts all waits when the node closes or must stop. */
  readonly #stopSignal: AbortSignal
  readonly #stopped: PromiseWithResolvers<void> = Promise.withResolvers<void>()

  constructor(config: NodeConfig, runtime: Runtime, identity: DataDirIdentity, options: LifecycleOptions) {
    this.#config = config
    this.#runtime = runtime
    this.#identity = identity
    this.#incarnationId = encodeUuid(runtime.random.bytes(16))
    this.#options = options
    this.#stopSignal = options.signal === undefined ? this.#closing.signal : AbortSignal.any([this.#closing.signal, options.signal])
    if (this.#stopSignal.aborted) this.#stopped.resolve()
    this.#stopSignal.addEventListener('abort', () => this.#stopped.resolve())
    this.view = new MetadataView(runtime.timers)
    this.channels = new PeerChannels(runtime.clock, options.dial)
    this.controller = new ActiveController({
      runtime,
      local: () => this.#controllerNode?.controller,
      view: this.view,
      channels: this.channels,
      leader: () => this.#addressOf(this.controllerId),
      contacts: () => this.#contacts(),
    })
  }

  get controllerNode(): ControllerNode | undefined {
    return this.#controllerNode
  }

  /** The id of the active controller as known to this node, or -1. */
  get controllerId(): number {
    return this.#controllerNode?.log.leadership.leaderId ?? this.#observer?.controllerId ?? -1
  }

  get nodeEpoch(): number {
    return this.#registration?.nodeEpoch ?? 0
  }

  /** Milliseconds since the last response from a controller. */
  get controllerSilenceMs(): number {
    return this.#registration?.silenceMs ?? 0
  }

  /** A description of the conflict if another cluster treats this node as one of its members. Otherwise undefined. */
  get claim(): string | undefined {
    return this.#otherCluster?.conflict
  }

  /** Whether this node has lost contact with the active controller, and the fault is probably on its own side of the network. */
  get isIsolated(): boolean {
    if (this.#links === undefined || this.controllerSilenceMs < this.#config.sessionTimeoutMs) return false
    if (this.#links.isCutOff) return true
    // The second session timeout leaves time to replace a controller that has really failed.
    const voterIds = this.#voters().map(({ nodeId }) => nodeId)
    return this.controllerSilenceMs >= 2 * this.#config.sessionTimeoutMs && this.#links.isCutOffFromQuorum(voterIds)
  }

  /** The error for AMQP, STOMP, SQS and HTTP clients while a broken link keeps this node from forwarding their requests. */
  get forwardingError(): TidemarkError | undefined {
    const problem = this.#links?.forwardingProblem
    if (problem === undefined) return undefined
    const message = `node ${this.#config.nodeId} is behind a broken link (${problem}); connect to another node`
    return new TidemarkError('UNAVAILABLE', message, { retryAfterMs: 1000, outcome: 'failed' })
  }

  get isFenced(): boolean {
    return this.#registration?.isFenced ?? true
  }

  /** True if the node has applied every metadata change older than one session timeout, including any failover of its partitions. */
  get isUpToDate(): boolean {
    return this.#registration?.isUpToDate ?? false
  }

  /** See `MetadataLease.isOvertaken`. */
  get isOvertaken(): boolean {
    return this.#registration?.isOvertaken ?? false
  }

  /** Like `isUpToDate`, but false during a controlled shutdown, because `stale-leases.ts` does not track the lease of such a node. */
  get hasTrackedLease(): boolean {
    return this.isUpToDate && this.#registration?.isLeaving === false
  }

  /** Upper bound, in milliseconds, on how long a former leader can keep acting after a failover. */
  get staleLeaderMaxMs(): number {
    // A single-node cluster has no former leader on another node.
    return this.view.image.nodes.size <= 1 ? 0 : staleLeaseMsOf(this.#config)
  }

  /** Resolves with the error if the node permanently loses its cluster membership. */
  get failed(): Promise<Error> {
    return this.#failed.promise
  }

  /** Opens the local controller or, on a broker-only node, starts following the metadata log as an observer. */
  async open(openStore: () => Promise<RaftStore>): Promise<void> {
    const { roles, join, voters, nodeId } = this.#config
    if (!roles.includes('controller')) {
      const contacts = join.length > 0 ? join : voters
      const observer = new MetadataObserver({
        runtime: this.#runtime,
        nodeId,
        view: this.view,
        channels: this.channels,
        contacts,
        clusterId: this.#identity.clusterId,
      })
      this.#observer = observer
      void observer.failed.then((error) => this.#failed.resolve(error))
      return
    }
    const address = this.#ownAddress(this.#config.listen)
    const otherCluster = new OtherCluster(this.#identity, {
      config: this.#config,
      runtime: this.#runtime,
      directory: this.#options.directory,
      channels: this.channels,
      address,
      fail: (error) => this.#failed.resolve(error),
    })
    this.#otherCluster = otherCluster
    const store = await openStore()
    this.#identity = await closeOnError(store, () => otherCluster.resolveIdentity(store))
    // Fetches the voters from the `join` addresses, and is called only if the store has no quorum state. If every start fetched them,
    // controllers that all use `join` would deadlock waiting for each other.
    const contacts = async () => {
      const found = join.length > 0 ? await this.#fetchVoters() : []
      const parts = { config: this.#config, runtime: this.#runtime, controller: this.controller, signal: this.#stopSignal }
      if (this.#identity.clusterId !== '') await leaveQuorum(this.#identity, parts)
      return found
    }
    this.#controllerNode = await openControllerNode({
      config: this.#config,
      runtime: this.#runtime,
      view: this.view,
      directoryId: this.#identity.directoryId,
      run: { starts: this.#identity.starts, incarnationId: this.#incarnationId },
      clusterId: () => this.view.image.clusterId || this.#identity.clusterId,
      wasCleanShutdown: this.#options.wasCleanShutdown,
      agreedTime: () => this.#options.time.agreed(),
      store,
      snapshotEvery: this.#options.snapshotEvery,
      channels: this.channels,
      addressOf: (id) => (id === nodeId ? this.#address : this.registeredAddress(id)),
      claimed: (sender) => otherCluster.claimed(sender),
      contacts,
      address,
    })
    void this.#controllerNode.log.failed.then((error) => this.#failed.resolve(error))
    this.#controllerNode.log.start()
  }

  /** Finds the cluster and registers with it. Resolves once this node has applied its own registration. */
  async join(listening: readonly PeerAddress[], cleanShutdownEpoch: number, reports: NodeReports): Promise<void> {
    const { nodeId, rack, machine, roles, join, heartbeatIntervalMs, sessionTimeoutMs } = this.#config
    const address = this.#ownAddress(listening)
    this.#address = address
    const registration = new Registration({
      runtime: this.#runtime,
      controller: this.controller,
      view: this.view,
      heartbeatIntervalMs,
      sessionTimeoutMs,
      ...reports,
      unreachable: () => this.#links?.unreachable(this.controllerId) ?? [],
      onHeartbeat: (version) => void this.#observer?.expect(version).catch(() => {}),
      time: this.#options.time,
      node: {
        nodeId,
        incarnationId: this.#incarnationId,
        directoryId: this.#identity.directoryId,
        starts: this.#identity.starts,
        imageOf: this.#identity.imageOf,
        ...address,
        alternatives: this.#alternativeAddresses(listening),
        rack,
        ...(machine.firstNodeId === undefined ? { machineNodeCount: machine.nodeCount } : { firstNodeId: machine.firstNodeId }),
        version: versionWithLevel(VERSION),
        roles: [...roles],
        cleanShutdownEpoch,
      },
    })
    this.#registration = registration
    const report = this.#runtime.timers.every(WAIT_LOG_INTERVAL_MS, () => {
      this.#logAwaitedVoters()
      if (registration.retryCause !== undefined) this.#logJoinDelay(registration.retryCause)
    })
    try {
      if (this.#controllerNode !== undefined && join.length > 0) {
        // Register before joining the quorum. If the cluster rejects this data directory, the node must not replace the voter that has the
        // required data.
        await this.#orFailure(registration.register({ isFollowing: false }))
        void this.#joinQuorum({ nodeId, directoryId: this.#identity.directoryId, ...address })
      }
      await this.#orFailure(this.#whenClusterIdKnown())
      if (machine.firstNodeId === undefined) assertReachable([...this.view.image.nodes.values()].filter((other) => other.nodeId !== nodeId))
      await this.#orFailure(this.#whenControllerKnown())
      await this.#orFailure(registration.register({ isFollowing: true }))
    } finally {
      report.cancel()
    }
    void registration.failed.then((error) => this.#failed.resolve(error))
  }

  /** Resolves once the node may lead partitions. */
  async enter(): Promise<void> {
    const { nodeId, stallTimeoutMs, sessionTimeoutMs, electionTimeoutMs, advertiseWaitMs: timeoutMs } = this.#config
    const parts = { runtime: this.#runtime, nodeId, channels: this.channels }
    const detection = this.#controllerNode && { ...this.#controllerNode, ...parts, stallTimeoutMs, electionTimeoutMs }
    if (detection !== undefined) this.#detectors = [new CrashDetector(detection), new StallDetector(detection)]
    await this.#orFailure(whenReachable({ ...parts, view: this.view, timeoutMs, signal: this.#stopSignal }))
    if (this.#config.roles.includes('broker'))
      this.#links = new LinkMonitor({
        ...parts,
        stallTimeoutMs,
        sessionTimeoutMs,
        view: this.view,
        isUpToDate: () => this.isUpToDate,
        reportDue: () => this.heartbeatSoon(),
      })
    this.#registration?.start()
    await this.#orFailure(this.#registration?.whenUnfenced())
  }

  heartbeatSoon(): void {
    this.#registration?.heartbeatSoon()
  }

  /** Transfers partition and quorum leadership, if other nodes are available. */
  async leave(timeoutMs: number): Promise<void> {
    if (this.#registration === undefined) return
    await handOver({
      runtime: this.#runtime,
      nodeId: this.#config.nodeId,
      timeoutMs,
      view: this.view,
      registration: this.#registration,
      log: this.#controllerNode?.log,
      voters: () => this.#voters(),
      probe: (address) => this.#probe(address),
    })
  }

  /** Tests whether another node accepts a connection or responds to a ping. Only a registered address is ever dialled. */
  async probeNode({ clusterId, nodeId, nodeEpoch, pingTimeoutMs }: ProbeNodeRequest): Promise<ProbeNodeResponse> {
    // A node epoch is the metadata version of the registration.
    await this.view.waitForVersion(nodeEpoch - 1, { timeoutMs: REGISTRATION_WAIT_MS })
    const { image } = this.view
    const node = image.nodes.get(nodeId)
    if (clusterId !== image.clusterId || node?.nodeEpoch !== nodeEpoch) return { refused: false, unreachable: false }
    const { clock, timers } = this.#runtime
    const startedMs = clock.monotonic()
    const result = await (pingTimeoutMs === undefined ? this.#probe(node) : this.channels.ping(node, timers, pingTimeoutMs))
    // If the timeout fired late, this node was paused itself and may have left the response unread.
    const wasPaused = pingTimeoutMs !== undefined && clock.monotonic() - startedMs > 1.5 * pingTimeoutMs
    return { refused: result === 'refused', unreachable: result !== 'served' && !wasPaused, reached: result === 'served' }
  }

  async close(): Promise<void> {
    this.#closing.abort()
    this.view.close()
    this.#otherCluster?.close()
    for (const detector of this.#detectors) detector.close()
    this.#links?.close()
    await this.#registration?.close()
    await this.#observer?.close()
    await this.#controllerNode?.controller.close()
    this.channels.close()
  }

  /**
   * Tries the `join` addresses until one returns the cluster's voters. Throws `SHUTTING_DOWN` if the node must stop, and rethrows errors
   * that need operator action.
   */
  async #fetchVoters(): Promise<readonly VoterDescription[]> {
    const { join, nodeId } = this.#config
    const { timers, log } = this.#runtime
    const options = { timeoutMs: CONTACT_TIMEOUT_MS, signal: this.#stopSignal }
    const request = { clusterId: this.#identity.clusterId, nodeId, fromOffset: 0, maxWaitMs: 0 }
    for (let attempt = 0; !this.#stopSignal.aborted; attempt++) {
      const address = join[attempt % join.length] as PeerAddress
      try {
        const { response } = await this.channels.call(address, ControllerService.fetchMetadata, request, options)
        assertReachable(response.voters)
        return response.voters
      } catch (error) {
        const known = TidemarkError.from(error)
        if (known.code === 'INCONSISTENT_CLUSTER_ID' || known.code === 'INVALID_CONFIG') throw known
        if (this.#stopSignal.aborted) break
        if (attempt % CONTACTS_PER_REPORT === 0)
          log.info('cluster.unreached', { address: formatAddress(address.host, address.port), error: known.message })
        await sleep(CONTACT_RETRY_MS, timers)
      }
    }
    throw new TidemarkError('SHUTTING_DOWN')
  }

  /**
   * Requests that this node be added to the quorum, and retries until the request succeeds. The request is sent even if this node appears
   * to be a voter, because only the quorum leader knows that reliably; for an existing voter it succeeds immediately. The local state may
   * list the node as an initial voter although its data directory was later rejected, and other nodes may lag.
   */
  async #joinQuorum(self: VoterDescription): Promise<void> {
    const { clock, timers, log } = this.#runtime
    let reportedMs = clock.monotonic()
    while (!this.#stopSignal.aborted) {
      try {
        // `asOfIndex` prevents a delayed request from adding back a node that was removed in the meantime.
        const { committedIndex: asOfIndex } = await this.controller.send('describeQuorum', {})
        const { error } = await this.controller.send('alterQuorum', { action: 'add', ...self, asOfIndex })
        if (error === undefined) return
        throw error
      } catch (error) {
        const known = TidemarkError.from(error)
        log.debug('quorum.joining', { error: known })
        if (clock.monotonic() - reportedMs >= WAIT_LOG_INTERVAL_MS) {
          reportedMs = clock.monotonic()
          this.#logJoinDelay(known)
        }
        await sleep(known.retryAfterMs ?? JOIN_RETRY_MS, timers)
      }
    }
  }

  #logJoinDelay({ code, message }: TidemarkError): void {
    this.#runtime.log.warn('cluster.join-delayed', { code, error: message })
  }

  /** Resolves when the local controller knows which controller is active. A request to the active controller would fail before then. */
  async #whenControllerKnown(): Promise<void> {
    const log = this.#controllerNode?.log
    if (log === undefined) return
    const hasLeader = (): boolean =>
      log.leadership.isActive || (log.leadership.leaderId >= 0 && log.leadership.leaderId !== this.#config.nodeId)
    if (hasLeader()) return
    const leaderKnown = Promise.withResolvers<void>()
    const stop = log.onLeadership(() => {
      if (hasLeader()) leaderKnown.resolve()
    })
    await Promise.race([leaderKnown.promise, this.#stopped.promise])
    stop()
  }

  /**
   * Logs the voters that this node is waiting for at startup, with troubleshooting hints. A controller that was removed from the quorum
   * while it was stopped is never notified of the removal, so it also keeps waiting for them.
   */
  #logAwaitedVoters(): void {
    const { nodeId, join, tls } = this.#config
    const nodeIds = this.#controllerNode?.log.status.confState.voters.filter((id) => id !== nodeId) ?? []
    if (this.controllerId >= 0 || nodeIds.length === 0) return
    const hints = [
      ...(tls === undefined ? ['if they require TLS, set tls.ca, tls.cert and tls.key on this node'] : []),
      ...(join.length === 0
        ? ['if their addresses changed, update voters', 'if this node was removed from the quorum, start it with join']
        : []),
    ]
    this.#runtime.log.info('quorum.awaited', { nodeIds, ...(hints.length > 0 && { hint: hints.join('; ') }) })
  }

  /** Resolves when the metadata contains the cluster id. */
  async #whenClusterIdKnown(): Promise<void> {
    while (!this.#stopSignal.aborted && this.view.image.clusterId === '')
      await this.view.waitForVersion(this.view.image.version, { timeoutMs: 1000 })
  }

  async #orFailure(work: Promise<void> | undefined): Promise<void> {
    const failure = this.#failed.promise.then((error) => {
      throw error
    })
    await Promise.race([work, failure, this.#stopped.promise])
    if (this.#stopSignal.aborted) throw new TidemarkError('SHUTTING_DOWN')
  }

  /**
   * Returns the addresses of nodes that may know the active controller. These are the other voters, and also the configured addresses in
   * case all voters changed their address while this node was stopped.
   */
  #contacts(): readonly PeerAddress[] {
    const known = this.#voters().filter(({ nodeId, host }) => nodeId !== this.#config.nodeId && host !== '')
    const { join, voters: configured } = this.#config
    return known.length > 0 ? [...known, ...join] : [...join, ...configured]
  }

  /** Returns the voters with their most recent addresses. */
  #voters(): readonly VoterDescription[] {
    const log = this.#controllerNode?.log
    const voters = log === undefined ? (this.#observer?.voters ?? []) : log.members.describe(log.status.confState.voters)
    return voters.map((voter) => ({ ...voter, ...this.registeredAddress(voter.nodeId) }))
  }

  async #probe(address: PeerAddress): Promise<ProbeResult> {
    return this.channels.probe(address, this.#runtime.timers, PROBE_TIMEOUT_MS)
  }

  #addressOf(nodeId: number): PeerAddress | undefined {
    if (nodeId < 0 || nodeId === this.#config.nodeId) return undefined
    const voter = this.#controllerNode?.log.members.get(nodeId) ?? this.#observer?.voters.find((known) => known.nodeId === nodeId)
    return this.registeredAddress(nodeId) ?? voter
  }

  registeredAddress(nodeId: number): PeerAddress | undefined {
    const node = this.view.image.nodes.get(nodeId)
    return node && { host: node.host, port: node.port }
  }

  /** The address that other nodes connect to. */
  #ownAddress([listening]: readonly PeerAddress[]): PeerAddress {
    invariant(listening !== undefined, 'a node has at least one listener')
    const { advertise, voters, nodeId } = this.#config
    const asVoter = isWildcard(listening.host) ? voters.find((voter) => voter.nodeId === nodeId) : undefined
    const { host, port } = advertise[0] ?? asVoter ?? listening
    return { host, port }
  }

  /**
   * Returns this node's advertised addresses except the first, for clients on other networks. A wildcard address becomes an empty string,
   * so that the other addresses keep their index.
   */
  #alternativeAddresses(listening: readonly PeerAddress[]): string[] {
    const { advertise } = this.#config
    const addresses = advertise.length > 0 ? advertise : listening
    return addresses.slice(1).map(({ host, port }) => (isWildcard(host) ? '' : formatAddress(host, port)))
  }
}

/** Runs `use` and closes the store if it throws. */
async function closeOnError<Result>(store: RaftStore, use: () => Promise<Result>): Promise<Result> {
  try {
    return await use()
  } catch (error) {
    await store.close().catch(() => {})
    throw error
  }
}

/**
 * Throws `INVALID_CONFIG` if a node is registered with a wildcard address. That works for a single node, but not once another node joins.
 */
function assertReachable(nodes: readonly { readonly nodeId: number; readonly host: string; readonly port: number }[]): void {
  const node = nodes.find(({ host }) => isWildcard(host))
  if (node !== undefined)
    throw new TidemarkError(
      'INVALID_CONFIG',
      `node ${node.nodeId} of that cluster is registered as ${formatAddress(node.host, node.port)}, which other nodes cannot connect to: restart it with advertise`,
    )
}
