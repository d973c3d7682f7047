/** The exchanges, queues and bindings of AMQP, and the calls between the nodes that serve them. */
import { CREATE, topic } from '../access/required-permissions.ts'
import type { Broker } from '../broker.ts'
import { declareResource, deleteResource } from '../exchanges/operations/change-topology.ts'
import { listTopology } from '../exchanges/operations/list-topology.ts'
import { awaitMetadata, callQueueHome, countTemporaryQueues } from '../exchanges/operations/node-calls.ts'
import type { MethodTable } from '../records/method.ts'

export const EXCHANGE_METHODS: MethodTable<Broker, 'Amqp' | 'ExchangeNodes'> = {
  'Amqp/ListAmqp': { permissions: [topic('describe')], run: listTopology },
  // A binding instead needs `read` on its source and `write` on its destination.
  'Amqp/DeclareAmqp': { permissions: [topic('describe'), ...CREATE], run: declareResource },
  'Amqp/DeleteAmqp': { permissions: [topic('delete')], run: deleteResource },
  'ExchangeNodes/AwaitMetadata': { kind: 'read', run: (_, broker, { metadataVersion }) => awaitMetadata(broker, metadataVersion) },
  'ExchangeNodes/CallQueueHome': { kind: 'idempotent', run: (_, broker, request) => callQueueHome(broker, request) },
  'ExchangeNodes/CountTemporaryQueues': { kind: 'read', run: (_, broker) => countTemporaryQueues(broker) },
  'ExchangeNodes/DeliverReplies': { run: (_, { exchanges }, { messages }) => exchanges.replies.receive(messages) },
}
