/**
 * One node of the Raft model: the production `RawNode` on the production `MemoryStorage`, driven one step at a time.
 *
 * The core is deterministic, so each pair of node state and input is computed once and cached. A million cluster states mostly consist of
 * the same few thousand node states. Node states are compared by all fields of the core and its storage (`structure.ts`). Only the order of
 * messages that are sent together is ignored, because they can arrive in any order. The core must be loaded with its private fields exposed
 * (`open-core.ts`).
 */
import { hash } from 'node:crypto'
import type { Entry, Message, Snapshot } from '../../../controller/raft/messages.ts'
import { RawNode, type Ready } from '../../../controller/raft/raw-node.ts'
import { MemoryStorage } from '../../../controller/raft/storage.ts'
import { Interned } from './interned.ts'
import type { Disk, RaftBounds } from './raft-bounds.ts'
import { contentOf, entryOf, type Input, NODES } from './raft-input.ts'
import { copyOf, textOf } from './structure.ts'

export interface Member {
  raw: RawNode
  readonly storage: MemoryStorage
  /** Contents of the applied entries. */
  applied: string[]
  /** The output of the Raft core that the node has taken but not yet finished persisting and applying. */
  ready: Ready | undefined
  isWritten: boolean
}

/** The part of a node's state that the invariants inspect. Logs list entry contents from index 1, including compacted entries. */
export interface View {
  readonly id: number
  readonly role: string
  readonly term: number
  readonly commit: number
  /** The node's next step in processing the Raft core's output, or undefined if it is idle. */
  readonly next: 'ready' | 'write' | 'advance' | undefined
  readonly durable: { readonly term: number; readonly vote: number }
  readonly log: readonly string[]
  readonly durableLog: readonly string[]
  readonly applied: readonly string[]
  readonly snapshotIndex: number
  /** Ids of the followers to which this node is sending a snapshot. */
  readonly snapshotsTo: readonly number[]
}

export interface Step {
  /** The number of the node's state after the step. */
  readonly next: number
  readonly sent: readonly Message[]
  /** The read indexes that the step confirmed. */
  readonly reads: readonly number[]
  /** The invariant that the step itself violated, if any. */
  readonly wrong: string | undefined
}

const EMPTY_BYTES = new Uint8Array(0)
/**
 * Fields that are excluded from state comparison. `config` differs between states only in the initial applied index, which only the
 * constructor reads. `ready` is a second reference to output that the Raft core also stores.
 */
const IGNORED_FIELDS = new Set(['config', 'ready'])

/** A node state that is built on first use, to save memory for states that the search only compares. */
class MemberState {
  readonly #make: () => Member
  #member: Member | undefined
  #view: View | undefined

  constructor(make: () => Member) {
    this.#make = make
  }

  get member(): Member {
    return (this.#member ??= this.#make())
  }

  get view(): View {
    return (this.#view ??= viewOf(this.member))
  }
}

/** All discovered node states, by number. */
export class Members {
  readonly #bounds: RaftBounds
  readonly #states = new Interned<MemberState>()

  constructor(bounds: RaftBounds) {
    this.#bounds = bounds
  }

  get count(): number {
    return this.#states.count
  }

  /** Returns the number of the initial state of a node that starts from the given disk contents. */
  begin(id: number, { log, term, vote, commit }: Disk): number {
    const storage = MemoryStorage.withMembers({ voters: [...NODES], learners: [] })
    storage.append(log.map((content, at) => entryOf(at + 1, content)))
    storage.setHardState({ term, vote, commit })
    return this.#add({ raw: this.#start(id, storage, 0), storage, applied: [], ready: undefined, isWritten: false })
  }

  view(state: number): View {
    return this.#states.get(state).view
  }

  /** Maps all node ids in a node state through `rename`, and returns the number of the resulting state. */
  renamed(state: number, rename: (id: number) => number): number {
    const source = this.#states.get(state)
    const make = (): Member => sorted(copyOf(source.member, rename))
    return this.#add(make(), make)
  }

  step(state: number, input: Input): Step {
    const member = copyOf(this.#states.get(state).member)
    const { id, durable } = this.view(state)
    const sent: Message[] = []
    try {
      const reads = this.#perform(member, id, input, sent)
      const wrong = input.kind === 'write' ? durabilityViolation(durable, member, sent) : undefined
      return { next: this.#add(member), sent, reads, wrong }
    } catch (error) {
      return { next: state, sent, reads: [], wrong: error instanceof Error ? error.message : String(error) }
    }
  }

  #perform(member: Member, id: number, input: Input, sent: Message[]): readonly number[] {
    const { raw, storage } = member
    switch (input.kind) {
      case 'tick':
        raw.tick()
        return []
      case 'campaign':
        raw.campaign()
        return []
      case 'propose':
        raw.propose(Buffer.from(input.text))
        return []
      case 'ready':
        return take(member, sent)
      case 'write':
        write(member, sent)
        return []
      case 'advance':
        advance(member)
        return []
      case 'crash':
        this.#restart(member, id)
        return []
      case 'compact':
        storage.createSnapshot(member.applied.length, raw.status().confState, Buffer.from(JSON.stringify(member.applied)))
        storage.compact(member.applied.length)
        return []
      case 'remove':
        raw.proposeConfChange({ type: 'remove', nodeId: input.nodeId, context: EMPTY_BYTES })
        return []
      case 'transfer':
        raw.transferLeader(input.to)
        return []
      case 'read':
        raw.readIndex('read')
        return []
      case 'report':
        raw.reportSnapshot(input.to, input.isDelivered)
        return []
      case 'deliver':
        raw.step(input.message)
        return []
    }
  }

  #restart(member: Member, id: number): void {
    const snapshot = member.storage.snapshot()
    member.applied = contentsOf(snapshot)
    member.ready = undefined
    member.isWritten = false
    member.raw = this.#start(id, member.storage, snapshot.meta.index)
  }

  #start(id: number, storage: MemoryStorage, applied: number): RawNode {
    const { preVote, checkQuorum } = this.#bounds
    return new RawNode({
      id,
      storage,
      applied,
      electionTicks: 2,
      heartbeatTicks: 1,
      // One entry per append, so that replication to a majority can stop at any index.
      maxMessageBytes: 1,
      maxCommittedBytes: 1,
      maxUncommittedBytes: 1 << 20,
      maxInflightMessages: 2,
      maxInflightBytes: 1 << 20,
      preVote,
      checkQuorum,
      random: () => 0,
    })
  }

  #add(member: Member, make = (): Member => member): number {
    // Identify the state by a 160-bit digest instead of its full text. A collision among millions of states is negligibly unlikely.
    const digest = hash('sha1', textOf(sorted(member), IGNORED_FIELDS), 'base64')
    return this.#states.add(digest, () => new MemberState(make))
  }
}

/** Sorts the member's outgoing messages by receiver, in place. Messages to the same node keep their order. */
function sorted(member: Member): Member {
  const { messages, messagesAfterPersist } = (member.raw as unknown as OpenNode).private_raft
  for (const list of [messages, messagesAfterPersist, member.ready?.messagesAfterPersist]) (list as Message[] | undefined)?.sort(byReceiver)
  return member
}

function byReceiver(a: Message, b: Message): number {
  return a.to - b.to
}

function take(member: Member, sent: Message[]): number[] {
  const ready = member.raw.ready()
  sent.push(...ready.messages)
  // Clear the fields of the `Ready` that were already handled, so that otherwise equal states compare as equal.
  const rest = { ...ready, softState: undefined, messages: [], readStates: [] }
  member.ready = rest
  ;(member.raw as unknown as OpenNode).private_outstanding = rest
  const isEmpty =
    !ready.mustSync && ready.hardState === undefined && ready.committedEntries.length === 0 && ready.messagesAfterPersist.length === 0
  // If there is nothing to persist or apply, finish at once, because there is no intermediate state to explore.
  if (isEmpty) advance(member)
  return ready.readStates.map(({ index }) => index)
}

function write(member: Member, sent: Message[]): void {
  const { storage } = member
  const ready = member.ready as Ready
  if (ready.snapshot !== undefined) storage.applySnapshot(ready.snapshot)
  storage.append(ready.entries)
  if (ready.hardState !== undefined) storage.setHardState(ready.hardState)
  sent.push(...ready.messagesAfterPersist)
  member.isWritten = true
}

function advance(member: Member): void {
  const ready = member.ready as Ready
  if (ready.snapshot !== undefined) member.applied = contentsOf(ready.snapshot)
  for (const entry of ready.committedEntries) {
    if (entry.index !== member.applied.length + 1)
      throw new Error(`entry ${entry.index} is applied directly after entry ${member.applied.length}`)
    member.applied.push(contentOf(entry))
    if (entry.type === 'confChange') member.raw.applyConfChange(entry.change)
  }
  member.raw.advance()
  member.ready = undefined
  member.isWritten = false
}

/** Checks that votes and acknowledgements are durable before they are sent, and that a node votes once per term. */
function durabilityViolation(before: View['durable'], { storage }: Member, sent: readonly Message[]): string | undefined {
  const { hardState } = storage.initialState()
  if (hardState.term < before.term) return 'the persisted term decreased'
  if (hardState.term === before.term && before.vote !== 0 && hardState.vote !== before.vote) return 'a node voted twice in one term'
  // Skip rejections, and messages of a term below the persisted one: a durable later term supersedes their votes and acknowledgements.
  for (const { type, term, to, reject, index } of sent) {
    if (reject || term < hardState.term) continue
    if (type === 'voteResponse' && (term > hardState.term || to !== hardState.vote)) return 'a vote was sent before it was durable'
    if (type === 'appendResponse' && index > storage.lastIndex()) return 'an acknowledgement was sent before it was durable'
  }
  return undefined
}

function viewOf({ raw, storage, applied, ready, isWritten }: Member): View {
  const { id, role, term, commit, peers } = raw.status()
  const { hardState } = storage.initialState()
  const snapshot = storage.snapshot()
  const [first, end] = [storage.firstIndex(), storage.lastIndex() + 1]
  const durableLog = contentsOf(snapshot).slice(0, first - 1)
  durableLog.push(...storage.entries(first, end, Number.POSITIVE_INFINITY).map(contentOf))
  return {
    id,
    role,
    term,
    commit,
    next: ready === undefined ? (raw.hasReady() ? 'ready' : undefined) : isWritten ? 'advance' : 'write',
    durable: { term: hardState.term, vote: hardState.vote },
    log: wholeLog(raw, durableLog),
    durableLog,
    applied,
    snapshotIndex: snapshot.meta.index,
    snapshotsTo: peers.filter(({ state }) => state === 'snapshot').map((peer) => peer.id),
  }
}

/** Returns the log including its unpersisted entries. */
function wholeLog(raw: RawNode, durableLog: readonly string[]): string[] {
  const { snapshot, entries, offset } = (raw as unknown as OpenNode).private_raft.log.unstable
  const before = snapshot === undefined ? durableLog.slice(0, offset - 1) : contentsOf(snapshot)
  return [...before, ...entries.map(contentOf)]
}

interface OpenNode {
  private_outstanding: Ready | undefined
  readonly private_raft: {
    readonly messages: Message[]
    readonly messagesAfterPersist: Message[]
    readonly log: {
      readonly unstable: { readonly snapshot: Snapshot | undefined; readonly entries: readonly Entry[]; readonly offset: number }
    }
  }
}

function contentsOf({ data }: Snapshot): string[] {
  return data.length === 0 ? [] : (JSON.parse(Buffer.from(data).toString()) as string[])
}
