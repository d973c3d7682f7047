/**
 * Splits bytes into lines without decoding them, so that invalid UTF-8 is preserved. A line ends with LF or CRLF. In text that has no LF at
 * all, a line ends with CR.
 */
import { TidemarkError } from '../../protocol/errors.ts'

/** The largest record that any topic can accept, and therefore the limit for a line or file. */
export const RECORD_BYTES_MAX: number = 64 * 1024 * 1024

const NEWLINE = 0x0a
const RETURN = 0x0d

export interface SplitOptions {
  readonly maxBytes?: number
  /** True if the input may be binary. A CR alone then never ends a line. */
  readonly isBinary?: boolean
  /** Called with the last line, before it is yielded, if it lacks its terminator. */
  readonly onUnterminated?: ((line: Buffer) => void) | undefined
}

/**
 * Splits the input into lines. Yields one array of lines per chunk, which is cheap even for millions of short lines. The last line may lack
 * its terminator. Throws `USAGE` for a line that is longer than `maxBytes`.
 */
export async function* splitLines(
  input: AsyncIterable<Buffer>,
  { maxBytes = RECORD_BYTES_MAX, isBinary = false, onUnterminated }: SplitOptions = {},
): AsyncGenerator<Buffer[], void, undefined> {
  let pieces: Buffer[] = []
  let pendingBytes = 0
  let hasNewline = false
  const isCrOnly = (): boolean =>
    !isBinary && !hasNewline && pieces.some((piece) => piece.includes(RETURN)) && pieces.every((piece) => piece.every(isTextByte))
  for await (const chunk of input) {
    const lines: Buffer[] = []
    let start = 0
    for (let end = chunk.indexOf(NEWLINE); end >= 0; end = chunk.indexOf(NEWLINE, start)) {
      lines.push(withoutReturn(joined(pieces, chunk.subarray(start, end))))
      pieces = []
      pendingBytes = 0
      start = end + 1
    }
    if (start < chunk.length) pieces.push(chunk.subarray(start))
    pendingBytes += chunk.length - start
    hasNewline ||= lines.length > 0
    if (pendingBytes > maxBytes) {
      const advice = isCrOnly() ? "; if lines end with CR alone, convert the input with tr '\\r' '\\n'" : ''
      throw new TidemarkError('USAGE', `a line is longer than ${maxBytes} bytes${advice}`)
    }
    if (lines.length > 0) yield lines
  }
  if (pieces.length === 0) return
  const rest = withoutReturn(Buffer.concat(pieces))
  const lines = isCrOnly() ? splitAtReturns(rest) : [rest]
  if (pieces.at(-1)?.at(-1) !== RETURN) onUnterminated?.(lines.at(-1) as Buffer)
  yield lines
}

/** True if a line contains a CR that was not treated as a line ending. */
export function hasReturn(line: Buffer): boolean {
  return line.includes(RETURN)
}

/** Whether the byte is usual in text, which has no control characters except whitespace and escape. */
export function isTextByte(byte: number): boolean {
  return byte >= 0x20 || (byte >= 0x09 && byte <= RETURN) || byte === 0x1b
}

function splitAtReturns(text: Buffer): Buffer[] {
  const lines: Buffer[] = []
  let start = 0
  for (let end = text.indexOf(RETURN); end >= 0; end = text.indexOf(RETURN, start)) {
    lines.push(text.subarray(start, end))
    start = end + 1
  }
  lines.push(text.subarray(start))
  return lines
}

function joined(pieces: readonly Buffer[], last: Buffer): Buffer {
  return pieces.length === 0 ? last : Buffer.concat([...pieces, last])
}

function withoutReturn(line: Buffer): Buffer {
  return line.at(-1) === RETURN ? line.subarray(0, -1) : line
}
