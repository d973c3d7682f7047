/** Parses and validates JSON request bodies, within limits on their size in memory. */
import { isUtf8 } from 'node:buffer'
import { TidemarkError } from '../../../protocol/errors.ts'
import { type Duration, parseDuration } from '../../../protocol/text/units.ts'
import { invalidRequest } from '../../limits/request-checks.ts'
import { isJson } from '../../../protocol/json/json-check.ts'
import { measureJson } from '../../../protocol/json/json-source.ts'
import type { ParsedJson } from '../../../protocol/json/record-input.ts'

export { isObject, type JsonObject, type ParsedJson, withoutNulls } from '../../../protocol/json/record-input.ts'

/**
 * The maximum number of values in a JSON body. Two bytes of JSON can become an object of a hundred bytes, so the body size alone does not
 * bound memory.
 */
const VALUES_MAX = 500_000

/**
 * The maximum nesting depth of a JSON body. It is limited because code that handles parsed JSON, such as `JSON.stringify`, is recursive.
 */
const DEPTH_MAX = 1000

/**
 * The estimated memory overhead of one JSON value while its request is handled: its share of the object for a record, a header or a result.
 */
const VALUE_BYTES = 256

/** 1 for each byte that can precede a value. */
const STARTS_VALUE = Uint8Array.from({ length: 256 }, (_, byte) => Number('\n,[{'.includes(String.fromCharCode(byte))))

const UTF8 = new TextDecoder('utf-8', { fatal: true })

/** Parses a JSON body. An empty body is parsed as an empty object. For a syntax error, throws `INVALID_REQUEST` with its position. */
export function parseJson(bytes: Buffer): unknown {
  return parseJsonWithSource(bytes).json
}

/** Like `parseJson`, but also returns the source text. */
export function parseJsonWithSource(bytes: Buffer): ParsedJson {
  const text = textOf(bytes)
  const source = text.trim() === '' ? '{}' : text
  checkLimits(source)
  try {
    return { json: JSON.parse(source), source }
  } catch (error) {
    throw invalidRequest(`invalid JSON: ${(error as Error).message}`)
  }
}

/**
 * Estimates the memory in bytes that a piece of JSON or NDJSON takes once it is parsed. The estimate is three copies of the content (as
 * text, as records and as batches), plus an overhead for each value. Values are counted by their punctuation, including punctuation inside
 * strings, so the count is an upper bound.
 */
export function parsedBytesOf(piece: Buffer): number {
  let values = 0
  for (let at = 0, { length } = piece; at < length; at++) values += STARTS_VALUE[piece[at] as number] as number
  return 3 * piece.length + VALUE_BYTES * values
}

function checkLimits(text: string): void {
  if (text.length <= VALUES_MAX && countOf(text, '[') + countOf(text, '{') <= DEPTH_MAX) return
  const { values, depth } = measureJson(text)
  if (depth > DEPTH_MAX) throw invalidRequest(`the JSON is nested ${depth} levels deep, at most ${DEPTH_MAX} are allowed`)
  if (values > VALUES_MAX) throw new TidemarkError('LIMIT_EXCEEDED', `the JSON has more than ${VALUES_MAX} values`, { outcome: 'failed' })
}

function countOf(text: string, character: string): number {
  let count = 0
  for (let at = text.indexOf(character); at >= 0; at = text.indexOf(character, at + 1)) count++
  return count
}

function textOf(bytes: Buffer): string {
  try {
    return UTF8.decode(bytes)
  } catch {
    throw invalidRequest('the JSON is not valid UTF-8')
  }
}

/** Parses a duration such as `30s` into milliseconds. Throws `INVALID_REQUEST` if the value is not a valid duration. */
export function durationOf(value: unknown, name: string): number {
  try {
    return parseDuration(value as Duration, name)
  } catch (error) {
    throw invalidRequest((error as Error).message)
  }
}

export function isJsonText(bytes: Buffer): boolean {
  return isUtf8(bytes) && isJson(bytes)
}
