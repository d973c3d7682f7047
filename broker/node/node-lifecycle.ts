/**
 * The life of a node in its cluster. `server.ts` takes it through these steps:
 *
 * ```
 * open ──> join ──────────────────────> enter ──────────────> leave ────────────────────────> close
 *          finds the cluster, joins     may lead              others lead what it led
 *          the quorum, registers        partitions
 * ```
 *
 * It owns the node's view of the metadata (`view`), the way to the active controller (`controller`), the node's own controller if it has
 * that role, and its registration.
 */
import { ActiveController } from '../../controller/active-controller.ts'
import { LazyChannels } from '../../controller/lazy-channels.ts'
import { MetadataObserver } from '../../controller/metadata-observer.ts'
import { versionWithLevel } from '../../controller/metadata/feature-levels.ts'
import { MetadataView } from '../../controller/metadata-view.ts'
import type { PeerAddress, PeerChannels } from '../../controller/peer-channels.ts'
import type { RaftStore } from '../../controller/raft-store.ts'
import type { DataDirIdentity } from '../../log/directory-owner.ts'
import { formatAddress } from '../../protocol/addresses.ts'
import { TidemarkError } from '../../protocol/errors.ts'
import { ControllerService, type VoterDescription } from '../../protocol/gen/tidemark/v1/controller.ts'
import type { Dial } from '../../protocol/grpc-dial.ts'
import { encodeUuid } from '../../protocol/ids.ts'
import { VERSION } from '../../protocol/version.ts'
import { createDeferred, type Deferred } from '../../runtime/deferred.ts'
import { invariant } from '../../runtime/invariant.ts'
import type { Runtime } from '../../runtime/runtime.ts'
import type { ClusterTime } from '../membership/cluster-time.ts'
import type { NodeConfig } from '../config/config.ts'
import { type ControllerNode, openControllerNode } from '../membership/controller-node.ts'
import { type ClaimedDirectory, OtherCluster } from '../membership/other-cluster.ts'
import { Registration } from '../membership/registration.ts'
import { isWildcard } from '../config/setting-values.ts'

/** How often a node that starts reports for which other nodes it waits. */
const AWAITED_EVERY_MS = 5000

/** The part of `shutdown_timeout` that others have to take over the partitions that this node leads. */
const HANDOVER_PART = 0.5

/** After this many election timeouts a controller has noticed that it lost its quorum. */
const DEPOSED_ELECTIONS = 2

/** The pause between two attempts to get a vote in the quorum. */
const JOIN_RETRY_MS = 200

/** How long one node may take to say who the controllers are. */
const CONTACT_TIMEOUT_MS = 3000
const CONTACT_RETRY_MS = 200
/** One report for this many attempts: about every five seconds, when they are refused at once. */
const CONTACTS_PER_REPORT = 25

export interface LifecycleOptions {
  /** Undefined: dials as gRPC does. */
  readonly dial: Dial | undefined
  /** How many batches of metadata are between two snapshots. Undefined: the default. */
  readonly snapshotEvery: number | undefined
  /** Aborted when the node has to stop, even while it still looks for the cluster. */
  readonly signal: AbortSignal | undefined
  readonly directory: ClaimedDirectory
  /** Learns the clocks of the other nodes. */
  readonly time: ClusterTime
}

export class NodeLifecycle {
  readonly view: MetadataView
  readonly controller: ActiveController
  readonly #config: NodeConfig
  readonly #runtime: Runtime
  #identity: DataDirIdentity
  /** Names this run of the process. */
  readonly #incarnationId: string
  readonly #options: LifecycleOptions
  readonly #failed: Deferred<Error> = createDeferred<Error>()
  #controllerNode: ControllerNode | undefined
  #observer: MetadataObserver | undefined
  #registration: Registration | undefined
  #otherCluster: OtherCluster | undefined
  readonly #channels: LazyChannels
  /** Where other nodes dial this one. Empty until it listens: another node may be at its former address by now. */
  #address: PeerAddress = { host: '', port: 0 }
  readonly #closing = new AbortController()
  /** Aborted when the node closes or has to stop: nothing is waited for any more. */
  readonly #over: AbortSignal
  readonly #isOver: Deferred<void> = createDeferred<void>()

  constructor(config: NodeConfig, runtime: Runtime, identity: DataDirIdentity, options: LifecycleOptions) {
    this.#config = config
    this.#runtime = runtime
    this.#identity = identity
    this.#incarnationId = encodeUuid(runtime.random.bytes(16))
    this.#options = options
    this.#over = options.signal === undefined ? this.#closing.signal : AbortSignal.any([this.#closing.signal, options.signal])
    if (this.#over.aborted) this.#isOver.resolve()
    this.#over.addEventListener('abort', () => this.#isOver.resolve())
    this.view = new MetadataView(runtime.timers)
    this.#channels = new LazyChannels(async () => {
      const { PeerChannels } = await import('../../controller/peer-channels.ts')
      return new PeerChannels(runtime.clock, options.dial)
    }, runtime.log)
    this.controller = new ActiveController({
      runtime,
      local: () => this.#controllerNode?.controller,
      view: this.view,
      channels: () => this.loadChannels(),
      leader: () => this.#addressOf(this.controllerId),
      contacts: () => this.#contacts(),
    })
  }

  get controllerNode(): ControllerNode | undefined {
    return this.#controllerNode
  }

  /** The active controller, as far as this node knows; -1: none. */
  get controllerId(): number {
    return this.#controllerNode?.log.leadership.leaderId ?? this.#observer?.controllerId ?? -1
  }

  get nodeEpoch(): number {
    return this.#registration?.nodeEpoch ?? 0
  }

  /** How long no controller has answered this node, in milliseconds. */
  get controllerSilenceMs(): number {
    return this.#registration?.silenceMs ?? 0
  }

  /** Why another cluster takes this node for one of its own; undefined: none does. */
  get claim(): string | undefined {
    return this.#otherCluster?.trouble
  }

  get isFenced(): boolean {
    return this.#registration?.isFenced ?? true
  }

  /** The node knows everything that was decided about it until a session ago, such as that others lead what it led. */
  get isUpToDate(): boolean {
    return this.#registration?.isUpToDate ?? false
  }

  /** For how long after a failover the former leader may go on without knowing it, in milliseconds. */
  get unawareMaxMs(): number {
    const { sessionTimeoutMs, electionTimeoutMs } = this.#config
    // In a cluster of one there is no other node that could go on.
    if (this.view.image.nodes.size <= 1) return 0
    // A node stops when it is not up to date any more. A controller that was deposed as well may have told it for a little longer that it
    // is.
    return sessionTimeoutMs + DEPOSED_ELECTIONS * electionTimeoutMs
  }

  /** Resolves, with the reason, when the node has lost the cluster for good. */
  get failed(): Promise<Error> {
    return this.#failed.promise
  }

  /** Opens the node's controller, or begins to follow others. */
  async open(openStore: () => Promise<RaftStore>): Promise<void> {
    const { roles, join, voters, nodeId } = this.#config
    if (!roles.includes('controller')) {
      const contacts = join.length > 0 ? join : voters
      const observer = new MetadataObserver({
        runtime: this.#runtime,
        nodeId,
        view: this.view,
        channels: () => this.loadChannels(),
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
      channels: () => this.loadChannels(),
      address,
      fail: (error) => this.#failed.resolve(error),
    })
    this.#otherCluster = otherCluster
    const store = await openStore()
    this.#identity = await closingAfter(store, () => otherCluster.settle(store))
    // Only called when the store knows no quorum. If all controllers had joined, and asked again at each start, they would wait for each
    // other.
    const contacts = async () => (join.length > 0 ? this.#askForVoters(await this.loadChannels()) : [])
    this.#controllerNode = await openControllerNode({
      config: this.#config,
      runtime: this.#runtime,
      view: this.view,
      directoryId: this.#identity.directoryId,
      run: { starts: this.#identity.starts, incarnationId: this.#incarnationId },
      clusterId: () => this.view.image.clusterId || this.#identity.clusterId,
      store,
      snapshotEvery: this.#options.snapshotEvery,
      channels: () => this.loadChannels(),
      addressOf: (id) => (id === nodeId ? this.#address : this.registeredAddress(id)),
      claimed: (sender) => otherCluster.claimed(sender),
      contacts,
      address,
    })
    void this.#controllerNode.log.failed.then((error) => this.#failed.resolve(error))
    this.#controllerNode.log.start()
  }

  /** Finds the cluster and registers with it. Resolves once this node has applied its own registration. */
  async join(node: {
    /** The addresses that the node listens on. */
    readonly listening: readonly PeerAddress[]
    readonly cleanShutdownEpoch: number
    readonly wantFence: () => boolean
    readonly diskMissingBytes: () => number | undefined
  }): Promise<void> {
    const { nodeId, rack, roles, join, heartbeatIntervalMs, sessionTimeoutMs } = this.#config
    const address = this.#ownAddress(node.listening)
    this.#address = address
    const registration = new Registration({
      runtime: this.#runtime,
      controller: this.controller,
      view: this.view,
      heartbeatIntervalMs,
      sessionTimeoutMs,
      wantFence: node.wantFence,
      diskMissingBytes: node.diskMissingBytes,
      time: this.#options.time,
      node: {
        nodeId,
        incarnationId: this.#incarnationId,
        directoryId: this.#identity.directoryId,
        starts: this.#identity.starts,
        imageOf: this.#identity.imageOf,
        ...address,
        alternatives: this.#furtherAddresses(node.listening),
        rack,
        version: versionWithLevel(VERSION),
        roles: [...roles],
        cleanShutdownEpoch: node.cleanShutdownEpoch,
      },
    })
    this.#registration = registration
    const report = this.#runtime.timers.every(AWAITED_EVERY_MS, () => this.#sayAwaited())
    try {
      if (this.#controllerNode !== undefined && join.length > 0) {
        // Before it asks for a vote: a disk that the cluster turns away must not take the vote from the disk that the cluster needs.
        await this.#orFailure(registration.register({ isFollowing: false }))
        void this.#joinQuorum({ nodeId, directoryId: this.#identity.directoryId, ...address })
      }
      await this.#orFailure(this.#whenNamed())
      refuseUnreachable([...this.view.image.nodes.values()].filter((other) => other.nodeId !== nodeId))
      await this.#orFailure(this.#whenLed())
      await this.#orFailure(registration.register({ isFollowing: true }))
    } finally {
      report.cancel()
    }
    void registration.failed.then((error) => this.#failed.resolve(error))
  }

  /** Resolves once the node may lead partitions. */
  async enter(): Promise<void> {
    this.#registration?.start()
    await this.#orFailure(this.#registration?.whenUnfenced())
  }

  /** Moves leaderships away, where there is someone to take them. */
  async leave(): Promise<void> {
    const others = [...this.view.image.nodes.values()].filter(({ nodeId, fenced }) => nodeId !== this.#config.nodeId && !fenced)
    if (others.length > 0) await this.#registration?.shutDown(this.#config.shutdownTimeoutMs * HANDOVER_PART)
    const log = this.#controllerNode?.log
    const successor = log?.status.confState.voters.find((id) => id !== this.#config.nodeId && others.some(({ nodeId }) => nodeId === id))
    if (log?.leadership.isActive && successor !== undefined) await log.handOver(successor)
  }

  async close(): Promise<void> {
    this.#closing.abort()
    this.view.close()
    this.#otherCluster?.close()
    await this.#registration?.close()
    await this.#observer?.close()
    await this.#controllerNode?.controller.close()
    await this.#channels.close()
  }

  /**
   * Asks the nodes of a running cluster who its controllers are, until one answers. Throws `SHUTTING_DOWN` when the node has to stop, and
   * what a person has to mend.
   */
  async #askForVoters(channels: PeerChannels): Promise<readonly VoterDescription[]> {
    const { join, nodeId } = this.#config
    const { timers, log } = this.#runtime
    const options = { timeoutMs: CONTACT_TIMEOUT_MS, signal: this.#over }
    const request = { clusterId: this.#identity.clusterId, nodeId, fromOffset: 0, maxWaitMs: 0 }
    for (let attempt = 0; !this.#over.aborted; attempt++) {
      const address = join[attempt % join.length] as PeerAddress
      try {
        const { response } = await channels.call(address, ControllerService.fetchMetadata, request, options)
        refuseUnreachable(response.voters)
        return response.voters
      } catch (error) {
        const known = TidemarkError.from(error)
        if (known.code === 'INCONSISTENT_CLUSTER_ID' || known.code === 'INVALID_CONFIG') throw known
        if (this.#over.aborted) break
        if (attempt % CONTACTS_PER_REPORT === 0)
          log.info('cluster.unreached', { address: formatAddress(address.host, address.port), error: known.message })
        await new Promise<void>((resolve) => timers.after(CONTACT_RETRY_MS, resolve))
      }
    }
    throw new TidemarkError('SHUTTING_DOWN')
  }

  /**
   * Asks the quorum to let this node in, until it has. Only the leader of the quorum can tell that a node has a vote already, and does so
   * at once. This disk does not know: it may have been one of the first voters before, and been turned away. Other nodes may be behind.
   */
  async #joinQuorum(self: VoterDescription): Promise<void> {
    const { timers, log } = this.#runtime
    while (!this.#over.aborted) {
      try {
        // With the index, a request that is held up on its way does not bring back a node that was removed meanwhile.
        const { committedIndex: asOfIndex } = await this.controller.ask('describeQuorum', {})
        const { error } = await this.controller.ask('alterQuorum', { action: 'add', ...self, asOfIndex })
        if (error === undefined) return
        throw error
      } catch (error) {
        const known = TidemarkError.from(error)
        log.debug('quorum.joining', { error: known })
        await new Promise<void>((resolve) => timers.after(known.retryAfterMs ?? JOIN_RETRY_MS, resolve))
      }
    }
  }

  /** Resolves when this node's own controller knows which one is active. Before that it would be asked in vain. */
  async #whenLed(): Promise<void> {
    const log = this.#controllerNode?.log
    if (log === undefined) return
    const isLed = (): boolean =>
      log.leadership.isActive || (log.leadership.leaderId >= 0 && log.leadership.leaderId !== this.#config.nodeId)
    if (isLed()) return
    const led = createDeferred<void>()
    const stop = log.onLeadership(() => {
      if (isLed()) led.resolve()
    })
    await Promise.race([led.promise, this.#isOver.promise])
    stop()
  }

  /** Says for whom the node waits. Nobody tells a controller that it was removed from the quorum while it was stopped. */
  #sayAwaited(): void {
    const { nodeId, join, tls } = this.#config
    const nodeIds = this.#controllerNode?.log.status.confState.voters.filter((id) => id !== nodeId) ?? []
    if (this.controllerId >= 0 || nodeIds.length === 0) return
    const hints = [
      ...(tls === undefined ? ['if they speak TLS only, this node needs tls.ca, tls.cert and tls.key'] : []),
      ...(join.length === 0 ? ['if they have moved, voters has to say where to', 'a removed node has to be started with join'] : []),
    ]
    this.#runtime.log.info('quorum.awaited', { nodeIds, ...(hints.length > 0 && { hint: hints.join('; ') }) })
  }

  /** Resolves when the metadata says which cluster this is. */
  async #whenNamed(): Promise<void> {
    while (!this.#over.aborted && this.view.image.clusterId === '')
      await this.view.waitForVersion(this.view.image.version, { timeoutMs: 1000 })
  }

  async #orFailure(work: Promise<void> | undefined): Promise<void> {
    const failure = this.#failed.promise.then((error) => {
      throw error
    })
    await Promise.race([work, failure, this.#isOver.promise])
    if (this.#over.aborted) throw new TidemarkError('SHUTTING_DOWN')
  }

  /**
   * Nodes that may know the active controller: the other controllers, and those of the configuration. All known ones may have moved while
   * this node was stopped.
   */
  #contacts(): readonly PeerAddress[] {
    const log = this.#controllerNode?.log
    const voters = log === undefined ? (this.#observer?.voters ?? []) : log.members.describe(log.status.confState.voters)
    const known = voters
      .filter(({ nodeId }) => nodeId !== this.#config.nodeId)
      .map((voter) => this.registeredAddress(voter.nodeId) ?? voter)
      .filter(({ host }) => host !== '')
    const { join, voters: configured } = this.#config
    return known.length > 0 ? [...known, ...join] : [...join, ...configured]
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

  /** What other nodes dial. */
  #ownAddress([listening]: readonly PeerAddress[]): PeerAddress {
    invariant(listening !== undefined, 'a node listens')
    const { advertise, voters, nodeId } = this.#config
    const asVoter = isWildcard(listening.host) ? voters.find((voter) => voter.nodeId === nodeId) : undefined
    const { host, port } = advertise[0] ?? asVoter ?? listening
    return { host, port }
  }

  /** What clients dial that come another way than other nodes do. One that nobody can dial keeps its place and is empty. */
  #furtherAddresses(listening: readonly PeerAddress[]): string[] {
    const { advertise } = this.#config
    const addresses = advertise.length > 0 ? advertise : listening
    return addresses.slice(1).map(({ host, port }) => (isWildcard(host) ? '' : formatAddress(host, port)))
  }

  loadChannels(): Promise<PeerChannels> {
    return this.#channels.load()
  }
}

/** The store is closed when it cannot be used. */
async function closingAfter<Result>(store: RaftStore, use: () => Promise<Result>): Promise<Result> {
  try {
    return await use()
  } catch (error) {
    await store.close().catch(() => {})
    throw error
  }
}

/** Throws `INVALID_CONFIG`. A node that was alone may have registered with a wildcard address, which was enough until another node came. */
function refuseUnreachable(nodes: readonly { readonly nodeId: number; readonly host: string; readonly port: number }[]): void {
  const node = nodes.find(({ host }) => isWildcard(host))
  if (node !== undefined)
    throw new TidemarkError(
      'INVALID_CONFIG',
      `node ${node.nodeId} of that cluster is known as ${formatAddress(node.host, node.port)}, where no other node reaches it: restart it with advertise`,
    )
}
