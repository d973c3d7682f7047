/** Deliberate bugs (mutants) in the exchange engine. The simulated AMQP workload must detect each. */
import type { Mutant } from './mutant.ts'

const SIMULATION = ['test/sim/pipelines/amqp/amqp.test.ts']

export const EXCHANGE_MUTANTS: readonly Mutant[] = [
  {
    id: 'EX01',
    what: 'a binding is confirmed before the other nodes have it',
    file: 'broker/exchanges/topology-client.ts',
    find: 'if (image.topology === this.#propagated) return',
    replace: 'if (true) return',
    tests: SIMULATION,
  },
  {
    id: 'EX02',
    what: 'a failover requeues the AMQP messages that running nodes hold',
    file: 'broker/exchanges/queue/upkeep.ts',
    find: 'isFencedWorker(view.image, worker)',
    replace: "worker.startsWith('_amqp-')",
    tests: SIMULATION,
  },
  {
    id: 'EX03',
    what: 'an AMQP message is confirmed before it is stored',
    file: 'broker/exchanges/session/publisher.ts',
    find: 'else queue.append(message, (result) => written(result, queue))',
    replace: "else queue.append(message, () => {}), written('stored')",
    tests: SIMULATION,
  },
  {
    id: 'EX04',
    what: 'an AMQP transaction writes its messages separately from its acknowledgements',
    file: 'broker/exchanges/session/transaction.ts',
    find: 'queue !== undefined && isDurable(queue) && message.delayMs === 0',
    replace: 'false',
    tests: SIMULATION,
  },
]
