/** A client of the registry's REST API, for the built-in registry or an external one. It neither caches nor retries. */
import { type ErrorCode, TidemarkError } from '../protocol/errors.ts'
import { DEPENDENCIES_MAX, type Dependency, SCHEMA_TYPES, type SchemaSource } from './format.ts'
import type { SchemaId } from './framing.ts'
import { type ReferenceConflict, type ReferencedSchema, referenceConflict } from './references.ts'
import type { RegistrySchema, RegistryTransport, SchemaReference, SubjectVersion } from './registry-api.ts'
import { checkRules, type RuleOptions } from './rules.ts'

/** Only some responses name the subject and version. */
type FetchedSchema = RegistrySchema & Partial<SubjectVersion>

export interface ResolveOptions extends RuleOptions {
  /** A subject such as `:.staging:orders-value` selects a context of an external registry, which has its own ids and subjects. */
  readonly subject?: string | undefined
  /** Called for a name that is referenced with different definitions. Finding these takes additional requests. */
  readonly onConflict?: (conflict: ReferenceConflict) => void
}

export function subjectPath(subject: string): string {
  if (/^\.{0,2}$/.test(subject)) throw new TidemarkError('INVALID_REQUEST', `${JSON.stringify(subject)} is not a valid subject`)
  return `/subjects/${encodeURIComponent(subject)}`
}

/** A subject without a context of its own belongs to that of the schema that references it. */
export function qualifiedSubject(subject: string, parent: string | undefined): string {
  return contextOf(subject) === '' ? contextOf(parent) + subject : subject
}

function contextOf(subject: string | undefined): string {
  return /^:\.[^:]*:/.exec(subject ?? '')?.[0] ?? ''
}

export class RegistryClient {
  readonly #transport: RegistryTransport

  constructor(transport: RegistryTransport) {
    this.#transport = transport
  }

  /** Returns the parsed body of a successful response. */
  async call<Result>(method: string, path: string, body?: object): Promise<Result> {
    const response = await this.#transport({ method, path, body: body === undefined ? '' : JSON.stringify(body) })
    const parsed = parseJson(response.body)
    if (response.status === 200 && parsed !== undefined) return parsed as Result
    const { error_code: number, message } = (parsed ?? {}) as { error_code?: unknown; message?: unknown }
    const code = codeOf(response.status, Number(number))
    const reason = typeof message === 'string' ? message : 'the body is not that of a schema registry'
    if (code !== 'REGISTRY_UNAVAILABLE') throw new TidemarkError(code, reason)
    throw new TidemarkError(code, `the schema registry responded to ${method} ${path} with status ${response.status}: ${reason}`)
  }

  /** Like `call`, but returns undefined if the subject, version, schema or setting does not exist. */
  async find<Result>(method: string, path: string, body?: object): Promise<Result | undefined> {
    try {
      return await this.call<Result>(method, path, body)
    } catch (error) {
      if (TidemarkError.is(error) && error.code === 'UNKNOWN_SCHEMA') return undefined
      throw error
    }
  }

  /** The version numbers, by default with soft-deleted ones. Empty if the subject does not exist, or the caller may not list it. */
  async versionsOf(subject: string, { deleted = true } = {}): Promise<number[]> {
    const versions = await this.call<number[]>('GET', `${subjectPath(subject)}/versions?deleted=${deleted}`).catch((error: unknown) => {
      if (!['UNKNOWN_SCHEMA', 'SUBJECT_AUTHORIZATION_FAILED', 'INVALID_REQUEST'].includes(TidemarkError.from(error).code)) throw error
    })
    return Array.isArray(versions) ? versions : []
  }

  /** Sends only the context of `subject`, because a topic can have records of other subjects. GUIDs are unique across contexts. */
  schemaOf(id: SchemaId, subject?: string): Promise<RegistrySchema> {
    const context = encodeURIComponent(contextOf(subject))
    return this.#schemaAt(typeof id === 'number' ? `/schemas/ids/${id}${context && `?subject=${context}`}` : `/schemas/guids/${id}`)
  }

  async sourceOf(id: SchemaId, options: ResolveOptions = {}): Promise<SchemaSource> {
    return this.resolve(await this.schemaOf(id, options.subject), options)
  }

  /** Refuses a schema that needs a rule, and fetches the schemas that it references. Pass the registry's whole response. */
  async resolve(root: FetchedSchema, options: ResolveOptions = {}): Promise<SchemaSource> {
    const type = root.schemaType ?? 'AVRO'
    if (!SCHEMA_TYPES.includes(type)) throw new TidemarkError('INVALID_SCHEMA', `the schema type '${type}' is not supported`)
    checkRules(root, 'the schema', options)
    const direct = referencesOf(root, qualifiedSubject(root.subject ?? '', options.subject))
    const dependencies: Dependency[] = []
    const byName = new Map<string, ReferencedSchema>()
    const add = async (listed: SchemaReference): Promise<void> => {
      const { name } = listed
      let used = byName.get(name)
      if (used === undefined) {
        if (byName.size >= DEPENDENCIES_MAX)
          throw new TidemarkError('INVALID_SCHEMA', `the schema references more than ${DEPENDENCIES_MAX} schemas, directly or indirectly`)
        used = await this.#referenced(direct.find((one) => one.name === name) ?? listed, options)
        byName.set(name, used)
        for (const reference of used.references) await add(reference)
        dependencies.push({ name, text: used.text })
      }
      if (options.onConflict === undefined || (used.subject === listed.subject && used.version === listed.version)) return
      const conflict = referenceConflict(used, await this.#referenced(listed, options), direct)
      if (conflict !== undefined) options.onConflict(conflict)
    }
    for (const reference of direct) await add(reference)
    return { type, text: root.schema, dependencies }
  }

  async #referenced({ name, subject, version }: SchemaReference, options: RuleOptions): Promise<ReferencedSchema> {
    const found = await this.#schemaAt(`${subjectPath(subject)}/versions/${version}?deleted=${version > 0}`)
    // Other clients run only the rules of a record's own schema, so those of a reference have not changed any stored record.
    if (options.mode !== 'READ') checkRules(found, `the reference '${name}'`, options)
    return { name, subject, version: found.version ?? version, text: found.schema, references: referencesOf(found, subject) }
  }

  async #schemaAt(path: string): Promise<FetchedSchema> {
    const found = await this.call<RegistrySchema | null>('GET', path)
    if (typeof found?.schema === 'string') return found
    throw new TidemarkError('REGISTRY_UNAVAILABLE', `the schema registry's response to GET ${path} has no schema`)
  }
}

function referencesOf({ references }: RegistrySchema, parent: string): SchemaReference[] {
  return (references ?? []).map((reference) => ({ ...reference, subject: qualifiedSubject(reference.subject, parent) }))
}

/** A 404 without one of the registry's own numbers comes from a proxy or a wrong URL, and says nothing about the schema. */
function codeOf(status: number, number: number): ErrorCode {
  if (status === 404 && number > 40400) return 'UNKNOWN_SCHEMA'
  if (status === 403) return 'SUBJECT_AUTHORIZATION_FAILED'
  if (status === 409) return 'INCOMPATIBLE_SCHEMA'
  if (status === 413 || number === 42201) return 'INVALID_SCHEMA'
  return status === 422 ? 'INVALID_REQUEST' : 'REGISTRY_UNAVAILABLE'
}

function parseJson(text: string): unknown {
  try {
    return JSON.parse(text)
  } catch {
    return undefined
  }
}
