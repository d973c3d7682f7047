/**
 * Drives one controller's Raft core (the state machine in `raft/`): feeds it ticks, messages and proposals, and performs the I/O that it
 * requests.
 *
 * ```
 * input ──> core ──ready──> send messages ─> write and fsync ─> send messagesAfterPersist ─> apply, publish ─> advance
 *  tick, message, proposal  └────────────────────────── repeat until the core has no more work ─────────────────────┘
 * ```
 *
 * The core returns its pending work as a `Ready`. One `Ready` is processed at a time, and inputs are accepted meanwhile. A failed write
 * stops the driver and the node, because a controller must not vote when its state on disk is unknown.
 */
import { type ErrorCode, TidemarkError } from '../../protocol/errors.ts'
import { MetadataBatch } from '../../protocol/gen/tidemark/v1/metadata.ts'
import { thrownMessage } from '../../runtime/identity.ts'
import { invariant } from '../../runtime/invariant.ts'
import type { Runtime, Timer } from '../../runtime/runtime.ts'
import { nextTurn } from '../../runtime/turns.ts'
import { Bootstrap } from './bootstrap.ts'
import { EarlyElection } from './early-election.ts'
import { FollowerTimes } from './follower-times.ts'
import { historyConflict } from './history-conflict.ts'
import { MetadataPublisher } from '../feed/metadata-publisher.ts'
import { decodeSnapshot, encodedMetadataOf, type WholeSnapshot } from './quorum-codec.ts'
import type { QuorumMembers } from './quorum-members.ts'
import type { OpenQuorumTransport, QuorumReceiver, QuorumSender, QuorumTransport } from './quorum-transport.ts'
import { RaftSnapshots, SNAPSHOT_EVERY } from './raft-snapshots.ts'
import { type Entry, type Message, type MessageType, NO_NODE, payloadBytes } from '../raft/messages.ts'
import { RawNode, type Ready, type ReadState } from '../raft/raw-node.ts'
import type { MemoryStorage } from '../raft/storage.ts'
import type { RaftStore } from './raft-store.ts'
import type { QuorumVoter } from '../requests/requests.ts'
import { type Restart, RestartVotes } from './restart-votes.ts'
import { StoreLatency } from './store-latency.ts'

const MiB = 1024 * 1024
const LIMITS = {
  maxMessageBytes: MiB,
  // About 500 records, which one turn of the event loop applies.
  maxCommittedBytes: MiB / 32,
  maxUncommittedBytes: 64 * MiB,
  maxInflightMessages: 64,
  maxInflightBytes: 16 * MiB,
}

/** Fatal errors that are reported unchanged. Any other error is reported as `STORAGE_FAILED`. */
const NON_STORAGE_ERRORS: ReadonlySet<ErrorCode> = new Set(['DATA_DIR_INVALID', 'DATA_DIR_OUTDATED', 'QUORUM_REPLACED'])

const LEADER_MESSAGES: ReadonlySet<MessageType> = new Set(['append', 'heartbeat', 'snapshot'])
/** Messages that show a working link between a leader and a follower. A voter that receives nothing still sends pre-votes. */
const CONTACT_TYPES: ReadonlySet<MessageType> = new Set([...LEADER_MESSAGES, 'appendResponse', 'heartbeatResponse'])
const RESPONSE_TYPES: ReadonlySet<MessageType> = new Set(['voteResponse', 'preVoteResponse', 'appendResponse', 'heartbeatResponse'])

export interface RaftDriverOptions {
  readonly runtime: Pick<Runtime, 'clock' | 'timers' | 'random' | 'log'>
  readonly nodeId: number
  /** The id of the data directory that contains `store`. */
  readonly directoryId: string
  /** The directory's start count and this process's incarnation id. Undefined if starts are not tracked. */
  readonly run?: Pick<QuorumSender, 'starts' | 'incarnationId'>
  /** How the previous process ended. Undefined if that is not tracked. */
  readonly restart?: Restart
  /** Whether the sender's data directory is known to be an outdated copy, such as a restored backup. */
  readonly isOlderDisk?: (nodeId: number, sender: QuorumSender) => boolean
  /** Returns the node's cluster id, or an empty string while it is unknown. */
  readonly clusterId: () => string
  readonly store: RaftStore
  readonly openTransport: OpenQuorumTransport
  /**
   * Called when a controller of another cluster sends this node a message meant for a member with the same node id but another directory
   * id. Called only if this node is the sole voter of its own cluster.
   */
  readonly claimed?: (sender: QuorumSender) => void
  /**
   * The initial voters, which must be identical on each of them. Ignored if the store is not empty. Empty if the node joins an existing
   * cluster.
   */
  readonly firstVoters: readonly QuorumVoter[]
  /**
   * Returns the controllers' addresses, which a joining node needs in order to respond to them. Called only if the store has no snapshot
   * that lists them.
   */
  readonly contacts?: () => Promise<readonly QuorumVoter[]>
  /** Returns the advertised address of a node, including this one. It is more recent than the address in the membership entries. */
  readonly addressOf?: (nodeId: number) => { readonly host: string; readonly port: number } | undefined
  /** Election timeout. A voter that has no contact with a leader starts an election after a random time of one to two timeouts. */
  readonly electionTimeoutMs: number
  readonly heartbeatIntervalMs: number
  /** Batches between two snapshots; default `SNAPSHOT_EVERY`. */
  readonly snapshotEvery?: number
}

/** The driver's callbacks to its `RaftLog`. */
export interface RaftDriverEvents {
  /** Called after an entry is applied. `offset` is the offset of the newest published metadata batch. */
  applied(entry: Entry, offset: number): void
  /** Called after each round of Raft work (a `Ready`) is processed. `appliedIndex` is the index of the newest applied entry. */
  advanced(readStates: readonly ReadState[], appliedIndex: number): void
  /** Called when the driver stops permanently because of `error`. */
  driverFailed(error: TidemarkError): void
}

export class RaftDriver implements QuorumReceiver {
  readonly raw: RawNode
  readonly members: QuorumMembers
  readonly addresses: MemberAddresses
  readonly followerTimes: FollowerTimes
  readonly storeLatency: StoreLatency
  readonly publisher: MetadataPublisher = new MetadataPublisher()
  readonly #options: RaftDriverOptions
  readonly #storage: MemoryStorage
  readonly #snapshots: RaftSnapshots
  readonly #transport: QuorumTransport
  readonly #bootstrap: Bootstrap
  readonly #earlyElection: EarlyElection
  readonly #restartVotes: RestartVotes
  #events: RaftDriverEvents = { applied() {}, advanced() {}, driverFailed() {} }
  #ticks: Timer | undefined
  #contacts = new Set<number>()
  #appliedIndex = 0
  #appliedTerm = 0
  /** How many times quorum recovery has replaced the quorum. See `RaftState.generation`. */
  #generation: number
  /** Resolves when the store has been reset after the quorum was replaced. */
  #resetting: Promise<void> | undefined
  #working: Promise<void> | undefined
  /** The error that stopped the driver. Set once it is closed or has failed. */
  #end: TidemarkError | undefined

  /** `storage` holds the state loaded from the store, and `decoded` may hold its snapshot. See `openRaftLog`. */
  constructor(options: RaftDriverOptions, storage: MemoryStorage, members: QuorumMembers, generation: number, decoded?: WholeSnapshot) {
    const { electionTimeoutMs, heartbeatIntervalMs, nodeId, runtime } = options
    this.#options = options
    this.followerTimes = new FollowerTimes(options.runtime.clock)
    this.storeLatency = new StoreLatency(runtime.clock)
    this.#storage = storage
    this.#generation = generation
    this.members = members
    this.addresses = new MemberAddresses(members, options.addressOf)
    this.#snapshots = new RaftSnapshots({ snapshotEvery: SNAPSHOT_EVERY, ...options, storage, members, publisher: this.publisher })
    const { meta, data } = storage.snapshot()
    this.raw = new RawNode({
      ...LIMITS,
      id: nodeId,
      storage,
      applied: meta.index,
      electionTicks: Math.max(2, Math.round(electionTimeoutMs / heartbeatIntervalMs)),
      heartbeatTicks: 1,
      preVote: true,
      checkQuorum: true,
      random: () => runtime.random.float(),
    })
    if (meta.index > 0) this.#install(data, decoded)
    this.#restartVotes = new RestartVotes(runtime, storage.lastIndex() > 0 ? options.restart : undefined)
    this.#bootstrap = new Bootstrap(options, this.raw)
    this.#earlyElection = new EarlyElection({
      timers: runtime.timers,
      heartbeatIntervalMs,
      status: () => this.raw.status(),
      needsVoteOf: (nodeId) => this.raw.needsVoteOf(nodeId),
      forgetLeader: () => this.input(() => this.raw.forgetLeader()),
      campaign: () => this.input(() => this.raw.campaign()),
    })
    this.#transport = options.openTransport(this)
  }

  get nodeId(): number {
    return this.#options.nodeId
  }

  /** Term of the newest entry applied. */
  get appliedTerm(): number {
    return this.#appliedTerm
  }

  /** Starts the tick timer. */
  start(events: RaftDriverEvents): void {
    const { heartbeatIntervalMs, runtime } = this.#options
    this.#events = events
    this.#ticks = runtime.timers.every(heartbeatIntervalMs, () => {
      this.#pollBootstrap()
      this.input(() => this.raw.tick())
    })
    this.#pollBootstrap()
  }

  /**
   * Runs `action`, which feeds an input to the Raft core, and processes the resulting work. Returns the result of `action`, or undefined if
   * the driver has stopped.
   */
  input<Result>(action: () => Result): Result | undefined {
    if (this.#end !== undefined) return undefined
    try {
      const result = action()
      this.#work()
      return result
    } catch (error) {
      // The core throws when an invariant is violated, after which its state cannot be trusted.
      this.#fail(error)
      return undefined
    }
  }

  receive(message: Message, sender: QuorumSender): void {
    const { nodeId, directoryId } = this.#options
    const { toDirectoryId } = sender
    if (message.to === nodeId && this.#isClaimed(sender)) this.#options.claimed?.(sender)
    this.#checkSender(message, sender)
    if (sender.generation > this.#generation && !this.#adoptGeneration(sender.generation)) return
    if (toDirectoryId !== '' && toDirectoryId !== directoryId) {
      this.#handleDirectoryMismatch(toDirectoryId)
      return
    }
    this.addresses.recordSender(message.from, sender)
    if (this.#bootstrap.handleResponse(message, sender.directoryId)) this.#pollBootstrap()
    const status = this.raw.status()
    const end = this.#storage.lastIndex()
    const conflict = historyConflict(message, this.#storage, status.term, { index: this.#appliedIndex, term: this.#appliedTerm })
    // A heartbeat commits only entries that this node has acknowledged, so a higher commit index means that the node has lost data.
    if (message.type === 'heartbeat' && message.commit > end)
      this.#fail(
        new TidemarkError(
          'DATA_DIR_OUTDATED',
          `controller ${nodeId} acknowledged entry ${message.commit} with data directory ${directoryId}, but the log in that directory ends at entry ${end}`,
        ),
      )
    else if (conflict !== undefined) this.#fail(conflict)
    else for (const admitted of this.#restartVotes.admit(message, sender, status)) this.input(() => this.raw.step(admitted))
    if (CONTACT_TYPES.has(message.type)) this.#contacts.add(message.from)
    this.#noteContact(message.from)
  }

  /** Returns the controllers that have sent replication messages since the previous call. */
  takeContacts(): ReadonlySet<number> {
    const contacts = this.#contacts
    this.#contacts = new Set()
    return contacts
  }

  unreachable(nodeId: number): void {
    this.input(() => this.raw.reportUnreachable(nodeId))
  }

  disconnected(nodeId: number, rejection?: Error): void {
    if (rejection !== undefined) this.#options.runtime.log.warn('quorum.refused', { nodeId, error: rejection })
    if (TidemarkError.is(rejection) && rejection.code === 'QUORUM_REPLACED') this.#adoptGeneration(this.#generation + 1)
    this.addresses.markUnreachable(nodeId)
    this.unreachable(nodeId)
    this.#earlyElection.connectionLost(nodeId, 'reset')
  }

  /** Reports that a node that used to accept connections now refuses them, or has stalled. */
  peerRefused(nodeId: number): void {
    this.#earlyElection.connectionLost(nodeId, 'refused')
  }

  snapshotSent(nodeId: number, isDelivered: boolean): void {
    this.input(() => this.raw.reportSnapshot(nodeId, isDelivered))
  }

  #noteContact(nodeId: number): void {
    const { role, peers, lastIndex } = this.raw.status()
    const peer = peers.find(({ id }) => id === nodeId)
    if (role !== 'leader') this.followerTimes.clear()
    else if (peer !== undefined) this.followerTimes.recordContact(nodeId, peer.match, lastIndex)
  }

  async close(): Promise<void> {
    this.#end ??= new TidemarkError('SHUTTING_DOWN', undefined, { outcome: 'failed' })
    this.#ticks?.cancel()
    this.#earlyElection.close()
    await this.#working
    await this.#resetting
    await this.#transport.close()
    await this.#options.store.close()
  }

  #pollBootstrap(): void {
    this.input(() => this.#send(this.#bootstrap.poll()))
  }

  #work(): void {
    if (this.#end !== undefined || !this.raw.hasReady()) return
    this.#working ??= this.#drain().finally(() => {
      this.#working = undefined
      // Inputs may have arrived since the last `hasReady` check.
      this.#work()
    })
  }

  async #drain(): Promise<void> {
    try {
      while (this.#end === undefined && (this.raw.hasReady() || this.#snapshots.isInProgress)) {
        if (this.raw.hasReady()) await this.#processReady(this.raw.ready())
        if (this.#snapshots.isInProgress) await this.#snapshots.step()
      }
    } catch (error) {
      this.#fail(error)
    }
  }

  async #processReady(ready: Ready): Promise<void> {
    this.#send(ready.messages)
    await this.#persist(ready)
    this.#send(ready.messagesAfterPersist)
    const appliedBytes = ready.committedEntries.reduce((sum, entry) => sum + payloadBytes(entry), 0)
    // A long step gets a turn of its own. At start-up, this turn has already loaded the snapshot.
    const isLong = appliedBytes > LIMITS.maxCommittedBytes / 2
    if (isLong) await nextTurn(this.#options.runtime.timers)
    if (ready.snapshot !== undefined) this.#install(ready.snapshot.data)
    let isMembershipNew = false
    for (const entry of ready.committedEntries) isMembershipNew = this.#apply(entry) || isMembershipNew
    this.raw.advance()
    // A snapshot that did not come from a leader is the bootstrap snapshot. This node created it, and so starts the first election.
    if (ready.snapshot !== undefined && this.raw.status().leader === NO_NODE) this.raw.campaign()
    this.#events.advanced(ready.readStates, this.#appliedIndex)
    // Take a snapshot after a membership change, because a new member ignores a snapshot that does not list it.
    if (isMembershipNew || this.#snapshots.isDue) this.#snapshots.begin(this.#appliedIndex, this.raw.status().confState)
    if (isLong) await nextTurn(this.#options.runtime.timers)
  }

  async #persist({ hardState, entries, snapshot, mustSync }: Ready): Promise<void> {
    const { store } = this.#options
    if (snapshot !== undefined) {
      await store.saveSnapshot(snapshot, { compactTo: snapshot.meta.index, isForeign: true })
      this.#storage.applySnapshot(snapshot)
    }
    const current = hardState ?? this.#storage.initialState().hardState
    // A change to the commit index alone need not be persisted, because it is learned again after a restart.
    if (mustSync) await this.storeLatency.time(store.save({ hardState: current, entries, generation: this.#generation }))
    this.#storage.append(entries)
    this.#storage.setHardState(current)
  }

  /** Applies a committed entry. Returns true if it changed the quorum membership. */
  #apply(entry: Entry): boolean {
    invariant(entry.index === this.#appliedIndex + 1, `entry ${this.#appliedIndex + 1} is applied next, not ${entry.index}`)
    this.#appliedIndex = entry.index
    this.#appliedTerm = entry.term
    this.#snapshots.countApplied(payloadBytes(entry))
    if (entry.type === 'confChange') {
      this.members.apply(entry.change, entry.index)
      this.raw.applyConfChange(entry.change)
      this.#events.applied(entry, this.publisher.nextOffset - 1)
      return true
    }
    // Skip empty entries. They only mark the start of a leader's term, and no request is waiting for them.
    if (entry.data.length > 0) this.#events.applied(entry, this.publisher.publish(MetadataBatch.decode(entry.data)))
    return false
  }

  #install(data: Uint8Array, { index, term, voters, learners, metadata }: WholeSnapshot = decodeSnapshot(data)): void {
    this.#appliedIndex = index
    this.#appliedTerm = term
    this.members.replaceAll([...voters, ...learners], index)
    this.#snapshots.abandon()
    this.publisher.replace(metadata, encodedMetadataOf(data))
  }

  #send(messages: readonly Message[]): void {
    const { clusterId, directoryId, run = { starts: 0, incarnationId: '' } } = this.#options
    const generation = this.#generation
    const { host = '', port = 0 } = this.addresses.of(this.nodeId) ?? {}
    for (const message of messages) {
      const to = this.addresses.receiverOf(message)
      if (to === undefined) continue
      this.#transport.send(to, message, {
        clusterId: clusterId(),
        directoryId,
        toDirectoryId: to.directoryId,
        host,
        port,
        generation,
        ...run,
        wasCleanShutdown: this.#restartVotes.wasCleanShutdown,
      })
    }
  }

  /**
   * Validates a message's sender. Throws:
   *
   * - `INVALID_REQUEST` if the message is for another node;
   * - `INCONSISTENT_CLUSTER_ID` if the sender belongs to another cluster;
   * - `QUORUM_REPLACED` if quorum recovery has replaced the sender's quorum;
   * - `DATA_DIR_INVALID` if the sender's data directory is not the one that stores its votes, or is an outdated copy.
   *
   * A leader of this cluster is accepted with any directory id. The majority that elected it has accepted that directory, and this node can
   * learn the new id only from the leader's entries.
   */
  #checkSender({ from, to, type }: Message, sender: QuorumSender): void {
    const { nodeId, isOlderDisk } = this.#options
    const clusterId = this.#options.clusterId()
    // The intended node may previously have had this address. The error makes the sender try another one.
    if (to !== nodeId) throw new TidemarkError('INVALID_REQUEST', `a message for node ${to} reached node ${nodeId}`)
    if (sender.clusterId !== '' && clusterId !== '' && sender.clusterId !== clusterId)
      throw new TidemarkError(
        'INCONSISTENT_CLUSTER_ID',
        `node ${from} belongs to cluster ${sender.clusterId}, but node ${nodeId} belongs to cluster ${clusterId}`,
      )
    if (sender.generation < this.#generation) throw quorumReplaced(from)
    const isLeading = LEADER_MESSAGES.has(type) && clusterId !== '' && sender.clusterId === clusterId
    if (!this.members.admits(from, sender.directoryId) && !isLeading)
      throw new TidemarkError(
        'DATA_DIR_INVALID',
        `controller ${from} is a voter with data directory ${this.members.directoryOf(from)} but connected with ${sender.directoryId}; start it with the original directory, or with \`join\` to add it with the new one`,
      )
    if (isOlderDisk?.(from, sender) === true)
      throw new TidemarkError(
        'DATA_DIR_INVALID',
        `the data directory of controller ${from} is an outdated copy: it lacks the controller's later votes and acknowledged entries`,
      )
  }

  /**
   * Handles a message from a newer quorum generation, which quorum recovery created. Returns true if this node adopts the generation, which
   * it does only if it has not joined a quorum yet.
   *
   * A member of the old quorum instead clears its store and stops, so that other returning members cannot form a majority with it.
   */
  #adoptGeneration(generation: number): boolean {
    if (this.#storage.snapshot().meta.index === 0) {
      this.#generation = generation
      return true
    }
    if (this.#end !== undefined) return false
    this.#fail(quorumReplaced(this.nodeId))
    this.#resetting = Promise.resolve(this.#working)
      .then(() => this.#options.store.reset(generation))
      .catch((error: unknown) => this.#options.runtime.log.error('quorum.not-given-up', { error: TidemarkError.from(error) }))
    return false
  }

  #isClaimed({ clusterId, toDirectoryId }: QuorumSender): boolean {
    if (toDirectoryId === '' || toDirectoryId === this.#options.directoryId || clusterId === '' || clusterId === this.#options.clusterId())
      return false
    const { voters } = this.raw.status().confState
    return voters.length === 0 ? this.#options.firstVoters.length === 1 : voters.every((id) => id === this.nodeId)
  }

  /**
   * Handles a message addressed to this node id but to another directory id, `expected`. This node then lacks the votes stored in that
   * directory and must stop. The exceptions are a node that is waiting to join, and a sender that has not yet received the entry that added
   * this directory.
   */
  #handleDirectoryMismatch(expected: string): void {
    const { nodeId, directoryId, firstVoters } = this.#options
    if (firstVoters.length === 0 || this.members.directoryOf(nodeId) === directoryId) return
    this.#fail(
      new TidemarkError(
        'DATA_DIR_INVALID',
        `controller ${nodeId} voted with data directory ${expected}, but is running with ${directoryId}, which lacks its votes. Restore the original directory, or start with \`join\` instead of \`voters\` to rejoin the quorum`,
      ),
    )
  }

  #fail(cause: unknown): void {
    const message = `the metadata log failed: ${thrownMessage(cause)}`
    const isNonStorageError = TidemarkError.is(cause) && NON_STORAGE_ERRORS.has(cause.code)
    this.#end ??= isNonStorageError ? cause : new TidemarkError('STORAGE_FAILED', message, { cause, outcome: 'failed' })
    this.#ticks?.cancel()
    this.#events.driverFailed(this.#end)
  }
}

/** The error for a controller whose quorum was replaced by quorum recovery. */
export function quorumReplaced(nodeId: number): TidemarkError {
  return new TidemarkError(
    'QUORUM_REPLACED',
    `the quorum was recovered without controller ${nodeId}: restart it with \`join\` to add it again`,
  )
}

/**
 * Chooses the address for each message to another controller.
 *
 * A response goes to the address that the request came from. This node's log may still lack the entry with the requester's current address
 * or directory id, and that entry cannot be replicated to this node unless it responds.
 *
 * All other controllers may change their addresses while this one is down, so every message carries its sender's address. If that address
 * is unreachable, the registered and the configured address are tried alternately.
 */
export class MemberAddresses {
  readonly #members: QuorumMembers
  readonly #addressOf: RaftDriverOptions['addressOf']
  /** The sender address of each controller's last message, kept until it is unreachable. */
  readonly #senders = new Map<number, QuorumVoter>()
  /** Controllers for which the configured address is currently being tried. */
  readonly #usingConfigured = new Set<number>()

  constructor(members: QuorumMembers, addressOf: RaftDriverOptions['addressOf']) {
    this.#members = members
    this.#addressOf = addressOf
  }

  /** Returns a controller's address from its node registration, or else the address recorded in the quorum membership. */
  of(nodeId: number): QuorumVoter | undefined {
    const member = this.#members.get(nodeId)
    return member && { ...member, ...this.#addressOf?.(nodeId) }
  }

  /** Records the address of a message's sender, if the message carries one. */
  recordSender(nodeId: number, { host, port, directoryId }: QuorumSender): void {
    if (host !== '') this.#senders.set(nodeId, { nodeId, host, port, directoryId })
  }

  /** Switches to the controller's next candidate address after a connection failure. */
  markUnreachable(nodeId: number): void {
    if (this.#senders.delete(nodeId)) return
    if (!this.#usingConfigured.delete(nodeId)) this.#usingConfigured.add(nodeId)
  }

  receiverOf({ to, type }: Message): QuorumVoter | undefined {
    const sender = this.#senders.get(to)
    // A sender whose directory id differs from the member's is another process with the same node id. Send it responses, but no requests.
    if (sender !== undefined && (RESPONSE_TYPES.has(type) || sender.directoryId === this.#members.directoryOf(to))) return sender
    const member = this.of(to)
    return member && { ...member, ...(this.#usingConfigured.has(to) && this.#members.configuredAddress(to)) }
  }
}
