/** The lexical syntax of `.proto` text. Literals keep their spelling, so that no number is rounded and no escape sequence is lost. */
import { isUtf8 } from 'node:buffer'
import { fromText } from '@bufbuild/protobuf/txtpb'
import { BytesValueSchema } from '@bufbuild/protobuf/wkt'

const TOKEN = /(\s+|\/\/[^\n]*|\/\*[\s\S]*?\*\/)|[a-z_]\w*|\.?\d(?:e[+-]|[\w.])*|"(?:[^"\\\n]|\\.)*"|'(?:[^'\\\n]|\\.)*'|\/\*|[\s\S]/iy
const ESCAPES: Readonly<Record<string, string>> = { '\n': '\\n', '\r': '\\r', '\t': '\\t', '"': '\\"', "'": "\\'", '\\': '\\\\' }

export class Tokens {
  readonly #text: string
  #end = 0
  /** The next token, or an empty string at the end of the text. */
  current = ''

  constructor(text: string) {
    this.#text = text
    this.#advance()
  }

  get isString(): boolean {
    return /^["']/.test(this.current)
  }

  take(): string {
    const token = this.current
    if (token === '') this.fail('unexpected end of the schema')
    this.#advance()
    return token
  }

  /** Consumes the next token if it is `token`. */
  accept(token: string): boolean {
    if (this.current !== token) return false
    this.#advance()
    return true
  }

  expect(token: string): void {
    if (!this.accept(token)) this.unexpected(`"${token}"`)
  }

  identifier(): string {
    return /^[a-z_]/i.test(this.current) ? this.take() : this.unexpected('a name')
  }

  qualifiedName(): string {
    let name = (this.accept('.') ? '.' : '') + this.identifier()
    while (this.accept('.')) name += `.${this.identifier()}`
    return name
  }

  int32(): number {
    const sign = this.accept('-') ? -1 : 1
    if (!/^(0x[\da-f]+|0[0-7]*|[1-9]\d*)$/i.test(this.current)) this.unexpected('an integer')
    const value = sign * Number(this.current.replace(/^0(?=\d)/, '0o'))
    if (value !== (value | 0)) this.unexpected('a 32-bit integer')
    this.#advance()
    return value | 0
  }

  bytes(): Buffer {
    if (!this.isString) this.unexpected('a string')
    return Buffer.from(fromText(BytesValueSchema, `value: ${this.literal()}`).value)
  }

  string(): string {
    const bytes = this.bytes()
    return isUtf8(bytes) ? bytes.toString() : this.fail('a string is not valid UTF-8')
  }

  /** Consumes a constant or a message in braces, and returns it in the Protobuf text format. */
  literal(): string {
    let text = ''
    while (this.isString) text += this.take()
    if (text !== '') return text
    if (this.current !== '{') return (!this.accept('+') && this.accept('-') ? '-' : '') + this.take()
    let depth = 0
    let previous = ''
    do {
      const token = this.take()
      depth += Number(token === '{') - Number(token === '}')
      text += /^[-./[]$/.test(previous) || /^[./\]]$/.test(token) ? token : ` ${token}`
      previous = token
    } while (depth > 0)
    return text
  }

  unexpected(expected: string): never {
    return this.fail(`expected ${expected}, got ${this.current === '' ? 'the end of the schema' : `"${this.current.slice(0, 40)}"`}`)
  }

  fail(problem: string): never {
    throw new Error(`line ${this.#text.slice(0, this.#end).split('\n').length}: ${problem}`)
  }

  #advance(): void {
    TOKEN.lastIndex = this.#end
    let match = TOKEN.exec(this.#text)
    while (match?.[1] !== undefined) match = TOKEN.exec(this.#text)
    this.current = match?.[0] ?? ''
    this.#end = match === null ? this.#text.length : TOKEN.lastIndex
    if (this.current === '/*') this.fail('unterminated comment')
    if (this.current === '"' || this.current === "'") this.fail('unterminated string')
  }
}

function escapeCharacter(character: string): string {
  return ESCAPES[character] ?? `\\${character.charCodeAt(0).toString(8).padStart(3, '0')}`
}

/** Escapes bytes as in C, which is how a descriptor stores the default of a `bytes` field. */
export function escapeBytes(bytes: Uint8Array): string {
  return Buffer.from(bytes)
    .toString('latin1')
    .replace(/[^ -~]|["'\\]/g, escapeCharacter)
}

export function quote(text: string): string {
  return `"${text.replace(/[^ -~\u0080-\uffff]|["\\]/g, escapeCharacter)}"`
}
