/** Deliberate bugs (mutants) in job ids, deduplication, dependencies and retries. */
import type { Mutant } from './mutant.ts'

const FAILOVERS = ['test/sim/scenarios/job-failovers.test.ts']
const RETRIES = ['test/sim/pipelines/jobs/retries.test.ts']
const WAITS = ['test/sim/scenarios/job-waits.test.ts']

export const JOB_MUTANTS: readonly Mutant[] = [
  {
    id: 'JB01',
    what: 'a new leader keeps the deduplication ids of lost records',
    file: 'broker/queues/deduplication/deduplicator.ts',
    find: 'if (forgetFrom !== undefined)',
    replace: 'if (false)',
    tests: FAILOVERS,
  },
  {
    id: 'JB02',
    what: 'an unblocked job starts while a younger job of its key is running',
    file: 'broker/queues/state/queue-state.ts',
    find: 'waits ? 1 : at + 1',
    replace: 'at + 1',
    tests: FAILOVERS,
  },
  {
    id: 'JB03',
    what: 'deduplication ids are evicted by the clock, although a partition lags',
    file: 'broker/queues/deduplication/deduplicator.ts',
    find: 'eviction.watermarkMs - keptMs',
    replace: 'broker.time.atMost() - keptMs',
    tests: WAITS,
  },
  {
    id: 'JB04',
    what: 'the sweep removes the cancellation of a job that is still unread',
    file: 'broker/queues/status/cancellation-sweeper.ts',
    find: ' && where < from',
    replace: '',
    tests: WAITS,
  },
  {
    id: 'JB05',
    what: 'a result is not held for the delay of its dependent job',
    file: 'broker/queues/dependencies/result-holds.ts',
    find: ' + hold.delayMs',
    replace: '',
    tests: WAITS,
  },
  {
    id: 'JB06',
    what: 'a job starts when the first of its dependencies has completed',
    file: 'broker/queues/dependencies/dependents.ts',
    find: 'else if (open.size === 0) waitFor(failures.takeUnconfirmed())',
    replace: 'else decide(undefined)',
    tests: ['test/sim/pipelines/jobs/jobs.test.ts'],
  },
  {
    id: 'JB07',
    what: 'a resumed job does not wait for its dependencies again',
    file: 'broker/queues/retries/retry-decisions.ts',
    find: '? nowMs : 0',
    replace: '? 0 : 0',
    tests: RETRIES,
  },
  {
    id: 'JB08',
    what: 'a failed dependent job resumes only if its status is requested',
    file: 'broker/queues/retries/failed-dependents.ts',
    find: 'counts.get(key) !== before.get(key)',
    replace: 'false',
    tests: RETRIES,
  },
  {
    id: 'JB09',
    what: 'a retry leaves the dead letter unresolved',
    file: 'broker/queues/dead-letters/letter-retries.ts',
    find: 'return { offsets, journal: isOwn',
    replace: 'return { offsets: [], journal: isOwn',
    tests: RETRIES,
  },
  {
    id: 'JB10',
    what: 'a key keeps its turn after its job has started',
    file: 'broker/queues/limits/key-turns.ts',
    find: 'lane.turn = ++this.#lastTurn\n',
    replace: 'lane.turn += 0\n',
    tests: ['test/broker/queues/policies.test.ts'],
  },
  {
    id: 'JB11',
    what: 'a job stays in the lane of its old key after a recheck',
    file: 'broker/queues/state/queue-state.ts',
    find: 'this.job(offset)?.key === key &&',
    replace: '',
    tests: ['test/broker/queues/policies.test.ts'],
  },
  {
    id: 'JB12',
    what: 'an urgent job runs again when the scan reaches its record',
    file: 'broker/queues/state/intake.ts',
    find: "if (present?.state === 'finished' || ",
    replace: 'if (',
    tests: ['test/sim/scenarios/worker-limits.test.ts'],
  },
  {
    id: 'JB13',
    what: 'a delayed job does not keep its custom id',
    file: 'broker/schedules/waiting-summary.ts',
    find: ', JOB_HEADERS.customId]',
    replace: ']',
    tests: WAITS,
  },
]
