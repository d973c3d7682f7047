/** Imports the source's schema registry, with its ids. */
import type { MirrorWarning } from '../../../protocol/gen/tidemark/v1/mirror_nodes.ts'
import { cancelled, sleep, untilAborted } from '../../../protocol/retry.ts'
import { httpTransport } from '../../../schemas/http-transport.ts'
import { withinRateLimit } from '../../../schemas/rate-limit.ts'
import type { RegistryTransport } from '../../../schemas/registry-api.ts'
import { RegistryClient } from '../../../schemas/registry-client.ts'
import { importRegistry } from '../../../schemas/registry-import.ts'
import { THIS_NODE } from '../../records/router.ts'
import { callRegistry } from '../../schemas/operations/registry.ts'
import type { Link } from '../services.ts'
import type { Source } from '../source.ts'

/** A session keeps its client, so that only its first import runs into the registry's rate limit. */
const clients = new WeakMap<Source, RegistryClient>()

export function sourceRegistry({ broker, mirror, source, signal }: Link): RegistryClient | undefined {
  const url = mirror.settings?.schemaRegistry
  if (!url) return undefined
  const wait = (ms: number): Promise<void> => sleep(ms, broker.runtime.timers, signal)
  return clients.getOrInsertComputed(source, () => clientOf(withinRateLimit(httpTransport({ url }), wait), signal))
}

export async function syncSchemas(link: Link): Promise<MirrorWarning[]> {
  const source = sourceRegistry(link)
  if (source === undefined || link.mirror.promoted) return []
  const target = clientOf((request) => callRegistry(THIS_NODE, link.broker, request), link.signal)
  const { failures } = await importRegistry(source, target, false)
  return failures.slice(0, 10).map((failure) => ({ topic: '', message: `cannot import ${failure}` }))
}

function clientOf(transport: RegistryTransport, signal: AbortSignal): RegistryClient {
  return new RegistryClient((request) => (signal.aborted ? Promise.reject(cancelled(signal)) : untilAborted(transport(request), signal)))
}
