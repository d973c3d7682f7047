/**
 * Verifies AWS Signature Version 4. Pure.
 *
 * `@smithy/signature-v4` can verify a request only by signing it again, which takes several times as long. The tests compare with it.
 */
import { createHmac, createSecretKey, hash, type KeyObject, timingSafeEqual } from 'node:crypto'

export const ALGORITHM = 'AWS4-HMAC-SHA256'

export interface Signature {
  readonly accessKeyId: string
  /** `DATE/REGION/sqs/aws4_request`. */
  readonly scope: string
  /** The `X-Amz-Date` header. */
  readonly timestamp: string
  readonly signedAtMs: number
  /** The canonical request without its last line, which is the digest of the body. */
  readonly canonicalHead: string
  readonly value: Buffer
}

/** Returns a `KeyObject`, because `createHmac` of Node.js 24 takes several times as long with a buffer. */
export function signingKeyOf(secret: string, scope: string): KeyObject {
  return scope.split('/').reduce((key, part) => createSecretKey(hmac(key, part)), createSecretKey(`AWS4${secret}`, 'utf8'))
}

/** Compares in constant time. The body is always hashed here: `X-Amz-Content-Sha256` is only the client's claim. */
export function verifySignature({ scope, timestamp, canonicalHead, value }: Signature, signingKey: KeyObject, body: Buffer): boolean {
  // Node.js decodes headers as Latin-1, so this encoding restores the bytes that were sent.
  const digest = hash('sha256', Buffer.from(canonicalHead + hash('sha256', body), 'latin1'))
  return timingSafeEqual(hmac(signingKey, `${ALGORITHM}\n${timestamp}\n${scope}\n${digest}`), value)
}

function hmac(key: KeyObject, text: string): Buffer {
  return createHmac('sha256', key).update(text, 'latin1').digest()
}
