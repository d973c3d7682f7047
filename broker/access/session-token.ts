/**
 * The format of session tokens: `tms_<claims>.<password signature>.<cluster signature>`.
 *
 * The password signature uses the user's SCRAM server key, so changing the password invalidates the token. The server key is stored in the
 * data directory. The cluster signature uses a key derived from the cluster secret, which is not stored there, so a copy of the data
 * directory is not enough to forge a token.
 */
import { createHmac, timingSafeEqual } from 'node:crypto'
import { TidemarkError } from '../../protocol/errors.ts'
import { isScramMechanism, type ScramMechanism } from '../../protocol/scram.ts'

export const SESSION_PREFIX = 'tms_'

/**
 * The keys for the cluster signature of session tokens. New tokens are signed with the first key, and a signature by any of the keys is
 * accepted.
 */
export type SessionKeys = readonly [Uint8Array, ...Uint8Array[]]

export interface SessionClaims {
  readonly user: string
  readonly mechanism: ScramMechanism
  readonly expiresMs: number
}

export interface SessionToken extends SessionClaims {
  hasPasswordSignature(serverKey: Uint8Array): boolean
  hasClusterSignature(keys: SessionKeys): boolean
}

export function signSession({ user, mechanism, expiresMs }: SessionClaims, serverKey: Uint8Array, [key]: SessionKeys): string {
  const claims = Buffer.from(JSON.stringify([user, mechanism, expiresMs])).toString('base64url')
  const signed = `${claims}.${sign(serverKey, claims)}`
  return `${SESSION_PREFIX}${signed}.${sign(key, signed)}`
}

/** Parses a session token without verifying its signatures or its expiry. Throws `UNAUTHENTICATED` for a malformed token. */
export function parseSession(token: string): SessionToken {
  const [claims = '', passwordSignature = '', clusterSignature = ''] = token.slice(SESSION_PREFIX.length).split('.')
  return {
    ...parseClaims(claims),
    hasPasswordSignature: (serverKey) => isSameText(passwordSignature, sign(serverKey, claims)),
    hasClusterSignature: (keys) => keys.some((key) => isSameText(clusterSignature, sign(key, `${claims}.${passwordSignature}`))),
  }
}

function parseClaims(claims: string): SessionClaims {
  try {
    const [user, mechanism, expiresMs] = JSON.parse(Buffer.from(claims, 'base64url').toString('utf8')) as [string, ScramMechanism, number]
    if (typeof user === 'string' && isScramMechanism(mechanism) && typeof expiresMs === 'number') return { user, mechanism, expiresMs }
  } catch {
    // The error for a malformed token is thrown below.
  }
  throw new TidemarkError('UNAUTHENTICATED', 'the session token is malformed')
}

function sign(key: Uint8Array, text: string): string {
  return createHmac('sha256', key).update(`tidemark session ${text}`).digest('base64url')
}

function isSameText(a: string, b: string): boolean {
  const [left, right] = [Buffer.from(a), Buffer.from(b)]
  return left.length === right.length && timingSafeEqual(left, right)
}
