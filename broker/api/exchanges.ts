/** The exchanges, queues and bindings of AMQP, and the calls between the nodes that serve them. */
import { CREATE, topic } from '../access/required-permissions.ts'
import type { Broker } from '../broker.ts'
import { declareResource, deleteResource } from '../exchanges/operations/change-topology.ts'
import { listTopology } from '../exchanges/operations/list-topology.ts'
import { nodeCalls } from '../exchanges/operations/node-calls.ts'
import type { MethodTable } from '../records/method.ts'

export const EXCHANGE_METHODS: MethodTable<Broker, 'Amqp' | 'ExchangeNodes'> = {
  'Amqp/ListAmqp': { permissions: [topic('describe')], run: listTopology },
  // A binding instead needs `read` on its source and `write` on its destination.
  'Amqp/DeclareAmqp': { permissions: [topic('describe'), ...CREATE], run: declareResource },
  'Amqp/DeleteAmqp': { permissions: [topic('delete')], run: deleteResource },
  'ExchangeNodes/AwaitMetadata': { run: (_, broker, request) => nodeCalls(broker).awaitMetadata(request) },
  'ExchangeNodes/CallQueueHome': { run: (_, broker, request) => nodeCalls(broker).callQueueHome(request) },
  'ExchangeNodes/CountTemporaryQueues': { run: (_, broker, request) => nodeCalls(broker).countTemporaryQueues(request) },
  'ExchangeNodes/DeliverReplies': { run: (_, broker, request) => nodeCalls(broker).deliverReplies(request) },
}
