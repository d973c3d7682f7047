/**
 * What members of share groups take from the partitions that this node leads, from one request to the next. A session ends with the
 * connection that began it.
 */
import { TidemarkError } from '../../../protocol/errors.ts'
import type { PartitionKey } from '../../groups/partition-keys.ts'

const SESSIONS_MAX = 10_000

export class ShareSession {
  /** The next request has this number. */
  epoch = 1
  /** Partitions from which the member wants records, those that it was given first in front. */
  readonly partitions: Set<PartitionKey> = new Set()
  /** Offsets of the records that it has. */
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

  /** What it has not settled. */
  get held(): ReadonlyMap<PartitionKey, ReadonlySet<number>> {
    return this.#held
  }
}

export class ShareSessions {
  /** `unwatch` removes the session's listener from its connection, which may open any number of sessions. */
  readonly #sessions = new Map<string, { readonly session: ShareSession; readonly unwatch: () => void }>()

  find(group: string, memberId: string): ShareSession | undefined {
    return this.#sessions.get(keyOf(group, memberId))?.session
  }

  /** Takes the place of the one that the member had. Throws `BUSY`. */
  open(group: string, memberId: string, connection: AbortSignal): ShareSession {
    const key = keyOf(group, memberId)
    if (this.#sessions.size >= SESSIONS_MAX && !this.#sessions.has(key))
      throw new TidemarkError('BUSY', `${SESSIONS_MAX} members take records from this node, no more are allowed`, { retryAfterMs: 1000 })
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
