/** Signatures by which a receiver knows that a request is from this cluster and as it was sent: https://www.standardwebhooks.com */
import { createHmac } from 'node:crypto'
import type { StoredSubscription } from '../../controller/metadata/push.ts'
import { TidemarkError } from '../../protocol/errors.ts'

const PREFIX = 'whsec_'

const BYTES_MIN = 24
const BYTES_MAX = 64

/** How long a secret counts beside the one that follows it. */
export const FORMER_SECRET_MS = 86_400_000

/** The form in which people pass a secret on. */
export function formatSecret(secret: Buffer): string {
  return PREFIX + secret.toString('base64')
}

/** Throws `INVALID_REQUEST`, which does not tell the text. */
export function parseSecret(text: string): Buffer {
  const encoded = text.startsWith(PREFIX) ? text.slice(PREFIX.length) : undefined
  const secret = Buffer.from(encoded ?? '', 'base64')
  const isWhole = secret.toString('base64').replace(/=+$/, '') === encoded?.replace(/=+$/, '')
  if (encoded === undefined || !isWhole || secret.length < BYTES_MIN || secret.length > BYTES_MAX)
    throw new TidemarkError('INVALID_REQUEST', `a secret is ${PREFIX} and ${BYTES_MIN} to ${BYTES_MAX} bytes in base64`, {
      outcome: 'failed',
    })
  return secret
}

/** One signature for each secret that counts at the moment, as the header `webhook-signature` has them. */
export function signaturesOf(
  { secret, formerSecret, formerUntilMs }: Pick<StoredSubscription, 'secret' | 'formerSecret' | 'formerUntilMs'>,
  message: { readonly id: string; readonly timeMs: number; readonly body: Buffer },
): string {
  const secrets = formerSecret.length > 0 && message.timeMs < formerUntilMs ? [secret, formerSecret] : [secret]
  const begin = `${message.id}.${secondsOf(message.timeMs)}.`
  return secrets.map((key) => `v1,${createHmac('sha256', key).update(begin).update(message.body).digest('base64')}`).join(' ')
}

/** The header `webhook-timestamp`. */
export function secondsOf(timeMs: number): string {
  return String(Math.floor(timeMs / 1000))
}
