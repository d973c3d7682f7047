/** Formats transactions for `tidemark transaction` and `tidemark offsets`. */
import type { TransactionDescription } from '../../client/admin/transaction-admin.ts'
import { formatTimeSpan } from '../../protocol/text/times.ts'

/** A list of partitions names at most this many. */
const NAMED_MAX = 3

/** The transactional id and its owner, such as `__tidemark-7 (User:billing)`. */
export function nameOf({ id, producerId, owner }: TransactionDescription): string {
  return id === undefined ? `producer ${producerId}` : `${id}${owner === undefined ? '' : ` (${owner})`}`
}

export function ageText(ageMs: number | undefined): string | undefined {
  if (ageMs === undefined) return undefined
  return ageMs < 1000 ? `${ageMs} ms` : formatTimeSpan(ageMs)
}

/** For example `orders-0, orders-1, stock-0 and 4 more`. Undefined if there are none. */
export function partitionsText(partitions: readonly { readonly topic: string; readonly partition: number }[]): string | undefined {
  const named = partitions.slice(0, NAMED_MAX).map(({ topic, partition }) => `${topic}-${partition}`)
  const moreCount = partitions.length - named.length
  return named.length === 0 ? undefined : `${named.join(', ')}${moreCount > 0 ? ` and ${moreCount} more` : ''}`
}
