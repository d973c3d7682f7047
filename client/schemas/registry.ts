/** Connects a client of the library to the registry of its cluster, or to an external one. */
import { TidemarkError } from '../../protocol/errors.ts'
import { untilAborted, withRetries } from '../../protocol/retry.ts'
import { type ExternalRegistry, httpTransport } from '../../schemas/http-transport.ts'
import type { RegistryTransport } from '../../schemas/registry-api.ts'
import { RegistryClient } from '../../schemas/registry-client.ts'
import { Attempts } from '../admin/changes.ts'
import type { ClusterClient } from '../cluster-client.ts'
import type { Tidemark } from '../connect.ts'

/** Requests are retried until the client's request timeout, except a DELETE: repeating one of `latest` would delete another version. */
export function registryOf(connection: Tidemark | ClusterClient, external?: ExternalRegistry): RegistryClient {
  const client = (Reflect.get(connection, Symbol.for('tidemark.client')) ?? connection) as ClusterClient
  return new RegistryClient(external === undefined ? clusterTransport(client) : externalTransport(client, external))
}

function clusterTransport(client: ClusterClient): RegistryTransport {
  return async (request) => {
    if (request.method !== 'DELETE') return client.call('callRegistry', request)
    // Fail over to a node that responds before the only attempt.
    await client.describeCluster()
    const attempts = new Attempts()
    const control = Object.assign(attempts, { attemptTimeoutMs: client.requestTimeoutMs, shouldRetry: () => false })
    return attempts.run(() => client.call('callRegistry', request, control))
  }
}

function externalTransport({ runtime, requestTimeoutMs, closed }: ClusterClient, external: ExternalRegistry): RegistryTransport {
  const send = httpTransport({ ...external, timeoutMs: external.timeoutMs ?? requestTimeoutMs })
  return (request) => {
    if (request.method === 'DELETE') return send(request)
    return withRetries(runtime, runtime.clock.monotonic() + requestTimeoutMs, closed, async () => {
      const response = await untilAborted(send(request), closed)
      if (response.status < 500 && response.status !== 429) return response
      const problem = `responded to ${request.method} ${request.path} with status ${response.status}: ${response.body.slice(0, 200)}`
      throw new TidemarkError('REGISTRY_UNAVAILABLE', `the schema registry ${problem}`)
    })
  }
}
