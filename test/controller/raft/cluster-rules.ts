/** Invariants that are checked after every event. They are named after those in Apache Kafka's quorum simulation and in the Raft paper. */
import { expect } from 'vitest'
import type { Entry } from '../../../controller/raft/messages.ts'
import type { RawNode, Ready } from '../../../controller/raft/raw-node.ts'
import type { MemoryStorage } from '../../../controller/raft/storage.ts'

export interface Member {
  readonly id: number
  /** The Raft state machine of the node's current or most recent process. */
  readonly raw: RawNode
  readonly storage: MemoryStorage
  /** Contents of the applied entries. The length is the last applied index. */
  readonly applied: readonly string[]
}

export class ClusterRules {
  /** Entry contents by index, as applied by the first node to apply them. */
  readonly #agreed: string[] = []
  readonly #leaders = new Map<number, number>()
  /** The persisted term of each node. */
  readonly #terms = new Map<number, number>()
  /** The commit index of each process. */
  readonly #commits = new WeakMap<RawNode, number>()
  /** The highest commit index of any leader. */
  #commit = 0

  /** The highest index applied on any node. */
  get appliedIndex(): number {
    return Math.max(0, this.#agreed.length - 1)
  }

  /** Discards the persisted state recorded for a node whose disk was replaced. */
  forget(id: number): void {
    this.#terms.delete(id)
  }

  /** Entries are applied in order and are identical on all nodes (ConsistentCommittedData). */
  applied({ applied }: Member, entry: Entry): string {
    expect(entry.index, 'entries are applied in order, each once').toBe(applied.length + 1)
    const content = `${entry.term}:${entry.type === 'normal' ? Buffer.from(entry.data).toString() : ''}`
    this.#agreed[entry.index] ??= content
    expect(content, 'nodes apply the same').toBe(this.#agreed[entry.index])
    return content
  }

  /** A leader never needs to install a snapshot (LeaderNeverLoadSnapshot). */
  took({ raw }: Member, { snapshot }: Ready): void {
    if (snapshot !== undefined) expect(raw.status().role, 'a leader loads no snapshot').not.toBe('leader')
  }

  /** Checks the invariants after an event at `member`, which may have written to disk. `all` includes nodes that are down. */
  check(member: Member, all: readonly Member[]): void {
    const { id, raw, storage } = member
    const { role, term, commit } = raw.status()
    this.#checkTerm(id, storage.initialState().hardState.term)
    if (commit < (this.#commits.get(raw) ?? 0)) expect.fail(`node ${id} takes back a commit (MonotonicHighWatermark)`)
    this.#commits.set(raw, commit)
    if (storage.firstIndex() > storage.snapshot().meta.index + 1)
      expect.fail(`the log of node ${id} begins behind its snapshot (SnapshotAtLogStart)`)
    if (role !== 'leader') return
    const known = this.#leaders.get(term) ?? id
    if (known !== id) expect.fail(`nodes ${known} and ${id} both lead term ${term} (SingleLeader)`)
    this.#leaders.set(term, id)
    if (commit > this.#commit) this.#checkMajority(commit, term, all)
  }

  /** Logs that share an entry share all earlier entries, and the leader of the latest term has every applied entry. */
  checkLogs({ storage, raw }: Member, all: readonly Member[]): void {
    for (const { storage: other } of all) {
      let isCommon = false
      for (let index = Math.min(storage.lastIndex(), other.lastIndex()); index > 0; index--) {
        const [ours, theirs] = [storage.term(index), other.term(index)]
        if (ours === undefined || theirs === undefined) break
        // Calling `expect` for each index would take ten times as long.
        if (isCommon && ours !== theirs) expect.fail(`logs that have a later entry in common differ at ${index}`)
        isCommon ||= ours === theirs
      }
    }
    const { role, term } = raw.status()
    if (role !== 'leader' || all.some((node) => node.raw.status().term > term)) return
    expect(raw.status().lastIndex, 'a leader has what was applied anywhere').toBeGreaterThanOrEqual(this.appliedIndex)
    for (const [index, content] of this.#agreed.entries()) {
      const ours = storage.term(index)
      if (index > 0 && ours !== undefined && !content.startsWith(`${ours}:`))
        expect.fail(`the leader lacks entry ${index}, which was applied`)
    }
  }

  /** The term never decreases, even across restarts (MonotonicEpoch). */
  #checkTerm(id: number, term: number): void {
    const before = this.#terms.get(id) ?? 0
    if (term < before) expect.fail(`node ${id} went back from term ${before} to ${term} (MonotonicEpoch)`)
    this.#terms.set(id, term)
  }

  /** A leader's commit index refers to an entry of its own term that a majority has persisted (MajorityReachedHighWatermark). */
  #checkMajority(commit: number, term: number, all: readonly Member[]): void {
    this.#commit = commit
    const count = all.filter(({ storage }) => storage.term(commit) === term || storage.firstIndex() > commit).length
    if (count * 2 <= all.length) expect.fail(`entry ${commit} is committed in term ${term}, and on ${count} of ${all.length} disks`)
  }
}
