/** Runs fixed seeds of the mixed workload, and checks that they reach every feature and its combinations. */
import { spawnSync } from 'node:child_process'
import { join } from 'node:path'
import { expect, it } from 'vitest'
import { addCounts, type Counts } from '../verdict.ts'
import { runMixed } from './run.ts'

/** The first nine detect the mutants of `mutants/mixed-table.ts`. */
const SEEDS = [83, 198, 264, 278, 395, 400, 241, 293, 281, 5, 7, 10, 11, 15, 21, 27, 45, 59, 35, 37, 44, 49, 56, 58, 2, 66, 19]

const COUNTS_MIN: Counts = {
  'records compared': 5000,
  'records compacted': 50,
  'ids compared': 20,
  'ids kept by a restore': 10,
  'runs compared': 20,
  'runs kept by a restore': 10,
  'sales compared': 300,
  'sales kept by a restore': 20,
  'library transactions': 80,
  'AMQP transactions': 250,
  'messages dropped at the limit': 150,
  'backlogs above 256 KiB': 7,
  'backlogs above 256 KiB with a length limit': 2,
  'expired messages compared': 250,
  'messages consumed on full disks': 300,
  'faults within a cluster': 40,
  'faults between clusters': 3,
  'primaries compared after a restore of a primary with an open transaction': 3,
  'primaries compared after a restore of a standby with an open transaction': 3,
  'standbys compared after a restore of a primary with an open transaction': 3,
  'standbys compared after a restore of a primary without a point': 1,
  'standbys compared after a restore of a standby with an open transaction': 5,
  'standbys compared after a restore of a standby without a point': 1,
  'standbys compared after a forced promotion with an open transaction': 4,
  'standbys compared after a planned promotion': 4,
}

it('random combinations of features agree with the model, and each is reached often enough', async () => {
  const counts: Counts = {}
  for (const seed of SEEDS) {
    const result = await runMixed(seed)
    expect(result.failure).toBeUndefined()
    addCounts(counts, result.counts)
  }
  for (const [name, least] of Object.entries(COUNTS_MIN)) expect.soft(counts[name] ?? 0, name).toBeGreaterThanOrEqual(least)
})

it('a seed has the same trace each time', async () => {
  expect(await runMixed(66)).toEqual(await runMixed(66))
})

// Only a new process shows whether a run loads a module.
it('the command preloads the modules that a run needs', () => {
  const args = [join(import.meta.dirname, '../main.ts'), '--workload', 'mixed', '--seed', '35']
  const { status, stderr } = spawnSync(process.execPath, args, { encoding: 'utf8' })
  expect(status, stderr).toBe(0)
})
