/**
 * The identity of the original caller, which a node attaches to a request that it forwards. The receiving node authorizes the request and
 * charges quotas as if the caller had connected directly. If nodes authenticate each other, the receiver trusts this identity only when the
 * request proves knowledge of the cluster secret (`node-secret.ts`).
 */
import { createHash } from 'node:crypto'
import { type AccessEntry, AccessRecord, accessKey } from '../../controller/metadata/access.ts'
import type { MetadataView } from '../../controller/feed/metadata-view.ts'
import { TidemarkError } from '../../protocol/errors.ts'
import { type Access, FULL_ACCESS, NODE_ACCESS } from './access.ts'
import type { AccessControl } from './access-control.ts'

/** Maximum time that the receiving node waits for its metadata to catch up with that of the forwarding node. */
const CATCH_UP_MS = 1000

export interface ForwardedCaller {
  /** Set if the forwarding node sends the request on its own behalf, not for a client. */
  readonly isNode?: true
  readonly clientId?: string
  /** The client's IP address. Absent if the forwarding node does not authenticate clients. */
  readonly host?: string
  /** The authenticated user name. Absent for an anonymous client. */
  readonly user?: string
  /** The password or token that the user authenticated with: its key in the metadata, and a digest that changes when it is replaced. */
  readonly credential?: { readonly key: string; readonly digest: string }
  readonly expiresMs?: number
  readonly sessionExpiresMs?: number
  /** The metadata version of the forwarding node. */
  readonly version?: number
}

const digests = new WeakMap<AccessEntry, string>()

export function encodeCaller(access: Access, clientId: string | undefined, version: number): string {
  const { host, login } = access.identity ?? {}
  const credential = login?.credential && { key: accessKey(login.credential), digest: credentialDigest(login.credential) }
  const { user, expiresMs, sessionExpiresMs } = login ?? {}
  const caller = access === NODE_ACCESS ? { isNode: true } : { host, user, credential, expiresMs, sessionExpiresMs, version }
  return Buffer.from(JSON.stringify({ clientId, ...caller })).toString('base64url')
}

/** Decodes the header that `encodeCaller` produces. Returns undefined if the header is malformed. */
export function decodeCaller(header: string): ForwardedCaller | undefined {
  try {
    const caller = JSON.parse(Buffer.from(header, 'base64url').toString()) as ForwardedCaller
    return [caller.clientId, caller.host, caller.user].every((text) => text === undefined || typeof text === 'string') ? caller : undefined
  } catch {
    return undefined
  }
}

/** Returns the access for a forwarded caller who is not subject to ACLs: another node, or any client if authentication is off. */
export function unauthenticatedAccess({ isNode }: ForwardedCaller): Access {
  return isNode === true ? NODE_ACCESS : FULL_ACCESS
}

/**
 * Returns the permissions on this node of the caller identified in a forwarded request's `header`. Rejects with `UNAUTHENTICATED` if the
 * caller's credential has been revoked or replaced.
 */
export async function forwardedAccess(control: AccessControl, view: MetadataView, header: string): Promise<Access> {
  const caller = decodeCaller(header)
  if (caller === undefined) throw new TidemarkError('INVALID_REQUEST', 'the forwarded caller is malformed', { outcome: 'failed' })
  const { host, user, credential: named, expiresMs, sessionExpiresMs, version = 0 } = caller
  if (host === undefined) return unauthenticatedAccess(caller)
  // The user or an ACL may be so recent that this node's metadata does not have it yet.
  await view.waitForVersion(version - 1, { timeoutMs: CATCH_UP_MS })
  if (user === undefined) return control.accessOf(undefined, host)
  const credential = named && view.image.access.get(named.key)
  if (named === undefined || (credential !== undefined && credentialDigest(credential) === named.digest))
    return control.accessOf({ user, credential, expiresMs, sessionExpiresMs }, host)
  if (view.image.version < version)
    throw new TidemarkError('UNAVAILABLE', `this node's metadata is too old to verify the credential of ${user}`, { outcome: 'failed' })
  throw new TidemarkError('UNAUTHENTICATED', `the credential of ${user} was revoked or replaced`, { outcome: 'failed' })
}

/**
 * Returns a digest of a password or token entry, which changes when the credential is replaced. Schedules persist this digest, so the
 * algorithm must not change.
 */
export function credentialDigest(entry: AccessEntry): string {
  let digest = digests.get(entry)
  if (digest === undefined) {
    digest = createHash('sha256')
      .update(AccessRecord.encode({ entry, removed: false }).finish())
      .digest('base64url')
    digests.set(entry, digest)
  }
  return digest
}
