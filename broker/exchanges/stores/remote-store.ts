/** A temporary queue on another node. */
import type { QueueHomeRequest, QueueHomeResponse } from '../../../protocol/gen/tidemark/v1/exchange_nodes.ts'
import { type ExchangeDeps, randomId } from '../services.ts'
import { withCopyBudget } from './copy-budget.ts'
import { type LeasedMessage, memoryOf, type Store } from './store.ts'

export type HomeCall = NonNullable<QueueHomeRequest['call']>

export function remoteStore(broker: ExchangeDeps, callHome: (call: HomeCall, retryMs?: number) => Promise<QueueHomeResponse>): Store {
  return {
    async append(messages) {
      const value = { nodeId: broker.config.nodeId, appendId: randomId(broker), messages: [...messages] }
      const bytes = messages.reduce((sum, message) => sum + memoryOf(message), 0)
      const { count } = await withCopyBudget(broker, bytes, () => callHome({ $case: 'append', value }))
      return messages.map((_, at) => (at < count ? 'stored' : 'full'))
    },
    work: async (value) => (await callHome({ $case: 'work', value }, 0)).leased as LeasedMessage[],
    purge: async () => {
      await callHome({ $case: 'purge', value: true }, 0)
    },
  }
}
