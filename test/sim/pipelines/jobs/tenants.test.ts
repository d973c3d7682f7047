/** Runs fixed seeds of the jobs workload with custom ids, priorities and turns. */
import { expect, it } from 'vitest'
import { addCounts, type Counts } from '../verdict.ts'
import { runJobs } from './run.ts'

it('random graphs with custom ids, priorities and turns agree with the model', async () => {
  const counts: Counts = {}
  for (const seed of [7, 67, 127]) {
    const result = await runJobs(seed)
    expect(result.failure).toBeUndefined()
    addCounts(counts, result.counts)
  }
  expect(counts['adds of a taken id']).toBeGreaterThanOrEqual(30)
  expect(counts['jobs with a repeated id across partitions']).toBeGreaterThanOrEqual(2)
  expect(counts['jobs under a rate per key']).toBeGreaterThanOrEqual(100)
  expect(counts['pauses of a key']).toBeGreaterThanOrEqual(1)
})
