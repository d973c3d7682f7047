/**
 * Finds archived outcomes by the tokens of ids that have no offset. An index page stores four bytes for each such job, which are too few to
 * rule out a wrong match. The caller therefore compares the token in the outcome. Pure.
 */
import { timeOfToken } from '../../../protocol/jobs/job-ids.ts'
import { murmur2 } from '../../../protocol/records/partitioner.ts'
import { type IndexPage, PAGE_OFFSETS, type PageTokens } from './index-page.ts'

export function withTokens(
  before: PageTokens | undefined,
  added: readonly (readonly [offset: number, token: string])[],
): PageTokens | undefined {
  if (added.length === 0) return before
  const times = [...added.map(([, token]) => timeOfToken(token)), ...(before ? [before.fromMs, before.toMs] : [])]
  const entries = new Set([...(before?.entries ?? []), ...added.map(([offset, token]) => hashOf(token) + (offset % PAGE_OFFSETS))])
  return { fromMs: Math.min(...times), toMs: Math.max(...times), entries: Uint32Array.from(entries).sort() }
}

/** Returns a function that lists the offsets whose outcomes may have a token, which must be one of `tokens`. */
export function tokenFinder(pages: ReadonlyMap<number, IndexPage>, tokens: readonly string[]): (token: string) => number[] {
  const times = tokens.map(timeOfToken)
  const [fromMs, toMs] = [Math.min(...times), Math.max(...times)]
  const near = [
    ...pages.entries().filter(([, page]) => page.tokens !== undefined && page.tokens.fromMs <= toMs && page.tokens.toMs >= fromMs),
  ]
  return (token) => {
    const [hash, timeMs] = [hashOf(token), timeOfToken(token)]
    const offsets: number[] = []
    for (const [number, { tokens: page }] of near) {
      if (page === undefined || timeMs < page.fromMs || timeMs > page.toMs) continue
      for (const entry of page.entries.subarray(lowerBound(page.entries, hash), lowerBound(page.entries, hash + PAGE_OFFSETS)))
        offsets.push(number * PAGE_OFFSETS + entry - hash)
    }
    return offsets
  }
}

/** A multiple of `PAGE_OFFSETS`. */
function hashOf(token: string): number {
  return (murmur2(Buffer.from(token)) * PAGE_OFFSETS) >>> 0
}

function lowerBound(sorted: Uint32Array, value: number): number {
  let [low, high] = [0, sorted.length]
  while (low < high) {
    const middle = (low + high) >> 1
    if ((sorted[middle] as number) < value) low = middle + 1
    else high = middle
  }
  return low
}
