/** STOMP framing: a command line, header lines, an empty line, a body and a NUL byte. Empty lines between frames are heartbeats. */
import { isUtf8 } from 'node:buffer'
import { MESSAGE_BYTES_MAX } from '../../exchanges/message.ts'
import { ExchangeError } from '../../exchanges/operations/exchange-error.ts'

/** With these limits, the headers also fit in one AMQP frame. */
export const HEAD_BYTES_MAX: number = 64 * 1024
const HEADERS_MAX = 1000

export const FRAME_BYTES_MAX: number = HEAD_BYTES_MAX + MESSAGE_BYTES_MAX + 1
export const VERSIONS: readonly string[] = ['1.0', '1.1', '1.2']

const LF = 0x0a
const CR = 0x0d
const EMPTY = Buffer.alloc(0)
/** Some clients rely on the newline that RabbitMQ adds. */
const FRAME_END = '\0\n'
const FRAME_END_BYTES = Buffer.from(FRAME_END)

/** STOMP has no escape for NUL, which a header from another protocol can contain. */
const ESCAPES: Readonly<Record<string, string>> = { '\\': '\\\\', ':': '\\c', '\n': '\\n', '\r': '\\r' }
const UNESCAPES = new Map(Object.entries(ESCAPES).map(([character, sequence]) => [sequence, character]))

export type Headers = ReadonlyMap<string, string>

export interface Frame {
  readonly command: string
  readonly headers: Headers
  readonly body: Buffer
}

export class FrameDecoder {
  /** STOMP 1.0 allows spaces before a header's value. */
  trimsValues = false
  #bytes: Buffer = EMPTY
  /** The unparsed part of `#bytes`. */
  #start = 0
  #end = 0
  /** How many unparsed bytes have been searched for the next delimiter. */
  #searched = 0
  #head: { readonly command: string; readonly headers: Map<string, string>; bytes: number; isComplete: boolean } | undefined
  #contentLength: number | undefined

  get bufferedBytes(): number {
    return this.#end - this.#start
  }

  /** The most that must be buffered to complete the current frame. */
  get expectedBytes(): number {
    return (this.#contentLength ?? MESSAGE_BYTES_MAX) + 1
  }

  /** Keeps `chunk`. */
  push(chunk: Buffer): void {
    const size = this.bufferedBytes + chunk.length
    if (this.bufferedBytes === 0) return this.#use(chunk, size)
    if (this.#end + chunk.length > this.#bytes.length) this.#resize(Math.max(size, Math.min(2 * size, FRAME_BYTES_MAX)))
    this.#end += chunk.copy(this.#bytes, this.#end)
  }

  /** Returns undefined if the next frame is incomplete. */
  next(): Frame | undefined {
    const frame = this.#parse()
    // Releases the buffer of a large frame.
    if (frame === undefined && this.#bytes.length > 2 * this.bufferedBytes) this.#resize(this.bufferedBytes)
    return frame
  }

  #parse(): Frame | undefined {
    while (this.#head?.isComplete !== true) if (!this.#parseLine()) return undefined
    const length = this.#contentLength ?? this.#bodyLength()
    if (length > MESSAGE_BYTES_MAX) throw malformed(`the body exceeds the limit of ${MESSAGE_BYTES_MAX} bytes`)
    if (length >= this.bufferedBytes) return undefined
    if (this.#bytes[this.#start + length] !== 0) throw malformed(`no NUL byte follows the ${length} bytes that content-length declares`)
    const { command, headers } = this.#head
    this.#head = this.#contentLength = undefined
    return { command, headers, body: this.#takeBody(length) }
  }

  #parseLine(): boolean {
    const head = this.#head
    if (head === undefined) while (this.bufferedBytes > 0 && isPadding(this.#bytes[this.#start])) this.#start++
    const length = this.#lineLength()
    if ((head?.bytes ?? 0) + length >= HEAD_BYTES_MAX) throw malformed(`the headers exceed the limit of ${HEAD_BYTES_MAX} bytes`)
    if (length === this.bufferedBytes) return false
    if (this.#bytes[this.#start + length] === 0) throw malformed('a NUL byte precedes the end of the headers')
    const line = this.#takeLine(length)
    this.#head ??= { command: line, headers: new Map(), bytes: 0, isComplete: false }
    this.#head.bytes += length + 1
    if (head === undefined) return true
    head.isComplete = line === ''
    if (head.isComplete) this.#contentLength = integerIn(head.headers, 'content-length')
    else this.#addHeader(head.headers, line, head.command === 'CONNECT' ? String : unescaped)
    return true
  }

  #addHeader(headers: Map<string, string>, line: string, decode: (text: string) => string): void {
    const colon = line.indexOf(':')
    if (colon < 1) throw malformed(`expected a header as NAME:VALUE, but received ${quoted(line)}`)
    const name = decode(line.slice(0, colon))
    const value = decode(line.slice(colon + 1))
    if (!headers.has(name)) headers.set(name, this.trimsValues ? value.replace(/^ +/, '') : value)
    if (headers.size > HEADERS_MAX) throw malformed(`a frame has more than ${HEADERS_MAX} headers`)
  }

  /** The distance to the next NUL, or `bufferedBytes` if none has arrived. */
  #bodyLength(): number {
    const at = this.#bytes.subarray(this.#start, this.#end).indexOf(0, this.#searched)
    return (this.#searched = at < 0 ? this.bufferedBytes : at)
  }

  /** The distance to the next LF or NUL, or `bufferedBytes`. Lines are short, so a loop is faster than `indexOf`. */
  #lineLength(): number {
    const bytes = this.#bytes
    let at = this.#start + this.#searched
    while (at < this.#end && bytes[at] !== LF && bytes[at] !== 0) at++
    return (this.#searched = at - this.#start)
  }

  #takeLine(length: number): string {
    const start = this.#skip(length)
    if (length === 0) return ''
    const end = start + (this.#bytes[start + length - 1] === CR ? length - 1 : length)
    const line = this.#bytes.toString(undefined, start, end)
    if (line.includes('\ufffd') && !isUtf8(this.#bytes.subarray(start, end))) throw malformed('a command or header is not UTF-8')
    return line
  }

  /** Returns a copy, which does not keep the received chunk in memory. */
  #takeBody(length: number): Buffer {
    const start = this.#skip(length)
    return length === 0 ? EMPTY : Buffer.from(this.#bytes.subarray(start, start + length))
  }

  /** Also skips the delimiter. Returns the position of the skipped bytes. */
  #skip(length: number): number {
    const start = this.#start
    this.#start += length + 1
    this.#searched = 0
    return start
  }

  #resize(size: number): void {
    const bytes = Buffer.allocUnsafe(size)
    this.#use(bytes, this.#bytes.copy(bytes, 0, this.#start, this.#end))
  }

  #use(bytes: Buffer, length: number): void {
    this.#bytes = bytes
    this.#start = 0
    this.#end = length
  }
}

/** Omits the headers whose value is undefined, and adds `content-length` if there is a body. */
export function encodeFrame(command: string, headers: Iterable<readonly [string, string | undefined]>, body: Buffer = EMPTY): Buffer {
  let head = `${command}\n`
  for (const [name, value] of headers) if (value !== undefined && name !== 'content-length') head += `${escaped(name)}:${escaped(value)}\n`
  if (body.length === 0) return Buffer.from(`${head}\n${FRAME_END}`)
  return Buffer.concat([Buffer.from(`${head}content-length:${body.length}\n\n`), body, FRAME_END_BYTES])
}

/** The cause is also in `message`, because many clients log only that header. */
export function errorFrame({ code, message }: Error & { readonly code: string }, extra: Record<string, string | undefined> = {}): Buffer {
  const text = `${code} - ${message}`
  const headers = { message: text, 'content-type': 'text/plain', version: VERSIONS.join(), ...extra }
  return encodeFrame('ERROR', Object.entries(headers), Buffer.from(text))
}

export function integerIn(headers: Headers, name: string, max: number = Number.MAX_SAFE_INTEGER): number | undefined {
  const text = headers.get(name)
  if (text === undefined) return undefined
  if (/^ *\d+$/.test(text) && Number(text) <= max) return Number(text)
  throw malformed(`the header ${name} is ${quoted(text)}, expected an integer from 0 to ${max}`)
}

export function booleanIn(headers: Headers, name: string): boolean | undefined {
  const text = headers.get(name)?.toLowerCase()
  return text === 'true' || (text === 'false' ? false : undefined)
}

export function requiredIn({ command, headers }: Frame, name: string): string {
  const text = headers.get(name)
  if (text === undefined) throw malformed(`${command} needs the header ${name}`)
  return text
}

export function malformed(problem: string): ExchangeError {
  return new ExchangeError('SYNTAX_ERROR', problem)
}

/** Shortens a client's text for an error message. */
export function quoted(text: string): string {
  return `'${text.length > 100 ? `${text.slice(0, 100)}…` : text}'`
}

function isPadding(byte: number | undefined): boolean {
  return byte === LF || byte === CR || byte === 0
}

function escaped(text: string): string {
  if (!/[\\:\n\r]/.test(text) && !text.includes('\0')) return text
  return text.replace(/[\\:\n\r]/g, (character) => ESCAPES[character] as string).replaceAll('\0', '\ufffd')
}

function unescaped(text: string): string {
  if (!text.includes('\\')) return text
  return text.replace(/\\.?/gs, (sequence) => {
    const character = UNESCAPES.get(sequence)
    if (character === undefined) throw malformed(`a header has the unknown escape sequence ${quoted(sequence)}`)
    return character
  })
}
