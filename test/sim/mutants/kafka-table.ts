/** Planted mistakes of what Kafka's clients are served. */
import type { Mutant } from './mutant.ts'

export const KAFKA_MUTANTS: readonly Mutant[] = [
  {
    id: 'P01',
    what: 'a Kafka producer is answered before its batch is committed',
    file: 'broker/transport/kafka/handlers/produce.ts',
    find: "  [-1, 'all'],\n",
    replace: "  [-1, 'leader'],\n",
  },
  {
    id: 'P02',
    what: 'responses to a Kafka client leave as soon as they are there',
    file: 'broker/transport/kafka/response-queue.ts',
    find: `    while (this.#entries[0]?.isComplete === true) {
      const { frame, pending } = this.#entries.shift() as InFlight\n`,
    replace: `    for (const entry of this.#entries.filter(({ isComplete }) => isComplete)) {
      this.#entries.splice(this.#entries.indexOf(entry), 1)
      const { frame, pending } = entry\n`,
  },
  {
    id: 'P03',
    what: 'a Kafka consumer commits in a generation that is over',
    file: 'broker/groups/classic-membership.ts',
    find: "  checkGeneration(state, caller, group)\n  if (state.phase === 'syncing' || isNew) throw rebalancing(group)\n",
    replace: "  if (state.phase === 'syncing' || isNew) throw rebalancing(group)\n",
    tests: ['test/broker/groups/classic-membership.test.ts'],
  },
]
