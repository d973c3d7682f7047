/** A client of the registry's REST API, for the built-in registry or an external one. It neither caches nor retries. */
import { type ErrorCode, TidemarkError } from '../protocol/errors.ts'
import { DEPENDENCIES_MAX, type Dependency, SCHEMA_TYPES, type SchemaSource } from './format.ts'
import type { SchemaId } from './framing.ts'
import type { RegistrySchema, RegistryTransport, SchemaReference } from './registry-api.ts'

export function subjectPath(subject: string): string {
  if (/^\.{0,2}$/.test(subject)) throw new TidemarkError('INVALID_REQUEST', `${JSON.stringify(subject)} is not a valid subject`)
  return `/subjects/${encodeURIComponent(subject)}`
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

  async sourceOf(id: SchemaId): Promise<SchemaSource> {
    return this.resolve(await this.#schemaAt(typeof id === 'number' ? `/schemas/ids/${id}` : `/schemas/guids/${id}`))
  }

  /** Fetches the schemas that a schema references. A name that is referenced at several versions means the one that the schema lists. */
  async resolve({ schema: text, schemaType, references }: Omit<RegistrySchema, 'guid'>): Promise<SchemaSource> {
    const type = schemaType ?? 'AVRO'
    if (!SCHEMA_TYPES.includes(type)) throw new TidemarkError('INVALID_SCHEMA', `the schema type '${type}' is not supported`)
    const dependencies: Dependency[] = []
    const names = new Set<string>()
    const add = async (listed: SchemaReference): Promise<void> => {
      const { name, subject, version } = references?.find((direct) => direct.name === listed.name) ?? listed
      if (names.has(name)) return
      if (names.add(name).size > DEPENDENCIES_MAX)
        throw new TidemarkError('INVALID_SCHEMA', `the schema references more than ${DEPENDENCIES_MAX} schemas, directly or indirectly`)
      const referenced = await this.#schemaAt(`${subjectPath(subject)}/versions/${version}?deleted=${version > 0}`)
      for (const reference of referenced.references ?? []) await add(reference)
      dependencies.push({ name, text: referenced.schema })
    }
    for (const reference of references ?? []) await add(reference)
    return { type, text, dependencies }
  }

  async #schemaAt(path: string): Promise<RegistrySchema> {
    const found = await this.call<RegistrySchema | null>('GET', path)
    if (typeof found?.schema === 'string') return found
    throw new TidemarkError('REGISTRY_UNAVAILABLE', `the schema registry's response to GET ${path} has no schema`)
  }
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
