/**
 * Protects the parts of `.proto` text that protobufjs would alter. It rounds 64-bit integers, misreads escapes, merges repeated options,
 * and records neither `import public` nor the order of maps among nested messages. So it parses a text in which each literal, option and
 * declared name is replaced by a mask. A mask contains the position of the original token.
 */

const TOKEN = /(\s+|\/\/[^\n]*|\/\*[\s\S]*?\*\/)|[\w.+-]+(?:\/[\w.]+)?|"(?:[^"\\\n]|\\.)*"|'(?:[^'\\\n]|\\.)*'|\/\*|[\s\S]/g
const STATEMENT_END = /^[;{}]?$/

export type Mask = string | number

export interface Option {
  /** The parts of the option's name. Extensions are in parentheses. */
  readonly path: readonly string[]
  /** In the Protobuf text format. */
  readonly value: string
}

interface Token {
  text: string
  /** The preceding white space. Line breaks are kept, so that errors have the original line numbers. */
  readonly gap: string
}

export function positionOf(mask: Mask): number {
  return Number(String(mask).replace(/^mask_/i, ''))
}

export class MaskedText {
  readonly text: string
  /** The options by their masks. */
  readonly options = new Map<string, Option>()
  readonly #tokens: readonly Token[]

  constructor(source: string) {
    this.#tokens = tokensOf(source)
    const parts: string[] = []
    let optionEnd = -1
    for (const [at, { gap }] of this.#tokens.entries()) {
      const previous = this.original(at - 1)
      const startsOption =
        previous === '[' ||
        (previous === ',' && optionEnd === at - 2) ||
        (previous === 'option' && STATEMENT_END.test(this.original(at - 2)))
      parts.push(gap)
      if (at <= optionEnd) continue
      if (startsOption) optionEnd = this.#addOption(at)
      parts.push(startsOption ? ` Mask_${at} = 0 ` : this.#mask(at))
    }
    this.text = parts.join('')
  }

  /** Returns the token that a mask replaces, or an empty string if there is none. */
  original(mask: Mask): string {
    return this.#tokens[positionOf(mask)]?.text ?? ''
  }

  #mask(at: number): string {
    const [previous, token, next] = [this.original(at - 1), this.original(at), this.original(at + 1)]
    if (at < 3 && /^(syntax|edition)$/.test(this.original(0))) return token
    // protobufjs refuses empty statements.
    if (token === ';' && /^[;{]?$/.test(previous)) return ''
    if (isString(token)) return `"${at}"`
    if (/^-?\d/.test(token) || (previous === 'to' && token === 'max' && next !== '=')) return String(at)
    const isDeclared = next === '=' || /^(message|enum|oneof|service|rpc)$/.test(previous)
    return isDeclared && /^\w+$/.test(token) ? `Mask_${at}` : token
  }

  /** Returns the position of the option's last token. */
  #addOption(start: number): number {
    let equals = start
    while (/^[\w.()]+$/.test(this.original(equals))) equals++
    let end = equals + 1
    for (let depth = depthChange(this.original(end)); depth > 0 && end < this.#tokens.length;) depth += depthChange(this.original(++end))
    const name = joined(this.#tokens.slice(start, equals)).replace(/ ?([.()]) ?/g, '$1')
    const path = name.match(/\([\w.]+\)|\w+/g)
    if (path?.join('.') !== name || this.original(equals) !== '=' || !/^[\w.+"'{-]/.test(this.original(equals + 1)))
      throw errorAfter(this.#tokens.slice(0, equals), 'an option must be NAME = VALUE')
    this.options.set(`Mask_${start}`, { path, value: joined(this.#tokens.slice(equals + 1, end + 1)).replace(/^\+/, '') })
    return end
  }
}

/** Drops comments, and joins adjacent strings and the parts of a negative value. */
function tokensOf(source: string): Token[] {
  const tokens: Token[] = []
  let [gap, depth, followsString] = ['', 0, false]
  for (const [text, space] of source.matchAll(TOKEN)) {
    if (space !== undefined) gap += space.replace(/[^\n]+/g, ' ')
    else if (/^(["']|\/\*)$/.test(text))
      throw errorAfter([...tokens, { text, gap }], `unterminated ${text === '/*' ? 'comment' : 'string'}`)
    else if ((followsString && isString(text)) || (tokens.at(-1)?.text === '-' && tokens.at(-2)?.text === '='))
      (tokens.at(-1) as Token).text += text
    else {
      tokens.push({ text, gap })
      gap = ''
      depth += depthChange(text)
      followsString = isString(text)
    }
  }
  if (depth > 0) throw errorAfter(tokens, "a '}' is missing")
  if (!STATEMENT_END.test(tokens.at(-1)?.text ?? '')) throw errorAfter(tokens, 'the last statement is incomplete')
  return tokens
}

const isString = (token: string): boolean => /^["']/.test(token)
const depthChange = (token: string): number => Number(token === '{') - Number(token === '}')

function joined(tokens: readonly Token[]): string {
  return tokens.map(({ text }) => text).join(' ')
}

function errorAfter(tokens: readonly Token[], problem: string): Error {
  return new Error(`${problem} (line ${tokens.reduce((line, { gap }) => line + gap.split('\n').length - 1, 1)})`)
}
