/** Requests over HTTP as `curl` sends them. */
import type { TestNode } from '../cluster-support.ts'
import type { Deployment } from '../topologies.ts'

/** Where requests go, and with which credentials. A deployment stands for its entry node and its default user. */
export type Endpoint = Pick<Deployment, 'fetch'>

/** The default user at another node. */
export function via(cluster: Deployment, node: TestNode): Endpoint {
  return { fetch: (path, init) => fetch(cluster.url(path, node), { ...init, headers: { ...cluster.user?.headers, ...init?.headers } }) }
}

/** The entry node without credentials. */
export function anonymous(cluster: Deployment): Endpoint {
  return { fetch: (path, init) => fetch(cluster.url(path), init) }
}

export interface Answer {
  readonly status: number
  readonly body: unknown
}

/** `request`: bytes and text are sent as they are. */
export async function post(
  endpoint: Endpoint,
  path: string,
  request: unknown,
  headers: Readonly<Record<string, string>> = {},
): Promise<Answer> {
  const body = typeof request === 'string' || request instanceof Uint8Array ? request : JSON.stringify(request)
  const response = await endpoint.fetch(path, {
    method: 'POST',
    headers: { 'content-type': 'application/json', ...headers },
    body: body as string,
  })
  return { status: response.status, body: await response.json() }
}

/** `name` as in `Cluster/DescribeTopics`. */
export function call(endpoint: Endpoint, name: string, request: unknown, headers?: Readonly<Record<string, string>>): Promise<Answer> {
  return post(endpoint, `/tidemark.v1.${name}`, request, headers)
}
