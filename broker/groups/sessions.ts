/**
 * Session and rebalance timeouts of members. Pure, with monotonic times. Sessions are kept only in memory, so a new coordinator restarts
 * all timeouts.
 *
 * Each timeout expires on the member before it expires on the coordinator, so the member stops before its partitions are reassigned:
 * - The member starts the session timeout when it sends a heartbeat. The coordinator starts it when the heartbeat arrives.
 * - The member starts the rebalance timeout when it receives a revocation. The coordinator starts it when a heartbeat confirms receipt.
 */
import type { Member } from './group-state.ts'
import type { Heartbeat } from './member-changes.ts'
import type { PartitionKey } from './partition-keys.ts'

/** A process that is waiting to take over a static member's instance id is expected to retry its join within this time. */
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
   * When the rebalance timeout starts. By then the member has either received the revocation, or dropped its partitions because it received
   * no heartbeat responses.
   */
  rebalanceStartMs: number
  /** When another process last tried to join with this member's instance id. */
  takeoverAttemptMs: number
  /** Replaces the session timeout after the member has exited, or while another process is taking over its instance id. */
  graceMs: number | undefined
  /** The partitions that a Kafka consumer last reported, plus those sent to it since. Undefined until its first report. */
  possiblyOwned?: ReadonlySet<PartitionKey>
}

/** A member whose session or rebalance timeout has expired. */
export interface ExpiredMember {
  readonly memberId: string
  /**
   * The reason, as it appears in the `member.removed` log event. `silent`: the session timeout expired. `slow`: the rebalance timeout
   * expired. `succeeded`: the session timeout expired while another process was waiting to take over the instance id.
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
  syncMembers(members: ReadonlyMap<string, Member>, changedIds: Iterable<string>, nowMs: number): void {
    for (const memberId of changedIds) {
      const member = members.get(memberId)
      if (member === undefined) {
        this.#sessions.delete(memberId)
        continue
      }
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
    { memberId, sessionTimeoutMs }: Pick<Heartbeat, 'memberId' | 'sessionTimeoutMs'>,
    epoch: number,
    peer: string,
    nowMs: number,
  ): void {
    const session = this.#sessions.get(memberId)
    if (session === undefined) return
    // Postpone the rebalance timeout if the member has not seen the revocation yet: it is rejoining, or it will receive the revocation in
    // the response to this heartbeat.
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

  /** Extends the session briefly, so that the process that is waiting for this member's instance id can take over the assignment. */
  reserveForTakeover(memberId: string, nowMs: number): void {
    const session = this.#sessions.get(memberId)
    if (session === undefined) return
    session.lastHeartbeatMs = nowMs
    session.graceMs = TAKEOVER_WINDOW_MS
  }

  /** Makes the session expire at the next check, unless a heartbeat arrives first. */
  expire(memberId: string): void {
    const session = this.#sessions.get(memberId)
    if (session !== undefined) session.graceMs = 0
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
  // Allow one extra session timeout, because the member may have released the partition in time but its heartbeat may be delayed or lost.
  // Within that time, either another heartbeat arrives or the member drops its partitions.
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
