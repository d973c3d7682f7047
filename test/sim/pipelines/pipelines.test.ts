/** Runs fixed seeds of the model-based pipeline test, and checks that they compare enough to be meaningful. */
import { spawnSync } from 'node:child_process'
import { join } from 'node:path'
import { expect, it } from 'vitest'
import { runPipeline } from './run.ts'
import { addCounts, type Counts } from './verdict.ts'

/** Together they have every kind of step, expired tombstones, mixed partitioners and transactions that stay open for long. */
const SEEDS = [1, 3, 4, 7, 11, 12, 13, 14, 15, 22, 24, 43, 49, 56, 57, 59]

/** The counts fall below these if too many differences are excused, or if the plans stop exercising a feature. */
const COUNTS_MIN: Counts = {
  'copies exact': 32,
  'copies excused': 1,
  'route tables exact': 16,
  'route tables excused': 1,
  'tables exact': 25,
  'queues exact': 5,
  'tables without a reload': 5,
  'keys of current tables': 700,
  'partitioner warnings': 2,
  'records with one allowed result': 800,
}

it('random pipelines agree with the reference model, and enough comparisons are exact', async () => {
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

// Only a new process shows whether a run loads a module. This seed filters values with a schema prefix.
it('the command preloads the modules that a run needs', () => {
  const { status, stderr } = spawnSync(process.execPath, [join(import.meta.dirname, 'main.ts'), '--seed', '1'], { encoding: 'utf8' })
  expect(status, stderr).toBe(0)
})
