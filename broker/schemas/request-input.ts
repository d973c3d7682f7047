/** Reads and validates the parameters and the body of a registry request. */
import { SCHEMA_ID_MAX } from '../../controller/metadata/schema-ids.ts'
import { thrownMessage } from '../../runtime/identity.ts'
import { DEPENDENCIES_MAX, SCHEMA_BYTES_MAX, SCHEMA_TYPES, type SchemaType } from '../../schemas/format.ts'
import type { SchemaReference } from '../../schemas/registry-api.ts'
import { type Problem, RegistryError } from './registry-errors.ts'
import { GLOBAL } from './registry-records.ts'

/** JSON escapes make a body larger than its schema. */
export const BODY_BYTES_MAX: number = 3 * SCHEMA_BYTES_MAX

/** With `VERSIONS_MAX`, this keeps the deletion of a subject within one batch. */
const SUBJECT_BYTES_MAX = 500

/** The version number that stands for `latest`. */
export const LATEST = -1

const GUID = /^[\da-f]{8}(-[\da-f]{4}){3}-[\da-f]{12}$/i

export interface SubmittedSchema {
  readonly type: SchemaType
  readonly text: string
  readonly references: readonly SchemaReference[]
  readonly id: number | undefined
  readonly version: number | undefined
  readonly guid: string | undefined
}

type Fields = Readonly<Record<string, unknown>>

export class RequestInput {
  /** `GLOBAL` if the path has no subject. */
  readonly subject: string
  readonly segments: Readonly<Record<string, string>>
  readonly query: URLSearchParams
  readonly #body: string

  constructor(segments: Readonly<Record<string, string>>, query: string, body: string) {
    if (Buffer.byteLength(body) > BODY_BYTES_MAX)
      throw new RegistryError('tooLarge', `The body exceeds the limit of ${BODY_BYTES_MAX} bytes`)
    this.subject = segments.subject === undefined ? GLOBAL : checkSubject(segments.subject)
    this.segments = segments
    this.query = new URLSearchParams(query)
    this.#body = body
  }

  get version(): number | 'latest' {
    const { version = 'latest' } = this.segments
    if (version === 'latest' || version === String(LATEST)) return 'latest'
    if (/^\d+$/.test(version) && isPositive(Number(version))) return Number(version)
    throw new RegistryError('invalidVersion', `The version '${version}' is neither "latest" nor a number from 1 to ${SCHEMA_ID_MAX}`)
  }

  get importUpTo(): number | undefined {
    return optionalNumber(Number(this.query.get('importUpTo')), 'importUpTo')
  }

  flag(name: string): boolean {
    const text = this.query.get(name)?.toLowerCase() || 'false'
    if (text !== 'true' && text !== 'false') throw new RegistryError('badRequest', `The parameter ${name} must be true or false`)
    return text === 'true'
  }

  /** Applies `offset` and `limit`. A negative limit means none. */
  page<Item>(items: Iterable<Item>): Item[] {
    const [offset, limit] = [Number(this.query.get('offset') || 0), Number(this.query.get('limit') || -1)]
    if (!Number.isSafeInteger(offset) || offset < 0 || !Number.isSafeInteger(limit))
      throw new RegistryError('badRequest', 'The parameters offset and limit must be whole numbers')
    const rest = Iterator.from(items).drop(offset)
    return (limit < 0 ? rest : rest.take(limit)).toArray()
  }

  /** The body's fields. A field among `unsupported` must be empty, because ignoring it could, for example, turn off encryption. */
  fields(unsupported: readonly string[] = []): Fields {
    let fields: unknown
    try {
      fields = JSON.parse(this.#body)
    } catch (error) {
      throw new RegistryError('badRequest', `The body is not JSON: ${thrownMessage(error)}`)
    }
    if (!isObject(fields)) throw new RegistryError('invalidBody', 'The body must be a JSON object')
    const used = unsupported.find((name) => !(isObject(fields[name]) ? Object.values(fields[name]) : [fields[name]]).every(isEmpty))
    if (used !== undefined) throw new RegistryError('invalidBody', `This registry does not support the field ${used}`)
    return fields
  }

  schema(): SubmittedSchema {
    const { schema, schemaType, references, id, version, guid } = this.fields([
      'metadata',
      'ruleSet',
      'schemaTagsToAdd',
      'schemaTagsToRemove',
    ])
    if (typeof schema !== 'string' || schema.trim() === '')
      throw new RegistryError('invalidSchema', 'The field schema must be a string with the text of the schema')
    if (guid && (typeof guid !== 'string' || !GUID.test(guid))) throw new RegistryError('invalidBody', 'The field guid must be a UUID')
    return {
      type: oneOf(SCHEMA_TYPES, schemaType || 'AVRO', 'schemaType', 'invalidSchema'),
      text: schema.replace(/^\ufeff/, ''),
      references: checkReferences(references ?? []),
      id: optionalNumber(id, 'id'),
      version: optionalNumber(version, 'version'),
      guid: typeof guid === 'string' && guid !== '' ? guid.toLowerCase() : undefined,
    }
  }
}

export function oneOf<Name extends string>(names: readonly Name[], value: unknown, field: string, problem: Problem): Name {
  const found = names.find((name) => typeof value === 'string' && name === value.toUpperCase())
  if (found === undefined) throw new RegistryError(problem, `The field ${field} must be one of ${names.join(', ')}`)
  return found
}

function checkSubject(subject: string): string {
  const invalid = (problem: string): RegistryError =>
    new RegistryError('invalidSubject', `The subject ${JSON.stringify(subject.slice(0, 100))} ${problem}`)
  if (Buffer.byteLength(subject) > SUBJECT_BYTES_MAX) throw invalid(`is longer than ${SUBJECT_BYTES_MAX} bytes`)
  if (/[\p{Cc}\p{Cs}]/u.test(subject)) throw invalid('contains a control character')
  if (subject.startsWith(':.')) throw invalid('names a context, which this registry does not support')
  if (/^(\*|\.{0,2})$/.test(subject)) throw invalid('is reserved')
  return subject
}

function checkReferences(references: unknown): SchemaReference[] {
  if (!Array.isArray(references) || references.length > DEPENDENCIES_MAX)
    throw new RegistryError('invalidSchema', `The field references must be an array of at most ${DEPENDENCIES_MAX} references`)
  return references.map((reference: unknown, at) => {
    const { name, subject, version } = isObject(reference) ? reference : ({} as Fields)
    if (typeof name !== 'string' || typeof subject !== 'string' || !(version === LATEST || isPositive(version)))
      throw new RegistryError('invalidSchema', `references[${at}] must have a name, a subject and a version number`)
    return { name, subject: checkSubject(subject), version }
  })
}

/** Clients send 0 or -1 for "none". */
function optionalNumber(value: unknown, field: string): number | undefined {
  if (isPositive(value)) return value
  if (value === undefined || value === null || value === 0 || value === -1) return undefined
  throw new RegistryError('invalidBody', `The field ${field} must be a number from 1 to ${SCHEMA_ID_MAX}`)
}

function isPositive(value: unknown): value is number {
  return typeof value === 'number' && Number.isInteger(value) && value >= 1 && value <= SCHEMA_ID_MAX
}

function isObject(value: unknown): value is Fields {
  return typeof value === 'object' && value !== null && !Array.isArray(value)
}

function isEmpty(value: unknown): boolean {
  return !value || (typeof value === 'object' && Object.keys(value).length === 0)
}
