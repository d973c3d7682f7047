/**
 * Finds archived outcomes by the tokens of ids that have no offset. An index page stores four bytes for each such job, which are too few to
 * rule out a wrong match. The caller therefore compares the token in the outcome. Pure.
 */
import { timeOfToken } from '../../../protocol/jobs/job-ids.ts'
import { murmur2 } from '../../../protocol/records/partitioner.ts'
import { PAGE_OFFSETS, type PageTokens } from './index-page.ts'

const GROUP_PAGES = 64

export function withTokens(
  before: PageTokens | undefined,
  added: readonly (readonly [offset: number, token: string])[],
): PageTokens | undefined {
  if (added.length === 0) return before
  const times = [...added.map(([, token]) => timeOfToken(token)), ...(before ? [before.fromMs, before.toMs] : [])]
  const entries = new Set([...(before?.entries ?? []), ...added.map(([offset, token]) => hashOf(token) + (offset % PAGE_OFFSETS))])
  return { fromMs: Math.min(...times), toMs: Math.max(...times), entries: Uint32Array.from(entries).sort() }
}

/** The tokens of a queue's index pages. They are grouped, so that a lookup skips most pages without visiting them. */
export class TokenIndex {
  /** The times of a group include those of the pages that it has lost. */
  readonly #groups = new Map<number, { fromMs: number; toMs: number; readonly pages: Map<number, PageTokens> }>()

  set(number: number, tokens: PageTokens | undefined): void {
    const key = Math.floor(number / GROUP_PAGES)
    if (tokens === undefined) {
      const pages = this.#groups.get(key)?.pages
      if (pages?.delete(number) === true && pages.size === 0) this.#groups.delete(key)
      return
    }
    const group = this.#groups.getOrInsertComputed(key, () => ({ fromMs: tokens.fromMs, toMs: tokens.toMs, pages: new Map() }))
    group.fromMs = Math.min(group.fromMs, tokens.fromMs)
    group.toMs = Math.max(group.toMs, tokens.toMs)
    group.pages.set(number, tokens)
  }

  /** The offsets whose outcomes may have this token. */
  offsetsOf(token: string): number[] {
    const [hash, timeMs] = [hashOf(token), timeOfToken(token)]
    const offsets: number[] = []
    for (const group of this.#groups.values()) {
      if (timeMs < group.fromMs || timeMs > group.toMs) continue
      for (const [number, { fromMs, toMs, entries }] of group.pages) {
        if (timeMs < fromMs || timeMs > toMs) continue
        for (const entry of entries.subarray(lowerBound(entries, hash), lowerBound(entries, hash + PAGE_OFFSETS)))
          offsets.push(number * PAGE_OFFSETS + entry - hash)
      }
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
