/** Handles the calls of other nodes. */
import { findQueue } from '../../../controller/metadata/topology-lookup.ts'
import { TidemarkError } from '../../../protocol/errors.ts'
import { invalidRequest } from '../../limits/request-checks.ts'
import type { Exchanges } from '../exchanges.ts'
import type { ExchangeDeps, RemoteExchanges } from '../services.ts'
import { MemoryStore } from '../stores/memory-store.ts'
import { METADATA_WAIT_MS } from '../topology-client.ts'

export function nodeCalls({ view, catchUp, exchanges }: ExchangeDeps & { readonly exchanges: Exchanges }): RemoteExchanges {
  return {
    async awaitMetadata({ metadataVersion }) {
      await view.waitForVersion(metadataVersion - 1, { timeoutMs: METADATA_WAIT_MS })
      if (view.image.version < metadataVersion)
        throw new TidemarkError('UNAVAILABLE', `this node lacks metadata version ${metadataVersion}`)
      return {}
    },
    async callQueueHome({ resource, id, call }) {
      if (call === undefined) throw invalidRequest('the request has no call')
      if (findQueue(view.image, resource)?.id !== id) await catchUp.requireSync()
      const stored = findQueue(view.image, resource)
      if (stored?.id !== id) throw new TidemarkError('UNKNOWN_TOPIC', `no queue ${JSON.stringify(resource)}`)
      return exchanges.queueOf(stored).serve(call)
    },
    async countTemporaryQueues() {
      const queues = [...exchanges.queues.values()].flatMap(({ store, stored: { resource } }) =>
        store instanceof MemoryStore && !store.isDrained ? { resource, ...store.counts } : [],
      )
      return { queues }
    },
    async deliverReplies({ messages }) {
      exchanges.replies.receive(messages)
      return {}
    },
  }
}
