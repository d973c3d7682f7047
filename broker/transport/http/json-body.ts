/** Reads a request body that is a JSON object, and refuses unknown fields unless they are null. */
import { invalidRequest } from '../../limits/request-checks.ts'
import { isObject, type JsonObject, type ParsedJson, parseJsonWithSource, withoutNulls } from './json.ts'
import { checkName, checkNotInQuery } from './query.ts'
import { type BodyExchange, contentType, unsupportedContentType } from './request-body.ts'
import type { Fields } from './route.ts'

/** The limit for a body without records. */
export const SMALL_BODY_BYTES_MAX = 1024 * 1024

export interface ParsedBody extends ParsedJson {
  readonly json: JsonObject
}

/** Reads a small body, and drops the fields that are null. */
export async function bodyOf(exchange: BodyExchange, fields: Fields): Promise<JsonObject> {
  return withoutNulls((await parseBody(exchange, Object.keys(fields), SMALL_BODY_BYTES_MAX)).json)
}

export async function parseBody({ request, body }: BodyExchange, known: readonly string[], bytesMax: number): Promise<ParsedBody> {
  checkNotInQuery(request, known)
  if (contentType(request) !== 'application/json') throw unsupportedContentType(request)
  const { json, source } = parseJsonWithSource(await body.read(bytesMax))
  if (!isObject(json)) throw invalidRequest('the body must be a JSON object')
  checkFields(withoutNulls(json), known)
  return { json, source }
}

export function checkFields(body: JsonObject, known: readonly string[]): void {
  for (const name of Object.keys(body)) checkName('field', name, known)
}
