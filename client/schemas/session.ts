/** The state of one schema codec on one connection: registers its schema, and fetches the schemas of the records that it reads. */
import { type ErrorCode, TidemarkError } from '../../protocol/errors.ts'
import { thrownMessage } from '../../runtime/identity.ts'
import type { SchemaSource } from '../../schemas/format.ts'
import { checkLimits, loadFormat } from '../../schemas/formats.ts'
import { framePrefix, type SchemaId } from '../../schemas/framing.ts'
import type { RegistrySchema, SchemaReference, SubjectVersion } from '../../schemas/registry-api.ts'
import { type RegistryClient, subjectPath } from '../../schemas/registry-client.ts'
import type { ClusterClient } from '../cluster-client.ts'
import type { CodecContext } from '../topic.ts'
import { LoadingCache } from './loading-cache.ts'
import { registryOf } from './registry.ts'
import type { CodecSchema, Decoder, SchemaImport, SchemaOptions, Serializer } from './types.ts'

type Part = CodecContext['part']

export interface Writer<Written> {
  readonly serializer: Serializer<unknown, Written>
  readonly prefix: Buffer
}

export class SchemaSession<T, Written> {
  /** By topic. */
  readonly writers: Readonly<Record<Part, LoadingCache<string, Writer<Written>>>>
  readonly decoders: LoadingCache<SchemaId, Decoder<T>>
  readonly jsonDecoders: LoadingCache<SchemaId, Decoder<string>>
  readonly #serializer = new LoadingCache<void, Serializer<T, Written>>(() => this.#compile())
  readonly #client: ClusterClient
  readonly #schema: CodecSchema<T, Written>
  readonly #options: SchemaOptions
  readonly #registry: RegistryClient

  constructor(client: ClusterClient, schema: CodecSchema<T, Written>, options: SchemaOptions) {
    this.#client = client
    this.#schema = schema
    this.#options = options
    this.#registry = registryOf(client, options.registry)
    const writersOf = (part: Part) =>
      new LoadingCache((topic: string) => {
        const subject = options.subject ?? `${topic}-${part}`
        return explained(`subject ${subject}`, this.#loadWriter(subject, part))
      })
    this.writers = { key: writersOf('key'), value: writersOf('value'), result: writersOf('result') }
    this.decoders = new LoadingCache((id) => explained(`schema ${id}`, this.#loadDecoder(id)))
    this.jsonDecoders = new LoadingCache((id) => explained(`schema ${id}`, this.#loadJsonDecoder(id)))
  }

  async #compile(): Promise<Serializer<T, Written>> {
    const { type, text, imports = [] } = this.#schema
    const { dependencies } = await this.#registry.resolve({ schema: text, schemaType: type, references: this.#options.references })
    const byName = new Map(dependencies.map((dependency) => [dependency.name, dependency]))
    const add = (imported: SchemaImport): void => {
      if (byName.has(imported.name)) return
      imported.imports.forEach(add)
      byName.set(imported.name, { name: imported.name, text: imported.text })
    }
    imports.forEach(add)
    try {
      const source = { type, text, dependencies: [...byName.values()] }
      checkLimits(source)
      return await this.#schema.compile(source)
    } catch (error) {
      throw TidemarkError.from(error, 'INVALID_SCHEMA')
    }
  }

  async #loadWriter(subject: string, part: Part): Promise<Writer<Written>> {
    const serializer = await this.#serializer.get()
    const { type: schemaType, text: schema, imports = [] } = this.#schema
    const given = this.#options.references ?? []
    const imported = await this.#referencesTo(imports, new Map(given.map((reference) => [reference.name, reference])))
    const id = await this.#idOf(subject, { schema, schemaType, references: [...new Set([...given, ...imported])] })
    if (part === 'key') await this.#warnIfEvolved(subject)
    return { serializer, prefix: framePrefix(id) }
  }

  async #referencesTo(imports: readonly SchemaImport[], known: Map<string, SchemaReference>): Promise<SchemaReference[]> {
    for (const { name, text, imports: nested } of imports) {
      if (known.has(name)) continue
      const body = { schema: text, schemaType: this.#schema.type, references: await this.#referencesTo(nested, known) }
      if (this.#options.autoRegister !== false) await this.#idOf(name, body)
      const { version } = await this.#registry.call<SubjectVersion>('POST', subjectPath(name), body)
      known.set(name, { name, subject: name, version })
    }
    return imports.map(({ name }) => known.get(name) as SchemaReference)
  }

  async #idOf(subject: string, body: RegistrySchema): Promise<number> {
    const path = subjectPath(subject) + (this.#options.autoRegister === false ? '' : '/versions')
    const id = (await this.#registry.call<Partial<SubjectVersion> | null>('POST', path, body))?.id
    if (typeof id === 'number' && id > 0) return id
    throw new TidemarkError('REGISTRY_UNAVAILABLE', `the schema registry's response to POST ${path} has no id`)
  }

  async #warnIfEvolved(subject: string): Promise<void> {
    // A principal that may only write can still produce.
    const versions = await this.#registry.call<number[]>('GET', `${subjectPath(subject)}/versions?deleted=true`).catch(() => [])
    const problem = 'a key contains its schema id, so equal keys of different versions are partitioned, compacted and looked up separately'
    if (versions.length > 1) this.#client.warnings.warn('TIDEMARK_KEY_SCHEMA', `subject ${subject}`, `it has several versions; ${problem}`)
  }

  async #loadDecoder(id: SchemaId): Promise<Decoder<T>> {
    const [serializer, writer] = await Promise.all([this.#serializer.get(), this.#registry.sourceOf(id)])
    return this.#decoderOf(id, writer, () => serializer.decoderOf(writer))
  }

  async #loadJsonDecoder(id: SchemaId): Promise<Decoder<string>> {
    const [format, writer] = await Promise.all([loadFormat(this.#schema.type), this.#registry.sourceOf(id)])
    return this.#decoderOf(id, writer, () => {
      const decode = format.jsonDecoder(writer)
      return (bytes, start) => decode(bytes.subarray(start))
    })
  }

  /** A schema never changes, so an unreadable one is cached too, as a decoder that throws. */
  #decoderOf<Result>(id: SchemaId, writer: SchemaSource, create: () => Decoder<Result>): Decoder<Result> {
    const { type } = this.#schema
    try {
      if (writer.type !== type) throw new TidemarkError('INCOMPATIBLE_SCHEMA', `its type is ${writer.type}, expected ${type}`)
      checkLimits(writer)
      return create()
    } catch (cause) {
      return () => {
        throw new TidemarkError('SERIALIZATION_FAILED', `the codec cannot read schema ${id}: ${thrownMessage(cause)}`, { cause })
      }
    }
  }
}

/** Names the subject or schema in an error, and reports every retriable error as `REGISTRY_UNAVAILABLE`. */
function explained<Result>(target: string, loading: Promise<Result>): Promise<Result> {
  return loading.catch((caught: unknown) => {
    const cause = TidemarkError.from(caught)
    const code: ErrorCode = cause.retriable ? 'REGISTRY_UNAVAILABLE' : cause.code
    throw new TidemarkError(code, `${target}: ${cause.message}`, { cause, outcome: 'failed' })
  })
}
