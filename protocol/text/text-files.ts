/** Decodes configuration and secret files. A byte order mark selects the encoding; without one, the file must be valid UTF-8. */
import { isUtf8 } from 'node:buffer'
import { TextDecoder } from 'node:util'
import { type ErrorCode, TidemarkError } from '../errors.ts'

const BYTE_ORDER_MARKS: readonly (readonly [string, Buffer])[] = [
  ['utf-8', Buffer.from([0xef, 0xbb, 0xbf])],
  ['utf-16le', Buffer.from([0xff, 0xfe])],
  ['utf-16be', Buffer.from([0xfe, 0xff])],
]

/** Such input can decode without an error, so it needs a check of its own. */
export const HAS_NUL = 'contains NUL bytes, so it is binary, UTF-32, or UTF-16 without a byte order mark'

/** Decodes a file and normalizes line endings to \n. Throws `INVALID_CONFIG`, with `name` in the message, if the encoding is invalid. */
export function decodeText(bytes: Buffer, name: string): string {
  const [encoding = 'utf-8'] = markOf(bytes) ?? []
  const refusal = (problem: string) => new TidemarkError('INVALID_CONFIG', `${name} ${problem}: save it as UTF-8`)
  let text: string
  try {
    text = new TextDecoder(encoding, { fatal: true }).decode(bytes)
  } catch {
    if (encoding !== 'utf-8') throw refusal(`has a ${encoding} byte order mark but is not valid ${encoding}`)
    if (bytes.includes(0)) throw refusal(HAS_NUL)
    const lines = bytes.toString('latin1').split('\n')
    throw refusal(`is not UTF-8 in line ${lines.findIndex((line) => !isUtf8(Buffer.from(line, 'latin1'))) + 1}`)
  }
  if (text.includes('\0')) throw refusal(HAS_NUL)
  return text.replace(/\r\n?/g, '\n')
}

/**
 * Returns the password, token or secret in a one-line file, without trailing blank lines. Spaces on its line are part of it. Errors start
 * with `name` and never quote the content. Throws `INVALID_CONFIG` for a wrong encoding and `code` for other problems.
 */
export function decodeSecret(bytes: Buffer, name: string, code: ErrorCode): string {
  const secret = decodeText(bytes, name).replace(/\n[ \t\n]*$/, '')
  if (secret === '') throw new TidemarkError(code, `${name} is empty`)
  // Non-Latin UTF-16 without a byte order mark can decode without an error and without NUL bytes.
  if (/[^\P{Cc}\t\n]/u.test(secret))
    throw new TidemarkError(code, `${name} contains control characters, so it is binary or in another encoding: save it as UTF-8 text`)
  if (secret.includes('\n')) throw new TidemarkError(code, `${name} has more than one line`)
  return secret
}

export function markOf(bytes: Buffer): readonly [string, Buffer] | undefined {
  return BYTE_ORDER_MARKS.find(([, mark]) => bytes.subarray(0, mark.length).equals(mark))
}

/** Whether `bytes` is an incomplete byte order mark. Only then does a streaming reader need to wait for more input. */
export function mayBecomeMark(bytes: Buffer): boolean {
  return BYTE_ORDER_MARKS.some(([, mark]) => bytes.length < mark.length && mark.subarray(0, bytes.length).equals(bytes))
}
