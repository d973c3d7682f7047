/** The state of one schema codec on one connection: registers its schema, and fetches the schemas of the records that it reads. */
import { type ErrorCode, TidemarkError } from '../../protocol/errors.ts'
import { thrownMessage } from '../../runtime/identity.ts'
import type { SchemaSource } from '../../schemas/format.ts'
import { checkLimits, loadFormat, withPackages } from '../../schemas/formats.ts'
import { framePrefix, type SchemaId } from '../../schemas/framing.ts'
import { mayLoseFields, type ReferenceConflict } from '../../schemas/references.ts'
import type { RegistrySchema, SchemaReference, SchemaRule, SubjectVersion } from '../../schemas/registry-api.ts'
import { qualifiedSubject, type RegistryClient, type ResolveOptions, subjectPath } from '../../schemas/registry-client.ts'
import type { ClusterClient } from '../cluster-client.ts'
import type { CodecContext } from '../topic.ts'
import { LoadingCache } from './loading-cache.ts'
import { MigrationCheck } from './migrations.ts'
import { registryOf } from './registry.ts'
import { withResultSubject } from './result-subject.ts'
import type { CodecSchema, Decoder, SchemaImport, SchemaOptions, Serializer } from './types.ts'

type Part = CodecContext['part']

export interface Writer<Written> {
  readonly serializer: Serializer<unknown, Written>
  readonly prefix: Buffer
}

interface Compiled<T, Written> {
  readonly serializer: Serializer<T, Written>
  readonly source: SchemaSource
  readonly imports: readonly SchemaImport[]
  readonly conflicts: readonly ReferenceConflict[]
}

type Registered = Partial<SubjectVersion> & { readonly id: number }

type Decoders<T> = LoadingCache<SchemaId, Decoder<T>>

const TOPICS_MAX = 1000

export class SchemaSession<T, Written> {
  readonly jsonDecoders: Decoders<string>
  /** By topic, or by `TOPIC/GROUP` for results. */
  readonly #writers: Readonly<Record<Part, LoadingCache<string, Writer<Written>>>>
  readonly #decoders: Decoders<T>
  /** With an external registry, the rules of a topic's subject decide whether a schema is readable. */
  readonly #decodersByTopic: Readonly<Record<Part, Map<string, Decoders<T>>>> = { key: new Map(), value: new Map(), result: new Map() }
  readonly #compiled = new LoadingCache<void, Compiled<T, Written>>(() => this.#compile())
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
      new LoadingCache((key: string) => {
        const [topic = '', ...group] = key.split('/')
        const load = (subject: string) => explained(`subject ${subject}`, this.#loadWriter(subject, part))
        if (options.subject !== undefined || group.length === 0) return load(options.subject ?? `${topic}-${part}`)
        return explained('the schema of the results', withResultSubject(this.#registry, topic, group.join('/'), load))
      })
    this.#writers = { key: writersOf('key'), value: writersOf('value'), result: writersOf('result') }
    this.#decoders = this.#newDecoders(options.subject)
    this.jsonDecoders = new LoadingCache((id) => explained(`schema ${id}`, this.#loadJsonDecoder(id)))
  }

  writerOf({ topic, part, group }: CodecContext): Writer<Written> | Promise<Writer<Written>> {
    return this.#writers[part].get(group === undefined ? topic : `${topic}/${group}`)
  }

  decodersOf({ topic, part }: CodecContext): Decoders<T> {
    if (this.#options.registry === undefined || this.#options.subject !== undefined) return this.#decoders
    const byTopic = this.#decodersByTopic[part]
    let decoders = byTopic.get(topic)
    if (decoders === undefined) {
      if (byTopic.size >= TOPICS_MAX) byTopic.clear()
      decoders = this.#newDecoders(`${topic}-${part}`)
      byTopic.set(topic, decoders)
    }
    return decoders
  }

  #newDecoders(subject: string | undefined): Decoders<T> {
    const mayHaveRules = this.#options.registry !== undefined && subject !== undefined
    const migrations = mayHaveRules ? new MigrationCheck(this.#registry, subject, (rule) => this.#ignores(rule, 'READ')) : undefined
    return new LoadingCache((id) => explained(`schema ${id}`, this.#loadDecoder(id, migrations)))
  }

  #resolveOptions(mode: 'READ' | 'WRITE'): ResolveOptions {
    return { mode, subject: this.#options.subject, ignores: (rule) => this.#ignores(rule, mode) }
  }

  /** A condition changes no value, so only a writer needs it. */
  #ignores({ name = '', kind }: SchemaRule, mode: 'READ' | 'WRITE'): boolean {
    return this.#options.ignoreRules?.includes(name) === true || (mode === 'READ' && kind === 'CONDITION')
  }

  async #compile(): Promise<Compiled<T, Written>> {
    const [schema, { references = [], subject }] = [this.#schema, this.#options]
    const { type } = schema
    const { text, imports = [] } = 'load' in schema ? await withPackages(type, () => schema.load()) : schema
    const conflicts: ReferenceConflict[] = []
    const options: ResolveOptions = { mode: 'READ', subject, onConflict: (conflict) => void conflicts.push(conflict) }
    const { dependencies } = await this.#registry.resolve({ schema: text, schemaType: type, references }, options)
    for (const { message } of conflicts) this.#client.warnings.warn('TIDEMARK_SCHEMA_REFERENCE', 'a reference of a schema codec', message)
    const byName = new Map(dependencies.map((dependency) => [dependency.name, dependency]))
    // Only a direct reference replaces an import, as in the schema that `#loadWriter` registers.
    const settled = new Set(references.map(({ name }) => name))
    const add = (imported: SchemaImport): void => {
      if (settled.has(imported.name)) return
      settled.add(imported.name)
      imported.imports.forEach(add)
      byName.set(imported.name, { name: imported.name, text: imported.text })
    }
    imports.forEach(add)
    try {
      const source = { type, text, dependencies: [...byName.values()] }
      checkLimits(source)
      return { serializer: await withPackages(type, async () => schema.compile(source)), source, imports, conflicts }
    } catch (error) {
      throw TidemarkError.from(error, 'INVALID_SCHEMA')
    }
  }

  async #loadWriter(subject: string, part: Part): Promise<Writer<Written>> {
    const { serializer, source, imports } = await this.#compiled.get()
    const given = this.#options.references ?? []
    const imported = await this.#referencesTo(imports, new Map(given.map((reference) => [reference.name, reference])))
    const body = { schema: source.text, schemaType: source.type, references: [...new Set([...given, ...imported])] }
    const isAutomaticKey = part === 'key' && this.#options.autoRegister !== false
    const found = await (isAutomaticKey ? this.#registerFirst(subject, body) : this.#register(subject, body))
    if (this.#options.registry !== undefined) {
      // A registration can inherit the subject's rules, and still return only an id.
      const stored = typeof found.schema === 'string' ? (found as RegistrySchema) : await this.#registry.schemaOf(found.id, subject)
      await this.#registry.resolve(stored, this.#resolveOptions('WRITE'))
    }
    return { serializer, prefix: framePrefix(found.id) }
  }

  async #referencesTo(imports: readonly SchemaImport[], known: Map<string, SchemaReference>): Promise<SchemaReference[]> {
    for (const { name, text, imports: nested } of imports) {
      if (known.has(name)) continue
      const body = { schema: text, schemaType: this.#schema.type, references: await this.#referencesTo(nested, known) }
      const subject = qualifiedSubject(name, this.#options.subject)
      if (this.#options.autoRegister !== false) await this.#register(subject, body)
      const { version } = await this.#registry.call<SubjectVersion>('POST', subjectPath(subject), body)
      known.set(name, { name, subject: name, version })
    }
    return imports.map(({ name }) => known.get(name) as SchemaReference)
  }

  /** With `autoRegister: false`, only looks the schema up. */
  async #register(subject: string, body: RegistrySchema, mayAdd = this.#options.autoRegister !== false): Promise<Registered> {
    const path = subjectPath(subject) + (mayAdd ? '/versions' : '')
    const found = await this.#registry.call<Partial<SubjectVersion> | null>('POST', path, body)
    if (typeof found?.id === 'number' && found.id > 0) return { ...found, id: found.id }
    throw new TidemarkError('REGISTRY_UNAVAILABLE', `the schema registry's response to POST ${path} has no id`)
  }

  /** Adds no second version to the subject of a key, because a key contains its schema id. */
  async #registerFirst(subject: string, body: RegistrySchema): Promise<Registered> {
    const versions = await this.#registry.versionsOf(subject, { deleted: false })
    if (versions.length === 0) return this.#register(subject, body)
    const problem = 'a key contains its schema id, so equal keys of another version would go to other partitions'
    try {
      return await this.#register(subject, body, false)
    } catch (cause) {
      const { code } = TidemarkError.from(cause)
      const remedy = 'keep the schema, or register the new one with `tidemark schema register`'
      if (code === 'UNKNOWN_SCHEMA') throw new TidemarkError('INCOMPATIBLE_SCHEMA', `it has another schema, and ${problem}; ${remedy}`)
      if (code !== 'SUBJECT_AUTHORIZATION_FAILED') throw cause
    }
    // A principal that may only write cannot look a schema up, so it is limited to the oldest version.
    const found = await this.#register(subject, body)
    if ((found.version ?? versions[0]) === versions[0]) return found
    const remedy = `keep the schema of version ${versions[0]}, or grant read on the subject to use a later one`
    throw new TidemarkError('INCOMPATIBLE_SCHEMA', `the schema is its version ${found.version}, and ${problem}; ${remedy}`)
  }

  async #loadDecoder(id: SchemaId, migrations: MigrationCheck | undefined): Promise<Decoder<T>> {
    const [{ serializer, source, conflicts }, stored] = await Promise.all([
      this.#compiled.get(),
      this.#registry.schemaOf(id, this.#options.subject),
    ])
    const writer = await this.#registry.resolve(stored, this.#resolveOptions('READ'))
    await migrations?.check(source, id, stored)
    const conflict = conflicts.find((one) => mayLoseFields(one, writer))
    if (conflict !== undefined)
      throw new TidemarkError('INVALID_SCHEMA', `the codec could lose fields, because its reference ${conflict.message}`)
    return this.#decoderOf(id, writer, () => serializer.decoderOf(writer))
  }

  async #loadJsonDecoder(id: SchemaId): Promise<Decoder<string>> {
    const [format, writer] = await Promise.all([loadFormat(this.#schema.type), this.#registry.sourceOf(id, this.#resolveOptions('READ'))])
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
