import { expect, it } from 'vitest'
import { KeySet } from '../../../broker/routes/key-set.ts'
import { nodeRandom } from '../../../runtime/node.ts'

const keyOf = (n: number): Buffer => Buffer.from(n === 0 ? '' : `key ${n}`)

it('keeps its keys while it grows, and refuses only new keys when it is full', () => {
  const keys = new KeySet(5000, nodeRandom)
  const numbers = [...Array(10_000).keys()]
  expect(numbers.filter((n) => keys.add(keyOf(n)))).toEqual(numbers.slice(0, 5000))
  expect(numbers.filter((n) => keys.has(keyOf(n)))).toEqual(numbers.slice(0, 5000))
  expect([keys.add(keyOf(7)), keys.size]).toEqual([true, 5000])
})
