/**
 * Checks that the Raft search loses no states by merging those that differ only in their node ids (symmetry reduction). It runs a small
 * search without the reduction and counts the equivalence classes ("families") of its states, for comparison with the reduced search.
 *     node scripts/run.mjs test/sim/exhaustive/raft-names.ts
 */
import { type Model, search } from './breadth-first.ts'
import { openPrivateFields } from './open-core.ts'
import { RAFT_SEARCHES } from './raft-searches.ts'

openPrivateFields(['controller/raft/'])
const { RaftModel } = await import('./raft-model.ts')

const model = new RaftModel({ ...RAFT_SEARCHES.elections.bounds, termMax: 1, crashes: 1, compactions: 1 })
const families = new Set<string>()
const unreduced: Model = {
  roots: model.roots,
  canonical: (state) => state,
  expand: (state, reach) => model.expand(state, reach),
  violation(state) {
    families.add(model.canonical(state).join())
    return undefined
  },
  describeEvent: (event) => model.describeEvent(event),
  describeState: (state) => model.describeState(state),
}
const all = search(unreduced, 10_000_000)
const symmetric = search(model, 10_000_000)
process.stdout.write(`${JSON.stringify({ all: all.states, families: families.size, symmetric: symmetric.states })}\n`)
