/** Runs fixed seeds of the mirrors workload, which combine both promotions with each kind of loss. */
import { expect, it } from 'vitest'
import { runMirror } from './run.ts'

it.each([1, 3, 2, 5, 8, 10, 17, 19, 464_211_772, 129_387_449, 506_459_799])(
  'a mirror satisfies its invariants in seed %i',
  async (seed) => {
    const { failure, counts } = await runMirror(seed)
    expect(failure).toBeUndefined()
    for (const name of ['copies exact', 'records copied', 'local records']) expect(counts[name], name).toBeGreaterThan(2)
  },
)

it('a seed has the same trace each time', async () => {
  const result = await runMirror(4)
  expect(await runMirror(4)).toEqual({ ...result, failure: undefined })
})
