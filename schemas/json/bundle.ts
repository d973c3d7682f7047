/** Parses a JSON Schema and its references, and checks each against its meta-schema with ajv. */
import { Ajv } from 'ajv'
import { Ajv2019 } from 'ajv/dist/2019.js'
import { Ajv2020 } from 'ajv/dist/2020.js'
import draft04 from 'ajv-draft-04'
import { TidemarkError } from '../../protocol/errors.ts'
import { isJsonObject, type JsonObject, parseExact, withoutBom } from '../exact-json.ts'
import type { SchemaSource } from '../format.ts'
import { valueKey } from './values.ts'

const ROOT_NAME = 'tidemark-root-schema'
const DEFAULT_DRAFT = 7

/** ajv-draft-04 exports its class as `module.exports`, which its declarations do not show. */
const VALIDATORS: Readonly<Record<number, typeof Ajv>> = { 4: draft04 as unknown as typeof Ajv, 2019: Ajv2019, 2020: Ajv2020 }
/** Compiling a meta-schema is slow, so these instances are shared. They never hold a user's schema. */
const metaValidators = new Map<typeof Ajv, Ajv>()

export interface Bundle {
  /** The schema comes first, followed by its references. */
  readonly documents: readonly { readonly name: string; readonly text: string; readonly draft: number }[]
  readonly newestDraft: number
  resolveUri(base: string, reference: string): string
}

export function orInvalidSchema<T>(action: () => T): T {
  try {
    return action()
  } catch (cause) {
    const problem = (cause as Error).message.replaceAll(ROOT_NAME, '')
    throw new TidemarkError('INVALID_SCHEMA', `invalid JSON Schema: ${problem.slice(0, 400)}`, { cause })
  }
}

/** A document must be valid in its own draft, or in the newest one that the bundle declares. */
export function bundleOf(source: SchemaSource): Bundle {
  const parsed = [{ name: ROOT_NAME, text: source.text }, ...source.dependencies].map((each) => {
    const text = withoutBom(each.text)
    const json = parseExact(text)
    if (typeof json !== 'boolean' && !isJsonObject(json)) throw new Error('a schema must be an object or a boolean')
    const { $schema, ...keywords }: JsonObject = isJsonObject(json) ? json : {}
    return { name: each.name, text, keywords, declared: draftOf($schema) }
  })
  const newestDraft = Math.max(...parsed.map(({ declared }) => declared ?? 0)) || DEFAULT_DRAFT
  const documents = parsed.map(({ name, text, keywords, declared = newestDraft }) => {
    const draft = [declared, newestDraft].find((each) => isValid(keywords, each))
    if (draft !== undefined) return { name, text, draft }
    const meta = metaValidator(declared)
    throw new Error(meta.errorsText(meta.errors?.slice(0, 1), { dataVar: `${name}#` }))
  })
  return { documents, newestDraft, resolveUri: metaValidator(newestDraft).opts.uriResolver.resolve }
}

/** Only draft 4 requires the values of an `enum` to be distinct. ajv would compare them rounded, and also in draft 7. */
function isValid(schema: JsonObject, draft: number): boolean {
  const text = JSON.stringify(schema, (key, value: unknown) => {
    if (key !== 'enum' || !Array.isArray(value)) return value
    return draft === 4 ? value.map(valueKey) : ['']
  })
  return metaValidator(draft).validateSchema(JSON.parse(text) as JsonObject) === true
}

/** 4, 6, 7, 2019 or 2020. Undefined if the URI is not that of a supported meta-schema. */
export function draftOf(uri: unknown): number | undefined {
  const [, number, date] = (typeof uri === 'string' && /draft-0([467])|draft\/(2019-09|2020-12)/.exec(uri)) || []
  return Number(number ?? date?.slice(0, 4)) || undefined
}

/** Undefined if the URI is not that of a meta-schema. */
export function metaSchema(uri: string, draft: number): unknown {
  return /^https?:\/\/json-schema\.org\//.test(uri) ? metaValidator(draft).getSchema(uri)?.schema : undefined
}

/** Draft 7 only adds keywords to draft 6, so they share a meta-schema. */
function metaValidator(draft: number): Ajv {
  const Validator = VALIDATORS[draft] ?? Ajv
  const meta =
    metaValidators.get(Validator) ??
    new Validator({
      strict: false,
      strictNumbers: true,
      logger: false,
      validateSchema: false,
      validateFormats: false,
      code: { optimize: false },
    })
  metaValidators.set(Validator, meta)
  return meta
}
