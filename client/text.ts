/** Converts between strings and UTF-8. `Buffer` would replace what it cannot convert with U+FFFD, whereas these functions throw. */
import { isUtf8 } from 'node:buffer'
import { isUint8Array } from 'node:util/types'
import { utf8Bytes } from '../protocol/bytes/buffers.ts'
import { TidemarkError } from '../protocol/errors.ts'
import { describeType } from './arguments.ts'

/** Untyped code may also pass bytes, which are copied. */
export function encodeText(text: string): Buffer {
  if (typeof text === 'string' ? text.isWellFormed() : isUint8Array(text)) return utf8Bytes(text)
  const problem =
    typeof text === 'string'
      ? 'the string has half of a surrogate pair, which UTF-8 cannot represent; call toWellFormed() first'
      : `got ${describeType(text)}, expected a string; use json() for other values`
  throw new TidemarkError('SERIALIZATION_FAILED', problem, { outcome: 'failed' })
}

export function decodeText(bytes: Buffer): string {
  const text = bytes.toString()
  if (!text.includes('\ufffd') || isUtf8(bytes)) return text
  throw new TidemarkError('SERIALIZATION_FAILED', "it is not UTF-8 text; read it with the 'bytes' codec")
}
