/** Compiles a JSON Schema and its references with ajv. A `$ref` is never fetched. */
import { Ajv, type KeywordDefinition, MissingRefError, type Options, type ValidateFunction } from 'ajv'
import { Ajv2019 } from 'ajv/dist/2019.js'
import { Ajv2020 } from 'ajv/dist/2020.js'
import draft04 from 'ajv-draft-04'
import { TidemarkError } from '../../protocol/errors.ts'
import { isJsonObject, type JsonObject } from '../exact-json.ts'
import type { SchemaSource } from '../format.ts'
import { isMultiple } from './numbers.ts'

/** Draft 7 only adds keywords to draft 6. It also applies if no known draft is declared. */
const DRAFT_7 = { uri: /draft-0[67]/, Validator: Ajv }
/** The package exports its class as `module.exports`, which its declarations do not show. */
const DRAFT_4 = { uri: /draft-04/, Validator: draft04 as unknown as typeof Ajv }
const DRAFTS = [{ uri: /draft\/2020-12/, Validator: Ajv2020 }, { uri: /draft\/2019-09/, Validator: Ajv2019 }, DRAFT_7, DRAFT_4]
const ROOT_NAME = 'tidemark-root-schema'

const OPTIONS: Options = {
  strict: false,
  strictNumbers: true,
  logger: false,
  validateSchema: false,
  validateFormats: false,
  ownProperties: true,
  inlineRefs: false,
  // Otherwise the generated code nests one level for each property, and a wide schema overflows the stack.
  allErrors: true,
  code: { optimize: false, regExp: Object.assign((pattern: string) => compilePattern(pattern), { code: 'compilePattern' }) },
}

const MULTIPLE_OF: KeywordDefinition = {
  keyword: 'multipleOf',
  type: 'number',
  validate: (divisor: number, value: number) => isMultiple(String(value), String(divisor)),
  errors: false,
  error: { message: ({ schema }) => `must be a multiple of ${schema}` },
}

/** Compiling a meta-schema is slow, so these instances are shared. They never hold a user's schema. */
const metaValidators = new Map<unknown, Ajv>()

export interface CompiledSchema {
  readonly ajv: Ajv
  readonly validate: ValidateFunction
  /** The schema comes first, followed by its references. */
  readonly documents: readonly { readonly uri: string; readonly text: string }[]
}

export function orInvalidSchema<T>(action: () => T): T {
  try {
    return action()
  } catch (cause) {
    const problem =
      cause instanceof MissingRefError
        ? `the $ref ${cause.missingRef.replace(ROOT_NAME, '')} is neither in the schema nor among its references`
        : (cause as Error).message
    throw new TidemarkError('INVALID_SCHEMA', `invalid JSON Schema: ${problem.slice(0, 300)}`, { cause })
  }
}

/** ajv cannot mix drafts, so the newest one that the schema or a reference declares applies to all of them. */
export function compile(source: SchemaSource): CompiledSchema {
  const parsed = [{ name: ROOT_NAME, text: source.text }, ...source.dependencies].map((each) => ({
    ...each,
    json: parseDocument(each.text),
  }))
  const draft = DRAFTS.find(({ uri }) => parsed.some(({ json }) => uri.test(String(json.$schema)))) ?? DRAFT_7
  const meta = metaValidators.get(draft) ?? new draft.Validator({ ...OPTIONS, allErrors: false })
  metaValidators.set(draft, meta)
  const { schemaId, uriResolver } = meta.opts
  const documents = parsed.map((each) => {
    const id = each.json[schemaId]
    return { ...each, uri: uriResolver.resolve('', (typeof id === 'string' && splitUri(id)[0]) || each.name) }
  })
  const uris = new Map(documents.map(({ name, uri }) => [name, uri]))
  // The name of a reference is the literal text of a `$ref`, whatever the base URI.
  const resolve = (base: string, ref: string): string => {
    const [name, fragment] = splitUri(ref)
    const uri = name === '' ? undefined : (uris.get(name) ?? uris.get(ref))
    return uri === undefined ? uriResolver.resolve(base, ref) : uri + fragment
  }
  const ajv = new draft.Validator({ ...OPTIONS, uriResolver: { ...uriResolver, resolve } })
  // ajv's tracking of evaluated properties can throw if `patternProperties` follows a union, so it is on only where it is needed.
  if (!documents.some(({ json }) => JSON.stringify(json).includes('"unevaluated'))) ajv.opts.unevaluated = false
  if (draft !== DRAFT_4) ajv.removeKeyword('id')
  ajv.removeKeyword('multipleOf').addKeyword(MULTIPLE_OF)
  const distinct = [...new Map(documents.map((each) => [`${each.uri} ${each.text}`, each])).values()]
  for (const { name, uri, json } of distinct) {
    const { $schema: _declared, $async: _extension, ...schema } = json
    if (meta.validateSchema(schema) !== true)
      throw new Error(meta.errorsText(meta.errors?.slice(0, 1), { dataVar: name === ROOT_NAME ? '#' : `${name}#` }))
    ajv.addSchema({ ...schema, [schemaId]: uri })
  }
  return { ajv, documents: distinct, validate: ajv.getSchema(uris.get(ROOT_NAME) as string) as ValidateFunction }
}

/** The URI without its fragment, and the fragment with its `#`. */
export function splitUri(uri: string): [string, string] {
  const hash = uri.indexOf('#')
  return hash < 0 ? [uri, ''] : [uri.slice(0, hash), uri.slice(hash)]
}

/** Unicode mode refuses escapes such as `\_`, which validators in other languages accept. */
export function compilePattern(pattern: string): RegExp {
  try {
    return new RegExp(pattern, 'u')
  } catch {
    return new RegExp(pattern)
  }
}

function parseDocument(text: string): JsonObject {
  const json: unknown = JSON.parse(text)
  if (typeof json === 'boolean') return json ? {} : { not: {} }
  if (!isJsonObject(json)) throw new Error('a schema must be an object or a boolean')
  return json
}
