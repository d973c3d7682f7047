/**
 * Session and rebalance timeouts of members. Pure, with monotonic times. Sessions are kept only in memory, so a new coordinator restarts
 * all timeouts.
 *
 * Each timeout expires on the member before it expires here, so the member stops before its partitions are reassigned:
 * - The session timeout starts when the member sends a heartbeat; here, when the heartbeat arrives.
 * - The rebalance timeout starts when the member receives a revocation; here, when a heartbeat confirms it.
 */
import type { Member } from './group-state.ts'
import type { PartitionKey } from './partition-keys.ts'

/** A process that is waiting to take over an instance id retries at least this often. */
const TAKEOVER_WINDOW_MS = 5000

interface Session {
  lastHeartbeatMs: number
  /** The highest epoch that the member has sent. */
  knownEpoch: number
  /** The remote address of the member's connection. */
  peer: string
  /** The oldest revocation epoch among the partitions that the member has not released, or 0. */
  revokedEpoch: number
  /**
   * When the rebalance timeout starts. By then the member has either received the revocation or dropped its partitions for lack of
   * responses.
   */
  rebalanceStartMs: number
  /** When another process last tried to join with this member's instance id. */
  takeoverAttemptMs: number
  /** Replaces the session timeout while the assignment is reserved for that process. */
  graceMs: number | undefined
  /** The partitions that a Kafka consumer last reported, plus those sent to it since. Undefined until its first report. */
  possiblyOwned?: ReadonlySet<PartitionKey>
}

/** A member whose session or rebalance timeout has expired. */
export interface ExpiredMember {
  readonly memberId: string
  /**
   * `silent`: session timeout. `slow`: rebalance timeout. `succeeded`: session timeout while another process is waiting for the instance
   * id. These values appear in the `member.removed` log event.
   */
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
    return session === undefined ? 0 : Math.max(0, nowMs - session.lastHeartbeatMs)
  }

  /** Creates sessions for new members, deletes those of removed members, and starts the rebalance timeout for new revocations. */
  syncMembers(members: ReadonlyMap<string, Member>, nowMs: number): void {
    for (const memberId of this.#sessions.keys()) if (!members.has(memberId)) this.#sessions.delete(memberId)
    for (const [memberId, member] of members) {
      const session = this.#sessions.get(memberId) ?? newSession(nowMs)
      this.#sessions.set(memberId, session)
      const revokedEpoch = oldestRevoked(member)
      if (revokedEpoch === session.revokedEpoch) continue
      session.revokedEpoch = revokedEpoch
      session.rebalanceStartMs = session.knownEpoch >= revokedEpoch ? nowMs : nowMs + member.sessionTimeoutMs
    }
  }

  /** Renews the session. `epoch` is the member epoch in the heartbeat. */
  recordHeartbeat(
    { memberId, sessionTimeoutMs }: Pick<Member, 'memberId' | 'sessionTimeoutMs'>,
    epoch: number,
    peer: string,
    nowMs: number,
  ): void {
    const session = this.#sessions.get(memberId)
    if (session === undefined) return
    // The member has not seen the revocation yet: it is rejoining, or it will receive the revocation in the response to this heartbeat.
    if (epoch === 0 || epoch < session.revokedEpoch) session.rebalanceStartMs = nowMs + sessionTimeoutMs
    session.lastHeartbeatMs = nowMs
    session.knownEpoch = Math.max(session.knownEpoch, epoch)
    if (epoch > 0 && epoch >= session.revokedEpoch) session.rebalanceStartMs = Math.min(session.rebalanceStartMs, nowMs)
    session.peer = peer
    session.graceMs = undefined
  }

  possiblyOwned(memberId: string): ReadonlySet<PartitionKey> | undefined {
    return this.#sessions.get(memberId)?.possiblyOwned
  }

  /** Records that a Kafka consumer was sent its current assignment. `reported` is the partitions listed in its request, if any. */
  recordResponse({ memberId, held }: Member, reported: ReadonlySet<PartitionKey> | undefined): void {
    const session = this.#sessions.get(memberId)
    const before = reported ?? session?.possiblyOwned
    if (session === undefined || before === undefined) return
    session.possiblyOwned = new Set([...held].flatMap(([key, { revoked }]) => (revoked === 0 || before.has(key) ? [key] : [])))
  }

  /** Records that another process tried to join with this member's instance id. */
  recordTakeoverAttempt(memberId: string, nowMs: number): void {
    const session = this.#sessions.get(memberId)
    if (session !== undefined) session.takeoverAttemptMs = nowMs
  }

  /** Extends the session briefly, so that the waiting process can take over the assignment. */
  reserveForTakeover(memberId: string, nowMs: number): void {
    const session = this.#sessions.get(memberId)
    if (session === undefined) return
    session.lastHeartbeatMs = nowMs
    session.graceMs = TAKEOVER_WINDOW_MS
  }

  expired(members: ReadonlyMap<string, Member>, nowMs: number): ExpiredMember[] {
    return [...members.values()].flatMap((member) => {
      const session = this.#sessions.get(member.memberId)
      const why = session && expiryReason(member, session, nowMs)
      return why === undefined ? [] : [{ memberId: member.memberId, why }]
    })
  }
}

function expiryReason(member: Member, session: Session, nowMs: number): ExpiredMember['why'] | undefined {
  if (nowMs - session.lastHeartbeatMs >= (session.graceMs ?? member.sessionTimeoutMs)) {
    const hasSuccessor = !member.away && member.instanceId !== '' && nowMs - session.takeoverAttemptMs < TAKEOVER_WINDOW_MS
    return hasSuccessor ? 'succeeded' : 'silent'
  }
  // The member may have released the partition in time, with the heartbeat that reports it delayed or lost. Within one more session
  // timeout, another heartbeat arrives or the member has dropped its partitions.
  const deadlineMs = session.rebalanceStartMs + member.rebalanceTimeoutMs + member.sessionTimeoutMs
  return session.revokedEpoch > 0 && nowMs >= deadlineMs ? 'slow' : undefined
}

function newSession(nowMs: number): Session {
  return {
    lastHeartbeatMs: nowMs,
    knownEpoch: 0,
    peer: '',
    revokedEpoch: 0,
    rebalanceStartMs: nowMs,
    takeoverAttemptMs: Number.NEGATIVE_INFINITY,
    graceMs: undefined,
  }
}

function oldestRevoked({ held }: Member): number {
  let oldest = 0
  for (const { revoked } of held.values()) if (revoked !== 0 && (oldest === 0 || revoked < oldest)) oldest = revoked
  return oldest
}
