/** Runs fixed seeds of the workload for advance leases. */
import { expect, it } from 'vitest'
import { addCounts, type Counts } from '../verdict.ts'
import { runSingleJobs } from './run.ts'

it('jobs that arrive one at a time agree with the model', async () => {
  const counts: Counts = {}
  for (const seed of [3, 6, 91]) {
    const result = await runSingleJobs(seed)
    expect(result.failure).toBeUndefined()
    addCounts(counts, result.counts)
  }
  expect(counts['advance deliveries']).toBeGreaterThanOrEqual(50)
  expect(counts['interruptions of advance leases']).toBeGreaterThanOrEqual(5)
})
