/** Helpers for library clients that authenticate to secured nodes. */
import type { AuthSettings } from '../../../broker/config/node-config.ts'
import { connect, type ConnectOptions, type Tidemark } from '../../../client/index.ts'
import { clients, startAll, type TestNode } from '../cluster-support.ts'
import { guardedNodes } from './auth-support.ts'

export async function startGuarded(count: number, auth: Partial<AuthSettings> = {}): Promise<TestNode[]> {
  const made = await guardedNodes(count, auth)
  await startAll(made)
  return made
}

export async function clientAs(auth: NonNullable<ConnectOptions['auth']>, nodes: readonly TestNode[]): Promise<Tidemark> {
  const addresses = nodes.map(({ address }) => address)
  const tm = await connect(addresses, { auth })
  clients.push(tm)
  return tm
}
