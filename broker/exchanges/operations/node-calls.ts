/** Handles the calls of other nodes. */
import { findQueue } from '../../../controller/metadata/topology-lookup.ts'
import { TidemarkError } from '../../../protocol/errors.ts'
import type { CountTemporaryQueuesResponse, QueueHomeRequest, QueueHomeResponse } from '../../../protocol/gen/tidemark/v1/exchange_nodes.ts'
import { invalidRequest } from '../../limits/request-checks.ts'
import type { Exchanges } from '../exchanges.ts'
import type { ExchangeDeps } from '../services.ts'
import { MemoryStore } from '../stores/memory-store.ts'
import { METADATA_WAIT_MS } from '../topology-client.ts'

export type NodeCallDeps = ExchangeDeps & { readonly exchanges: Exchanges }

export async function awaitMetadata({ view }: NodeCallDeps, metadataVersion: number): Promise<void> {
  await view.waitForVersion(metadataVersion - 1, { timeoutMs: METADATA_WAIT_MS })
  if (view.image.version < metadataVersion) throw new TidemarkError('UNAVAILABLE', `this node lacks metadata version ${metadataVersion}`)
}

export async function callQueueHome(broker: NodeCallDeps, { resource, id, call }: QueueHomeRequest): Promise<QueueHomeResponse> {
  const { view, catchUp, exchanges } = broker
  if (call === undefined) throw invalidRequest('the request has no call')
  if (findQueue(view.image, resource)?.id !== id) await catchUp.requireSync()
  const stored = findQueue(view.image, resource)
  if (stored?.id !== id) throw new TidemarkError('UNKNOWN_TOPIC', `no queue ${JSON.stringify(resource)}`)
  return exchanges.queueOf(stored).serve(call)
}

export function countTemporaryQueues({ exchanges }: NodeCallDeps): CountTemporaryQueuesResponse {
  const queues = [...exchanges.queues.values()].flatMap(({ store, stored: { resource } }) =>
    store instanceof MemoryStore && !store.isDrained ? { resource, ...store.counts } : [],
  )
  return { queues }
}
