/**
 * Bootstraps a new quorum.
 *
 * 1. The founder, the initial voter with the lowest node id, sends every other voter a pre-vote request for an empty log. Only a voter with
 *    an empty store grants it.
 * 2. Each response carries the voter's directory id.
 * 3. Once the founder has every voter's directory id, it writes the first snapshot, which lists them, and starts an election. It then
 *    replicates the snapshot to the others.
 *
 * Bootstrap needs all voters, not just a majority. Otherwise an absent voter could not distinguish a peer that had voted from one that
 * returned with an empty disk, and the two could elect a leader that lacks committed entries.
 */
import { QuorumSnapshot } from '../../protocol/gen/tidemark/v1/quorum.ts'
import type { Log } from '../../runtime/runtime.ts'
import { snapshotFromBytes } from './quorum-codec.ts'
import { type Message, makeMessage } from '../raft/messages.ts'
import type { RawNode } from '../raft/raw-node.ts'
import type { QuorumVoter } from '../requests/requests.ts'

/** The term of the first snapshot. No leader is ever elected in it. */
const FIRST_TERM = 1

/** Number of polls between log lines that list the missing voters. */
const POLLS_PER_REPORT = 50

export interface BootstrapOptions {
  readonly nodeId: number
  readonly directoryId: string
  /** The voters of the new quorum. Empty if the node joins a cluster instead of bootstrapping one. */
  readonly firstVoters: readonly QuorumVoter[]
  readonly runtime: { readonly log: Log }
}

export class Bootstrap {
  readonly #options: BootstrapOptions
  readonly #raw: RawNode
  readonly #founderId: number
  /** The directory id in each voter's latest response, by node id. */
  readonly #directoryIds: Map<number, string>
  #isDone: boolean
  #pollCount = 0

  constructor(options: BootstrapOptions, raw: RawNode) {
    const { nodeId, directoryId, firstVoters } = options
    this.#options = options
    this.#raw = raw
    this.#founderId = Math.min(...firstVoters.map((voter) => voter.nodeId))
    this.#directoryIds = new Map([[nodeId, directoryId]])
    this.#isDone = firstVoters.length === 0
  }

  /**
   * Bootstraps the quorum if every voter has responded. Otherwise returns the pre-vote requests to send. Voters that have already responded
   * get one too, because their disk, and so their directory id, may be replaced in the meantime.
   */
  poll(): readonly Message[] {
    if (this.#isDone) return []
    const { nodeId: from, firstVoters, runtime } = this.#options
    const { term, lastIndex } = this.#raw.status()
    this.#isDone = term > 0 || lastIndex > 0
    if (this.#isDone) return []
    const isFounder = from === this.#founderId
    const awaited = isFounder ? firstVoters.map(({ nodeId }) => nodeId).filter((id) => !this.#directoryIds.has(id)) : [this.#founderId]
    if (awaited.length === 0) {
      this.#begin()
      return []
    }
    if (++this.#pollCount % POLLS_PER_REPORT === 0) runtime.log.info('quorum.awaited', { nodeIds: awaited })
    const others = isFounder ? firstVoters.filter(({ nodeId }) => nodeId !== from) : []
    return others.map(({ nodeId: to }) => makeMessage({ type: 'preVote', from, to, term: FIRST_TERM }))
  }

  /** Records the directory id in a voter's response. Returns true if it is new, in which case `poll` may be able to finish. */
  handleResponse({ type, from, term, reject }: Message, directoryId: string): boolean {
    if (this.#isDone || type !== 'preVoteResponse' || reject || term !== FIRST_TERM || this.#directoryIds.get(from) === directoryId)
      return false
    this.#directoryIds.set(from, directoryId)
    return true
  }

  #begin(): void {
    this.#isDone = true
    const { firstVoters } = this.#options
    const voters = firstVoters
      .map((voter) => ({ ...voter, directoryId: this.#directoryIds.get(voter.nodeId) ?? '' }))
      .sort((a, b) => a.nodeId - b.nodeId)
    const metadata = { version: 0, records: [] }
    const snapshot = QuorumSnapshot.encode({ index: 1, term: FIRST_TERM, voters, learners: [], metadata }).finish()
    this.#raw.bootstrap(snapshotFromBytes(snapshot))
  }
}
