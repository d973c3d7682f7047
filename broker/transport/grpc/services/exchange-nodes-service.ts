/** The `ExchangeNodes` service, which only other nodes call. */
import type { ExchangeNodesServer } from '../../../../protocol/gen/tidemark/v1/exchange_nodes.ts'
import type { Broker } from '../../../broker.ts'
import { nodeCalls } from '../../../exchanges/operations/node-calls.ts'
import { unary } from '../calls.ts'

export function createExchangeNodesService(broker: Broker): ExchangeNodesServer {
  const calls = nodeCalls(broker)
  return {
    awaitMetadata: unary((request) => calls.awaitMetadata(request)),
    callQueueHome: unary((request) => calls.callQueueHome(request)),
    countTemporaryQueues: unary((request) => calls.countTemporaryQueues(request)),
    deliverReplies: unary((request) => calls.deliverReplies(request)),
  }
}
