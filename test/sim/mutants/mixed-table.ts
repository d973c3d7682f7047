/** Deliberate bugs (mutants) that show only where features meet. The seeds of the mixed workload must detect each. */
import type { Mutant } from './mutant.ts'

const SIMULATION = ['test/sim/pipelines/mixed/mixed.test.ts']

export const MIXED_MUTANTS: readonly Mutant[] = [
  {
    id: 'FC01',
    what: 'a length limit counts the markers and the aborted records of a backlog',
    file: 'broker/exchanges/stores/message-counter.ts',
    find: 'if (isFarFromLimit && isContiguous && filter.length === 0) return',
    replace: 'if (true) return',
    tests: SIMULATION,
  },
  {
    id: 'FC02',
    what: 'a restored mirror aborts the transactions that are open at its source',
    file: 'broker/archive/restore/prepare-topic.ts',
    find: 'if (isMirrored(target)) {',
    replace: 'if (false) {',
    tests: SIMULATION,
  },
  {
    id: 'FC03',
    what: 'a mirror of a restored cluster gets its aborted transactions as committed',
    file: 'broker/records/operations/fetch.ts',
    find: '.then(withOutcomesApplied)',
    replace: '.then(({ batches }) => withOutcomesApplied({ batches, aborted: [] }))',
    tests: SIMULATION,
  },
  {
    id: 'FC04',
    what: 'a restored mirror takes the missing producer ids of a compacted log for replaced records',
    file: 'broker/mirrors/history-check.ts',
    find: '[withProducerOf(ours[0], theirs)]',
    replace: '[ours[0] && readProducerId(ours[0]) >= 0 ? withProducerOf(ours[0], theirs) : theirs]',
    tests: SIMULATION,
  },
  {
    id: 'FC05',
    what: 'a mirror gives the open transactions of two producers the same id',
    file: 'broker/mirrors/open-transactions.ts',
    find: 'isTransactionalBatch(batch) ? this.#localIdFor(sourceId) : localIdOf(sourceId)',
    replace: 'localIdOf(sourceId)',
    tests: SIMULATION,
  },
  {
    id: 'FC06',
    what: 'a queue expires before its due dead letters are written',
    file: 'broker/exchanges/queue/upkeep.ts',
    find: 'this.#expiry?.isComplete === true',
    replace: 'true',
    tests: SIMULATION,
  },
]
