/** Helpers for plain HTTP requests, as `curl` would send them. */
import type { TestNode } from '../cluster-support.ts'
import type { Deployment } from '../topologies.ts'

/** The target and credentials of requests. A `Deployment` is an endpoint for its entry node and its default user. */
export type Endpoint = Pick<Deployment, 'fetch'>

/** Returns an endpoint that sends requests to `node` as the default user. */
export function via(cluster: Deployment, node: TestNode): Endpoint {
  return { fetch: (path, init) => fetch(cluster.url(path, node), { ...init, headers: { ...cluster.user?.headers, ...init?.headers } }) }
}

/** Returns an endpoint that sends requests to the entry node without credentials. */
export function anonymous(cluster: Deployment): Endpoint {
  return { fetch: (path, init) => fetch(cluster.url(path), init) }
}

export interface JsonResponse {
  readonly status: number
  readonly body: unknown
}

/** Sends a POST request. A `request` that is a string or bytes is sent unchanged, and other values are encoded as JSON. */
export async function post(
  endpoint: Endpoint,
  path: string,
  request: unknown,
  headers: Readonly<Record<string, string>> = {},
): Promise<JsonResponse> {
  const body = typeof request === 'string' || request instanceof Uint8Array ? request : JSON.stringify(request)
  const response = await endpoint.fetch(path, {
    method: 'POST',
    headers: { 'content-type': 'application/json', ...headers },
    body: body as string,
  })
  return { status: response.status, body: await response.json() }
}

/** Calls a gRPC method as JSON over HTTP. `name` has the form `Cluster/DescribeTopics`. */
export function call(
  endpoint: Endpoint,
  name: string,
  request: unknown,
  headers?: Readonly<Record<string, string>>,
): Promise<JsonResponse> {
  return post(endpoint, `/tidemark.v1.${name}`, request, headers)
}
