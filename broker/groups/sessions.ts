/**
 * The sessions of members: when each was heard, and when its time is over. Pure. Kept in memory only: a coordinator that takes over gives
 * every member its whole time anew. Times are monotonic.
 *
 * A member ends its own time, by its own clock, before the coordinator ends it, and only then its partitions are given away:
 * - its session counts from when it sent a heartbeat, here from when that arrived;
 * - its time to let go counts from the answer that told it, here from the heartbeat that shows that it knows.
 */
import type { Member } from './group-state.ts'
import type { PartitionKey } from './partition-keys.ts'

/** A process that wants the place of a static member asks at least this often. */
const KNOCK_WINDOW_MS = 5000

interface Session {
  heardMs: number
  /** The largest epoch the member has shown to know. */
  knownEpoch: number
  /** The other end of the member's connection. */
  peer: string
  /** The oldest epoch in which the member was told to let go of a partition that it still holds; 0: none. */
  revokedEpoch: number
  /** When its time to let go begins: the member knows by then, or has dropped everything because nobody answered it. */
  toldMs: number
  /** When another process last asked for its place. */
  knockedMs: number
  /** Replaces the session timeout while the place is kept only for the process that asked for it. */
  graceMs: number | undefined
  /** The partitions that a Kafka consumer last reported, plus those sent to it since. Undefined until its first report. */
  possiblyOwned?: ReadonlySet<PartitionKey>
}

/** A member whose time is over. */
export interface Overdue {
  readonly memberId: string
  /** The member was silent for a session, did not let go in time, or was silent while another process waits for its place. */
  readonly why: 'silent' | 'slow' | 'succeeded'
}

export class Sessions {
  readonly #sessions = new Map<string, Session>()

  knownEpoch(memberId: string): number {
    return this.#sessions.get(memberId)?.knownEpoch ?? 0
  }

  peer(memberId: string): string {
    return this.#sessions.get(memberId)?.peer ?? ''
  }

  silentMs(memberId: string, nowMs: number): number {
    const session = this.#sessions.get(memberId)
    return session === undefined ? 0 : Math.max(0, nowMs - session.heardMs)
  }

  /** Begins the sessions of new members, and ends those of members that are gone. */
  follow(members: ReadonlyMap<string, Member>, nowMs: number): void {
    for (const memberId of this.#sessions.keys()) if (!members.has(memberId)) this.#sessions.delete(memberId)
    for (const [memberId, member] of members) {
      const session = this.#sessions.get(memberId) ?? newSession(nowMs)
      this.#sessions.set(memberId, session)
      const revokedEpoch = oldestRevoked(member)
      if (revokedEpoch === session.revokedEpoch) continue
      session.revokedEpoch = revokedEpoch
      session.toldMs = session.knownEpoch >= revokedEpoch ? nowMs : nowMs + member.sessionTimeoutMs
    }
  }

  /** A heartbeat of the member arrived, with the epoch that the member knows. */
  heard({ memberId, sessionTimeoutMs }: Pick<Member, 'memberId' | 'sessionTimeoutMs'>, epoch: number, peer: string, nowMs: number): void {
    const session = this.#sessions.get(memberId)
    if (session === undefined) return
    // The member does not know yet that it has to let go. It has dropped everything and joins again, or learns it from the answer to this
    // heartbeat.
    if (epoch === 0 || epoch < session.revokedEpoch) session.toldMs = nowMs + sessionTimeoutMs
    session.heardMs = nowMs
    session.knownEpoch = Math.max(session.knownEpoch, epoch)
    if (epoch > 0 && epoch >= session.revokedEpoch) session.toldMs = Math.min(session.toldMs, nowMs)
    session.peer = peer
    session.graceMs = undefined
  }

  possiblyOwned(memberId: string): ReadonlySet<PartitionKey> | undefined {
    return this.#sessions.get(memberId)?.possiblyOwned
  }

  /** A Kafka consumer is sent a heartbeat response with its current assignment. `reported`: the partitions in its request, if any. */
  responded({ memberId, held }: Member, reported: ReadonlySet<PartitionKey> | undefined): void {
    const session = this.#sessions.get(memberId)
    const before = reported ?? session?.possiblyOwned
    if (session === undefined || before === undefined) return
    session.possiblyOwned = new Set([...held].flatMap(([key, { revoked }]) => (revoked === 0 || before.has(key) ? [key] : [])))
  }

  /** Another process wants the place of a static member. */
  knocked(memberId: string, nowMs: number): void {
    const session = this.#sessions.get(memberId)
    if (session !== undefined) session.knockedMs = nowMs
  }

  /** Keeps the place of the member a little longer, for the process that asked for it. */
  giveGrace(memberId: string, nowMs: number): void {
    const session = this.#sessions.get(memberId)
    if (session === undefined) return
    session.heardMs = nowMs
    session.graceMs = KNOCK_WINDOW_MS
  }

  overdue(members: ReadonlyMap<string, Member>, nowMs: number): Overdue[] {
    return [...members.values()].flatMap((member) => {
      const session = this.#sessions.get(member.memberId)
      const why = session && reasonToGo(member, session, nowMs)
      return why === undefined ? [] : [{ memberId: member.memberId, why }]
    })
  }
}

function reasonToGo(member: Member, session: Session, nowMs: number): Overdue['why'] | undefined {
  if (nowMs - session.heardMs >= (session.graceMs ?? member.sessionTimeoutMs)) {
    const isAwaited = !member.away && member.instanceId !== '' && nowMs - session.knockedMs < KNOCK_WINDOW_MS
    return isAwaited ? 'succeeded' : 'silent'
  }
  // The member may have let go in time, and the heartbeat that says so may be on its way, or lost. Within a session another one arrives, or
  // the member has ended itself.
  const dueMs = session.toldMs + member.rebalanceTimeoutMs + member.sessionTimeoutMs
  return session.revokedEpoch > 0 && nowMs >= dueMs ? 'slow' : undefined
}

function newSession(nowMs: number): Session {
  return {
    heardMs: nowMs,
    knownEpoch: 0,
    peer: '',
    revokedEpoch: 0,
    toldMs: nowMs,
    knockedMs: Number.NEGATIVE_INFINITY,
    graceMs: undefined,
  }
}

function oldestRevoked({ held }: Member): number {
  let oldest = 0
  for (const { revoked } of held.values()) if (revoked !== 0 && (oldest === 0 || revoked < oldest)) oldest = revoked
  return oldest
}
