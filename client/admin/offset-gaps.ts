/** Converts the gaps of a restored partition between the wire format and the library's types. */
import type { Gaps } from '../../protocol/records/offset-gaps.ts'
import { withJson } from '../json-form.ts'

/** Offsets that a restore has skipped, and that have no records: from `startOffset` up to, but excluding, `endOffset`. */
export interface OffsetGap {
  readonly startOffset: bigint
  readonly endOffset: bigint
}

export interface WithGaps {
  /** The offsets that restores have skipped, in ascending order. Absent if there are none. */
  readonly gaps?: readonly OffsetGap[]
}

export function withGaps(gaps: Gaps): WithGaps {
  if (gaps === undefined) return {}
  return { gaps: gaps.ranges.map((gap) => withJson({ startOffset: BigInt(gap.startOffset), endOffset: BigInt(gap.endOffset) })) }
}

export function gapsIn({ gaps }: WithGaps = {}): Gaps {
  return gaps && { ranges: gaps.map((gap) => ({ startOffset: Number(gap.startOffset), endOffset: Number(gap.endOffset) })) }
}
