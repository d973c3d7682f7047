/** A node with TLS and required authentication, an administrator with a client certificate, and a user with a password and ACLs. */
import { mkdirSync } from 'node:fs'
import { join } from 'node:path'
import tls from 'node:tls'
import { OPERATIONS, RESOURCE_TYPES } from '../../../broker/transport/kafka/access-numbers.ts'
import { ALTER_USER_SCRAM_CREDENTIALS, CREATE_ACLS } from '../../../broker/transport/kafka/schemas/access.ts'
import { issue } from '../../../cli/security/certificate-maker.ts'
import type { ConnectOptions } from '../../../client/index.ts'
import { saltPassword } from '../../../protocol/scram.ts'
import { NodeProcess } from '../../support/node-process.ts'
import { RawClient } from '../../support/raw-kafka-client.ts'
import { authority, caFileIn, tlsSettings, writeSecret } from '../../support/secured-cluster.ts'

/** This user has all permissions on topics and groups, and none on the cluster. */
export const USER = 'app'
export const PASSWORD = 'a password, with = and ,'

export interface SecureNode {
  readonly node: NodeProcess
  /** The options that connect tidemark's client as the administrator. */
  readonly options: ConnectOptions
  /** Paths of the CA certificate, and of a file with the administrator's key and certificate. */
  readonly authority: string
  readonly administrator: string
}

export async function startSecureNode(directory: string): Promise<SecureNode> {
  mkdirSync(directory, { recursive: true })
  const admin = issue(authority, { commonName: 'admin', days: 2, nowMs: Date.now() })
  const node = await NodeProcess.start(join(directory, 'data'), [], {
    // TLS is optional because the readiness check uses plain HTTP.
    ...tlsSettings(directory, 'optional'),
    TIDEMARK_TLS_CLIENT_AUTH: 'want',
    TIDEMARK_AUTH_MODE: 'required',
  })
  const options = { tls: { ca: authority.cert, cert: admin.cert, key: admin.key } }
  await addUser(node, options.tls)
  return {
    node,
    options,
    authority: caFileIn(directory),
    administrator: writeSecret(join(directory, 'admin.pem'), `${admin.key}${admin.cert}`),
  }
}

async function addUser({ host, port }: NodeProcess, certificate: tls.ConnectionOptions): Promise<void> {
  const socket = tls.connect({ host, port, ...certificate })
  await new Promise<void>((resolve, reject) => socket.once('secureConnect', resolve).once('error', reject))
  using client = new RawClient(socket)
  const salt = Buffer.from('the salt of a user')
  const upsertions = await Promise.all(
    (['SCRAM-SHA-256', 'SCRAM-SHA-512'] as const).map(async (name, at) => {
      const saltedPassword = await saltPassword(name, PASSWORD, salt, 4096)
      return { name: USER, mechanism: at + 1, iterations: 4096, salt, saltedPassword }
    }),
  )
  const everything = {
    resourceName: '*',
    patternType: 3,
    principal: `User:${USER}`,
    host: '*',
    operation: OPERATIONS.all,
    permissionType: 3,
  }
  const creations = [RESOURCE_TYPES.topic, RESOURCE_TYPES.group].map((resourceType) => ({ ...everything, resourceType }))
  const { results: users } = await client.ask(ALTER_USER_SCRAM_CREDENTIALS, 0, { deletions: [], upsertions })
  const { results: rules } = await client.ask(CREATE_ACLS, 3, { creations })
  const failed = [...users, ...rules].find(({ errorCode }) => errorCode !== 0)
  if (failed !== undefined) throw new Error(`the node takes no user: ${failed.errorMessage}`)
}
