/** Delivery outcomes are batched into few requests. */
import { expect, it } from 'vitest'
import { Settler } from '../../../broker/webhooks/settler.ts'

const done = (offset: number) => ({ offset, attempt: 1, outcome: { kind: 'done' as const } })

it('outcomes that arrive during a request are batched into the next, and each resolves once it is reported', async () => {
  const requests: { readonly partition: number; readonly offsets: readonly number[]; readonly answer: () => void }[] = []
  const settler = new Settler((partition, settlements) => {
    const { promise, resolve } = Promise.withResolvers<void>()
    requests.push({ partition, offsets: settlements.map(({ offset }) => offset), answer: resolve })
    return promise
  })
  const told: number[] = []
  const settle = (partition: number, offset: number) => void settler.settle(partition, [done(offset)]).then(() => told.push(offset))
  const answer = async (at: number) => {
    requests[at]?.answer()
    await new Promise((resolve) => setImmediate(resolve))
  }
  for (const offset of [1, 2, 3]) settle(0, offset)
  settle(1, 4)
  expect(requests).toMatchObject([{ offsets: [1] }, { partition: 1, offsets: [4] }])
  await answer(0)
  expect(told).toEqual([1])
  expect(requests[2]).toMatchObject({ partition: 0, offsets: [2, 3] })
  settle(0, 5)
  await answer(2)
  expect(told).toEqual([1, 2, 3])
  await answer(3)
  settle(0, 6)
  expect(requests.at(-1)).toMatchObject({ offsets: [6] })
})
