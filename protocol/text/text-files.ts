/** Decodes configuration and secret files. A byte order mark selects the encoding; without one, the file must be valid UTF-8. */
import { isUtf8 } from 'node:buffer'
import { TextDecoder } from 'node:util'
import { type ErrorCode, TidemarkError } from '../errors.ts'

const BYTE_ORDER_MARKS: readonly (readonly [string, Buffer])[] = [
  ['utf-8', Buffer.from([0xef, 0xbb, 0xbf])],
  ['utf-16le', Buffer.from([0xff, 0xfe])],
  ['utf-16be', Buffer.from([0xfe, 0xff])],
]

/** The number of bytes examined to detect UTF-16 without a byte order mark. */
const SAMPLE_BYTES = 1024

/** Decodes a file and normalizes line endings to \n. Throws `INVALID_CONFIG`, with `name` in the message, if the encoding is invalid. */
export function decodeText(bytes: Buffer, name: string): string {
  const marked = markOf(bytes)?.[0]
  const guess = marked === undefined ? unmarkedUtf16(bytes) : undefined
  if (guess !== undefined) throw notUtf8(name, `looks like ${guess}`, guess)
  try {
    return new TextDecoder(marked, { fatal: true }).decode(bytes).replace(/\r\n?/g, '\n')
  } catch {
    const lines = bytes.toString('latin1').split('\n')
    const line = lines.findIndex((text) => !isUtf8(Buffer.from(text, 'latin1'))) + 1
    if (marked === undefined || marked === 'utf-8') throw notUtf8(name, `is not UTF-8 in line ${line}`, 'windows-1252')
    throw notUtf8(name, `has a ${marked} byte order mark but is not valid ${marked}`, marked)
  }
}

/**
 * Returns the password, token or secret in a one-line file, without trailing blank lines. Spaces on its line are part of it. Errors start
 * with `name` and never quote the content. Throws `INVALID_CONFIG` for a wrong encoding and `code` for other problems.
 */
export function decodeSecret(bytes: Buffer, name: string, code: ErrorCode): string {
  const secret = decodeText(bytes, name).replace(/\n[ \t\n]*$/, '')
  if (secret === '') throw new TidemarkError(code, `${name} is empty`)
  // UTF-32, and non-Latin UTF-16 without a byte order mark, can decode without an error but yield control characters.
  if (/[^\P{Cc}\t\n]/u.test(secret))
    throw new TidemarkError(code, `${name} contains control characters, so it is binary or in another encoding: save it as UTF-8 text`)
  if (secret.includes('\n')) throw new TidemarkError(code, `${name} has more than one line`)
  return secret
}

function notUtf8(name: string, problem: string, encoding: string): TidemarkError {
  return new TidemarkError(
    'INVALID_CONFIG',
    `${name} ${problem}: save it as UTF-8, or convert it with \`iconv -f ${encoding.toUpperCase()} -t UTF-8\``,
  )
}

export function markOf(bytes: Buffer): readonly [string, Buffer] | undefined {
  return BYTE_ORDER_MARKS.find(([, mark]) => bytes.subarray(0, mark.length).equals(mark))
}

/** Whether `bytes` is an incomplete byte order mark. Only then does a streaming reader need to wait for more input. */
export function mayBecomeMark(bytes: Buffer): boolean {
  return BYTE_ORDER_MARKS.some(([, mark]) => bytes.length < mark.length && mark.subarray(0, bytes.length).equals(bytes))
}

/** Detects UTF-16 without a byte order mark: most code units are an ASCII byte next to a zero byte. */
export function unmarkedUtf16(bytes: Buffer): string | undefined {
  const pairs = Math.floor(Math.min(bytes.length, SAMPLE_BYTES) / 2)
  const matchesByteOrder = (letter: number, zero: number): boolean => {
    let count = 0
    for (let at = 0; at < pairs * 2; at += 2) if (bytes[at + zero] === 0 && isAsciiText(bytes[at + letter] ?? 0)) count++
    return pairs > 1 && count * 2 > pairs
  }
  if (matchesByteOrder(0, 1)) return 'utf-16le'
  return matchesByteOrder(1, 0) ? 'utf-16be' : undefined
}

function isAsciiText(byte: number): boolean {
  return (byte >= 0x20 && byte < 0x7f) || (byte >= 0x09 && byte <= 0x0d)
}
