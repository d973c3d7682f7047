/** Imports the source's schema registry, with its ids. */
import { cancelled, untilAborted } from '../../../protocol/retry.ts'
import { httpTransport } from '../../../schemas/http-transport.ts'
import type { RegistryTransport } from '../../../schemas/registry-api.ts'
import { RegistryClient } from '../../../schemas/registry-client.ts'
import { importRegistry } from '../../../schemas/registry-import.ts'
import { THIS_NODE } from '../../records/router.ts'
import { callRegistry } from '../../schemas/operations/registry.ts'
import type { Link, MirrorWarning } from '../services.ts'

export function sourceRegistry({ mirror, signal }: Link): RegistryClient | undefined {
  const url = mirror.settings?.schemaRegistry
  return url ? clientOf(httpTransport({ url }), signal) : undefined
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
