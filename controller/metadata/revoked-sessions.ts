/**
 * Sessions that were logged out before their expiry. Each is stored as a token without a user or a digest, so it authenticates nobody, and
 * older nodes can still read the metadata. Pure.
 */
import type { AccessEntry } from './access-entry.ts'

export type RevokedSession = Extract<AccessEntry, { $case: 'token' }>

const NO_DIGEST = Buffer.alloc(0)

/** The entry that revokes a session. A session is identified by its user and the expiry time in its token. */
export function revocationOf(user: string, expiresMs: number): RevokedSession {
  return {
    $case: 'token',
    value: { user: '', name: `${expiresMs} ${user}`, digest: NO_DIGEST, createdMs: 0, expiresMs: Math.ceil(expiresMs) },
  }
}

export function isRevocation(entry: AccessEntry | undefined): entry is RevokedSession & { readonly value: { readonly user: '' } } {
  return entry?.$case === 'token' && entry.value.user === ''
}

export function revokedUser({ value: { name } }: RevokedSession): string {
  return name.slice(name.indexOf(' ') + 1)
}
