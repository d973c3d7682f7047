/** Validates, indents and tokenizes JSON as text. Values are never parsed, so numbers keep every digit. */

/**
 * Matches one JSON token: a string (possibly unterminated), a punctuation mark, or a run of other characters. Only JSON whitespace between
 * tokens stays unmatched.
 */
const TOKEN = /"[^"\\]*(?:\\[^]?[^"\\]*)*"?|[{}[\],:]|[^ \t\r\n{}[\],:"]+/g

/**
 * Candidate endings for the last token of truncated JSON. Whether the text was cut off in a number, a literal, a string or an escape
 * sequence, one of them makes the token valid.
 */
const COMPLETIONS = ['', '0', '"', 'n"', '0000"', 'rue', 'ue', 'e', 'alse', 'lse', 'se', 'ull', 'll', 'l']

/** Whether the text is one JSON value or, if it `isTruncated`, the beginning of one. */
export function isJson(text: string, isTruncated: boolean): boolean {
  return isTruncated ? isJsonPrefix(text) : isValid(text)
}

function isValid(text: string): boolean {
  try {
    JSON.parse(text)
    return true
  } catch {
    return false
  }
}

/**
 * Whether the text is the beginning of a JSON value. It completes the last token, closes the open brackets, and checks the result with
 * `JSON.parse`.
 */
function isJsonPrefix(text: string): boolean {
  const tokens = text.match(TOKEN) ?? []
  const last = tokens.at(-1)
  if (last === undefined) return false
  const closers: string[] = []
  for (const token of tokens)
    if (token === '{' || token === '[') closers.push(token === '{' ? '}' : ']')
    else if (token === '}' || token === ']') closers.pop()
  const completion = COMPLETIONS.find((suffix) => isValid(last + suffix)) ?? ''
  const closing = closers.reverse().join('')
  // Try a filler for each place where the text may have been cut off: after a value, or before a value, a colon or a key.
  return ['', ' 0', ':0', '"":0'].some((filler) => isValid(text + completion + filler + closing))
}

/** The maximum indentation depth. It bounds the size of the output for a value that consists of nothing but nested brackets. */
const DEPTH_MAX = 40

/** Indents a text that `isJson` accepts. Stops once the result is longer than `maxLength`. */
export function indentJson(text: string, maxLength: number): string {
  let result = ''
  let depth = 0
  let previous = ''
  for (const [token] of text.matchAll(TOKEN)) {
    const isAfterOpening = previous === '{' || previous === '['
    const isClosing = token === '}' || token === ']'
    if (isClosing) depth--
    // An empty object or array stays on one line.
    if (previous === ',' || isAfterOpening !== isClosing) result += `\n${'  '.repeat(Math.min(depth, DEPTH_MAX))}`
    result += token === ':' ? ': ' : token
    if (result.length > maxLength) break
    if (token === '{' || token === '[') depth++
    previous = token
  }
  return result
}

export interface JsonSpan {
  readonly kind: 'key' | 'string' | 'number' | 'literal' | 'plain'
  readonly text: string
}

/** Splits JSON, or whole lines of it, for syntax highlighting. The spans concatenate to the input. */
export function jsonSpans(text: string): JsonSpan[] {
  const spans: JsonSpan[] = []
  const tokens = [...text.matchAll(TOKEN)]
  let end = 0
  for (const [at, { 0: token, index }] of tokens.entries()) {
    const kind = kindOf(token, tokens[at + 1]?.[0])
    if (kind === 'plain') continue
    if (index > end) spans.push({ kind: 'plain', text: text.slice(end, index) })
    spans.push({ kind, text: token })
    end = index + token.length
  }
  if (end < text.length) spans.push({ kind: 'plain', text: text.slice(end) })
  return spans
}

function kindOf(token: string, next: string | undefined): JsonSpan['kind'] {
  if (token.startsWith('"')) return next === ':' ? 'key' : 'string'
  if (/^[-\d]/.test(token)) return 'number'
  return /^[tfn]/.test(token) ? 'literal' : 'plain'
}
