import { expect, it } from 'vitest'
import { comparePositions, DueIndex, type IndexEntry, WHOLE_INDEX } from '../../../broker/schedules/due-index.ts'
import { fc } from '../../support/properties.ts'

function indexOf(entries: readonly IndexEntry[]): DueIndex {
  const index = new DueIndex()
  for (const entry of entries) index.add(entry)
  return index
}

it('behaves like a list sorted by due time and offset, across chunk splits and merges', async () => {
  const times = fc.array(fc.nat(50), { maxLength: 2000, size: 'max' })
  await fc.assert(
    fc.property(times, fc.integer({ min: 1, max: 20 }), fc.nat(50), (dueTimes, keepEvery, fromMs) => {
      const entries = dueTimes.map((dueMs, offset) => ({ dueMs, offset, tag: offset % 3 }))
      const index = indexOf(entries)
      const removed = entries.filter(({ offset }) => offset % keepEvery !== 0)
      expect(removed.map((entry) => index.remove(entry))).toEqual(removed)
      expect(removed.filter((entry) => index.get(entry) ?? index.remove(entry))).toEqual([])
      const kept = entries.filter(({ offset }) => offset % keepEvery === 0).sort(comparePositions)
      expect(kept.map((entry) => index.get(entry))).toEqual(kept)
      expect(index.firstMs).toBe(kept[0]?.dueMs)
      const range = { after: { dueMs: fromMs, offset: 1000 }, beforeMs: 40 }
      const inRange = kept.filter((entry) => comparePositions(entry, range.after) > 0 && entry.dueMs < 40 && entry.tag === 1)
      expect(index.find(range, 100, (tag) => tag === 1)).toEqual(inRange.slice(0, 100))
      const early = index.take(25, Number.POSITIVE_INFINITY)
      expect(early).toEqual(kept.filter(({ dueMs }) => dueMs <= 25))
      expect([...early, ...index.take(50, Number.POSITIVE_INFINITY)]).toEqual(kept)
      expect(index.size).toBe(0)
    }),
    { numRuns: 30 },
  )
})

it('takes no more entries than requested', () => {
  const index = indexOf(Array.from({ length: 1000 }, (_, offset) => ({ dueMs: 5, offset, tag: 0 })))
  expect(index.take(4, 10)).toEqual([])
  expect(index.take(5, 300).map(({ offset }) => offset)).toEqual([...Array(300).keys()])
  expect(index.size).toBe(700)
})

it('pages through a million entries', () => {
  const index = new DueIndex()
  for (let offset = 0; offset < 1_000_000; offset++) index.add({ dueMs: offset >> 4, offset, tag: 0 })
  let [after, count] = [WHOLE_INDEX.after, 0]
  for (;;) {
    const page = index.find({ ...WHOLE_INDEX, after }, 1000, () => true)
    if (page.length === 0) break
    expect(page[0]?.offset).toBe(count)
    count += page.length
    after = page.at(-1) as IndexEntry
  }
  expect(count).toBe(1_000_000)
})
