/**
 * Reads JSON as source text, because `JSON.parse` rounds numbers, reorders integer-like member names and drops duplicate members. Lossless
 * JSON libraries also parse into objects, which reorders and drops members, whereas record keys and values need slices of the original
 * text.
 *
 * Nothing here validates: except for `measureJson`, the input must be text that `JSON.parse` accepts. Every function takes linear time and
 * does not recurse.
 */

const [SPACE, QUOTE, COMMA, MINUS, ZERO, NINE, BACKSLASH] = [0x20, 0x22, 0x2c, 0x2d, 0x30, 0x39, 0x5c]
const [OPEN_BRACKET, CLOSE_BRACKET, OPEN_BRACE, CLOSE_BRACE] = [0x5b, 0x5d, 0x7b, 0x7d]

export interface JsonSize {
  /** The number of objects, arrays and scalars in the text. Member names do not count. */
  readonly values: number
  /** Levels of nested objects and arrays. A scalar has none. */
  readonly depth: number
}

/**
 * Counts the values and the nesting depth of JSON text. It accepts any text, so that limits can be checked before parsing. For invalid JSON
 * the result covers at least the valid prefix.
 */
export function measureJson(text: string): JsonSize {
  let [values, depth, level] = [1, 0, 0]
  for (let at = 0; at < text.length; at++) {
    const code = text.charCodeAt(at)
    if (code === QUOTE) at = stringEnd(text, at) - 1
    else if (code === COMMA) values++
    else if (isClosing(code)) level--
    else if (isOpening(code)) {
      depth = Math.max(depth, ++level)
      if (!isClosing(text.charCodeAt(skipWhitespace(text, at + 1)))) values++
    }
  }
  return { values, depth }
}

/** The source text of each member of an object. As in `JSON.parse`, the last of duplicate names wins. */
export function memberSources(object: string): ReadonlyMap<string, string> {
  const members = new Map<string, string>()
  let at = nextToken(object, 0)
  while (object.charCodeAt(at) === QUOTE) {
    const nameEnd = stringEnd(object, at)
    const name = object.slice(at + 1, nameEnd - 1)
    const start = nextToken(object, nameEnd)
    const end = valueEnd(object, start)
    members.set(name.includes('\\') ? JSON.parse(`"${name}"`) : name, object.slice(start, end))
    at = nextToken(object, end)
  }
  return members
}

/** The source text of each element of an array. */
export function elementSources(array: string): string[] {
  const elements: string[] = []
  let at = nextToken(array, 0)
  while (at < array.length && array.charCodeAt(at) !== CLOSE_BRACKET) {
    const end = valueEnd(array, at)
    elements.push(array.slice(at, end))
    at = nextToken(array, end)
  }
  return elements
}

/**
 * Removes whitespace between tokens and escapes strings as `JSON.stringify` does, so that the bytes of a record key, and therefore its
 * partition, do not depend on the sender's formatting. Numbers, member order and duplicate members are preserved.
 */
export function compactJson(text: string): string {
  const hasEscapes = text.includes('\\')
  let [result, copied] = ['', 0]
  for (let at = 0; at < text.length;) {
    const code = text.charCodeAt(at)
    if (code === QUOTE) {
      const end = stringEnd(text, at)
      if (hasEscapes && text.slice(at, end).includes('\\')) {
        result += text.slice(copied, at) + JSON.stringify(JSON.parse(text.slice(at, end)))
        copied = end
      }
      at = end
    } else if (code <= SPACE) {
      result += text.slice(copied, at)
      copied = at = skipWhitespace(text, at)
    } else at++
  }
  return result + text.slice(copied)
}

/** Turns every number into a string. Parsing the result gives the same structure, with the source text in place of each number. */
export function quoteNumbers(text: string): string {
  let [result, copied] = ['', 0]
  for (let at = 0; at < text.length;) {
    const code = text.charCodeAt(at)
    if (code === QUOTE) at = stringEnd(text, at)
    else if (code === MINUS || (code >= ZERO && code <= NINE)) {
      const end = literalEnd(text, at)
      result += `${text.slice(copied, at)}"${text.slice(at, end)}"`
      copied = at = end
    } else at++
  }
  return result + text.slice(copied)
}

function valueEnd(text: string, start: number): number {
  const first = text.charCodeAt(start)
  if (first === QUOTE) return stringEnd(text, start)
  if (!isOpening(first)) return literalEnd(text, start)
  let level = 0
  for (let at = start; at < text.length; at++) {
    const code = text.charCodeAt(at)
    if (code === QUOTE) at = stringEnd(text, at) - 1
    else if (isOpening(code)) level++
    else if (isClosing(code) && --level === 0) return at + 1
  }
  return text.length
}

/** The index after the closing quote, or the end of the text if the string is unterminated. */
function stringEnd(text: string, start: number): number {
  for (let quote = text.indexOf('"', start + 1); quote >= 0; quote = text.indexOf('"', quote + 1)) {
    let backslashes = 0
    while (text.charCodeAt(quote - backslashes - 1) === BACKSLASH) backslashes++
    if (backslashes % 2 === 0) return quote + 1
  }
  return text.length
}

/** The index after a number, `true`, `false` or `null`. */
function literalEnd(text: string, start: number): number {
  for (let at = start + 1; at < text.length; at++) {
    const code = text.charCodeAt(at)
    if (code <= SPACE || code === COMMA || isClosing(code)) return at
  }
  return text.length
}

/** Skips one punctuation character and the whitespace around it. */
function nextToken(text: string, from: number): number {
  return skipWhitespace(text, skipWhitespace(text, from) + 1)
}

function skipWhitespace(text: string, from: number): number {
  let at = from
  while (at < text.length && text.charCodeAt(at) <= SPACE) at++
  return at
}

function isOpening(code: number): boolean {
  return code === OPEN_BRACE || code === OPEN_BRACKET
}

function isClosing(code: number): boolean {
  return code === CLOSE_BRACE || code === CLOSE_BRACKET
}
