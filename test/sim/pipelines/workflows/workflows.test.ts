/** Runs fixed seeds of the workflows workload, two or more for each kind of fault. */
import { expect, it } from 'vitest'
import { addCounts, type Counts } from '../verdict.ts'
import { runWorkflows } from './run.ts'

const SEEDS = [103, 1, 2, 3, 4, 5, 6, 7, 8]

const COUNTS_MIN: Counts = {
  'runs exact': 60,
  'worker crashes': 100,
  'node crashes': 50,
  'replays compared': 150,
  'events that lost': 50,
  'events that won': 50,
  'undos compared': 15,
  'records compared': 20,
}

it('generated workflows agree with the interpreter', async () => {
  const counts: Counts = {}
  for (const seed of SEEDS) {
    const result = await runWorkflows(seed)
    expect(result.failure).toBeUndefined()
    addCounts(counts, result.counts)
  }
  for (const [name, min] of Object.entries(COUNTS_MIN)) expect(counts[name], name).toBeGreaterThanOrEqual(min)
})
