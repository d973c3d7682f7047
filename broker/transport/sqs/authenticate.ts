/** Authenticates SQS requests: by signature, or else like any other HTTP request. Errors never contain a key id, because they are logged. */
import type { KeyObject } from 'node:crypto'
import { TidemarkError } from '../../../protocol/errors.ts'
import { type Access, hostOf } from '../../access/access.ts'
import { isAccessKeyId } from '../../access/access-keys.ts'
import type { Guard } from '../../access/guard.ts'
import type { StoredKey } from '../../access/logins.ts'
import type { Broker } from '../../broker.ts'
import { accessOf, type Exchange } from '../http/exchange.ts'
import { SqsError } from './errors.ts'
import { isSignature, parseSignature, type Signature, signingKeyOf, verifySignature } from './signature.ts'

const SKEW_MAX_MS = 15 * 60_000

/** Maximum number of cached signers per node. */
export const SIGNERS_MAX = 10_000

/** The errors that are audited and count towards the limit on failed authentication attempts. */
const FAILED_ATTEMPTS: ReadonlySet<SqsError['type']> = new Set([
  'IncompleteSignature',
  'InvalidClientTokenId',
  'ExpiredToken',
  'RequestExpired',
  'SignatureDoesNotMatch',
])

const CREATE_HINT = 'create an access key with `tidemark token create USER --sqs`'

export interface Authenticated {
  readonly access: Access
  readonly body: Buffer
}

/** A client that has sent a valid signature, with the signing key of its latest scope. */
interface Signer {
  readonly key: StoredKey
  readonly access: Access
  readonly scope: string
  readonly signingKey: KeyObject
}

/** The signers of each node, keyed by IP address and key id. Only a valid signature adds an entry. */
const signersByNode = new WeakMap<Guard, Map<string, Signer>>()

/**
 * Returns the caller's permissions and the request body. `readBody` must return the bytes as they were sent, and is called only after all
 * checks that do not need the body. Rejects with an `SqsError` or a `TidemarkError`.
 */
export async function authenticate(exchange: Exchange, broker: Broker, readBody: () => Promise<Buffer>): Promise<Authenticated> {
  const { guard } = broker
  const { request, peer } = exchange
  const { authorization } = request.headers
  if (guard === undefined || !isSignature(authorization)) {
    if (authorization === undefined && guard?.control.allowsAnonymous === false && guard.certificateLogin(peer) === undefined)
      throw new SqsError('MissingAuthenticationToken', `the request has no Authorization header; ${CREATE_HINT}`)
    return { access: await accessOf(broker, exchange), body: await readBody() }
  }
  try {
    const signature = parseSignature(request)
    // SDKs always sign, so clients of an open cluster have placeholder keys. They must keep working while authentication is rolled out.
    if (!guard.control.isEnforced && !isAccessKeyId(signature.accessKeyId))
      return { access: await guard.admit(peer, undefined), body: await readBody() }
    return await authenticateSigner(broker, guard, peer, signature, readBody)
  } catch (error) {
    if (error instanceof SqsError && FAILED_ATTEMPTS.has(error.type)) {
      guard.logins.checkRateLimit(hostOf(peer))
      guard.logins.failed(hostOf(peer), new TidemarkError('UNAUTHENTICATED', error.message))
    }
    throw error
  }
}

async function authenticateSigner(
  broker: Broker,
  guard: Guard,
  peer: string,
  signature: Signature,
  readBody: () => Promise<Buffer>,
): Promise<Authenticated> {
  const host = hostOf(peer)
  if (!guard.isPrivate(peer)) {
    const remedy = 'use an https endpoint, or list your TLS proxy in auth.tls_proxies'
    throw new SqsError('InvalidSecurity', `a signed request from ${host} requires TLS, because it could be replayed: ${remedy}`)
  }
  const { accessKeyId, scope } = signature
  const signers = signersOf(guard)
  const cacheKey = `${host} ${accessKeyId}`
  // As with tokens, a known signer is exempt from the rate limit, so that a misconfigured client does not lock out others at its address.
  const key = signers.get(cacheKey)?.key ?? (await findKey(broker, guard, host, accessKeyId))
  await broker.time.whenKnown()
  checkValidity(guard, key)
  checkSkew(broker, signature)
  const body = await readBody()
  checkValidity(guard, key)
  const cached = signers.get(cacheKey)
  const signingKey = cached?.scope === scope ? cached.signingKey : signingKeyOf(key.secret, scope)
  if (!verifySignature(signature, signingKey, body)) {
    const remedy = 'check the secret access key, and that no proxy changes the Host header, the path or the body'
    throw new SqsError('SignatureDoesNotMatch', `the signature does not match ${describeKey(key)}: ${remedy}`)
  }
  const access = cached?.access ?? guard.accessFor(key.login, peer)
  if (cached?.scope !== scope) {
    if (signers.size >= SIGNERS_MAX) signers.clear()
    signers.set(cacheKey, { key, access, scope, signingKey })
  }
  return { access, body }
}

function signersOf(guard: Guard): Map<string, Signer> {
  let signers = signersByNode.get(guard)
  if (signers === undefined) {
    signers = new Map()
    signersByNode.set(guard, signers)
  }
  return signers
}

async function findKey({ catchUp }: Broker, { logins }: Guard, host: string, accessKeyId: string): Promise<StoredKey> {
  logins.checkRateLimit(host)
  if (!isAccessKeyId(accessKeyId))
    throw new SqsError('InvalidClientTokenId', `the access key id was not issued by this cluster; ${CREATE_HINT}`)
  const known = logins.findAccessKey(accessKeyId)
  if (known !== undefined) return known
  // Another node may just have created the key, and SDKs do not retry after an authentication error.
  const isCurrent = await catchUp.sync()
  const key = logins.findAccessKey(accessKeyId)
  if (key !== undefined) return key
  if (isCurrent) throw new SqsError('InvalidClientTokenId', 'unknown access key id: it was revoked, or another cluster issued it')
  throw new TidemarkError('UNAVAILABLE', 'this node does not know the access key and cannot reach the controller to check for it', {
    outcome: 'failed',
  })
}

function checkValidity({ control }: Guard, key: StoredKey): void {
  if (control.loginError(key.login) === undefined) return
  if (control.remainingMs(key.login) === 0) throw new SqsError('ExpiredToken', `${describeKey(key)} has expired`)
  throw new SqsError('InvalidClientTokenId', `${describeKey(key)} was revoked`)
}

/** Compares with both bounds of cluster time, which differ while the nodes' clocks disagree or after they have jumped. */
function checkSkew({ time }: Broker, { signedAtMs, timestamp }: Signature): void {
  const latestMs = time.atMost()
  if (signedAtMs >= (time.atLeast() ?? latestMs) - SKEW_MAX_MS && signedAtMs <= latestMs + SKEW_MAX_MS) return
  const problem = `the request was signed at ${timestamp}, more than 15 minutes from the cluster time ${new Date(latestMs).toISOString()}`
  throw new SqsError('RequestExpired', `${problem}: check the client's clock`)
}

function describeKey({ name, login }: StoredKey): string {
  return `the access key ${name} of ${login.user}`
}
