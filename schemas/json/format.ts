/** The JSON Schema format, for drafts 4 to 2020-12. */
import { isUtf8 } from 'node:buffer'
import { compactJson } from '../../protocol/json-source.ts'
import { parseExact, sortedJson } from '../exact-json.ts'
import type { SchemaFormat } from '../format.ts'
import { compile, orInvalidSchema } from './compiler.ts'

export const jsonFormat: SchemaFormat = {
  prepare(source) {
    orInvalidSchema(() => compile(source))
    return { text: compactJson(source.text), normalized: sortedJson(parseExact(source.text)) }
  },

  incompatibilities: (reader, writer) => (sortedJson(reader) === sortedJson(writer) ? [] : ['$: the schemas differ']),

  // Serializers validate only on request, and a document is readable without its schema, so only its syntax is checked.
  jsonDecoder: () => (payload) => {
    if (!isUtf8(payload)) throw new Error('the JSON payload is not valid UTF-8')
    const text = payload.toString()
    JSON.parse(text)
    return compactJson(text)
  },
}
