/** The ids of delayed records, which also serve as cursors. An id encodes the record's due time, shard and offset. Pure. */

import { invalidRequest } from '../limits/request-checks.ts'
import type { Position } from './due-index.ts'

export interface DelayedId extends Position {
  /** The partition of `__scheduled` that stores the record. */
  readonly shard: number
}

export function formatId({ dueMs, shard, offset }: DelayedId): string {
  return `${dueMs}-${shard}-${offset}`
}

/** Parses the id of a delayed record. Throws `INVALID_REQUEST` if it is malformed. */
export function parseId(text: string): DelayedId {
  const match = /^(\d{1,15})-(\d{1,9})-(\d{1,15})$/.exec(text)
  if (match !== null) return { dueMs: Number(match[1]), shard: Number(match[2]), offset: Number(match[3]) }
  const message = `${JSON.stringify(text.slice(0, 80))} is not the id of a delayed record: use an id or cursor from a listing`
  throw invalidRequest(message)
}

/** Compares ids in the order in which records are listed: by due time, then shard, then offset. */
export function compareIds(a: DelayedId, b: DelayedId): number {
  return a.dueMs - b.dueMs || a.shard - b.shard || a.offset - b.offset
}

/**
 * Converts a listing cursor to a position in one shard's index. The shard's records after that position are exactly those that follow the
 * cursor in the listing.
 */
export function positionIn(shard: number, id: DelayedId): Position {
  return shard === id.shard ? id : { dueMs: id.dueMs, offset: shard < id.shard ? Number.POSITIVE_INFINITY : -1 }
}
