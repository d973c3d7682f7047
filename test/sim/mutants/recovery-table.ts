/** Mutants that each remove one defence against a damaged disk. */
import type { Mutant } from './mutant.ts'

const RESTARTS = ['test/sim/scenarios/restarts.test.ts']

export const RECOVERY_MUTANTS: readonly Mutant[] = [
  {
    id: 'DD01',
    what: 'a node does not report that a log has lost records',
    file: 'broker/partitions/replication/log-reporter.ts',
    find: ' || this.#parts.inventory.lossOf(replica) !== undefined',
    replace: '',
    tests: RESTARTS,
  },
  {
    id: 'DD02',
    what: 'the controller elects an eligible replica without comparing the logs',
    file: 'controller/metadata/partition-change.ts',
    find: 'comparesLogs = this.#replicas.length > 1',
    replace: 'comparesLogs = false',
    tests: RESTARTS,
  },
  {
    id: 'DD03',
    what: 'a follower discards records below its high watermark',
    file: 'broker/partitions/replication/follower-rules.ts',
    find: 'offset < log.committedOffset || ',
    replace: '',
    tests: RESTARTS,
  },
  {
    id: 'DD04',
    what: 'a follower discards records for a leader whose log was not verified',
    file: 'broker/partitions/replication/follower-rules.ts',
    find: 'unverifiedEpoch !== undefined && ',
    replace: 'false && ',
    tests: RESTARTS,
  },
]
