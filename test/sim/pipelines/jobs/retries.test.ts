/** Runs fixed seeds of the jobs workload in which failed jobs are retried under their ids. */
import { expect, it } from 'vitest'
import { addCounts, type Counts } from '../verdict.ts'
import { runJobs } from './run.ts'

it('random graphs with retried jobs agree with the model', async () => {
  const counts: Counts = {}
  for (const seed of [48, 40, 32, 16]) {
    const result = await runJobs(seed)
    expect(result.failure).toBeUndefined()
    addCounts(counts, result.counts)
  }
  expect(counts['retried jobs completed']).toBeGreaterThanOrEqual(30)
  expect(counts['resumed jobs completed']).toBeGreaterThanOrEqual(5)
})
