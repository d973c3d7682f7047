/**
 * The format of access keys. Verifying a signature needs the secret itself, so storing its digest is not enough. The secret is instead
 * derived from the key id, which only clients store, and a salt, which only the cluster stores.
 */
import { createHmac } from 'node:crypto'
import type { Random } from '../../runtime/runtime.ts'

const ID_BYTES = 20
const SALT_BYTES = 32

export function newAccessKey(random: Random): { readonly accessKeyId: string; readonly keySalt: Buffer } {
  return { accessKeyId: Buffer.from(random.bytes(ID_BYTES)).toString('hex'), keySalt: Buffer.from(random.bytes(SALT_BYTES)) }
}

/** Whether the text has the format of the key ids that a cluster issues. */
export function isAccessKeyId(text: string): boolean {
  return text.length === 2 * ID_BYTES && /^[\da-f]+$/.test(text)
}

export function secretOfKey(accessKeyId: string, keySalt: Uint8Array): string {
  return createHmac('sha256', keySalt).update(accessKeyId).digest('hex')
}
