/** Deliberate bugs (mutants) in mirrors. The seeded simulation of two clusters must detect each. */
import type { Mutant } from './mutant.ts'

const GROUPS = 'broker/mirrors/sync/groups.ts'
const SIMULATION = ['test/sim/pipelines/mirrors/mirrors.test.ts']

export const MIRROR_MUTANTS: readonly Mutant[] = [
  {
    id: 'RM01',
    what: "a mirror keeps the source's producer ids",
    file: 'broker/mirrors/producer-id.ts',
    find: 'return MIRRORED_PRODUCER_ID_MIN + (sourceId % MIRRORED_PRODUCER_ID_MIN)',
    replace: 'return sourceId',
    tests: SIMULATION,
  },
  {
    id: 'RM02',
    what: 'a mirror copies a group offset that is beyond the end of the copy',
    file: GROUPS,
    find: 'offset: Math.min(offset, end)',
    replace: 'offset',
    tests: SIMULATION,
  },
  {
    id: 'RM03',
    what: "a mirror ignores that the source's log was truncated",
    file: 'broker/mirrors/partition-copy.ts',
    find: 'if (commonEnd < localEnd)',
    replace: 'if (false)',
    tests: SIMULATION,
  },
  {
    id: 'RM04',
    what: 'a mirror copies group offsets from a leader epoch that it has not checked',
    file: GROUPS,
    find: "mode === 'compare' || isValidated(link, commit)",
    replace: 'true',
    tests: SIMULATION,
  },
]
