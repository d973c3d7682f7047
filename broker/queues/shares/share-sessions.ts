/**
 * Kafka's share sessions: the partitions that a member fetches from this node and the records that it holds, kept between requests. A
 * session ends with the connection that opened it.
 */
import { TidemarkError } from '../../../protocol/errors.ts'
import type { PartitionKey } from '../../groups/partition-keys.ts'

const SESSIONS_MAX = 10_000

export class ShareSession {
  /** The session epoch that the next request must have. */
  epoch = 1
  /** The partitions that the member fetches, in the order in which they were added. */
  readonly partitions: Set<PartitionKey> = new Set()
  /** The offsets of the records that are leased to the member. */
  readonly #held = new Map<PartitionKey, Set<number>>()

  take(partition: PartitionKey, offsets: Iterable<number>): void {
    const held = this.#held.get(partition) ?? new Set()
    for (const offset of offsets) held.add(offset)
    if (held.size > 0) this.#held.set(partition, held)
  }

  settle(partition: PartitionKey, offsets: Iterable<number>): void {
    const held = this.#held.get(partition)
    if (held === undefined) return
    for (const offset of offsets) held.delete(offset)
    if (held.size === 0) this.#held.delete(partition)
  }

  /** The records that the member has not settled. */
  get held(): ReadonlyMap<PartitionKey, ReadonlySet<number>> {
    return this.#held
  }
}

export class ShareSessions {
  /**
   * The open sessions, by member and group. `unwatch` removes a session's abort listener from its connection. Without it, listeners would
   * accumulate, because one connection may open any number of sessions.
   */
  readonly #sessions = new Map<string, { readonly session: ShareSession; readonly unwatch: () => void }>()

  find(group: string, memberId: string): ShareSession | undefined {
    return this.#sessions.get(keyOf(group, memberId))?.session
  }

  /** Opens a session, replacing the member's previous one. Throws `BUSY` at the session limit. */
  open(group: string, memberId: string, connection: AbortSignal): ShareSession {
    const key = keyOf(group, memberId)
    if (this.#sessions.size >= SESSIONS_MAX && !this.#sessions.has(key))
      throw new TidemarkError('BUSY', `this node has ${SESSIONS_MAX} share sessions, which is the limit`, { retryAfterMs: 1000 })
    const session = new ShareSession()
    const end = (): void => this.close(group, memberId, session)
    connection.addEventListener('abort', end, { once: true })
    this.#sessions.get(key)?.unwatch()
    this.#sessions.set(key, { session, unwatch: () => connection.removeEventListener('abort', end) })
    return session
  }

  close(group: string, memberId: string, session: ShareSession): void {
    const key = keyOf(group, memberId)
    const open = this.#sessions.get(key)
    if (open?.session !== session) return
    open.unwatch()
    this.#sessions.delete(key)
  }
}

function keyOf(group: string, memberId: string): string {
  return `${memberId} ${group}`
}
