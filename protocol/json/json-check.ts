/**
 * Validates and searches JSON without building the value. `JSON.parse` can use thirty times the size of its input, as for `[{},{},…]`.
 *
 * A streaming parser library would allocate a value or an event for every token. This code scans the record's buffer in place and decodes
 * only the member names and values on the requested path.
 */

/** Up to this size `JSON.parse` is used, because it is faster. */
const PARSED_BYTES_MAX = 256 * 1024

const [QUOTE, BACKSLASH, COMMA, COLON, MINUS, PLUS, DOT, ZERO, NINE] = Buffer.from('"\\,:-+.09')
const [OPEN_OBJECT, CLOSE_OBJECT, OPEN_ARRAY, CLOSE_ARRAY] = Buffer.from('{}[]')
const ESCAPES = Buffer.from('"\\/bfnrt')
const LITERALS = ['true', 'false', 'null'].map((text) => Buffer.from(text))
const INVALID = -1

/** Whether `JSON.parse` accepts the text. */
export function isJson(bytes: Buffer): boolean {
  return bytes.length > PARSED_BYTES_MAX ? hasJsonSyntax(bytes) : isJsonText(bytes.toString())
}

/** Builds the value, so the text must be short. */
export function isJsonText(text: string): boolean {
  try {
    JSON.parse(text)
    return true
  } catch {
    return false
  }
}

/** The position of the first byte from `start` on that is not JSON white space. */
export function skipSpace(bytes: Buffer, start: number): number {
  let at = start
  for (let byte = bytes[at]; byte === 0x20 || byte === 0x0a || byte === 0x0d || byte === 0x09;) byte = bytes[++at]
  return at
}

export function isObjectAt(bytes: Buffer, start: number): boolean {
  return bytes[start] === OPEN_OBJECT
}

export function isArrayAt(bytes: Buffer, start: number): boolean {
  return bytes[start] === OPEN_ARRAY
}

/** The source text of a valid scalar. */
export function scalarAt(bytes: Buffer, start: number): string {
  return bytes.toString('utf8', start, skipScalar(bytes, start))
}

/** The members of an object or the elements of an array. A scalar has none. The JSON must be valid. */
export function* childrenOf(bytes: Buffer, container: number): Generator<{ start: number; nameEnd: number; valueStart: number }> {
  if (!isOpening(bytes[container])) return
  const hasNames = bytes[container] === OPEN_OBJECT
  for (let start = skipSpace(bytes, container + 1); !isClosing(bytes[start]);) {
    const valueStart = hasNames ? skipName(bytes, start) : start
    yield { start, nameEnd: hasNames ? skipString(bytes, start) : start, valueStart }
    start = skipSpace(bytes, skipValidValue(bytes, valueStart))
    if (bytes[start] === COMMA) start = skipSpace(bytes, start + 1)
  }
}

function skipValidValue(bytes: Buffer, start: number): number {
  if (!isOpening(bytes[start])) return skipScalar(bytes, start)
  let at = start + 1
  for (let depth = 1; ; at = bytes[at] === QUOTE ? skipString(bytes, at) : at + 1) {
    if (isOpening(bytes[at])) depth++
    else if (isClosing(bytes[at]) && --depth === 0) return at + 1
  }
}

function isOpening(byte: number | undefined): boolean {
  return byte === OPEN_OBJECT || byte === OPEN_ARRAY
}

function isClosing(byte: number | undefined): boolean {
  return byte === CLOSE_OBJECT || byte === CLOSE_ARRAY
}

/** Whether the bytes are valid JSON. Unlike `isJson`, it always scans them in place and never calls `JSON.parse`. */
export function hasJsonSyntax(bytes: Buffer): boolean {
  // A stack of the closing brackets that the open objects and arrays expect. Valid JSON cannot nest deeper than half of its length. The
  // unused part of the allocation takes no physical memory.
  const closers = new Uint8Array(bytes.length >>> 1)
  let depth = 0
  let at = skipSpace(bytes, 0)
  while (at !== INVALID) {
    const closer = bytes[at] === OPEN_OBJECT ? CLOSE_OBJECT : bytes[at] === OPEN_ARRAY ? CLOSE_ARRAY : undefined
    if (closer !== undefined) {
      if (depth === closers.length) return false
      closers[depth++] = closer
    }
    at = closer === undefined ? skipScalar(bytes, at) : at + 1
    if (at === INVALID) return false
    at = skipSpace(bytes, at)
    if (closer === undefined || bytes[at] === closer) {
      for (; depth > 0 && bytes[at] === closers[depth - 1]; depth--) at = skipSpace(bytes, at + 1)
      if (depth === 0) return at === bytes.length
      if (bytes[at] !== COMMA) return false
      at = skipSpace(bytes, at + 1)
    }
    if (closers[depth - 1] === CLOSE_OBJECT) at = skipName(bytes, at)
  }
  return false
}

/** Skips the name of a member and its colon. */
function skipName(bytes: Buffer, start: number): number {
  const end = bytes[start] === QUOTE ? skipString(bytes, start) : INVALID
  if (end === INVALID) return INVALID
  const colon = skipSpace(bytes, end)
  return bytes[colon] === COLON ? skipSpace(bytes, colon + 1) : INVALID
}

function skipScalar(bytes: Buffer, start: number): number {
  if (bytes[start] === QUOTE) return skipString(bytes, start)
  if (bytes[start] === MINUS || isDigit(bytes[start])) return skipNumber(bytes, start)
  const literal = LITERALS.find((one) => one.every((byte, index) => bytes[start + index] === byte))
  return literal === undefined ? INVALID : start + literal.length
}

function skipString(bytes: Buffer, start: number): number {
  for (let at = start + 1; at < bytes.length; at++) {
    const byte = bytes[at] as number
    if (byte === QUOTE) return at + 1
    if (byte < 0x20) return INVALID
    if (byte !== BACKSLASH) continue
    at++
    if (!ESCAPES.includes(bytes[at] ?? 0) && !/^u[\da-fA-F]{4}$/.test(bytes.toString('latin1', at, at + 5))) return INVALID
  }
  return INVALID
}

function skipNumber(bytes: Buffer, start: number): number {
  let at = bytes[start] === MINUS ? start + 1 : start
  at = bytes[at] === ZERO ? at + 1 : skipDigits(bytes, at)
  if (bytes[at] === DOT) at = skipDigits(bytes, at + 1)
  if (bytes[at] === 0x65 || bytes[at] === 0x45) at = skipDigits(bytes, bytes[at + 1] === PLUS || bytes[at + 1] === MINUS ? at + 2 : at + 1)
  return at
}

/** Skips one or more digits. */
function skipDigits(bytes: Buffer, start: number): number {
  let at = start
  while (isDigit(bytes[at])) at++
  return at === start ? INVALID : at
}

function isDigit(byte: number | undefined): boolean {
  return byte !== undefined && byte >= (ZERO as number) && byte <= (NINE as number)
}
