import { expect, it } from 'vitest'
import { ProducerIds } from '../../../broker/membership/producer-ids.ts'
import type { ActiveController } from '../../../controller/requests/active-controller.ts'

/** Creates a producer id allocator whose stub controller returns these id blocks in order. */
function idsFrom(...blocks: readonly (readonly [number, number])[]): ProducerIds {
  const left = [...blocks]
  const send = (): Promise<unknown> => {
    const [firstProducerId, nextProducerId] = left.shift() ?? [0, 0]
    return Promise.resolve({ error: undefined, firstProducerId, nextProducerId })
  }
  return new ProducerIds({ send } as unknown as ActiveController, () => ({ clusterId: 'c', nodeId: 1, nodeEpoch: 1 }))
}

it('returns each id of a block once, then those of the next', async () => {
  const ids = idsFrom([5, 7], [100, 101])
  expect([await ids.take(), await ids.take(), await ids.take()]).toEqual([5, 6, 100])
})

it('gives concurrent callers the next id that suits each of them, across blocks', async () => {
  const ids = idsFrom([0, 5], [100, 110])
  expect(await Promise.all([1, 0, 0, 0, 1].map((parity) => ids.take((id) => id % 2 === parity)))).toEqual([1, 2, 4, 100, 101])
})

it('fails on an empty block, and continues with the next', async () => {
  const ids = idsFrom([7, 7], [9, 8], [3, 4])
  for (let n = 0; n < 2; n++) await expect(ids.take()).rejects.toMatchObject({ code: 'UNAVAILABLE', retriable: true })
  expect(await ids.take()).toBe(3)
})
