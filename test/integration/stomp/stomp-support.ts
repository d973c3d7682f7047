/** STOMP clients that are disconnected after the test. */
import { onTestFinished } from 'vitest'
import { StompClient, type StompHeaders } from '../../support/stomp-client.ts'
import type { TestNode } from '../cluster-support.ts'
import type { Deployment, User } from '../topologies.ts'

export const WIRES = ['tcp', 'ws'] as const
const SECURE_SCHEMES = { tcp: 'tls', ws: 'wss' }

interface Target {
  readonly wire?: (typeof WIRES)[number]
  readonly node?: TestNode
  readonly user?: User | undefined
  readonly headers?: StompHeaders
}

export function stompAt(...target: ConstructorParameters<typeof StompClient>): StompClient {
  const client = new StompClient(...target)
  onTestFinished(() => void client.stream.destroy())
  return client
}

/** By default, connects to the entry node as the default user. */
export function stompTo(
  cluster: Deployment,
  { wire = 'tcp', node = cluster.entry, user = cluster.user, headers }: Target = {},
): Promise<StompClient> {
  const client = stompAt(`${cluster.isSecured ? SECURE_SCHEMES[wire] : wire}://${node.address}`)
  return client.connect({ ...(user && { login: 'token', passcode: user.token }), ...headers })
}

export function textsOf(client: StompClient): string[] {
  return client.all('MESSAGE').map(({ body }) => body.toString())
}
