/**
 * The caller of a request, as one node describes it to another. The receiving node authorizes the request and charges quotas as if the
 * caller had connected to it. Where nodes authenticate each other, it trusts the description only together with the node proof.
 */
import { createHash } from 'node:crypto'
import { type AccessEntry, AccessRecord, accessKey } from '../../controller/metadata/access.ts'
import type { MetadataView } from '../../controller/metadata-view.ts'
import { TidemarkError } from '../../protocol/errors.ts'
import { type Access, FULL_ACCESS, NODE_ACCESS } from './access.ts'
import type { AccessControl } from './access-control.ts'

/** How long to wait for metadata that the forwarding node already has. */
const CATCH_UP_MS = 1000

export interface ForwardedCaller {
  /** The forwarding node acts on its own behalf. */
  readonly isNode?: true
  readonly clientId?: string
  /** The client's IP address. Absent if the forwarding node does not authenticate clients. */
  readonly host?: string
  /** Absent for an anonymous client. */
  readonly user?: string
  /** The password or token that the user authenticated with: its key in the metadata, and a digest that changes when it is replaced. */
  readonly credential?: { readonly key: string; readonly digest: string }
  readonly expiresMs?: number
  /** The metadata version of the forwarding node. */
  readonly version?: number
}

const digests = new WeakMap<AccessEntry, string>()

export function encodeCaller(access: Access, clientId: string | undefined, version: number): string {
  const { host, login } = access.identity ?? {}
  const credential = login?.credential && { key: accessKey(login.credential), digest: credentialDigest(login.credential) }
  const caller =
    access === NODE_ACCESS ? { isNode: true } : { clientId, host, user: login?.user, credential, expiresMs: login?.expiresMs, version }
  return Buffer.from(JSON.stringify(caller)).toString('base64url')
}

/** Returns undefined if the header is malformed. */
export function decodeCaller(header: string): ForwardedCaller | undefined {
  try {
    const caller = JSON.parse(Buffer.from(header, 'base64url').toString()) as ForwardedCaller
    return [caller.clientId, caller.host, caller.user].every((text) => text === undefined || typeof text === 'string') ? caller : undefined
  } catch {
    return undefined
  }
}

/** For a node that does not authenticate clients. */
export function unauthenticatedAccess({ isNode }: ForwardedCaller): Access {
  return isNode === true ? NODE_ACCESS : FULL_ACCESS
}

/** The caller's permissions on this node. Rejects with `UNAUTHENTICATED` if its credential has been revoked or replaced. */
export async function forwardedAccess(control: AccessControl, view: MetadataView, header: string): Promise<Access> {
  const caller = decodeCaller(header)
  if (caller === undefined) throw new TidemarkError('INVALID_REQUEST', 'the forwarded caller is malformed', { outcome: 'failed' })
  const { host, user, credential: named, expiresMs, version = 0 } = caller
  if (host === undefined) return unauthenticatedAccess(caller)
  // The user or an ACL may be so recent that this node's metadata does not have it yet.
  await view.waitForVersion(version - 1, { timeoutMs: CATCH_UP_MS })
  if (user === undefined) return control.accessOf(undefined, host)
  const credential = named && view.image.access.get(named.key)
  if (named === undefined || (credential !== undefined && credentialDigest(credential) === named.digest))
    return control.accessOf({ user, credential, expiresMs }, host)
  if (view.image.version < version)
    throw new TidemarkError('UNAVAILABLE', `this node's metadata is too old to verify the credential of ${user}`, { outcome: 'failed' })
  throw new TidemarkError('UNAUTHENTICATED', `the credential of ${user} was revoked or replaced`, { outcome: 'failed' })
}

/** Changes when the credential is replaced. Schedules store it, so the way it is computed must not change. */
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
