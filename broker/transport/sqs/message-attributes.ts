/** Message attributes: their validation, their digest, and their form as record headers. Pure. */
import { isUtf8 } from 'node:buffer'
import { createHash } from 'node:crypto'
import type { HeaderEntry } from '../../../protocol/records/batch-builder.ts'
import { invalidParameter, quoted } from './errors.ts'
import type { Fields } from './fields.ts'

/** Headers with this prefix control how the node treats a record, so they are not attributes. */
const RESERVED = /^tidemark-/i

/** The types other than `String`, in the syntax of a URL query: `size=Number&image=Binary.png`. */
const TYPES_HEADER = 'tidemark-sqs-types'

const ATTRIBUTES_MAX = 10
const VALUE_FIELDS = ['DataType', 'StringValue', 'BinaryValue', 'StringListValues', 'BinaryListValues']
const DATA_TYPE = /^(String|Number|Binary)(\.\P{C}{1,249})?$/u
const NUMBER = /^[+-]?(\d+(\.\d*)?|\.\d+)(e[+-]?\d+)?$/i

/** Matches a character that SQS does not allow in text. */
export const INVALID_CHARACTER: RegExp = /[^\t\n\r -\ud7ff\ue000-\ufffd\u{10000}-\u{10ffff}]/u

export interface Attribute {
  readonly name: string
  readonly type: string
  readonly value: Buffer
}

/** Decodes bytes that are valid SQS text. */
export function sqsText(bytes: Buffer): string | undefined {
  const text = isUtf8(bytes) ? bytes.toString() : undefined
  return text === undefined || INVALID_CHARACTER.test(text) ? undefined : text
}

export function parseAttributes(message: Fields, parameter: string): Attribute[] {
  const entries = message.entries(parameter)
  if (entries.length > ATTRIBUTES_MAX)
    throw invalidParameter(`the message has ${entries.length} attributes, at most ${ATTRIBUTES_MAX} are allowed`)
  return entries.map(([name, json]) => {
    const subject = `the attribute ${quoted(name)}`
    if (!/^[\p{L}\p{N}_.-]{1,256}$/u.test(name) || /^\.|\.\.|\.$/.test(name))
      throw invalidParameter(`${subject} needs a name of 1 to 256 letters, digits, hyphens and underscores, with single dots between them`)
    if (/^(aws|amazon)\./i.test(name) || RESERVED.test(name))
      throw invalidParameter(`${subject} has one of the reserved prefixes AWS., Amazon. and tidemark-`)
    const fields = message.nested(json, subject, VALUE_FIELDS)
    const type = fields.text('DataType') ?? ''
    if (!DATA_TYPE.test(type))
      throw invalidParameter(`${subject} has the DataType ${quoted(type)}, expected String, Number or Binary, and an optional .suffix`)
    return { name, type, value: parseValue(subject, type, fields) }
  })
}

function parseValue(subject: string, type: string, fields: Fields): Buffer {
  const [own, other] = isBinary(type) ? ['BinaryValue', 'StringValue'] : ['StringValue', 'BinaryValue']
  const text = fields.text(own)
  if (!text || fields.text(other) || fields.list('StringListValues').length + fields.list('BinaryListValues').length > 0)
    throw invalidParameter(`${subject} needs a ${own} that is not empty, and no other value`)
  const value = Buffer.from(text, isBinary(type) ? 'base64' : 'utf8')
  if (isBinary(type) && value.toString('base64') !== text) throw invalidParameter(`the BinaryValue of ${subject} is not Base64`)
  if (INVALID_CHARACTER.test(text)) throw invalidParameter(`${subject} has a character that SQS does not allow; use the type Binary`)
  if (type.startsWith('Number') && !NUMBER.test(text)) throw invalidParameter(`${subject} is ${quoted(text)}, expected a number`)
  return value
}

export function toHeaders(attributes: readonly Attribute[]): HeaderEntry[] {
  const headers = attributes.map(({ name, value }): HeaderEntry => [name, value])
  const types = attributes.filter(({ type }) => type !== 'String').map(({ name, type }): [string, string] => [name, type])
  if (types.length > 0) headers.push([TYPES_HEADER, Buffer.from(new URLSearchParams(types).toString())])
  return headers
}

/** The attributes that `isWanted` selects. The record may come from any producer, so its list of types is not trusted. */
export function fromHeaders(headers: ReadonlyMap<string, Buffer | null>, isWanted: (name: string) => boolean): Attribute[] {
  const attributes: Attribute[] = []
  let types: Map<string, string> | undefined
  for (const [name, stored] of headers) {
    if (RESERVED.test(name) || !isWanted(name)) continue
    types ??= new Map(new URLSearchParams(headers.get(TYPES_HEADER)?.toString()))
    const value = stored ?? Buffer.alloc(0)
    const stated = types.get(name) ?? ''
    const type = DATA_TYPE.test(stated) ? stated : 'String'
    attributes.push({ name, value, type: isBinary(type) || sqsText(value) !== undefined ? type : 'Binary' })
  }
  return attributes
}

export function attributesJson(attributes: readonly Attribute[]): object | undefined {
  if (attributes.length === 0) return undefined
  const jsonOf = ({ type, value }: Attribute): object =>
    isBinary(type) ? { DataType: type, BinaryValue: value.toString('base64') } : { DataType: type, StringValue: value.toString() }
  return Object.fromEntries(attributes.map((attribute) => [attribute.name, jsonOf(attribute)]))
}

/** The MD5 digest that SDKs verify. */
export function attributesDigest(attributes: readonly Attribute[]): string | undefined {
  if (attributes.length === 0) return undefined
  const digest = createHash('md5')
  const length = Buffer.alloc(4)
  const addWithLength = (content: string | Buffer): void => {
    length.writeUInt32BE(Buffer.byteLength(content))
    digest.update(length).update(content)
  }
  for (const { name, type, value } of attributes.toSorted((a, b) => (a.name < b.name ? -1 : 1))) {
    addWithLength(name)
    addWithLength(type)
    digest.update(isBinary(type) ? '\x02' : '\x01')
    addWithLength(value)
  }
  return digest.digest('hex')
}

function isBinary(type: string): boolean {
  return type.startsWith('Binary')
}
