/**
 * The JSON text of a record in a response. Escaping can make it six times as large as the record, so the text of a large record is produced
 * in pieces, as the client accepts them.
 */
import { isUtf8 } from 'node:buffer'
import type { RecordView } from '../../../protocol/records/batch-reader.ts'
import { headerFields, isText, recordJson } from '../../../protocol/json/record-json.ts'
import { isArrayAt, isJson, isJsonText, isObjectAt, skipSpace } from '../../../protocol/json/json-check.ts'
import type { SchemaNote } from '../../../schemas/framing.ts'
import type { JsonObject } from './json.ts'

/**
 * The number of bytes of a large record that are encoded at a time. It is a multiple of three, so that pieces of base64 can be
 * concatenated.
 */
const PIECE_BYTES = 48 * 1024

export type Text = string | Generator<string>

/** The text of a record that may have to be decoded first. */
export type PendingText = Text | Promise<Text>

export interface Content extends Pick<RecordView, 'key' | 'value' | 'headers'> {
  readonly keySchema?: SchemaNote
  readonly valueSchema?: SchemaNote
}

/**
 * A record as one line of JSON that starts with the members of `metadata`. A value that is a JSON object or array is embedded as stored, so
 * its numbers are not rounded.
 */
export function recordText(metadata: JsonObject, record: Content): Text {
  const { key, value, headers, keySchema, valueSchema } = record
  if (keySchema !== undefined || valueSchema !== undefined || isLarge(record)) {
    const isEmbedded = value !== null && (valueSchema?.type !== undefined || (opensContainer(value) && isUtf8(value) && isJson(value)))
    const pieces = recordPieces({ ...metadata, keySchema, valueSchema }, record, isEmbedded, keySchema?.type !== undefined)
    return isLarge(record) ? pieces : [...pieces].join('')
  }
  const text = value && textOf(value)
  const start = JSON.stringify(metadata).slice(0, -1) + fieldText('key', key, key && textOf(key))
  const headersText = headers.length === 0 ? ',"headers":{}' : `,${JSON.stringify(headerFields(headers)).slice(1, -1)}`
  if (value !== null && text && opensContainer(value) && isJsonText(text)) return `${start}${headersText},"value":${onOneLine(text)}}`
  return `${start}${fieldText('value', value, text)}${headersText}}`
}

function opensContainer(value: Buffer): boolean {
  const start = skipSpace(value, 0)
  return isObjectAt(value, start) || isArrayAt(value, start)
}

/** Returns undefined if the bytes are not UTF-8. */
function textOf(bytes: Buffer): string | undefined {
  const text = bytes.toString()
  return !text.includes('\ufffd') || isUtf8(bytes) ? text : undefined
}

function fieldText(name: string, content: Buffer | null, text: string | null | undefined): string {
  if (content === null) return `,"${name}":null`
  return text === undefined ? `,"${name}Base64":"${content.toString('base64')}"` : `,"${name}":${JSON.stringify(text)}`
}

/** Like `recordText`, but the value is always a string. */
export function quotedRecordText(metadata: JsonObject, record: Content): Text {
  return isLarge(record) ? recordPieces(metadata, record, false) : JSON.stringify({ ...metadata, ...recordJson(record) })
}

export function surround(before: string, text: PendingText, after: string): PendingText {
  if (typeof text === 'string') return before + text + after
  return text instanceof Promise ? text.then((ready) => surround(before, ready, after)) : surroundPieces(before, text, after)
}

function* surroundPieces(before: string, pieces: Iterable<string>, after: string): Generator<string> {
  yield before
  yield* pieces
  yield after
}

/** The largest position up to `end` that is not within a UTF-8 character. */
export function characterStart(bytes: Buffer, end: number): number {
  let at = end
  while (at > 0 && ((bytes[at] ?? 0) & 0xc0) === 0x80) at--
  return at
}

function isLarge({ key, value, headers }: Content): boolean {
  let bytes = (key?.length ?? 0) + (value?.length ?? 0)
  for (const [name, content] of headers) bytes += 8 + name.length + (content?.length ?? 0)
  return bytes > PIECE_BYTES
}

/** Replaces the line breaks in JSON text with spaces. This is safe, because valid JSON has line breaks only between its tokens. */
function onOneLine(json: string): string {
  return json.includes('\n') || json.includes('\r') ? json.replace(/[\r\n]/g, ' ') : json
}

/** Produces the same JSON value as `recordJson`, in pieces. */
function* recordPieces(
  metadata: JsonObject,
  { key, value, headers }: Content,
  isEmbedded: boolean,
  isKeyEmbedded = false,
): Generator<string> {
  yield JSON.stringify(metadata).slice(0, -1)
  yield* fieldPieces('key', key, isKeyEmbedded)
  yield* fieldPieces('value', value, isEmbedded)
  const byName = [...Map.groupBy(headers, ([name]) => name)]
  const { utf8 = [], base64 } = Object.groupBy(byName, ([, all]) => (all.every(([, content]) => isText(content)) ? 'utf8' : 'base64'))
  yield* surroundPieces(',"headers":{', headerPieces(utf8, 'utf8'), '}')
  if (base64 !== undefined) yield* surroundPieces(',"headersBase64":{', headerPieces(base64, 'base64'), '}')
  yield '}'
}

function fieldPieces(name: string, content: Buffer | null, isEmbedded: boolean): Generator<string> {
  if (isEmbedded && content !== null) return surroundPieces(`,"${name}":`, textPieces(content).map(onOneLine), '')
  const encoding = isText(content) ? 'utf8' : 'base64'
  return surroundPieces(`,"${name}${encoding === 'utf8' ? '' : 'Base64'}":`, stringPieces(content, encoding), '')
}

function* headerPieces(byName: readonly (readonly [string, Content['headers']])[], encoding: 'utf8' | 'base64'): Generator<string> {
  for (const [index, [name, all]] of byName.entries()) {
    yield* surroundPieces(index === 0 ? '' : ',', stringPieces(Buffer.from(name), 'utf8'), all.length > 1 ? ':[' : ':')
    for (const [at, [, content]] of all.entries()) yield* surroundPieces(at === 0 ? '' : ',', stringPieces(content, encoding), '')
    if (all.length > 1) yield ']'
  }
}

function* stringPieces(content: Buffer | null, encoding: 'utf8' | 'base64'): Generator<string> {
  yield content === null ? 'null' : '"'
  if (content === null) return
  if (encoding === 'utf8') for (const text of textPieces(content)) yield JSON.stringify(text).slice(1, -1)
  else for (let at = 0; at < content.length; at += PIECE_BYTES) yield content.toString('base64', at, at + PIECE_BYTES)
  yield '"'
}

/** Decodes `bytes` in pieces, without splitting a character. `bytes` must be valid UTF-8. */
function* textPieces(bytes: Buffer): Generator<string> {
  for (let at = 0; at < bytes.length;) {
    const end = characterStart(bytes, at + PIECE_BYTES)
    yield bytes.toString('utf8', at, end)
    at = end
  }
}
