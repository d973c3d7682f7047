/**
 * Drives the Raft core of one controller: gives it time, messages and proposals, and does what it asks for.
 *
 * ```
 * input ──> core ──ready──> send what may leave ─> write, synced ─> send what promises that ─> apply, publish ─> advance
 *  tick, message, proposal  └───────────────────────── again, until the core has nothing to do ───────────────────────┘
 * ```
 * One `Ready` at a time; inputs come in meanwhile. A write that fails ends the driver, and the node with it: nobody knows what is on
 * the disk then, and a controller must not vote by guess.
 */
import { type ErrorCode, TidemarkError } from '../protocol/errors.ts'
import { MetadataBatch } from '../protocol/gen/tidemark/v1/metadata.ts'
import { QuorumSnapshot } from '../protocol/gen/tidemark/v1/quorum.ts'
import { invariant } from '../runtime/invariant.ts'
import { isOutOfFiles, type Runtime, type Timer } from '../runtime/runtime.ts'
import { Bootstrap } from './bootstrap.ts'
import { FollowerTimes } from './follower-times.ts'
import { MetadataPublisher } from './metadata-publisher.ts'
import { decodeSnapshot } from './quorum-codec.ts'
import type { QuorumMembers } from './quorum-members.ts'
import type { OpenQuorumTransport, QuorumReceiver, QuorumSender, QuorumTransport } from './quorum-transport.ts'
import { type Entry, type Message, type MessageType, NO_NODE, payloadBytes } from './raft/messages.ts'
import { RawNode, type Ready, type ReadState } from './raft/raw-node.ts'
import type { MemoryStorage } from './raft/storage.ts'
import type { RaftStore } from './raft-store.ts'
import type { QuorumVoter } from './requests.ts'

const MiB = 1024 * 1024
const LIMITS = {
  maxMessageBytes: MiB,
  maxCommittedBytes: 8 * MiB,
  maxUncommittedBytes: 64 * MiB,
  maxInflightMessages: 64,
  maxInflightBytes: 16 * MiB,
}

/** Batches, or bytes of entries, between two snapshots. So much is replayed at a start, and kept in memory. */
export const SNAPSHOT_EVERY = 5000
export const SNAPSHOT_EVERY_BYTES: number = 16 * MiB

/**
 * Entries that stay behind a snapshot, for followers that are a little behind: a part of those between two snapshots, or a few when they
 * are large.
 */
const ENTRIES_KEPT_PART = 0.2
const LARGE_ENTRIES_KEPT = 10

/** Batches after which a snapshot that could not be written is tried again. */
const SNAPSHOT_RETRY_AFTER = 10

/**
 * A leader whose connection broke has this many heartbeats to be heard again, and up to one more by chance, so that two followers do not
 * ask for votes at once.
 */
const LOST_LEADER_HEARTBEATS = 1

/** Errors that end a controller whose disk is sound. Any other error is taken for one of the disk. */
const REFUSALS: ReadonlySet<ErrorCode> = new Set(['DATA_DIR_INVALID', 'DATA_DIR_OUTDATED', 'QUORUM_REPLACED'])

const LEADER_MESSAGES: ReadonlySet<MessageType> = new Set(['append', 'heartbeat', 'snapshot'])
const ANSWERS: ReadonlySet<MessageType> = new Set(['voteResponse', 'preVoteResponse', 'appendResponse', 'heartbeatResponse'])

export interface RaftDriverOptions {
  readonly runtime: Pick<Runtime, 'clock' | 'timers' | 'random' | 'log'>
  readonly nodeId: number
  /** Of the disk that `store` is on. */
  readonly directoryId: string
  /** This start of the disk; undefined: starts are not counted. */
  readonly run?: Pick<QuorumSender, 'starts' | 'incarnationId'>
  /** Whether the disk of controller `nodeId` is an earlier image of itself, as far as is known. */
  readonly isOlderDisk?: (nodeId: number, sender: QuorumSender) => boolean
  /** Of the cluster that the node belongs to; empty while it does not know. */
  readonly clusterId: () => string
  readonly store: RaftStore
  readonly openTransport: OpenQuorumTransport
  /**
   * Called when a controller of another cluster takes this node, the only voter of its own cluster, for a member whose disk is not here.
   */
  readonly claimed?: (sender: QuorumSender) => void
  /**
   * The voters that the cluster begins with, the same on each of them. Ignored when the store has something. Empty: the node joins a
   * cluster.
   */
  readonly firstVoters: readonly QuorumVoter[]
  /**
   * Where the controllers of a running cluster are, for a node that joins and has to answer them. Asked when the store has no snapshot,
   * which would say it.
   */
  readonly contacts?: () => Promise<readonly QuorumVoter[]>
  /** Where a node, this one included, says that it is reached: newer than what the entries of the quorum say. */
  readonly addressOf?: (nodeId: number) => { readonly host: string; readonly port: number } | undefined
  /** Without a leader for this long, up to twice as long by chance, a voter asks for votes. */
  readonly electionTimeoutMs: number
  readonly heartbeatIntervalMs: number
  /** Batches between two snapshots; default `SNAPSHOT_EVERY`. */
  readonly snapshotEvery?: number
}

/** What a driver tells the log that it moves. */
export interface RaftDriverEvents {
  /** `offset`: of the newest batch published. */
  applied(entry: Entry, offset: number): void
  /** A `Ready` is done. `appliedIndex`: of the newest entry applied. */
  advanced(readStates: readonly ReadState[], appliedIndex: number): void
  /** The driver does nothing any more, because of `error`. */
  driverFailed(error: TidemarkError): void
}

export class RaftDriver implements QuorumReceiver {
  readonly raw: RawNode
  readonly members: QuorumMembers
  readonly addresses: MemberAddresses
  readonly followerTimes: FollowerTimes
  readonly publisher: MetadataPublisher = new MetadataPublisher()
  readonly #options: RaftDriverOptions
  readonly #storage: MemoryStorage
  readonly #transport: QuorumTransport
  readonly #bootstrap: Bootstrap
  #events: RaftDriverEvents = { applied() {}, advanced() {}, driverFailed() {} }
  #ticks: Timer | undefined
  /** Runs while a lost leader has time to be heard again. */
  #lostLeader: Timer | undefined
  #appliedIndex = 0
  #appliedTerm = 0
  /** Of the entries applied since the last snapshot. */
  #bytesSinceSnapshot = 0
  /** Below this offset no snapshot is made: the last attempt failed. */
  #snapshotNotBefore = 0
  /** See `RaftState`. */
  #generation: number
  /** Resolves when the store has forgotten a quorum that was replaced. */
  #forgetting: Promise<void> | undefined
  #working: Promise<void> | undefined
  /** Why nothing is done any more. */
  #end: TidemarkError | undefined

  /** `storage` has what the store had, see `openRaftLog`. */
  constructor(options: RaftDriverOptions, storage: MemoryStorage, members: QuorumMembers, generation: number) {
    const { electionTimeoutMs, heartbeatIntervalMs, nodeId, runtime } = options
    this.#options = options
    this.followerTimes = new FollowerTimes(options.runtime.clock)
    this.#storage = storage
    this.#generation = generation
    this.members = members
    this.addresses = new MemberAddresses(members, options.addressOf)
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
    if (meta.index > 0) this.#install(data)
    this.#bootstrap = new Bootstrap(options, this.raw)
    this.#transport = options.openTransport(this)
  }

  get nodeId(): number {
    return this.#options.nodeId
  }

  /** Term of the newest entry applied. */
  get appliedTerm(): number {
    return this.#appliedTerm
  }

  /** From here on time passes. */
  start(events: RaftDriverEvents): void {
    const { heartbeatIntervalMs, runtime } = this.#options
    this.#events = events
    this.#ticks = runtime.timers.every(heartbeatIntervalMs, () => {
      this.#lookForVoters()
      this.input(() => this.raw.tick())
    })
    this.#lookForVoters()
  }

  /** Gives the core something to do, and returns what `give` returns; undefined once the driver has ended. */
  input<Result>(give: () => Result): Result | undefined {
    if (this.#end !== undefined) return undefined
    try {
      const result = give()
      this.#work()
      return result
    } catch (error) {
      // The core throws when its rules are broken. Nothing that it says can be relied on then.
      this.#fail(error)
      return undefined
    }
  }

  receive(message: Message, sender: QuorumSender): void {
    const { nodeId, directoryId } = this.#options
    const { toDirectoryId } = sender
    if (message.to === nodeId && this.#isClaimed(sender)) this.#options.claimed?.(sender)
    this.#checkSender(message, sender)
    if (sender.generation > this.#generation && !this.#comesInto(sender.generation)) return
    if (toDirectoryId !== '' && toDirectoryId !== directoryId) {
      this.#takenForOtherDisk(toDirectoryId)
      return
    }
    this.addresses.heard(message.from, sender)
    if (this.#bootstrap.hear(message, sender.directoryId)) this.#lookForVoters()
    const end = this.#storage.lastIndex()
    // With a heartbeat a leader commits no more than this node has acknowledged.
    if (message.type === 'heartbeat' && message.commit > end)
      this.#fail(
        new TidemarkError(
          'DATA_DIR_OUTDATED',
          `controller ${nodeId} has acknowledged entry ${message.commit} with the data directory ${directoryId}, and what is there ends at entry ${end}`,
        ),
      )
    else this.input(() => this.raw.step(message))
    this.#noteContact(message.from)
  }

  unreachable(nodeId: number): void {
    this.input(() => this.raw.reportUnreachable(nodeId))
  }

  disconnected(nodeId: number, refusal?: Error): void {
    if (refusal !== undefined) this.#options.runtime.log.warn('quorum.refused', { nodeId, error: refusal })
    if (TidemarkError.is(refusal) && refusal.code === 'QUORUM_REPLACED') this.#comesInto(this.#generation + 1)
    this.addresses.lost(nodeId)
    this.unreachable(nodeId)
    const { leader, role } = this.raw.status()
    if (role === 'follower' && leader === nodeId) this.#loseLeader()
  }

  snapshotSent(nodeId: number, isDelivered: boolean): void {
    this.input(() => this.raw.reportSnapshot(nodeId, isDelivered))
  }

  #noteContact(nodeId: number): void {
    const { role, peers, lastIndex } = this.raw.status()
    const peer = peers.find(({ id }) => id === nodeId)
    if (role !== 'leader') this.followerTimes.clear()
    else if (peer !== undefined) this.followerTimes.heard(nodeId, peer.match, lastIndex)
  }

  async close(): Promise<void> {
    this.#end ??= new TidemarkError('SHUTTING_DOWN', undefined, { outcome: 'failed' })
    this.#ticks?.cancel()
    this.#lostLeader?.cancel()
    await this.#working
    await this.#forgetting
    await this.#transport.close()
    await this.#options.store.close()
  }

  #lookForVoters(): void {
    this.input(() => this.#send(this.#bootstrap.look()))
  }

  /**
   * The connection to the leader broke, so its process is probably gone. This follower asks whether the others think so too, without
   * waiting for the election timeout.
   *
   * Nothing depends on whether that is right. A leader that is alive is heard again before the timer ends, or the others, which hear it,
   * refuse a pre-vote, which changes nothing.
   */
  #loseLeader(): void {
    const { heartbeatIntervalMs, runtime } = this.#options
    this.input(() => this.raw.forgetLeader())
    this.#lostLeader?.cancel()
    this.#lostLeader = runtime.timers.after(heartbeatIntervalMs * (LOST_LEADER_HEARTBEATS + runtime.random.float()), () => {
      if (this.raw.status().leader === NO_NODE) this.input(() => this.raw.campaign())
    })
  }

  #work(): void {
    if (this.#end !== undefined || !this.raw.hasReady()) return
    this.#working ??= this.#drain().finally(() => {
      this.#working = undefined
      // Inputs may have come after the last look.
      this.#work()
    })
  }

  async #drain(): Promise<void> {
    try {
      while (this.#end === undefined && this.raw.hasReady()) {
        await this.#take(this.raw.ready())
        if (this.#isSnapshotDue) await this.#snapshot()
      }
    } catch (error) {
      this.#fail(error)
    }
  }

  async #take(ready: Ready): Promise<void> {
    this.#send(ready.messages)
    await this.#persist(ready)
    this.#send(ready.messagesAfterPersist)
    if (ready.snapshot !== undefined) this.#install(ready.snapshot.data)
    let isMembershipNew = false
    for (const entry of ready.committedEntries) isMembershipNew = this.#apply(entry) || isMembershipNew
    this.raw.advance()
    // A snapshot that no leader has sent is the first one of a cluster, which this node begins and leads.
    if (ready.snapshot !== undefined && this.raw.status().leader === NO_NODE) this.raw.campaign()
    this.#events.advanced(ready.readStates, this.#appliedIndex)
    // A new member must find itself in the snapshot that it is sent.
    if (isMembershipNew) await this.#snapshot()
  }

  async #persist({ hardState, entries, snapshot, mustSync }: Ready): Promise<void> {
    const { store } = this.#options
    if (snapshot !== undefined) {
      await store.saveSnapshot(snapshot, { compactTo: snapshot.meta.index, isForeign: true })
      this.#storage.applySnapshot(snapshot)
    }
    const current = hardState ?? this.#storage.initialState().hardState
    // The commit index alone need not be written: it is found out again.
    if (mustSync) await store.save({ hardState: current, entries, generation: this.#generation })
    this.#storage.append(entries)
    this.#storage.setHardState(current)
  }

  /** True when the members changed. */
  #apply(entry: Entry): boolean {
    invariant(entry.index === this.#appliedIndex + 1, `entry ${this.#appliedIndex + 1} is applied next, not ${entry.index}`)
    this.#appliedIndex = entry.index
    this.#appliedTerm = entry.term
    this.#bytesSinceSnapshot += payloadBytes(entry)
    if (entry.type === 'confChange') {
      this.members.apply(entry.change, entry.index)
      this.raw.applyConfChange(entry.change)
      this.#events.applied(entry, this.publisher.nextOffset - 1)
      return true
    }
    // An empty entry begins a term, and nobody has proposed it.
    if (entry.data.length > 0) this.#events.applied(entry, this.publisher.publish(MetadataBatch.decode(entry.data)))
    return false
  }

  #install(data: Uint8Array): void {
    const { index, term, voters, learners, metadata } = decodeSnapshot(data)
    this.#appliedIndex = index
    this.#appliedTerm = term
    this.members.replaceAll([...voters, ...learners], index)
    this.publisher.replace(metadata.version, () => decodeSnapshot(data).metadata)
  }

  get #snapshotEvery(): number {
    return this.#options.snapshotEvery ?? SNAPSHOT_EVERY
  }

  get #isSnapshotDue(): boolean {
    const { nextOffset, snapshotVersion } = this.publisher
    const count = nextOffset - snapshotVersion
    const isLarge = count > 0 && this.#bytesSinceSnapshot >= SNAPSHOT_EVERY_BYTES
    return nextOffset >= this.#snapshotNotBefore && (count >= this.#snapshotEvery || isLarge)
  }

  /**
   * Puts a snapshot in the place of the applied entries, but for the newest. While no file can be opened the entries stay, and it is tried
   * again later.
   */
  async #snapshot(): Promise<void> {
    const metadata = this.publisher.takeSnapshot()
    const term = this.#storage.term(this.#appliedIndex)
    if (metadata === undefined || term === undefined) return
    const { confState } = this.raw.status()
    const voters = this.members.describe(confState.voters)
    const learners = this.members.describe(confState.learners)
    const data = QuorumSnapshot.encode({ index: this.#appliedIndex, term, voters, learners, metadata }).finish()
    const snapshot = this.#storage.createSnapshot(this.#appliedIndex, confState, data)
    const isLarge = this.#bytesSinceSnapshot >= SNAPSHOT_EVERY_BYTES
    const keptCount = isLarge ? LARGE_ENTRIES_KEPT : Math.ceil(this.#snapshotEvery * ENTRIES_KEPT_PART)
    const compactTo = Math.max(this.#storage.firstIndex() - 1, this.#appliedIndex - keptCount)
    try {
      await this.#options.store.saveSnapshot(snapshot, { compactTo, isForeign: false })
    } catch (error) {
      if (!isOutOfFiles(error)) throw error
      this.#options.runtime.log.warn('quorum.snapshot-postponed', { error })
      this.#snapshotNotBefore = this.publisher.nextOffset + SNAPSHOT_RETRY_AFTER
      return
    }
    this.#storage.compact(compactTo)
    this.publisher.compact(metadata.version, () => decodeSnapshot(data).metadata, keptCount)
    this.#bytesSinceSnapshot = 0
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
      })
    }
  }

  /**
   * Throws when the sender must not be listened to: `INVALID_REQUEST` when the message is for another node, `INCONSISTENT_CLUSTER_ID`,
   * `QUORUM_REPLACED`, and `DATA_DIR_INVALID` when what the sender has promised is not on the disk that it speaks from.
   *
   * A leader of this cluster may speak from any disk. The majority that has elected it knows the disk, and only the leader can send the
   * entries from which this node learns of it.
   */
  #checkSender({ from, to, type }: Message, sender: QuorumSender): void {
    const { nodeId, isOlderDisk } = this.#options
    const clusterId = this.#options.clusterId()
    // A node that has moved may have had this address before. The sender has to look for it elsewhere.
    if (to !== nodeId) throw new TidemarkError('INVALID_REQUEST', `a message for node ${to} reached node ${nodeId}`)
    if (sender.clusterId !== '' && clusterId !== '' && sender.clusterId !== clusterId)
      throw new TidemarkError('INCONSISTENT_CLUSTER_ID', `node ${from} is of cluster ${sender.clusterId}, node ${nodeId} of ${clusterId}`)
    if (sender.generation < this.#generation) throw quorumReplaced(from)
    const isLeading = LEADER_MESSAGES.has(type) && clusterId !== '' && sender.clusterId === clusterId
    if (!this.members.admits(from, sender.directoryId) && !isLeading)
      throw new TidemarkError(
        'DATA_DIR_INVALID',
        `controller ${from} votes with the data directory ${this.members.directoryOf(from)} and comes with ${sender.directoryId}; start it with the former, or with \`join\` to be let in with the latter`,
      )
    if (isOlderDisk?.(from, sender) === true)
      throw new TidemarkError(
        'DATA_DIR_INVALID',
        `the data directory of controller ${from} is an older image of itself: what it promised since is not in it`,
      )
  }

  /**
   * The quorum was made anew, as `generation`. True when this node goes on with it, because it has yet to be let in.
   *
   * A member of the former quorum ends. It forgets that quorum first: other members of it that come back must not find a majority.
   */
  #comesInto(generation: number): boolean {
    if (this.#storage.snapshot().meta.index === 0) {
      this.#generation = generation
      return true
    }
    if (this.#end !== undefined) return false
    this.#fail(quorumReplaced(this.nodeId))
    this.#forgetting = Promise.resolve(this.#working)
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
   * The quorum knows this controller by the disk `expected`. That is fine for one that joins and waits to be let in, or whose admission the
   * sender has not heard of.
   */
  #takenForOtherDisk(expected: string): void {
    const { nodeId, directoryId, firstVoters } = this.#options
    if (firstVoters.length === 0 || this.members.directoryOf(nodeId) === directoryId) return
    this.#fail(
      new TidemarkError(
        'DATA_DIR_INVALID',
        `controller ${nodeId} voted with the data directory ${expected}, and this is ${directoryId}: what it promised is not here. Bring the old directory back, or start with \`join\` instead of \`voters\` to be let in anew`,
      ),
    )
  }

  #fail(cause: unknown): void {
    const message = `the metadata log failed: ${cause instanceof Error ? cause.message : String(cause)}`
    const isRefusal = TidemarkError.is(cause) && REFUSALS.has(cause.code)
    this.#end ??= isRefusal ? cause : new TidemarkError('STORAGE_FAILED', message, { cause, outcome: 'failed' })
    this.#ticks?.cancel()
    this.#events.driverFailed(this.#end)
  }
}

/** The quorum in which controller `nodeId` voted is not there any more. */
export function quorumReplaced(nodeId: number): TidemarkError {
  return new TidemarkError(
    'QUORUM_REPLACED',
    `the quorum was made anew without controller ${nodeId}, which was lost: start it again with \`join\`, and it is let in`,
  )
}

/**
 * Where messages to other controllers go.
 *
 * An answer goes to where the question came from. This node's log may lack the entry that lets the asker in, or says where and on which
 * disk it is now; if the answer were lost for that, the entry would never come.
 *
 * Controllers may move while this one is away, all of them at once. So each says where it is with every message, and one that is not
 * reached there is tried in turns where it registered and where the configuration of this start has it.
 */
export class MemberAddresses {
  readonly #members: QuorumMembers
  readonly #addressOf: RaftDriverOptions['addressOf']
  /** Where each controller last spoke from, until it is not reached there. */
  readonly #askers = new Map<number, QuorumVoter>()
  /** Controllers that are tried where the configuration has them. */
  readonly #sought = new Set<number>()

  constructor(members: QuorumMembers, addressOf: RaftDriverOptions['addressOf']) {
    this.#members = members
    this.#addressOf = addressOf
  }

  /** Where a controller is, as far as this node knows. */
  of(nodeId: number): QuorumVoter | undefined {
    const member = this.#members.get(nodeId)
    return member && { ...member, ...this.#addressOf?.(nodeId) }
  }

  /** A message came from controller `nodeId`, which may not know itself where it is reached. */
  heard(nodeId: number, { host, port, directoryId }: QuorumSender): void {
    if (host !== '') this.#askers.set(nodeId, { nodeId, host, port, directoryId })
  }

  /** Controller `nodeId` is not reached where the last message to it went. */
  lost(nodeId: number): void {
    if (this.#askers.delete(nodeId)) return
    if (!this.#sought.delete(nodeId)) this.#sought.add(nodeId)
  }

  receiverOf({ to, type }: Message): QuorumVoter | undefined {
    const asker = this.#askers.get(to)
    // From another disk speaks another process. It is answered, and asked nothing.
    if (asker !== undefined && (ANSWERS.has(type) || asker.directoryId === this.#members.directoryOf(to))) return asker
    const member = this.of(to)
    return member && { ...member, ...(this.#sought.has(to) && this.#members.configuredAddress(to)) }
  }
}
