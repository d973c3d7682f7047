/**
 * Offset arithmetic for restored partitions. Pure.
 *
 * A restore skips the offsets that lost records can have had, so that no new record gets the identity of a lost one. Such a *gap* has
 * trillions of offsets, so code that counts records or steps through offsets must use these functions.
 */

/** The skipped offsets `[startOffset, endOffset)`. */
export interface OffsetGap {
  readonly startOffset: number
  readonly endOffset: number
}

/** The gaps of a partition, in ascending order and never adjacent. Undefined if it has none. */
export type Gaps = { readonly ranges: readonly OffsetGap[] } | undefined

/** The offsets that are in either list. */
export function mergeGaps(one: Gaps, other: Gaps): { ranges: OffsetGap[] } | undefined {
  if (one === undefined && other === undefined) return undefined
  const ranges: OffsetGap[] = []
  for (const gap of [...(one?.ranges ?? []), ...(other?.ranges ?? [])].sort((a, b) => a.startOffset - b.startOffset)) {
    const last = ranges.at(-1)
    if (last === undefined || last.endOffset < gap.startOffset) ranges.push(gap)
    else ranges[ranges.length - 1] = { startOffset: last.startOffset, endOffset: Math.max(last.endOffset, gap.endOffset) }
  }
  return { ranges }
}

/** The gaps that end below `offset`. */
export function gapsBelow(gaps: Gaps, offset: number): Gaps {
  const ranges = gaps?.ranges.filter(({ endOffset }) => endOffset < offset) ?? []
  return ranges.length === 0 ? undefined : { ranges }
}

export function gapAt(gaps: Gaps, offset: number): OffsetGap | undefined {
  return gaps?.ranges.find(({ startOffset, endOffset }) => offset >= startOffset && offset < endOffset)
}

/** The first offset from `offset` on that was not skipped. */
export function skipGap(gaps: Gaps, offset: number): number {
  return gapAt(gaps, offset)?.endOffset ?? offset
}

/** The number of offsets in `[from, upTo)` that were not skipped. 0 if the range is empty or inverted. */
export function countOffsets(gaps: Gaps, from: number, upTo: number): number {
  let count = Math.max(0, upTo - from)
  if (gaps === undefined) return count
  for (const { startOffset, endOffset } of gaps.ranges) count -= Math.max(0, Math.min(upTo, endOffset) - Math.max(from, startOffset))
  return count
}

/** The start of the last `count` offsets below `upTo` that were not skipped. Negative if there are fewer. */
export function stepBack(gaps: Gaps, upTo: number, count: number): number {
  let offset = upTo - count
  for (const { startOffset, endOffset } of gaps?.ranges.toReversed() ?? []) {
    const end = Math.min(upTo, endOffset)
    if (startOffset < end && offset < end) offset -= end - startOffset
  }
  return offset
}

/** The end of the first `count` offsets from `from` on that were not skipped. */
export function stepForward(gaps: Gaps, from: number, count: number): number {
  let offset = from + count
  for (const { startOffset, endOffset } of gaps?.ranges ?? []) {
    const start = Math.max(from, startOffset)
    if (start < endOffset && offset > start) offset += endOffset - start
  }
  return offset
}
