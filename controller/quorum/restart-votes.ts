/**
 * Delays the first election after a restart if it would rest on logs that may all lack committed entries.
 *
 * A data directory that was copied while its node was running looks like one that has crashed. Restored, it could form a majority with
 * voters that lag. If all of a bare majority have restarted and one of them has crashed, the candidate therefore needs one more pre-vote,
 * for which it waits up to `recovery_wait`. To the Raft core, the pre-votes that are held meanwhile are only delayed messages.
 */
import type { Runtime } from '../../runtime/runtime.ts'
import type { QuorumSender } from './quorum-transport.ts'
import { type Message, NO_NODE } from '../raft/messages.ts'
import type { Status } from '../raft/raw-node.ts'

export interface Restart {
  readonly wasCleanShutdown: boolean
  readonly waitMs: number
}

export class RestartVotes {
  readonly #runtime: Pick<Runtime, 'clock' | 'log'>
  /** The latest pre-vote that each voter has granted. */
  readonly #grants = new Map<number, { readonly message: Message; readonly sender: QuorumSender }>()
  /** Undefined once this controller has had a leader. */
  #restart: Restart | undefined
  #untilMs: number | undefined
  #isReported = false

  constructor(runtime: Pick<Runtime, 'clock' | 'log'>, restart: Restart | undefined) {
    this.#runtime = runtime
    this.#restart = restart
  }

  /** See `QuorumSender.wasCleanShutdown`. */
  get wasCleanShutdown(): boolean | undefined {
    return this.#restart?.wasCleanShutdown
  }

  /** Must be called for every received message. Returns the messages to pass to the Raft core now. */
  admit(message: Message, sender: QuorumSender, { leader, confState }: Status): readonly Message[] {
    if (leader !== NO_NODE) this.#restart = undefined
    const { voters } = confState
    const isGrant = message.type === 'preVoteResponse' && !message.reject && voters.includes(message.from)
    // With an even number of voters, two majorities share at least two, so one restored directory cannot hide a committed entry.
    if (this.#restart === undefined || !isGrant || voters.length % 2 === 0) return [message]
    const isRepeated = this.#grants.has(message.from)
    const grants = [...this.#grants.set(message.from, { message, sender }).values()]
    const shutdowns = [this.#restart.wasCleanShutdown, ...grants.map((grant) => grant.sender.wasCleanShutdown)]
    const majority = (voters.length + 1) / 2
    const isInDoubt = shutdowns.length === majority && shutdowns.includes(false) && !shutdowns.includes(undefined)
    return isInDoubt && this.#isWaiting(this.#restart.waitMs, isRepeated) ? [] : grants.map((grant) => grant.message)
  }

  /** Reports the wait in the second campaign, because the last pre-vote usually arrives a moment after the others. */
  #isWaiting(waitMs: number, isLaterCampaign: boolean): boolean {
    const { clock, log } = this.#runtime
    this.#untilMs ??= clock.monotonic() + waitMs
    if (clock.monotonic() >= this.#untilMs) return false
    if (isLaterCampaign && !this.#isReported) {
      this.#isReported = true
      const hint = 'a controller has crashed or was restored from a copy: start the other controllers, or wait for recovery_wait'
      log.warn('quorum.vote-postponed', { waitMs, hint })
    }
    return true
  }
}
