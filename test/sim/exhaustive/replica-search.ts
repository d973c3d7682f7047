/**
 * Runs one search over the states of three replicas and their controller:
 *     node scripts/run.mjs test/sim/exhaustive/replica-search.ts <search> [mutant]
 *
 * The last line of output is the result as JSON. If an invariant is violated, a shortest trace precedes it.
 */
import { openPrivateFields } from './open-core.ts'
import type { ReplicaBounds } from './replica-bounds.ts'
import { REPLICA_MUTANTS } from './replica-mutants.ts'
import { REPLICA_SEARCHES } from './replica-searches.ts'
import { boundsOf, parseArguments, report } from './search-command.ts'

const { search, mutant } = parseArguments<ReplicaBounds>(REPLICA_SEARCHES, REPLICA_MUTANTS)
openPrivateFields(['broker/', 'log/leader-epochs.ts'], mutant)
const { ReplicaModel } = await import('./replica-model.ts')
report(new ReplicaModel(boundsOf(search, mutant)))
