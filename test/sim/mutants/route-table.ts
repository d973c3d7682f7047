/** Deliberate bugs (mutants) in routes, one for each safeguard against duplicate copies. */
import type { Mutant } from './mutant.ts'

const STORE = 'broker/routes/position-store.ts'
const SCENARIOS = ['test/sim/scenarios/routes.test.ts']

export const ROUTE_MUTANTS: readonly Mutant[] = [
  {
    id: 'RT01',
    what: 'a route commits a position without comparing the previous one',
    file: STORE,
    find: '    checkExpectedOffsets(state, request)\n',
    replace: '',
    tests: SCENARIOS,
  },
  {
    id: 'RT02',
    what: 'two transactions of a route have a pending position in the same partition',
    file: STORE,
    find: 'request.partitions.some(({ partition }) => hasPendingOffset(',
    replace: '[].some(({ partition }) => hasPendingOffset(',
    tests: SCENARIOS,
  },
  {
    id: 'RT03',
    what: 'a deposed leader moves the position of a route back to the end of its own log',
    file: 'broker/routes/load-cursors.ts',
    find: 'await broker.catchUp.requireSync()',
    replace: 'await Promise.resolve()',
    tests: SCENARIOS,
  },
]
