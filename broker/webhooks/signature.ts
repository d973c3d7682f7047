/** Request signatures, with which a receiver verifies origin and integrity. The format is that of https://www.standardwebhooks.com */
import { createHmac } from 'node:crypto'
import type { StoredSubscription } from '../../controller/metadata/webhooks.ts'
import { TidemarkError } from '../../protocol/errors.ts'

const PREFIX = 'whsec_'

const BYTES_MIN = 24
const BYTES_MAX = 64

/** How long requests are still signed with the previous secret after a rotation. */
export const FORMER_SECRET_MS = 86_400_000

/** The text form of a secret that users see. */
export function formatSecret(secret: Buffer): string {
  return PREFIX + secret.toString('base64')
}

/** Parses a signing secret from its text form. Throws `INVALID_REQUEST` if it is malformed; the message does not include the secret. */
export function parseSecret(text: string): Buffer {
  const encoded = text.startsWith(PREFIX) ? text.slice(PREFIX.length) : undefined
  const secret = Buffer.from(encoded ?? '', 'base64')
  const isValidBase64 = secret.toString('base64').replace(/=+$/, '') === encoded?.replace(/=+$/, '')
  if (encoded === undefined || !isValidBase64 || secret.length < BYTES_MIN || secret.length > BYTES_MAX)
    throw new TidemarkError(
      'INVALID_REQUEST',
      `invalid signing secret: expected ${PREFIX} followed by ${BYTES_MIN} to ${BYTES_MAX} bytes in base64`,
      {
        outcome: 'failed',
      },
    )
  return secret
}

/** The value of the `webhook-signature` header: one signature for each secret that is currently valid. */
export function signaturesOf(
  { secret, formerSecret, formerUntilMs }: Pick<StoredSubscription, 'secret' | 'formerSecret' | 'formerUntilMs'>,
  message: { readonly id: string; readonly timeMs: number; readonly body: Buffer },
): string {
  const secrets = formerSecret.length > 0 && message.timeMs < formerUntilMs ? [secret, formerSecret] : [secret]
  const prefix = `${message.id}.${secondsOf(message.timeMs)}.`
  return secrets.map((key) => `v1,${createHmac('sha256', key).update(prefix).update(message.body).digest('base64')}`).join(' ')
}

/** The value of the `webhook-timestamp` header. */
export function secondsOf(timeMs: number): string {
  return String(Math.floor(timeMs / 1000))
}
