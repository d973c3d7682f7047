/** Authentication for clients that are generated from the gRPC API alone. */
import * as grpc from '@grpc/grpc-js'
import { afterEach, expect, it } from 'vitest'
import { AccessService, AuthenticateRequest } from '../../../protocol/gen/tidemark/v1/access.ts'
import { ClusterService } from '../../../protocol/gen/tidemark/v1/cluster.ts'
import { dialGrpc } from '../../../protocol/grpc/grpc-dial.ts'
import { nodeClock } from '../../../runtime/node.ts'
import type { TestNode } from '../cluster-support.ts'
import { ADMIN } from './auth-support.ts'
import { clientAs, startGuarded } from './client-support.ts'

const open: { close(): void }[] = []
afterEach(() => {
  for (const client of open.splice(0)) client.close()
})

function ask<Request, Response>(
  node: TestNode | undefined,
  method: grpc.MethodDefinition<Request, Response>,
  request: Request,
  headers: Readonly<Record<string, string>> = {},
): Promise<Response> {
  const client = dialGrpc(node?.address ?? '', {}, nodeClock)
  open.push(client)
  const metadata = new grpc.Metadata()
  for (const [name, value] of Object.entries(headers)) metadata.set(name, value)
  const { path, requestSerialize, responseDeserialize } = method
  return new Promise((resolve, reject) => {
    client.makeUnaryRequest(path, requestSerialize, responseDeserialize, request, metadata, (error, response) => {
      if (error === null && response !== undefined) resolve(response)
      else reject(error ?? new Error('no answer'))
    })
  })
}

it('a bearer token in the call metadata authenticates the call, and a call without one is rejected', async () => {
  const nodes = await startGuarded(1)
  const [node] = nodes
  const token = await (await clientAs(ADMIN, nodes)).admin.users.createToken('admin', 'plain')
  const { nodes: known } = await ask(node, ClusterService.describeCluster, {}, { authorization: `Bearer ${token}` })
  expect(known).toHaveLength(1)
  await expect(ask(node, ClusterService.describeCluster, {})).rejects.toMatchObject({ code: grpc.status.UNAUTHENTICATED })
})

it('S09: a password is exchanged for a token, a SCRAM proof cannot be replayed, and malformed requests are rejected', async () => {
  const [node] = await startGuarded(1)
  const authenticate = (step: AuthenticateRequest['step']) => ask(node, AccessService.authenticate, { step })
  const { token, lastsMs } = await authenticate({ $case: 'password', value: ADMIN })
  expect(lastsMs).toBe(3_600_000)
  await ask(node, ClusterService.describeCluster, {}, { authorization: `Bearer ${token}` })
  const start = { mechanism: 'SCRAM-SHA-256', message: 'n,,n=admin,r=abc' }
  const { exchangeId, message } = await authenticate({ $case: 'scramStart', value: start })
  const proof = { exchangeId, message: `c=biws,${message.split(',')[0]},p=AAAA` }
  const refused = { code: grpc.status.UNAUTHENTICATED }
  await expect(authenticate({ $case: 'scramProof', value: proof })).rejects.toMatchObject(refused)
  await expect(authenticate({ $case: 'scramProof', value: proof })).rejects.toMatchObject({
    details: expect.stringContaining('was not started on this node'),
  })
  await expect(authenticate({ $case: 'scramStart', value: { ...start, message: `n,,n=${'x'.repeat(10_000)},r=a` } })).rejects.toMatchObject(
    refused,
  )
  await expect(authenticate({ $case: 'scramStart', value: { ...start, mechanism: 'PLAIN' } })).rejects.toMatchObject({
    code: grpc.status.UNIMPLEMENTED,
  })
  await expect(authenticate(undefined)).rejects.toMatchObject({ code: grpc.status.INVALID_ARGUMENT })
})
