/** Runs fixed seeds of the AMQP workload. */
import { expect, it } from 'vitest'
import { runAmqp } from './run.ts'

it.each([1, 2, 3])('exchanges and queues satisfy their invariants in seed %i', async (seed) => {
  const { failure, counts } = await runAmqp(seed)
  expect(failure).toBeUndefined()
  for (const name of ['messages confirmed', 'redeliveries', 'rejections', 'receipts', 'transactions committed', 'temporary queues'])
    expect(counts[name], name).toBeGreaterThan(0)
})

it('a seed has the same trace each time', async () => {
  const result = await runAmqp(4)
  expect(await runAmqp(4)).toEqual({ ...result, failure: undefined })
})
