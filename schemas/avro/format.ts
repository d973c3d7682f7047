/** The Avro schema format. */
import { compactJson } from '../../protocol/json-source.ts'
import { parseExact, sortedJson } from '../exact-json.ts'
import type { SchemaFormat } from '../format.ts'
import { valueJson } from './json.ts'
import { normalize } from './normalization.ts'
import { parseAvro } from './parser.ts'
import { payloadDecoder } from './payload.ts'
import { resolve } from './resolution.ts'

export const avroFormat: SchemaFormat = {
  prepare(source) {
    parseAvro(source)
    return { text: compactJson(source.text), normalized: sortedJson(normalize(parseExact(source.text))) }
  },

  incompatibilities: (reader, writer) => resolve(parseAvro(reader), parseAvro(writer)).problems,

  jsonDecoder(source) {
    const type = parseAvro(source)
    const decode = payloadDecoder(type, type)
    return (payload) => valueJson(type, decode(payload, 0))
  },
}
