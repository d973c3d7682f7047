/** A request relayed through `/nodes/N/…` runs as the client's principal, whichever way the client authenticated. */
import { once } from 'node:events'
import type { IncomingMessage } from 'node:http'
import https from 'node:https'
import { json } from 'node:stream/consumers'
import { expect, it } from 'vitest'
import { NodeSecret } from '../../../broker/access/node-secret.ts'
import { openConsole } from '../../../cli/console-files.ts'
import { CALLER_HEADER, FORWARDED_FOR_HEADER, NODE_PROOF_HEADER } from '../../../protocol/grpc/forwarding.ts'
import type { TestNode } from '../cluster-support.ts'
import { authority, certificate, giveCertificate } from '../tls-support.ts'
import { AS_ADMIN, guardedNodes, SECRET } from './auth-support.ts'

/** Returns the user that the request runs as, or the error code. */
async function userAt({ port }: TestNode, prefix: string, options: https.RequestOptions = {}): Promise<unknown> {
  const request = https.get({ host: '127.0.0.1', port, path: `${prefix}/console/session`, ca: authority.cert, agent: false, ...options })
  const [response] = (await once(request, 'response')) as [IncomingMessage]
  const { user, code } = (await json(response)) as { readonly user?: string; readonly code?: string }
  return user ?? code
}

it.each([
  ['three nodes', () => guardedNodes(3)],
  ['one node without a cluster secret', () => guardedNodes(1, { clusterSecretFile: '' }, { voters: [] })],
])("%s: the relaying node passes on the client's identity, never its own", async (_, create) => {
  const nodes = await create()
  const [entry] = nodes as [TestNode]
  for (const node of nodes) await giveCertificate(node, { clientAuth: 'want' })
  await Promise.all(nodes.map((node) => node.start({ openConsole })))
  const prefix = `/nodes/${nodes.length}`
  const { cert, key } = certificate({ commonName: 'billing', hosts: [] })
  await expect.poll(() => userAt(entry, prefix, { cert, key })).toBe('billing')
  expect(await userAt(entry, prefix, { cert, key, headers: AS_ADMIN })).toBe('admin')
  expect(await userAt(entry, prefix)).toBe('UNAUTHENTICATED')

  const caller = Buffer.from(JSON.stringify({ user: 'admin', host: '127.0.0.1' })).toString('base64url')
  const withoutProof = { [CALLER_HEADER]: caller, [FORWARDED_FOR_HEADER]: '127.0.0.1:1' }
  for (const path of ['', prefix]) expect(await userAt(entry, path, { headers: withoutProof })).toBe('UNAUTHENTICATED')
})

it('accepts a password that an older node relays over TLS for a remote client', async () => {
  const [node] = (await guardedNodes(1)) as [TestNode]
  await giveCertificate(node)
  await node.start({ openConsole })
  const headers = { ...AS_ADMIN, [NODE_PROOF_HEADER]: new NodeSecret(SECRET).proof, [FORWARDED_FOR_HEADER]: '10.0.0.1:5000' }
  expect(await userAt(node, '', { headers })).toBe('admin')
})
