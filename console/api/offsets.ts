/** Offset arithmetic for restored partitions, as in `protocol/records/offset-gaps.ts`, which the browser must not load. */
import type { OffsetGaps } from '../../protocol/gen/tidemark/v1/log.ts'
import { numberOf } from '../parts/format.ts'
import type { Json } from './call.ts'

export type Gaps = Json<OffsetGaps> | undefined

interface Span {
  readonly from: number
  readonly to: number
}

/** The parts of `[from, to)` that no restore has skipped, in ascending order. */
export function usedSpans(gaps: Gaps, from: number, to: number): readonly Span[] {
  const ranges = gaps?.ranges ?? []
  return [from, ...ranges.map(({ endOffset }) => numberOf(endOffset))]
    .map((start, at) => ({ from: Math.max(from, start), to: Math.min(to, numberOf(ranges[at]?.startOffset ?? to)) }))
    .filter((span) => span.from < span.to)
}

export function countOffsets(gaps: Gaps, from: number, to: number): number {
  return usedSpans(gaps, from, to).reduce((sum, span) => sum + span.to - span.from, 0)
}
