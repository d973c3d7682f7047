import { expect, it } from 'vitest'
import { MinHeap } from '../../runtime/min-heap.ts'
import { fc } from '../support/properties.ts'

it('agrees with a sorted array after any sequence of operations', async () => {
  const operation = fc.oneof({ weight: 3, arbitrary: fc.nat(50) }, fc.constantFrom('remove', 'remove', 'remove', 'retain'))
  await fc.assert(
    fc.property(fc.array(operation, { maxLength: 300, size: 'max' }), (operations) => {
      const heap = new MinHeap<{ order: number }>()
      let sorted: number[] = []
      for (const next of operations) {
        if (typeof next === 'number') {
          heap.add({ order: next })
          sorted = [...sorted, next].sort((a, b) => a - b)
        } else if (next === 'remove') {
          heap.removeFirst()
          sorted.shift()
        } else {
          heap.retain(({ order }) => order % 5 !== 0)
          sorted = sorted.filter((order) => order % 5 !== 0)
        }
        expect([heap.size, heap.first?.order]).toEqual([sorted.length, sorted[0]])
      }
    }),
    { seed: 1 },
  )
})
