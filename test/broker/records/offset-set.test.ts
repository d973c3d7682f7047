/** The offset set against a list, with runs, holes and the gaps of restores. */
import { expect, it } from 'vitest'
import { OffsetSet } from '../../../broker/records/offset-set.ts'

it.each([1, 2, 7, 4095, 4096, 2 ** 40])('counts offsets that are %i apart while its start advances', (distance) => {
  const offsets = Array.from({ length: 5000 }, (_, at) => 3 + at * distance)
  const set = new OffsetSet()
  for (const offset of offsets) set.add(offset)
  for (const start of [0, 3, 4, 4, 4098, 4099, 4100, 4500 * distance, 4500 * distance + 4, 5000 * distance + 3]) {
    set.removeBelow(start)
    expect(set.size).toBe(offsets.filter((offset) => offset >= start).length)
  }
})

it('ignores an offset that its start has passed', () => {
  const set = new OffsetSet()
  set.removeBelow(10)
  for (const offset of [9, 10]) set.add(offset)
  expect(set.size).toBe(1)
})
