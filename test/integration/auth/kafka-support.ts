/** Helpers that run SASL exchanges with raw Kafka requests. */
import { RawClient } from '../../support/raw-kafka-client.ts'
import { SASL_AUTHENTICATE, SASL_HANDSHAKE } from '../../../broker/transport/kafka/schemas/metadata.ts'
import type { Message } from '../../../broker/transport/kafka/schema.ts'
import type { AccessRecord } from '../../../controller/metadata/access.ts'
import { secretsOf } from '../../../broker/access/scram-exchange.ts'
import { saltPassword, type ScramMechanism } from '../../../protocol/scram.ts'
import { ScramClient } from '../../broker/access/scram-client.ts'
import { ADMIN } from './auth-support.ts'

export type Authenticated = Message<typeof SASL_AUTHENTICATE.response>

export async function passwordOf(user: string, password: string, mechanism: ScramMechanism = 'SCRAM-SHA-256'): Promise<AccessRecord> {
  const salt = Buffer.from('salt of the tests')
  const value = { user, mechanism, ...secretsOf(mechanism, await saltPassword(mechanism, password, salt, 4096), salt, 4096) }
  return { entry: { $case: 'scram', value }, removed: false }
}

export function say(client: RawClient, text: string, version = 2): Promise<Authenticated> {
  return client.ask(SASL_AUTHENTICATE, version, { authBytes: Buffer.from(text) })
}

/** Authenticates with a single-message mechanism, such as PLAIN or OAUTHBEARER. */
export async function sayAll(client: RawClient, mechanism: string, text: string): Promise<Authenticated> {
  await client.ask(SASL_HANDSHAKE, 1, { mechanism })
  return say(client, text)
}

export async function scramLogin(client: RawClient, user: string, password: string, mechanism = 'SCRAM-SHA-256'): Promise<Authenticated> {
  const scram = new ScramClient(user, password, mechanism)
  await client.ask(SASL_HANDSHAKE, 1, { mechanism })
  const first = await say(client, scram.first)
  if (first.errorCode !== 0) return first
  const last = await say(client, scram.last(first.authBytes.toString()))
  if (last.errorCode === 0 && !scram.believes(last.authBytes.toString())) throw new Error('the node does not know the password')
  return last
}

/** Returns a client authenticated as the initial superuser. */
export async function adminClient(port: number): Promise<RawClient> {
  const client = await RawClient.connect(port)
  const { errorMessage } = await scramLogin(client, ADMIN.user, ADMIN.password)
  if (errorMessage !== null) throw new Error(errorMessage)
  return client
}
