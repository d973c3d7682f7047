/** SCRAM (RFC 5802, 7677) mechanisms and key derivation, shared by client and server. */
import { createHash, createHmac, pbkdf2 } from 'node:crypto'
import { promisify } from 'node:util'
import { TidemarkError } from './errors.ts'

export const SCRAM_MECHANISMS = ['SCRAM-SHA-256', 'SCRAM-SHA-512'] as const
export type ScramMechanism = (typeof SCRAM_MECHANISMS)[number]

/**
 * The allowed range of PBKDF2 iterations. Fewer would make brute-forcing too cheap. More would let a client tie up the node that verifies
 * its password.
 */
export const ITERATIONS_MIN = 4096
export const ITERATIONS_MAX = 100_000

/** The salt length for new passwords. */
export const SALT_BYTES = 16

export function isScramMechanism(name: string): name is ScramMechanism {
  return (SCRAM_MECHANISMS as readonly string[]).includes(name)
}

const derive = promisify(pbkdf2)

/** Derives the salted password (`Hi` in the RFC). This is expensive, so it runs in the thread pool. */
export function saltPassword(mechanism: ScramMechanism, password: string, salt: Uint8Array, iterations: number): Promise<Buffer> {
  const digest = digestOf(mechanism)
  return derive(Buffer.from(password, 'utf8'), salt, iterations, digest === 'sha256' ? 32 : 64, digest)
}

/**
 * Derives the two SCRAM keys. The client proves that it has `clientKey`, of which the node stores only the hash. The node proves that it
 * has `serverKey`.
 */
export function keysOf(mechanism: ScramMechanism, saltedPassword: Uint8Array): { readonly clientKey: Buffer; readonly serverKey: Buffer } {
  return { clientKey: hmac(mechanism, saltedPassword, 'Client Key'), serverKey: hmac(mechanism, saltedPassword, 'Server Key') }
}

export function hmac(mechanism: ScramMechanism, key: Uint8Array, text: string): Buffer {
  return createHmac(digestOf(mechanism), key).update(text).digest()
}

export function hash(mechanism: ScramMechanism, bytes: Uint8Array): Buffer {
  return createHash(digestOf(mechanism)).update(bytes).digest()
}

function digestOf(mechanism: ScramMechanism): 'sha256' | 'sha512' {
  return mechanism === 'SCRAM-SHA-256' ? 'sha256' : 'sha512'
}

/** The error for creating a user who already has a password. */
export function existingUserError(user: string): TidemarkError {
  const message = `user ${user} already exists; change its password with \`tidemark user passwd ${user}\``
  return new TidemarkError('UNACCEPTABLE_CREDENTIAL', message, { outcome: 'failed' })
}
