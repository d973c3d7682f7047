import { expect, it } from 'vitest'
import { mapConcurrently } from '../../runtime/concurrently.ts'

it('returns the results in the order of the items', async () => {
  const first = Promise.withResolvers<number>()
  const results = await mapConcurrently([0, 1, 2], 2, (item) => {
    if (item === 2) first.resolve(0)
    return item === 0 ? first.promise : Promise.resolve(item)
  })
  expect(results).toEqual([0, 1, 2])
})

it('after a failure, starts no further item and waits for those in flight', async () => {
  const finished: number[] = []
  const mapping = mapConcurrently([0, 1, 2], 2, async (item) => {
    if (item === 1) throw new Error('failed')
    await new Promise(setImmediate)
    finished.push(item)
  })
  await expect(mapping).rejects.toThrow('failed')
  expect(finished).toEqual([0])
})
