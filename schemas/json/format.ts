/** The JSON Schema format, for drafts 4 to 2020-12. */
import { isUtf8 } from 'node:buffer'
import { compactJson } from '../../protocol/json/json-source.ts'
import { parseExact, sortedJson, withoutBom } from '../exact-json.ts'
import type { SchemaFormat, SchemaSource } from '../format.ts'
import { bundleOf, orInvalidSchema } from './bundle.ts'
import { incompatibilities } from './compatibility.ts'
import { documentValidator } from './document.ts'
import { type Dialect, SchemaGraph } from './graph.ts'
import { checkPatternSyntax } from './patterns.ts'

const DIALECT_NOTES = new Map<Dialect, string>([
  ['standard', 'for validators that ignore the keywords of other drafts, and up to draft 7 those beside a "$ref"'],
  ['nullable', 'for producers that honor "nullable"'],
])

export const jsonFormat: SchemaFormat = {
  prepare(source) {
    const graph = graphOf(source)
    orInvalidSchema(() => graph.patterns().forEach(checkPatternSyntax))
    const text = withoutBom(source.text)
    return { text: compactJson(text), normalized: sortedJson(parseExact(text)) }
  },

  incompatibilities(reader, writer) {
    const [readerGraph, writerGraph] = [graphOf(reader), graphOf(writer)]
    if (readerGraph.isDynamic || writerGraph.isDynamic) {
      if (contentOf(reader) === contentOf(writer)) return []
      return [
        '$: a change to a schema with "$dynamicRef" or "$recursiveRef" cannot be checked; use "$ref", or the compatibility level NONE',
      ]
    }
    const problems = incompatibilities(readerGraph.root, writerGraph.root)
    if (problems.length > 0) return problems
    return [...readerGraph.otherDialects.union(writerGraph.otherDialects)].flatMap((dialect) =>
      incompatibilities(graphOf(reader, dialect).root, graphOf(writer, dialect).root).map(
        (each) => `${each} (${DIALECT_NOTES.get(dialect)})`,
      ),
    )
  },

  // Serializers validate only on request, and a document is readable without its schema, so only its syntax is checked.
  jsonDecoder: () => (payload) => {
    if (!isUtf8(payload)) throw new Error('the JSON payload is not valid UTF-8')
    const text = withoutBom(payload.toString())
    JSON.parse(text)
    return compactJson(text)
  },

  jsonEncoder(source) {
    const validator = documentValidator(source)
    return (json) => {
      validator.checkWritten(json)
      // UTF-8 can represent a lone surrogate only as an escape.
      return Buffer.from(compactJson(json).replace(/\p{Surrogate}/gu, (unit) => JSON.stringify(unit).slice(1, -1)))
    }
  },
}

function graphOf(source: SchemaSource, dialect?: Dialect): SchemaGraph {
  return orInvalidSchema(() => new SchemaGraph(bundleOf(source), dialect))
}

function contentOf({ text, dependencies }: SchemaSource): string {
  return sortedJson([parseExact(withoutBom(text)), dependencies])
}
