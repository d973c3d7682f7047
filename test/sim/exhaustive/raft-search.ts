/**
 * Runs one search over the states of three Raft cores:
 *     node scripts/run.mjs test/sim/exhaustive/raft-search.ts <search> [mutant]
 *
 * The last line of output is the result as JSON. If an invariant is violated, a shortest trace precedes it.
 */
import { openPrivateFields } from './open-core.ts'
import type { RaftBounds } from './raft-bounds.ts'
import { RAFT_MUTANTS } from './raft-mutants.ts'
import { RAFT_SEARCHES } from './raft-searches.ts'
import { boundsOf, parseArguments, report } from './search-command.ts'

const { search, mutant } = parseArguments<RaftBounds>(RAFT_SEARCHES, RAFT_MUTANTS)
openPrivateFields(['controller/raft/'], mutant)
const { RaftModel } = await import('./raft-model.ts')
report(new RaftModel(boundsOf(search, mutant)))
