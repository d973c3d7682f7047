/** Authenticates requests that are signed with an access key. Errors never contain a key id, because they are logged. */
import type { KeyObject } from 'node:crypto'
import { TidemarkError } from '../../../protocol/errors.ts'
import type { NodeServices } from '../../membership/services.ts'
import { isAccessKeyId } from '../access-keys.ts'
import { type Access, hostOf } from '../access.ts'
import type { Guard } from '../guard.ts'
import type { StoredKey } from '../logins.ts'
import { type Signature, signingKeyOf, verifySignature } from '../signatures.ts'

type SignedRequestDeps = Pick<NodeServices, 'catchUp' | 'time'>

const SKEW_MAX_MS = 15 * 60_000

/** Maximum number of cached signers per node. */
export const SIGNERS_MAX = 10_000

export const CREATE_HINT = 'create an access key with `tidemark token create USER --sqs`'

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

export class SignatureError extends Error {
  readonly reason: 'insecure' | 'unknown-key' | 'expired-key' | 'clock-skew' | 'mismatch'

  constructor(reason: SignatureError['reason'], message: string) {
    super(message)
    this.reason = reason
  }
}

/** Calls `readBody` only after all checks that do not need the body. Rejects with a `SignatureError` or a `TidemarkError`. */
export async function authenticateSigned(
  broker: SignedRequestDeps,
  guard: Guard,
  peer: string,
  signature: Signature,
  readBody: () => Promise<Buffer>,
): Promise<Authenticated> {
  // SDKs always sign, so clients of an open cluster have placeholder keys. They must keep working while authentication is rolled out.
  if (!guard.control.isEnforced && !isAccessKeyId(signature.accessKeyId))
    return { access: await guard.admit(peer, undefined), body: await readBody() }
  try {
    return await authenticateSigner(broker, guard, peer, signature, readBody)
  } catch (error) {
    if (error instanceof SignatureError && error.reason !== 'insecure') countFailedAttempt(guard, peer, error.message)
    throw error
  }
}

/** Audits a failed attempt and counts it towards the limit of the client's address. Throws if that limit has been reached. */
export function countFailedAttempt({ logins }: Guard, peer: string, message: string): void {
  logins.checkRateLimit(hostOf(peer))
  logins.failed(hostOf(peer), new TidemarkError('UNAUTHENTICATED', message))
}

async function authenticateSigner(
  broker: SignedRequestDeps,
  guard: Guard,
  peer: string,
  signature: Signature,
  readBody: () => Promise<Buffer>,
): Promise<Authenticated> {
  const host = hostOf(peer)
  if (!guard.isPrivate(peer)) {
    const remedy = 'use an https endpoint, or list your TLS proxy in auth.tls_proxies'
    throw new SignatureError('insecure', `a signed request from ${host} requires TLS, because it could be replayed: ${remedy}`)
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
    throw new SignatureError('mismatch', `the signature does not match ${describeKey(key)}: ${remedy}`)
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

async function findKey({ catchUp }: SignedRequestDeps, { logins }: Guard, host: string, accessKeyId: string): Promise<StoredKey> {
  logins.checkRateLimit(host)
  if (!isAccessKeyId(accessKeyId))
    throw new SignatureError('unknown-key', `the access key id was not issued by this cluster; ${CREATE_HINT}`)
  const known = logins.findAccessKey(accessKeyId)
  if (known !== undefined) return known
  // Another node may just have created the key, and SDKs do not retry after an authentication error.
  const isCurrent = await catchUp.sync()
  const key = logins.findAccessKey(accessKeyId)
  if (key !== undefined) return key
  if (isCurrent) throw new SignatureError('unknown-key', 'unknown access key id: it was revoked, or another cluster issued it')
  throw new TidemarkError('UNAVAILABLE', 'this node does not know the access key and cannot reach the controller to check for it', {
    outcome: 'failed',
  })
}

function checkValidity({ control }: Guard, key: StoredKey): void {
  if (control.loginError(key.login) === undefined) return
  if (control.remainingMs(key.login) === 0) throw new SignatureError('expired-key', `${describeKey(key)} has expired`)
  throw new SignatureError('unknown-key', `${describeKey(key)} was revoked`)
}

/** Compares with both bounds of cluster time, which differ while the nodes' clocks disagree or after they have jumped. */
function checkSkew({ time }: SignedRequestDeps, { signedAtMs, timestamp }: Signature): void {
  const latestMs = time.atMost()
  if (signedAtMs >= (time.atLeast() ?? latestMs) - SKEW_MAX_MS && signedAtMs <= latestMs + SKEW_MAX_MS) return
  const problem = `the request was signed at ${timestamp}, more than 15 minutes from the cluster time ${new Date(latestMs).toISOString()}`
  throw new SignatureError('clock-skew', `${problem}: check the client's clock`)
}

function describeKey({ name, login }: StoredKey): string {
  return `the access key ${name} of ${login.user}`
}
