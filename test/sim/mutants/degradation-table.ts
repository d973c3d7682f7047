/** Mutants that each remove one rule about degraded nodes or a slow controller. */
import type { Mutant } from './mutant.ts'

const DECISIONS = ['test/controller/degradation.test.ts']
const SCENARIOS = ['test/sim/scenarios/degraded.test.ts']

export const DEGRADATION_MUTANTS: readonly Mutant[] = [
  {
    id: 'DG01',
    what: 'a demotion shrinks an ISR below min.insync.replicas',
    file: 'controller/metadata/partition-change.ts',
    find: 'if (this.#canCommit(others.filter(hasRoom)))',
    replace: 'if (others.some(hasRoom))',
    tests: DECISIONS,
  },
  {
    id: 'DG02',
    what: 'a majority of the machines is demoted',
    file: 'controller/metadata/degradation.ts',
    find: '2 * machineCount(degraded) < machineCount(peers)',
    replace: 'machineCount(degraded) < machineCount(peers)',
    tests: DECISIONS,
  },
  {
    id: 'DG03',
    what: 'the probation does not grow after a relapse',
    file: 'controller/demotions.ts',
    find: 'isRelapse ? before.relapses + 1 : 0',
    replace: '0',
    tests: DECISIONS,
  },
  {
    id: 'DG04',
    what: 'a degraded replica does not stand in for a failed one',
    file: 'broker/partitions/replication/leader-state.ts',
    find: ' && this.#isr.length >= this.#minIsr) return false',
    replace: ') return false',
    tests: ['test/broker/partitions/replication/leader-state.test.ts'],
  },
  {
    id: 'DG05',
    what: 'the controller demotes a node without witnesses',
    file: 'controller/stall-detector.ts',
    find: ' || !silence.isConfirmed || ',
    replace: ' || ',
    tests: SCENARIOS,
  },
  {
    id: 'DG06',
    what: 'a node abandons every request that a slow controller has yet to commit',
    file: 'controller/active-controller.ts',
    find: 'this.#writeTimeout = { address, ms }',
    replace: '',
    tests: SCENARIOS,
  },
  {
    id: 'DG07',
    what: 'a heartbeat waits for a slow commit',
    file: 'controller/controller.ts',
    find: '        await this.#heartbeats.submit(effective)\n',
    replace: '        await this.#heartbeats.submit(effective)\n      await this.#queue.done()\n',
    tests: SCENARIOS,
  },
  {
    id: 'DG08',
    what: 'a broker keeps polling a frozen controller for metadata',
    file: 'controller/metadata-observer.ts',
    find: 'if (isSuspect && this.#mayAbandon) poll.abort()',
    replace: '',
    tests: SCENARIOS,
  },
]
