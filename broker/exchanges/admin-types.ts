/** The types of the admin operations. Only the gRPC API serves them, so they have the shapes of its messages and of the metadata. */
export type {
  AmqpResource,
  DeclareAmqpRequest,
  DeclareAmqpResponse,
  DeleteAmqpRequest,
  ListAmqpRequest,
  ListAmqpResponse,
} from '../../protocol/gen/tidemark/v1/amqp.ts'
export type { QueueCounts } from '../../protocol/gen/tidemark/v1/exchange_nodes.ts'
export type { StoredBinding, StoredExchange, StoredQueue } from '../../protocol/gen/tidemark/v1/topology.ts'
