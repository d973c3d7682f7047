/** The Avro schema format. */
import { compactJson } from '../../protocol/json/json-source.ts'
import { parseExact, sortedJson } from '../exact-json.ts'
import type { SchemaFormat } from '../format.ts'
import { withoutComments } from './comments.ts'
import { valueJson } from './json.ts'
import { parseValue } from './json-input.ts'
import { normalize } from './normalization.ts'
import { parseAvro } from './parser.ts'
import { encodePayload, payloadDecoder } from './payload.ts'
import { resolve, rootPath } from './resolution.ts'

export const avroFormat: SchemaFormat = {
  prepare(source) {
    parseAvro(source)
    const text = withoutComments(source.text)
    return { text: compactJson(text), normalized: sortedJson(normalize(parseExact(text))) }
  },

  incompatibilities: (reader, writer) => resolve(parseAvro(reader), parseAvro(writer)).problems,

  jsonDecoder(source, namesBranches = false) {
    const type = parseAvro(source)
    const decode = payloadDecoder(type, type)
    return (payload) => valueJson(type, decode(payload, 0), namesBranches)
  },

  jsonEncoder(source) {
    const type = parseAvro(source)
    return (json) => encodePayload(type, parseValue(type, json, rootPath(type)), Buffer.alloc(0))
  },
}
