/** The JSON Schema format, for drafts 4 to 2020-12. */
import { isUtf8 } from 'node:buffer'
import { compactJson } from '../../protocol/json-source.ts'
import { parseExact, sortedJson } from '../exact-json.ts'
import type { SchemaFormat, SchemaSource } from '../format.ts'
import { incompatibilities } from './compatibility.ts'
import { compile, orInvalidSchema } from './compiler.ts'
import { documentValidator } from './document.ts'
import { SchemaGraph } from './graph.ts'

export const jsonFormat: SchemaFormat = {
  prepare(source) {
    graphOf(source)
    return { text: compactJson(source.text), normalized: sortedJson(parseExact(source.text)) }
  },

  incompatibilities(reader, writer) {
    const [readerGraph, writerGraph] = [graphOf(reader), graphOf(writer)]
    if (!readerGraph.isDynamic && !writerGraph.isDynamic) return incompatibilities(readerGraph.root, writerGraph.root)
    if (contentOf(reader) === contentOf(writer)) return []
    return ['$: a change to a schema with "$dynamicRef" or "$recursiveRef" cannot be checked; use "$ref", or the compatibility level NONE']
  },

  // Serializers validate only on request, and a document is readable without its schema, so only its syntax is checked.
  jsonDecoder: () => (payload) => {
    if (!isUtf8(payload)) throw new Error('the JSON payload is not valid UTF-8')
    const text = payload.toString()
    JSON.parse(text)
    return compactJson(text)
  },

  jsonEncoder(source) {
    const validate = documentValidator(source)
    return (json) => {
      validate(JSON.parse(json))
      return Buffer.from(compactJson(json))
    }
  },
}

function graphOf(source: SchemaSource): SchemaGraph {
  return orInvalidSchema(() => new SchemaGraph(compile(source)))
}

function contentOf({ text, dependencies }: SchemaSource): string {
  return sortedJson([parseExact(text), dependencies])
}
