/** Helpers for nodes that enforce authentication and ACLs, users with tokens, and calls that present a token. */
import * as grpc from '@grpc/grpc-js'
import { digestOfToken } from '../../../broker/access/logins.ts'
import { NodeSecret } from '../../../broker/access/node-secret.ts'
import { defaultNodeConfig } from '../../../broker/config/config.ts'
import type { AuthSettings, NodeConfig } from '../../../broker/config/node-config.ts'
import type { AccessRecord, Acl } from '../../../controller/metadata/access.ts'
import type { TidemarkError } from '../../../protocol/errors.ts'
import { NODE_PROOF_HEADER } from '../../../protocol/grpc/forwarding.ts'
import { AlterAccessRequest, ControllerService } from '../../../protocol/gen/tidemark/v1/controller.ts'
import { decodeErrorDetail, ERROR_TRAILER, errorOfStatus } from '../../../protocol/grpc/error-wire.ts'
import { fromPartial } from '../../support/partial-messages.ts'
import { ADMIN, SECRET } from '../../support/secured-cluster.ts'
import { clusterOf, type TestNode } from '../cluster-support.ts'
import { writeFile } from '../tls-support.ts'

export { ADMIN, SECRET }

export const GUARDED_AUTH: AuthSettings = {
  ...defaultNodeConfig().auth,
  mode: 'required',
  adminPasswordFile: '/secrets/admin',
  clusterSecretFile: '/secrets/cluster',
}

/** Creates the nodes of one cluster without starting them. Authentication is required, and access is denied unless an ACL allows it. */
export async function guardedNodes(
  count: number,
  auth: Partial<AuthSettings> = {},
  settings: Partial<NodeConfig> = {},
): Promise<TestNode[]> {
  const nodes = await clusterOf(count, { auth: { ...GUARDED_AUTH, ...auth }, ...settings })
  for (const node of nodes) {
    await node.files.makeDirectory('/secrets')
    await writeFile(node.files, '/secrets/admin', `${ADMIN.password}\n`)
    await writeFile(node.files, '/secrets/cluster', `${SECRET}\n`)
  }
  return nodes
}

export type Method<Request, Response> = Pick<
  grpc.MethodDefinition<Request, Response>,
  'path' | 'requestSerialize' | 'responseDeserialize' | 'requestStream'
>

/** Headers that authenticate a call as the initial superuser. */
export const AS_ADMIN = { authorization: `Basic ${Buffer.from(`${ADMIN.user}:${ADMIN.password}`).toString('base64')}` }

export function showing(token: string): Record<string, string> {
  return { authorization: `Bearer ${token}` }
}

/** A gRPC client without the tidemark library. Calls resolve with the first response or reject with a `TidemarkError`. */
export class PlainClient {
  readonly #client: grpc.Client

  constructor(address: string) {
    this.#client = new grpc.Client(address, grpc.credentials.createInsecure())
  }

  call<Request, Response>(
    method: Method<Request, Response>,
    request: Request,
    headers: Readonly<Record<string, string>>,
  ): Promise<Response> {
    const { path, requestSerialize, responseDeserialize, requestStream } = method
    const metadata = new grpc.Metadata()
    for (const [name, value] of Object.entries(headers)) metadata.set(name, value)
    const options = { deadline: Date.now() + 20_000 }
    return new Promise((resolve, reject) => {
      const failed = (error: grpc.ServiceError): void => reject(errorOf(error))
      if (requestStream) {
        const stream = this.#client.makeBidiStreamRequest(path, requestSerialize, responseDeserialize, metadata, options)
        stream.on('error', failed)
        stream.on('data', (response: Response) => {
          resolve(response)
          stream.cancel()
        })
        stream.write(request)
      } else
        this.#client.makeUnaryRequest(path, requestSerialize, responseDeserialize, request, metadata, options, (error, response) => {
          if (error === null) resolve(response as Response)
          else failed(error)
        })
    })
  }

  /** Changes credentials and ACLs through the inter-node API, authenticated with the cluster secret. */
  async alterAccess(records: readonly AccessRecord[], removedUsers: readonly string[] = []): Promise<void> {
    const proof = new NodeSecret(SECRET).proof
    const request = fromPartial(AlterAccessRequest, { records: [...records], removedUsers: [...removedUsers] })
    await this.call(ControllerService.alterAccess, request, { [NODE_PROOF_HEADER]: proof })
  }

  close(): void {
    this.#client.close()
  }
}

function errorOf(error: grpc.ServiceError): TidemarkError {
  const [detail] = error.metadata.get(ERROR_TRAILER)
  return (Buffer.isBuffer(detail) ? decodeErrorDetail(detail) : undefined) ?? errorOfStatus(error.code, error.details, error)
}

export function tokenOf(user: string, token: string): AccessRecord {
  const value = { user, name: 'test', digest: digestOfToken(token), createdMs: 1, expiresMs: 0 }
  return { entry: { $case: 'token', value }, removed: false }
}

export function rule(user: string, rights: Partial<Acl>): AccessRecord {
  const value: Acl = {
    principal: `User:${user}`,
    host: '*',
    operation: 'read',
    resourceType: 'topic',
    resourceName: '*',
    prefixed: false,
    denied: false,
    ...rights,
  }
  return { entry: { $case: 'acl', value }, removed: false }
}

/** Exchanges a password for a session token, as the console does. */
export async function sessionAt({ address }: TestNode, password: typeof ADMIN): Promise<string> {
  const request = { method: 'POST', headers: { 'content-type': 'application/json' }, body: JSON.stringify({ password }) }
  const response = await fetch(`http://${address}/tidemark.v1.Access/Authenticate`, request)
  if (!response.ok) throw new Error(await response.text())
  return ((await response.json()) as { token: string }).token
}
