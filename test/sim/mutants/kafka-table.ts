/** Deliberate bugs (mutants) in the code that serves Kafka clients, for mutation testing. */
import type { Mutant } from './mutant.ts'

export const KAFKA_MUTANTS: readonly Mutant[] = [
  {
    id: 'P01',
    what: 'a Kafka produce request with acks=all is acknowledged before its batch is committed',
    file: 'broker/transport/kafka/handlers/produce.ts',
    find: "  [-1, 'all'],\n",
    replace: "  [-1, 'leader'],\n",
  },
  {
    id: 'P02',
    what: 'Kafka responses are sent in completion order instead of request order',
    file: 'broker/transport/kafka/response-queue.ts',
    find: `    while (this.#entries[0]?.isComplete === true) {
      const { frame, pending } = this.#entries.shift() as InFlight\n`,
    replace: `    for (const entry of this.#entries.filter(({ isComplete }) => isComplete)) {
      this.#entries.splice(this.#entries.indexOf(entry), 1)
      const { frame, pending } = entry\n`,
  },
  {
    id: 'P03',
    what: 'an offset commit from a stale Kafka group generation is accepted',
    file: 'broker/groups/classic-membership.ts',
    find: "  checkGeneration(state, caller, group)\n  if (state.phase === 'syncing' || isNew) throw rebalancing(group)\n",
    replace: "  if (state.phase === 'syncing' || isNew) throw rebalancing(group)\n",
    tests: ['test/broker/groups/classic-membership.test.ts'],
  },
]
