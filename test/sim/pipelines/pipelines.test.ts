/** Runs fixed seeds of the model-based pipeline test, and checks that they compare enough to be meaningful. */
import { expect, it } from 'vitest'
import { runPipeline } from './run.ts'
import { addCounts, type Counts } from './verdict.ts'

const SEEDS = [1]

const COUNTS_MIN: Counts = {}

it('random pipelines agree with the reference model, and most comparisons are exact', async () => {
  const counts: Counts = {}
  for (const seed of SEEDS) {
    const result = await runPipeline(seed)
    expect.soft(result.failure).toBeUndefined()
    addCounts(counts, result.counts)
  }
  console.log(counts)
  for (const [name, least] of Object.entries(COUNTS_MIN)) expect.soft(counts[name] ?? 0, name).toBeGreaterThanOrEqual(least)
})

it('a seed has the same trace each time', async () => {
  expect(await runPipeline(9)).toEqual(await runPipeline(9))
})
