/** Model-checks three Raft cores. */
import { describe, expect, it } from 'vitest'
import { runChild } from './child.ts'
import { RAFT_MUTANTS } from './raft-mutants.ts'
import { RAFT_SEARCHES } from './raft-searches.ts'
import { TIMEOUT_MS, testSearches } from './search-tests.ts'

describe('exhaustive search of three Raft cores', () => {
  testSearches({
    what: 'three Raft cores',
    suite: 'states-of-raft',
    command: 'raft-search.ts',
    searches: RAFT_SEARCHES,
    statesMin: 1_000_000,
    mutants: RAFT_MUTANTS,
  })

  it(
    'loses no states through symmetry reduction',
    async () => {
      const { outcome } = await runChild('raft-names.ts')
      expect(outcome.symmetric).toBe(outcome.families)
      expect(outcome.all).toBeGreaterThan(5 * Number(outcome.symmetric))
    },
    TIMEOUT_MS,
  )
})
