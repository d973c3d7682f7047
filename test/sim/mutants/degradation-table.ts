/** Mutants that each remove one rule about degraded nodes or a slow controller. */
import type { Mutant } from './mutant.ts'

const DECISIONS = ['test/controller/degradation.test.ts']
const LOST_DELIVERIES = ['test/sim/scenarios/lost-deliveries.test.ts']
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
    file: 'controller/liveness/demotions.ts',
    find: '(this.#recentHistoryOf(node)?.relapses ?? -1) + 1',
    replace: '0',
    tests: DECISIONS,
  },
  {
    id: 'DG04',
    what: 'a degraded replica does not stand in for a failed one',
    file: 'broker/partitions/replication/leader-state.ts',
    find: '.isDegraded(nodeId) && !this.isShortOfSpace) return false',
    replace: '.isDegraded(nodeId)) return false',
    tests: ['test/broker/partitions/replication/leader-state.test.ts'],
  },
  {
    id: 'DG05',
    what: 'the controller demotes a node without witnesses',
    file: 'controller/liveness/stall-detector.ts',
    find: ' || !silence.isConfirmed || ',
    replace: ' || ',
    tests: SCENARIOS,
  },
  {
    id: 'DG06',
    what: 'a node abandons every request that a slow controller has yet to commit',
    file: 'controller/requests/active-controller.ts',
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
    file: 'controller/feed/metadata-observer.ts',
    find: 'if (isSuspect && this.#mayAbandon) poll.abort()',
    replace: '',
    tests: SCENARIOS,
  },
  {
    id: 'DG09',
    what: 'a job whose delivery was lost waits for its lease to expire',
    file: 'client/queue/queue-partition.ts',
    find: 'this.retiring = holder',
    replace: '',
    tests: LOST_DELIVERIES,
  },
  {
    id: 'DG10',
    what: 'a retired worker id loses the jobs that it is running',
    file: 'client/queue/lease-holder.ts',
    find: 'this.#unsettled?.add(delivery)',
    replace: '',
    tests: LOST_DELIVERIES,
  },
  {
    id: 'DG11',
    what: 'a worker keeps leasing jobs under a retired id',
    file: 'client/queue/queue-partition.ts',
    find: '++this.#retiredCount}`)',
    replace: '0}`.slice(0, -2))',
    tests: LOST_DELIVERIES,
  },
  {
    id: 'DG12',
    what: 'a forwarding node does not release the jobs of a lost response',
    file: 'broker/queues/operations/jobs.ts',
    find: 'if (wanted.newWorkerId === undefined) return',
    replace: 'return',
    tests: LOST_DELIVERIES,
  },
  {
    id: 'DG13',
    what: 'brokers test only their established connections',
    file: 'broker/membership/link-monitor.ts',
    find: 'if (Number.isInteger(round))',
    replace: 'if (false)',
    tests: SCENARIOS,
  },
]
