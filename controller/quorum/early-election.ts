/**
 * Schedules a follower's campaigns after its connection to the leader breaks, so that it need not wait for the election timeout.
 *
 * The remaining voters take turns in the order of their node ids, one heartbeat interval apart, which avoids split votes. A false alarm is
 * harmless: a campaign starts with a pre-vote, and voters that still receive the leader's heartbeats do not grant it.
 *
 * If the election timeouts expire first, they can split the vote. The candidates then take turns too, instead of waiting for another timeout.
 */
import type { Timer, Timers } from '../../runtime/runtime.ts'
import { NO_NODE } from '../raft/messages.ts'
import type { Status } from '../raft/raw-node.ts'

/** Number of turns per voter. After that only the election timeout starts campaigns, so that a slow election can finish. */
const TURNS_MAX = 5

/** The delay before the first turn, in heartbeat intervals, if the leader may still be running. Its next heartbeat cancels the campaigns. */
const RESET_DELAY = 1.2

/** The same delay if the leader refuses connections. It gives the other voters time to notice that too. */
const REFUSED_DELAY = 0.1

export interface EarlyElectionParts {
  readonly timers: Timers
  readonly heartbeatIntervalMs: number
  readonly status: () => Status
  readonly needsVoteOf: (nodeId: number) => boolean
  readonly forgetLeader: () => void
  readonly campaign: () => void
}

export class EarlyElection {
  readonly #parts: EarlyElectionParts
  /** The leader whose connection was reset but has not been refused yet, or `NO_NODE`. */
  #resetLeader: number = NO_NODE
  /** The last term whose split vote started the turns. Repeated reports must not restart them. */
  #splitTerm = 0
  #timer: Timer | undefined

  constructor(parts: EarlyElectionParts) {
    this.#parts = parts
  }

  /** Reports that the connection to a node broke. Has no effect unless this node follows it, or cannot be elected without it. */
  connectionLost(nodeId: number, how: 'reset' | 'refused'): void {
    const { id, leader, role, term, confState } = this.#parts.status()
    const isConfirmation = how === 'refused' && leader === NO_NODE && this.#resetLeader === nodeId
    if (how === 'refused' && term !== this.#splitTerm && this.#parts.needsVoteOf(nodeId)) this.#splitTerm = term
    else if (role !== 'follower' || (leader !== nodeId && !isConfirmation)) return
    this.#resetLeader = how === 'reset' ? nodeId : NO_NODE
    this.#parts.forgetLeader()
    const candidates = confState.voters.filter((voter) => voter !== nodeId)
    const rank = candidates.filter((voter) => voter < id).length
    this.#schedule(rank + (how === 'reset' ? RESET_DELAY : REFUSED_DELAY), { count: 1, term, period: candidates.length })
  }

  close(): void {
    this.#timer?.cancel()
  }

  /** `delay` and `period` are in heartbeat intervals. `term` is the term at the previous turn. */
  #schedule(delay: number, turn: { readonly count: number; readonly term: number; readonly period: number }): void {
    const { timers, heartbeatIntervalMs, status, campaign } = this.#parts
    this.#timer?.cancel()
    this.#timer = timers.after(delay * heartbeatIntervalMs, () => {
      this.#resetLeader = NO_NODE
      const { leader, term } = status()
      if (leader !== NO_NODE) return
      // A new term means that an election is in progress. Skip this turn, because another campaign would abort it.
      if (term === turn.term) campaign()
      if (turn.count < TURNS_MAX) this.#schedule(turn.period, { ...turn, count: turn.count + 1, term })
    })
  }
}
