/**
 * Compiles the regular expressions of a schema. JSON Schema specifies JavaScript's syntax in Unicode mode, but many schemas use that of Java
 * or Python, which is translated. JavaScript's legacy mode is no substitute: it reads `\A` as the letter A, and `\p{L}` as the text "p{L}".
 */
import { excerpt } from './values.ts'

const ESCAPE = String.raw`\\(?:[pPxu]\{[\w= -]*\}|[pPc][A-Za-z]|x\p{AHex}{2}|u\p{AHex}{4}|U\p{AHex}{8}|0[0-3]?[0-7]{0,2}|[1-3][0-7]{2}|.)`
/** An escape, a character class, the start of a special group, a counted quantifier, or one character. */
const TOKENS = new RegExp(String.raw`${ESCAPE}|\[(?:\\.|[^\\\]])*\]?|\(\?(?:P<|P=\w+\)|<?[=!])|\{(?:\d+|\d*,\d*)\}|.`, 'gsu')
const CLASS_TOKENS = new RegExp(`${ESCAPE}|.`, 'gsu')
const ANCHORS = new Map(Object.entries({ '\\A': '^', '\\z': '$', '\\Z': '$' }))
const LINE_ANCHORS = new Map(Object.entries({ '^': '(?<=^|\\n)', $: '(?=$|\\n)' }))
const CONTROL_CHARACTERS = new Map(Object.entries({ a: '\\x07', e: '\\x1b' }))
/** Java's POSIX classes, which cover only ASCII. */
const POSIX_CLASSES = new Map(
  Object.entries({
    Lower: 'a-z',
    Upper: 'A-Z',
    Alpha: 'a-zA-Z',
    Digit: '0-9',
    Alnum: 'a-zA-Z0-9',
    XDigit: 'a-fA-F0-9',
    Punct: '!-/:-@\\[-`{-~',
    Graph: '!-~',
    Print: ' -~',
    Blank: ' \\t',
    Space: ' \\t-\\r',
    Cntrl: '\\x00-\\x1f\\x7f',
  }),
)

/** Throws a `SyntaxError` for a pattern that is invalid, or has no faithful translation. */
export function compilePattern(pattern: string): RegExp {
  try {
    const { source, flags } = tryRegExp(pattern, 'u') ?? translate(pattern)
    // V8 starts a pattern that ends in `$` too close to the end, so `[^a]$` misses an emoji. This empty alternative disables that shortcut.
    return new RegExp(`${source}|^[]`, flags)
  } catch (cause) {
    const reason = (cause as Error).message.replace(/: \/.*\/\w*:/s, ':')
    throw new SyntaxError(`the pattern ${excerpt(pattern)} is not supported (${reason}); rewrite it in JavaScript's syntax`, { cause })
  }
}

/** The registry stores every pattern that JavaScript's legacy mode can parse, because clients in other languages may support it. */
export function checkPatternSyntax(pattern: string): void {
  if (tryRegExp(pattern, '') === undefined) compilePattern(pattern)
}

function tryRegExp(pattern: string, flags: string): RegExp | undefined {
  try {
    return new RegExp(pattern, flags)
  } catch {
    return undefined
  }
}

function translate(pattern: string): RegExp {
  const [prefix = '', caret = '', flags = ''] = /^(\^?)((?:\(\?[ims]+\))+)/.exec(pattern) ?? []
  const unquoted = pattern
    .slice(prefix.length)
    .replace(/\\Q(.*?)(?:\\E|$)|\\./gs, (token, quoted?: string) => quoted?.replace(/./gsu, literal) ?? token)
  const closers: string[] = []
  let mayBeInClass = false
  const source = unquoted.replace(TOKENS, (token, at: number) => {
    // Each language has its own idea of where `[a[b]]`, `[[:alpha:]]`, `[]a]` and `[][]` end.
    if (token === ']' ? mayBeInClass : /^\[\^?\]\[/.test(unquoted.slice(at, at + 4)))
      throw new Error('a character class contains an unescaped bracket')
    if (token.startsWith('[')) {
      mayBeInClass ||= /^\[\^?\]|.\[/s.test(token.replace(/\\./gs, '_'))
      return translateClass(token)
    }
    if (token.startsWith('\\')) return ANCHORS.get(token) ?? translateEscape(token, false)
    if (token.startsWith('(?P=')) return `\\k<${token.slice(4, -1)}>`
    if (token.startsWith('(')) {
      // Unicode mode allows a quantifier after a lookaround only if that is in a group.
      const isLookaround = /[=!]/.test(token)
      closers.push(isLookaround ? '))' : ')')
      return isLookaround ? `(?:${token}` : token.replace('P', '')
    }
    if (token === ')') return closers.pop() ?? token
    if (/^[{}\]]$/.test(token)) return literal(token)
    return (flags.includes('m') && LINE_ANCHORS.get(token)) || token.replace('{,', '{0,')
  })
  if (flags.includes('i') && source.includes('\\P{')) throw new Error('\\P cannot be combined with (?i)')
  return new RegExp(
    caret + source,
    ['i', 's']
      .filter((flag) => flags.includes(flag))
      .join('')
      .concat('u'),
  )
}

function translateClass(text: string): string {
  if (text.replace(/\\./gs, '_').includes('&&')) throw new Error('a character class contains the intersection &&')
  const tokens = text.match(CLASS_TOKENS) ?? []
  const isSet = (token = ''): boolean => /^\\[dswp]/i.test(token)
  const translated = tokens.map((token, at) => {
    if (token === '-' && (isSet(tokens[at - 1]) || isSet(tokens[at + 1]))) return literal(token)
    return token.startsWith('\\') ? translateEscape(token, true) : token
  })
  return translated.join('')
}

function translateEscape(token: string, isInClass: boolean): string {
  const body = token.slice(1)
  const argument = body.slice(1).replace(/[{}]/g, '')
  if (/^[pP]./.test(body)) return translateProperty(token, argument, isInClass)
  if (/^[xU]./.test(body)) return `\\u{${argument}}`
  if (/^(0\d?|\d{3})$/.test(body)) return literal(String.fromCharCode(Number.parseInt(body, 8)))
  if (/^[^A-Za-z\d]/.test(body)) return literal(body)
  if (/^([bBdDsSwWfnrtvk1-9]|[cu].+)$/.test(body)) return token
  return CONTROL_CHARACTERS.get(body) ?? unsupported(token)
}

function translateProperty(token: string, name: string, isInClass: boolean): string {
  const [prefix, ranges] = [token.slice(0, 2), POSIX_CLASSES.get(name)]
  if (ranges === undefined) {
    const bare = name.replace(/^Is|^script=/, '')
    return [`${prefix}{${bare}}`, `${prefix}{Script=${bare}}`].find((each) => tryRegExp(each, 'u')) ?? unsupported(token)
  }
  if (prefix === '\\p') return isInClass ? ranges : `[${ranges}]`
  return isInClass ? unsupported(`${token} in a character class`) : `[^${ranges}]`
}

function literal(character: string): string {
  return `\\u{${character.codePointAt(0)?.toString(16)}}`
}

function unsupported(construct: string): never {
  throw new Error(`${construct} has no equivalent`)
}
