/** The `Amqp` service, with which operators manage exchanges, queues and bindings. */
import type { AmqpServer } from '../../../../protocol/gen/tidemark/v1/amqp.ts'
import type { Broker } from '../../../broker.ts'
import { listTopology } from '../../../exchanges/operations/list-topology.ts'
import { handlersFor, same } from '../calls.ts'

// Listing must not load the engine.
const changes = () => import('../../../exchanges/operations/change-topology.ts')

export function createAmqpService(broker: Broker): AmqpServer {
  const handle = handlersFor(broker)
  return {
    listAmqp: handle(same, listTopology, same),
    declareAmqp: handle(same, async (...args) => (await changes()).declareResource(...args), same),
    deleteAmqp: handle(same, async (...args) => (await changes()).deleteResource(...args), same),
  }
}
