/** The contents of the registry, with an index for every lookup. Records can be applied in any order that compaction leaves. */
import type { SchemaReference } from '../../schemas/registry-api.ts'
import type { Entity } from '../coordinator/shard.ts'
import { RegistryError } from './registry-errors.ts'
import {
  GLOBAL,
  type RegistryRecord,
  type SchemaContent,
  type Settings,
  type StoredSchema,
  type StoredVersion,
} from './registry-records.ts'

/** The estimated memory of one entry and its index entries, without its text. */
const ENTRY_BYTES = 512

/** The memory for each byte that `limits.schema_bytes` counts. One character beyond Latin-1 doubles the size of a whole string. */
export const MEMORY_PER_BYTE = 2

export interface Version extends StoredVersion {
  readonly subject: string
  readonly version: number
}

export type Schema = StoredSchema & { readonly content: SchemaContent }

type VersionName = Pick<SchemaReference, 'subject' | 'version'>

export class RegistryState implements Entity<RegistryRecord> {
  writtenOffset = 0
  changedOffset = 0
  countedBytes = 0
  readonly isGone = false
  readonly #schemas = new Map<number, StoredSchema>()
  /** The versions of each subject, in ascending order. */
  readonly #subjects = new Map<string, Version[]>()
  readonly #settings = new Map<string, Settings>()
  /** An import can give one schema several ids. */
  readonly #idsByGuid = new Index<string, number>()
  readonly #versionsById = new Index<number, Version>()
  readonly #referrers = new Index<string, number>()
  #sortedSubjects: string[] | undefined
  #highestId = 0
  #bytes = 0

  get bytes(): number {
    return this.#bytes
  }

  get memoryBytes(): number {
    return this.#bytes * MEMORY_PER_BYTE
  }

  get highestId(): number {
    return this.#highestId
  }

  get subjects(): readonly string[] {
    return (this.#sortedSubjects ??= [...this.#subjects.keys()].sort())
  }

  /** The schema's record, which exists even after a permanent deletion. */
  stored(id: number): StoredSchema | undefined {
    return this.#schemas.get(id)
  }

  schema(id: number): Schema {
    const schema = this.#schemas.get(id)
    if (schema?.content === undefined)
      throw new RegistryError('unknownSchema', `Schema ${id} not found${schema === undefined ? '' : ': it was permanently deleted'}`)
    return schema as Schema
  }

  idsOf(guid: string): number[] {
    return [...this.#idsByGuid.get(guid)].sort((a, b) => a - b)
  }

  idsWith(hash: string): number[] {
    return this.idsOf(derivedGuid(hash)).filter((id) => this.#schemas.get(id)?.hash === hash)
  }

  usesOf(id: number): ReadonlySet<Version> {
    return this.#versionsById.get(id)
  }

  /** The versions whose schemas reference the given one. */
  referrersOf(name: VersionName): Version[] {
    return [...this.#referrers.get(keyOf(name))].flatMap((id) => [...this.usesOf(id)])
  }

  versionsOf(subject: string, withDeleted: boolean): readonly Version[] {
    const versions = this.#subjects.get(subject) ?? []
    return withDeleted ? versions : versions.filter(({ deleted }) => !deleted)
  }

  requireSubject(subject: string, withDeleted: boolean): readonly Version[] {
    const versions = this.versionsOf(subject, withDeleted)
    if (versions.length === 0) throw new RegistryError('unknownSubject', `Subject '${subject}' not found.`)
    return versions
  }

  findVersion(subject: string, wanted: number | 'latest', withDeleted: boolean): Version | undefined {
    return this.#subjects
      .get(subject)
      ?.findLast(({ version, deleted }) => (wanted === 'latest' || version === wanted) && (withDeleted || !deleted))
  }

  requireVersion(subject: string, wanted: number | 'latest', withDeleted: boolean): Version {
    const found = this.findVersion(subject, wanted, withDeleted)
    if (found !== undefined) return found
    this.requireSubject(subject, withDeleted)
    throw new RegistryError('unknownVersion', `Version ${wanted} not found.`)
  }

  ownSettings(subject: string): Settings {
    return this.#settings.get(subject) ?? {}
  }

  /** The subject's settings, completed by the global ones and the defaults. */
  settingsOf(subject: string): { readonly [Name in keyof Settings]-?: NonNullable<Settings[Name]> } {
    const [own, global] = [this.ownSettings(subject), this.ownSettings(GLOBAL)]
    return {
      level: own.level ?? global.level ?? 'BACKWARD',
      normalize: own.normalize ?? global.normalize ?? false,
      mode: own.mode ?? global.mode ?? 'READWRITE',
    }
  }

  /** The change of `bytes` that the record would cause. */
  growthBy(record: RegistryRecord): number {
    if (record.kind === 'schema') return bytesOf(record.value) - bytesOf(this.#schemas.get(record.id))
    const { subject } = record
    const before = record.kind === 'version' ? this.findVersion(subject, record.version, true) : this.#settings.get(subject)
    return (Number(record.value !== null) - Number(before !== undefined)) * (ENTRY_BYTES + subject.length)
  }

  apply(record: RegistryRecord): void {
    this.#bytes += this.growthBy(record)
    if (record.kind === 'schema') this.#setSchema(record.id, record.value)
    else if (record.kind === 'version') this.#setVersion(record, record.value)
    else if (record.value === null) this.#settings.delete(record.subject)
    else this.#settings.set(record.subject, record.value)
  }

  changed(): void {}

  abortRequests(): void {}

  #setSchema(id: number, schema: StoredSchema): void {
    for (const reference of this.#schemas.get(id)?.content?.references ?? []) this.#referrers.delete(keyOf(reference), id)
    for (const reference of schema.content?.references ?? []) this.#referrers.add(keyOf(reference), id)
    this.#schemas.set(id, schema)
    this.#idsByGuid.add(derivedGuid(schema.hash), id)
    if (schema.importedGuid !== undefined) this.#idsByGuid.add(schema.importedGuid, id)
    this.#highestId = Math.max(this.#highestId, id)
  }

  #setVersion({ subject, version }: VersionName, value: StoredVersion | null): void {
    const versions = this.#subjects.get(subject) ?? []
    const isNewSubject = versions.length === 0
    const at = versions.findLastIndex((other) => other.version < version) + 1
    const added = value === null ? [] : [{ subject, version, id: value.id, deleted: value.deleted }]
    for (const old of versions.splice(at, versions[at]?.version === version ? 1 : 0, ...added)) this.#versionsById.delete(old.id, old)
    for (const entry of added) this.#versionsById.add(entry.id, entry)
    if (versions.length === 0) this.#subjects.delete(subject)
    else this.#subjects.set(subject, versions)
    if (isNewSubject || versions.length === 0) this.#sortedSubjects = undefined
  }
}

/** The GUID of a schema that was registered here: the first 128 bits of its hash. */
export function derivedGuid(hash: string): string {
  return hash.replace(/^(.{8})(.{4})(.{4})(.{4})(.{12}).*/, '$1-$2-$3-$4-$5')
}

function keyOf({ subject, version }: VersionName): string {
  return `${version}/${subject}`
}

function bytesOf(schema: StoredSchema | undefined): number {
  if (schema === undefined) return 0
  const { text = '', references = [] } = schema.content ?? {}
  return references.reduce(
    (sum, { name, subject }) => sum + ENTRY_BYTES + name.length + subject.length,
    ENTRY_BYTES + Buffer.byteLength(text),
  )
}

class Index<Key, Value> {
  readonly #sets = new Map<Key, Set<Value>>()

  get(key: Key): ReadonlySet<Value> {
    return this.#sets.get(key) ?? new Set()
  }

  add(key: Key, value: Value): void {
    this.#sets.set(key, (this.#sets.get(key) ?? new Set<Value>()).add(value))
  }

  delete(key: Key, value: Value): void {
    const set = this.#sets.get(key)
    if (set?.delete(value) && set.size === 0) this.#sets.delete(key)
  }
}
