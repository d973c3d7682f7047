/**
 * The index from job offsets to positions (offsets in the results topic). A page covers a fixed range of job offsets, and lists runs of
 * consecutive jobs with consecutive positions. Jobs mostly finish in order, so a page usually has few runs. Pure.
 */

export const PAGE_OFFSETS = 4096

/** A page stays in this packed form in memory. */
export interface IndexPage {
  /** The lowest position. */
  readonly base: number
  /** The position after the highest one. */
  readonly end: number
  /** Three numbers per run, sorted by job: the first job's index in the page, the number of jobs, and the first position minus `base`. */
  readonly runs: Float64Array
  readonly tokens?: PageTokens | undefined
}

/** See `page-tokens.ts`, and `QueuePageTokens` for the fields. */
export interface PageTokens {
  readonly fromMs: number
  readonly toMs: number
  readonly entries: Uint32Array
}

export function pageOf(offset: number): number {
  return Math.floor(offset / PAGE_OFFSETS)
}

export function positionIn({ base, runs }: IndexPage, offset: number): number | undefined {
  const index = offset % PAGE_OFFSETS
  let [low, high] = [0, runs.length / 3]
  while (low < high) {
    const middle = (low + high) >> 1
    const distance = index - (runs[3 * middle] as number)
    if (distance < 0) high = middle
    else if (distance >= (runs[3 * middle + 1] as number)) low = middle + 1
    else return base + (runs[3 * middle + 2] as number) + distance
  }
  return undefined
}

/** Whether the runs are complete, not empty, sorted, disjoint and within the page. */
export function areValidRuns(runs: readonly number[]): boolean {
  let endIndex = 0
  for (let at = 0; at < runs.length; at += 3) {
    const [index = 0, count = 0] = [runs[at], runs[at + 1]]
    if (index < endIndex || count === 0) return false
    endIndex = index + count
  }
  return runs.length % 3 === 0 && endIndex <= PAGE_OFFSETS
}

/** The index in the page after that of its last job. */
export function endIndexOf({ runs }: IndexPage): number {
  return (runs.at(-3) ?? 0) + (runs.at(-2) ?? 0)
}

/** Returns the page with the entries added. An entry replaces an earlier one for the same job. `entries` must not be empty. */
export function withEntries(page: IndexPage | undefined, entries: Iterable<readonly [offset: number, position: number]>): IndexPage {
  const positions = new Map<number, number>(page && entriesOf(page))
  for (const [offset, position] of entries) positions.set(offset % PAGE_OFFSETS, position)
  const base = Math.min(...positions.values())
  const runs: number[] = []
  let [nextIndex, nextPosition] = [-1, -1]
  for (const [index, position] of [...positions].sort(([a], [b]) => a - b)) {
    if (index === nextIndex && position === nextPosition) runs[runs.length - 2] = (runs.at(-2) as number) + 1
    else runs.push(index, 1, position - base)
    nextIndex = index + 1
    nextPosition = position + 1
  }
  return { base, end: Math.max(...positions.values()) + 1, runs: Float64Array.from(runs) }
}

/** Returns the page without the jobs from `index` on, or null if none remains. */
export function truncatePage(page: IndexPage, index: number): IndexPage | null {
  const kept = [...entriesOf(page)].filter(([other]) => other < index)
  const tokens = page.tokens && { ...page.tokens, entries: page.tokens.entries.filter((entry) => entry % PAGE_OFFSETS < index) }
  return kept.length === 0 ? null : { ...withEntries(undefined, kept), tokens }
}

function* entriesOf({ base, runs }: IndexPage): Generator<[index: number, position: number]> {
  for (let at = 0; at < runs.length; at += 3) {
    const [index = 0, count = 0, position = 0] = runs.subarray(at, at + 3)
    for (let step = 0; step < count; step++) yield [index + step, base + position + step]
  }
}
