/**
 * The Raft implementation of `MetadataLog`. It tracks leadership and the pending proposals and reads; `raft-driver.ts` runs the Raft core.
 */
import { asBuffer, detachSlice } from '../../protocol/bytes/buffers.ts'
import { TidemarkError } from '../../protocol/errors.ts'
import { MetadataBatch } from '../../protocol/gen/tidemark/v1/metadata.ts'
import { invariant } from '../../runtime/invariant.ts'
import type { Timer, Timers } from '../../runtime/runtime.ts'
import { nextTurn } from '../../runtime/turns.ts'
import type { MetadataPublisher } from '../feed/metadata-publisher.ts'
import type { Leadership, LogFollower, MetadataLog, Unfollow } from '../feed/metadata-log.ts'
import { alterQuorum, describeQuorum } from './quorum-changes.ts'
import { changeOf, decodeSnapshot, type WholeSnapshot } from './quorum-codec.ts'
import { QuorumMembers } from './quorum-members.ts'
import type { QuorumReceiver } from './quorum-transport.ts'
import type { ConfChange, Entry } from '../raft/messages.ts'
import type { ProposeResult, ReadState, Status } from '../raft/raw-node.ts'
import { MemoryStorage } from '../raft/storage.ts'
import { quorumReplaced, RaftDriver, type RaftDriverEvents, type RaftDriverOptions } from './raft-driver.ts'
import type { AlterQuorumRequest, DescribeQuorumResponse, QuorumVoter } from '../requests/requests.ts'

const LARGE_SNAPSHOT_BYTES = 256 * 1024

/** Maximum size of a metadata batch. Creating a topic with 10,000 partitions, the largest case, takes less than 2 MiB. */
export const BATCH_BYTES_MAX = 16 * 1024 * 1024

/** Maximum number of uncommitted proposals. */
export const PROPOSALS_MAX = 1024

/** Maximum number of pending read barriers. */
const READS_MAX = 1024

/** After startup, a node without a known leader starts an election early, at a random time within this fraction of the election timeout. */
const FIRST_CAMPAIGN_RATIO = 0.4

/**
 * Opens the metadata log from the store's state. The log takes ownership of the store and closes it even if opening fails. The log is idle
 * until `start`.
 */
export async function openRaftLog(options: RaftDriverOptions): Promise<RaftLog> {
  const { store, firstVoters, nodeId } = options
  try {
    const { snapshot, compacted, entries, hardState, generation } = await store.load()
    // The store was cleared because quorum recovery replaced its quorum. Fail if initial voters are configured, or this node would
    // bootstrap a second cluster.
    if (generation > 0 && snapshot === undefined && firstVoters.length > 0) throw quorumReplaced(nodeId)
    const storage = new MemoryStorage()
    if (snapshot !== undefined) {
      storage.applySnapshot(snapshot, compacted)
      storage.append(entries)
    }
    // The stored commit index may be stale, but everything in the snapshot is committed.
    storage.setHardState({ ...hardState, commit: Math.max(hardState.commit, snapshot?.meta.index ?? 0) })
    const contacts = snapshot === undefined ? ((await options.contacts?.()) ?? []) : []
    const decoded = snapshot && snapshot.data.length > LARGE_SNAPSHOT_BYTES ? await decodeInOwnTurn(options, snapshot.data) : undefined
    return new RaftLog(options, new RaftDriver(options, storage, new QuorumMembers([...contacts, ...firstVoters]), generation, decoded))
  } catch (error) {
    // Report the original error rather than a failure to close.
    await store.close().catch(() => {})
    throw error
  }
}

/** Reading a snapshot of 10,000 topics, decoding it and building its image each take a long turn. */
async function decodeInOwnTurn({ runtime }: RaftDriverOptions, data: Uint8Array): Promise<WholeSnapshot> {
  await nextTurn(runtime.timers)
  const decoded = decodeSnapshot(data)
  await nextTurn(runtime.timers)
  return decoded
}

export class RaftLog implements MetadataLog, RaftDriverEvents {
  readonly #options: RaftDriverOptions
  readonly #driver: RaftDriver
  readonly #proposals = new PendingProposals()
  readonly #reads: ReadBarriers
  readonly #listeners = new Set<(leadership: Leadership) => void>()
  readonly #failed: PromiseWithResolvers<Error> = Promise.withResolvers<Error>()
  /** The leadership as of the last completed write. */
  #leadership: Leadership = { leaderId: -1, epoch: 0, isActive: false }
  #firstCampaign: Timer | undefined
  /** The error that ended the log. Set once it is closed or has failed. */
  #end: TidemarkError | undefined
  #closing: Promise<void> | undefined

  /** Use `openRaftLog` to create an instance. */
  constructor(options: RaftDriverOptions, driver: RaftDriver) {
    const { runtime, nodeId, electionTimeoutMs } = options
    this.#options = options
    this.#driver = driver
    this.#reads = new ReadBarriers(runtime.timers, `${nodeId}-${runtime.random.bytes(8).toString('hex')}`, 2 * electionTimeoutMs)
  }

  /** Starts the driver and schedules the first campaign. */
  start(): void {
    const { electionTimeoutMs, nodeId, runtime } = this.#options
    this.#driver.start(this)
    const { voters } = this.status.confState
    const campaign = (): void => this.#campaignIfLeaderless()
    if (voters.length === 1 && voters[0] === nodeId) campaign()
    else this.#firstCampaign = runtime.timers.after(electionTimeoutMs * FIRST_CAMPAIGN_RATIO * runtime.random.float(), campaign)
  }

  /** Receives messages from other controllers. */
  get receiver(): QuorumReceiver {
    return this.#driver
  }

  get members(): QuorumMembers {
    return this.#driver.members
  }

  /** The committed batches and the snapshot, for serving to nodes that are not controllers. */
  get publisher(): Pick<MetadataPublisher, 'reaches' | 'batchesFrom' | 'encodedSnapshot' | 'snapshotVersion' | 'nextOffset'> {
    return this.#driver.publisher
  }

  get status(): Status {
    return this.#driver.raw.status()
  }

  get failed(): Promise<Error> {
    return this.#failed.promise
  }

  get committedOffset(): number {
    return this.#driver.publisher.nextOffset - 1
  }

  get leadership(): Leadership {
    const { isActive, epoch } = this.#leadership
    // `#leadership` is updated only between writes. It can be stale during a slow write, and is never updated after a failed one.
    if (!isActive || (this.#end === undefined && this.#driver.raw.leads(epoch))) return this.#leadership
    return { leaderId: -1, epoch, isActive: false }
  }

  onLeadership(listener: (leadership: Leadership) => void): Unfollow {
    this.#listeners.add(listener)
    return () => this.#listeners.delete(listener)
  }

  async propose(batch: MetadataBatch): Promise<number> {
    if (this.#proposals.count >= PROPOSALS_MAX)
      throw new TidemarkError('BUSY', `${PROPOSALS_MAX} metadata batches are already waiting to be committed`, {
        retryAfterMs: 500,
        outcome: 'failed',
      })
    const data = detachSlice(asBuffer(MetadataBatch.encode(batch).finish()))
    if (data.length > BATCH_BYTES_MAX)
      throw new TidemarkError('LIMIT_EXCEEDED', `a metadata batch of ${data.length} bytes exceeds the limit of ${BATCH_BYTES_MAX}`)
    invariant(data.length > 0, 'a metadata batch is not empty')
    return this.#propose(() => this.#driver.raw.propose(data))
  }

  /** Adds or removes one member; resolves when that is committed. */
  async changeMembers(type: ConfChange['type'], member: QuorumVoter): Promise<void> {
    await this.#propose(() => this.#driver.raw.proposeConfChange(changeOf(type, member)))
  }

  describeQuorum(): DescribeQuorumResponse {
    return describeQuorum(this, this.#driver.followerTimes)
  }

  alterQuorum(request: AlterQuorumRequest): Promise<void> {
    return alterQuorum(this, this.#options.runtime.timers, request)
  }

  /** Transfers leadership to another voter. Resolves once this node is no longer the leader, or after an election timeout. */
  async transferLeadership(nodeId: number): Promise<void> {
    const { promise, resolve } = Promise.withResolvers<void>()
    const stop = this.onLeadership(({ isActive }) => {
      if (!isActive) resolve()
    })
    const timeout = this.#options.runtime.timers.after(this.#options.electionTimeoutMs, resolve)
    this.#driver.input(() => this.#driver.raw.transferLeader(nodeId))
    await promise
    stop()
    timeout.cancel()
  }

  /** See `StoreLatency.slowWriteMs`. */
  get slowWriteMs(): number | undefined {
    return this.#driver.storeLatency.slowWriteMs
  }

  /** See `RaftDriver.takeContacts`. */
  takeContacts(): ReadonlySet<number> {
    return this.#driver.takeContacts()
  }

  /** Reports that a node refuses connections or has stalled. If it is the leader, an election starts at once. */
  peerRefused(nodeId: number): void {
    this.#driver.peerRefused(nodeId)
  }

  readBarrier(): Promise<void> {
    if (this.#end !== undefined) return Promise.reject(this.#end)
    const { isDone, context } = this.#reads.add(() => this.notController())
    this.#driver.input(() => {
      if (!this.#driver.raw.readIndex(context)) this.#reads.reject(context, this.notController())
    })
    return isDone
  }

  follow(fromOffset: number, follower: LogFollower): Unfollow {
    return this.#driver.publisher.follow(fromOffset, follower)
  }

  notController(): TidemarkError {
    const { leaderId, epoch } = this.#leadership
    const leader = leaderId === this.#options.nodeId ? undefined : this.#driver.addresses.of(leaderId)
    return new TidemarkError(
      'NOT_CONTROLLER',
      leader === undefined
        ? `node ${this.#options.nodeId} is not the active controller, and no active controller is known`
        : `node ${leaderId} is the active controller`,
      {
        outcome: 'failed',
        ...(leader !== undefined && { leader: { nodeId: leaderId, leaderEpoch: epoch, host: leader.host, port: leader.port } }),
      },
    )
  }

  close(): Promise<void> {
    this.#closing ??= this.#stop()
    return this.#closing
  }

  applied({ index, term }: Entry, offset: number): void {
    this.#proposals.applied(index, term, offset)
  }

  advanced(readStates: readonly ReadState[], appliedIndex: number): void {
    for (const { index, context } of readStates) this.#reads.confirmed(context, index)
    this.#reads.applied(appliedIndex)
    this.#noteLeadership()
  }

  driverFailed(error: TidemarkError): void {
    this.#endWith(error)
    this.#failed.resolve(error)
  }

  async #stop(): Promise<void> {
    this.#endWith(new TidemarkError('SHUTTING_DOWN', undefined, { outcome: 'failed' }))
    await this.#driver.close()
  }

  #endWith(error: TidemarkError): void {
    this.#end ??= error
    this.#firstCampaign?.cancel()
    this.#proposals.rejectAll(new TidemarkError(error.code, error.message, { cause: error.cause, outcome: 'indeterminate' }))
    this.#reads.rejectAll(error)
  }

  #campaignIfLeaderless(): void {
    if (this.#leadership.leaderId < 0) this.#driver.input(() => this.#driver.raw.campaign())
  }

  async #propose(propose: () => ProposeResult): Promise<number> {
    if (this.#end !== undefined) throw this.#end
    const result = this.#driver.input(propose)
    // The result is undefined if the `RaftDriver` has stopped, for example after a fatal error.
    if (result === undefined) throw this.#end ?? new TidemarkError('SHUTTING_DOWN', undefined, { outcome: 'failed' })
    if (!result.ok) throw this.#proposalError(result.reason)
    return this.#proposals.add(result.index, result.term)
  }

  #proposalError(reason: Extract<ProposeResult, { ok: false }>['reason']): TidemarkError {
    switch (reason) {
      case 'not-leader':
      case 'removed':
      case 'transferring':
        return this.notController()
      case 'too-much-uncommitted':
        return new TidemarkError('BUSY', 'too much metadata is waiting to be committed', { retryAfterMs: 500, outcome: 'failed' })
      case 'pending-conf-change':
      case 'no-commit-in-term':
        return new TidemarkError('BUSY', 'another quorum membership change is in progress', { retryAfterMs: 500, outcome: 'failed' })
      case 'last-voter':
        return new TidemarkError('INVALID_REQUEST', 'the last voter cannot leave the quorum', { outcome: 'failed' })
    }
  }

  #noteLeadership(): void {
    const { leader, role, term } = this.status
    // Once an entry of the current term is applied, so are all entries committed by earlier leaders.
    const isActive = role === 'leader' && this.#driver.appliedTerm === term
    const leaderId = leader === 0 ? -1 : leader
    const before = this.#leadership
    if (before.leaderId === leaderId && before.epoch === term && before.isActive === isActive) return
    this.#leadership = { leaderId, epoch: term, isActive }
    if (before.isActive && !isActive) {
      const { message, leader: hint } = this.notController()
      this.#proposals.rejectAll(new TidemarkError('NOT_CONTROLLER', message, { outcome: 'indeterminate', leader: hint }))
    }
    if (role !== 'leader') this.#reads.rejectAll(this.notController())
    for (const listener of [...this.#listeners]) listener(this.#leadership)
  }
}

/** Proposals waiting to be committed, by entry index. */
class PendingProposals {
  readonly #waiting = new Map<number, { readonly term: number; readonly decided: PromiseWithResolvers<number> }>()

  get count(): number {
    return this.#waiting.size
  }

  /** Registers a proposal. Resolves with its offset in the metadata log once it is committed and applied. */
  add(index: number, term: number): Promise<number> {
    const decided = Promise.withResolvers<number>()
    // This proposal overwrites any proposal of an earlier term at the same index.
    this.#waiting.get(index)?.decided.reject(notCommitted())
    this.#waiting.set(index, { term, decided })
    return decided.promise
  }

  /** Settles the proposal at `index`. It was committed only if the applied entry has the same term. */
  applied(index: number, term: number, offset: number): void {
    const waiting = this.#waiting.get(index)
    if (waiting === undefined) return
    this.#waiting.delete(index)
    if (waiting.term === term) waiting.decided.resolve(offset)
    else waiting.decided.reject(notCommitted())
  }

  rejectAll(error: Error): void {
    for (const { decided } of this.#waiting.values()) decided.reject(error)
    this.#waiting.clear()
  }
}

function notCommitted(): TidemarkError {
  return new TidemarkError('NOT_CONTROLLER', 'another controller was elected, and the change was not committed', { outcome: 'failed' })
}

interface WaitingRead {
  readonly done: PromiseWithResolvers<void>
  readonly timeout: Timer
  /** The index that must be applied first. Undefined until the quorum has confirmed the read. */
  index: number | undefined
}

/** Reads that wait until this node has applied every entry committed before they were requested. */
class ReadBarriers {
  readonly #timers: Timers
  readonly #prefix: string
  readonly #timeoutMs: number
  readonly #waiting = new Map<string, WaitingRead>()
  #count = 0

  /** `prefix` must be unique to this log instance, so that responses to an earlier instance's reads are not mistaken for its own. */
  constructor(timers: Timers, prefix: string, timeoutMs: number) {
    this.#timers = timers
    this.#prefix = prefix
    this.#timeoutMs = timeoutMs
  }

  /**
   * Registers a read. Returns a promise of its completion, and the `context` that identifies it in Raft. The promise rejects with
   * `onTimeout()` if the read does not complete in time.
   */
  add(onTimeout: () => TidemarkError): { readonly isDone: Promise<void>; readonly context: string } {
    const context = `${this.#prefix}-${++this.#count}`
    const done = Promise.withResolvers<void>()
    if (this.#waiting.size >= READS_MAX)
      done.reject(new TidemarkError('BUSY', `${READS_MAX} metadata reads are already waiting`, { retryAfterMs: 100 }))
    else {
      const timeout = this.#timers.after(this.#timeoutMs, () => this.reject(context, onTimeout()))
      this.#waiting.set(context, { done, timeout, index: undefined })
    }
    return { isDone: done.promise, context }
  }

  /** Records that the quorum confirmed the read. All entries committed before it are at or below `index`. */
  confirmed(context: string, index: number): void {
    const waiting = this.#waiting.get(context)
    if (waiting !== undefined) waiting.index = index
  }

  /** Completes the confirmed reads whose index is at most `index`. */
  applied(index: number): void {
    for (const [context, { index: needed, done, timeout }] of this.#waiting) {
      if (needed === undefined || needed > index) continue
      this.#waiting.delete(context)
      timeout.cancel()
      done.resolve()
    }
  }

  reject(context: string, error: Error): void {
    const waiting = this.#waiting.get(context)
    if (waiting === undefined) return
    this.#waiting.delete(context)
    waiting.timeout.cancel()
    waiting.done.reject(error)
  }

  rejectAll(error: Error): void {
    for (const context of [...this.#waiting.keys()]) this.reject(context, error)
  }
}
