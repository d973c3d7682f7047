/** Compares the offset arithmetic with counting one offset at a time. */
import { expect, it } from 'vitest'
import { countOffsets, skipGap, stepBack, stepForward } from '../../../protocol/records/offset-gaps.ts'

const GAPS = {
  ranges: [
    { startOffset: 0, endOffset: 2 },
    { startOffset: 5, endOffset: 9 },
    { startOffset: 10, endOffset: 13 },
  ],
}
const USED = [2, 3, 4, 9, 13, 14, 15]
const ALL = [...Array(16).keys()]

it.each(ALL)('counts and steps from offset %i', (offset) => {
  const [before, after] = [USED.filter((one) => one < offset).reverse(), USED.filter((one) => one >= offset)]
  expect(skipGap(GAPS, offset)).toBe(after[0])
  for (const upTo of ALL) expect(countOffsets(GAPS, offset, upTo)).toBe(after.filter((one) => one < upTo).length)
  expect(before.map((_, at) => stepBack(GAPS, offset, at + 1))).toEqual(before)
  expect(after.map((_, at) => stepForward(GAPS, offset, at + 1) - 1)).toEqual(after)
  expect([stepBack(GAPS, offset, 0), stepForward(GAPS, offset, 0)]).toEqual([offset, offset])
  expect(stepBack(GAPS, offset, before.length + 1)).toBeLessThan(0)
})
