/** Runs fixed seeds of the jobs workload, and checks that they exercise each feature. */
import { expect, it } from 'vitest'
import { addCounts, type Counts } from '../verdict.ts'
import { runJobs } from './run.ts'

const SEEDS = [1, 2, 3, 5]

const COUNTS_MIN: Counts = {
  'delayed jobs committed in transactions': 3,
  'dependencies of started jobs': 100,
  'jobs cancelled': 10,
  'jobs completed': 150,
  'jobs deduplicated across partitions': 5,
  'jobs failed by a dependency': 10,
  'jobs not written': 10,
  'jobs overdue': 5,
  'pauses that used no attempt': 3,
  'starts at the concurrency limit': 10,
}

it('random graphs of jobs agree with the model', async () => {
  const counts: Counts = {}
  for (const seed of SEEDS) {
    const result = await runJobs(seed)
    expect(result.failure).toBeUndefined()
    addCounts(counts, result.counts)
  }
  for (const [name, least] of Object.entries(COUNTS_MIN)) expect.soft(counts[name] ?? 0, name).toBeGreaterThanOrEqual(least)
})

it('a seed has the same trace each time', async () => {
  expect(await runJobs(4)).toEqual(await runJobs(4))
})

it('a run does not end while the backlog limit holds back a delayed job that is due', async () => {
  expect((await runJobs(768476339)).failure).toBeUndefined()
})

it('a job is added to a topic whose controller died right after creating it', async () => {
  expect((await runJobs(912762656)).failure).toBeUndefined()
})
