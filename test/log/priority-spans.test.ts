import { expect, it } from 'vitest'
import { PrioritySpans } from '../../log/priority-spans.ts'

it('covers each batch with at least its priority, in a bounded size, also after it is read back', () => {
  const batches = Array.from({ length: 20_000 }, (_, at) => ({
    baseOffset: at * 5 + (at % 3),
    endOffset: at * 5 + 4,
    priority: 1 + (at % 7),
  }))
  const [spans, copy] = [new PrioritySpans(), new PrioritySpans()]
  for (const batch of batches) spans.add(batch)
  const stored = spans.serialize(Number.POSITIVE_INFINITY)!
  expect([copy.read(stored, 0), copy.all]).toEqual([stored.length, spans.all])
  expect(copy.all.length).toBeLessThanOrEqual(4096)
  let at = 0
  const uncovered = batches.filter(({ baseOffset, endOffset, priority }) => {
    while (copy.all[at]!.endOffset < endOffset) at++
    return copy.all[at]!.baseOffset > baseOffset || copy.all[at]!.priority < priority
  })
  expect(uncovered).toEqual([])
  expect(new PrioritySpans().read(stored.subarray(0, -1), 0)).toBeUndefined()
})
