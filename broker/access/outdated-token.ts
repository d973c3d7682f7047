/**
 * Errors for tokens that were once valid. They do not count towards the limit on failed attempts: after a restart or an expiry, all clients
 * behind one address present such a token at the same time and must be able to authenticate again at once.
 */
import { TidemarkError } from '../../protocol/errors.ts'

const outdated = new WeakSet<TidemarkError>()

export function outdatedToken(message: string): TidemarkError {
  const error = new TidemarkError('UNAUTHENTICATED', message, { outcome: 'failed' })
  outdated.add(error)
  return error
}

export function isOutdatedToken(error: TidemarkError): boolean {
  return outdated.has(error)
}
