/** Parses a submitted schema together with its references, and compares it with the stored ones. */
import { createHash } from 'node:crypto'
import { DEPENDENCIES_MAX, type Dependency, type SchemaSource } from '../../schemas/format.ts'
import { type ReferencedSchema, referenceConflict } from '../../schemas/references.ts'
import type { SchemaReference } from '../../schemas/registry-api.ts'
import type { RegistryCall } from './registry-call.ts'
import { RegistryError } from './registry-errors.ts'
import type { SchemaContent } from './registry-records.ts'
import type { RegistryState, Schema, Version } from './registry-state.ts'
import { LATEST, type SubmittedSchema } from './request-input.ts'
import { isImporting } from './settings.ts'

/** A valid schema that may not be stored yet. */
export type Candidate = Schema

type Definition = Omit<SchemaContent, 'normalizedHash'>

export async function candidateOf(call: RegistryCall, submitted: SubmittedSchema): Promise<Candidate> {
  const { state, access, input, parser } = call
  const { type } = submitted
  const isNormalized = input.flag('normalize') || (state.settingsOf(input.subject).normalize && !isImporting(call))
  const references = submitted.references.map((reference) => {
    access.check('read', 'subject', reference.subject)
    return { ...reference, version: referencedBy(state, reference).version }
  })
  const given = { type, text: submitted.text, references }
  // Serializers mostly send the stored text, which needs no parsing.
  const known = state.stored(state.idsWith(hashOf(state, given))[0] ?? 0)
  if (known?.content !== undefined && !isNormalized) return { hash: known.hash, content: known.content }
  const sorted = references.toSorted((a, b) => Number(a.name > b.name) - Number(a.name < b.name))
  const [source, hash, sortedHash] = [sourceOf(state, given), hasher(state, given), hasher(state, { type, references: sorted })]
  const isSortable = resolvesAlike(state, given, { ...given, references: sorted })
  const { text, normalized } = await (await parser()).prepare(source)
  const normalizedHash = sortedHash(normalized)
  return isNormalized && isSortable
    ? { hash: normalizedHash, content: { type, text: normalized, references: sorted, normalizedHash } }
    : { hash: hash(text), content: { type, text, references, normalizedHash } }
}

/**
 * The newest of the versions that has the candidate's schema. Versions that are not deleted come first. Another spelling also matches, because
 * an imported text is not that of the application, and a new id would change the bytes of its keys.
 */
export function findMatch(state: RegistryState, versions: readonly Version[], { hash, content }: Candidate): Version | undefined {
  const equivalent = versions.filter(({ id }) => {
    const other = state.schema(id).content
    return other.normalizedHash === content.normalizedHash && resolvesAlike(state, other, content)
  })
  const matches = [...equivalent, ...versions.filter(({ id }) => state.schema(id).hash === hash)]
  return matches.findLast(({ deleted }) => !deleted) ?? matches.at(-1)
}

/** Compares two orders of the same references. The order matters only if they reach one name at several versions. */
function resolvesAlike(state: RegistryState, a: Definition, b: Definition): boolean {
  if (a.references.every(({ name }, at) => name === b.references[at]?.name)) return true
  const texts = new Map(sourceOf(state, a).dependencies.map(({ name, text }) => [name, text]))
  return sourceOf(state, b).dependencies.every(({ name, text }) => texts.get(name) === text)
}

/**
 * Why the subject's compatibility level refuses the candidate after `earlier`. It reports the newest version that has problems. At any level,
 * it throws if a schema that has no id yet has conflicting references.
 */
export async function incompatibilities(call: RegistryCall, { hash, content }: Candidate, earlier: readonly Version[]): Promise<string[]> {
  const { state, input, parser } = call
  const { level } = state.settingsOf(input.subject)
  const next = sourceOf(state, content, state.idsWith(hash).length === 0)
  if (level === 'NONE') return []
  for (const { id, version } of level.endsWith('_TRANSITIVE') ? earlier.toReversed() : earlier.slice(-1)) {
    const old = sourceOf(state, state.schema(id).content)
    if (old.type !== next.type) return [`version ${version} has the type ${old.type}, not ${next.type}`]
    const backward = level.startsWith('FORWARD') ? [] : await (await parser()).incompatibilities(next, old)
    const forward = level.startsWith('BACKWARD') ? [] : await (await parser()).incompatibilities(old, next)
    if (backward.length + forward.length > 0)
      return [
        ...backward.map((problem) => `${problem} (the new schema reading version ${version})`),
        ...forward.map((problem) => `${problem} (version ${version} reading the new schema)`),
      ]
  }
  return []
}

/** See `schemas/references.ts` for a name that is referenced at several versions. */
export function sourceOf(state: RegistryState, { type, text, references }: Definition, refusesConflicts = false): SchemaSource {
  const dependencies: Dependency[] = []
  const direct = new Map(references.toReversed().map((reference) => [reference.name, reference]))
  const byName = new Map<string, ReferencedSchema>()
  const load = (reference: SchemaReference): ReferencedSchema => {
    const { content } = state.schema(referencedBy(state, reference).id)
    if (content.type === type) return { ...reference, ...content }
    throw new RegistryError('invalidSchema', `The reference '${reference.name}' has the type ${content.type}, not ${type}`)
  }
  const add = (listed: SchemaReference): void => {
    const { name } = listed
    const used = byName.get(name) ?? load(direct.get(name) ?? listed)
    if (refusesConflicts && (used.subject !== listed.subject || used.version !== listed.version)) {
      const conflict = referenceConflict(used, load(listed), references)
      if (conflict !== undefined) throw new RegistryError('invalidSchema', `The reference ${conflict.message}`)
    }
    if (byName.has(name)) return
    if (byName.set(name, used).size > DEPENDENCIES_MAX)
      throw new RegistryError('invalidSchema', `The schema references more than ${DEPENDENCIES_MAX} schemas, directly or indirectly`)
    used.references.forEach(add)
    dependencies.push({ name, text: used.text })
  }
  references.forEach(add)
  return { type, text, dependencies }
}

export function hashOf(state: RegistryState, definition: Definition): string {
  return hasher(state, definition)(definition.text)
}

/** The hash includes the referenced schemas, because a version number can be reused after a permanent deletion. */
function hasher(state: RegistryState, { type, references }: Omit<Definition, 'text'>): (text: string) => string {
  const referenced = references.map((one) => [one.name, one.subject, one.version, state.schema(referencedBy(state, one).id).hash])
  return (text) =>
    createHash('sha256')
      .update(JSON.stringify([type, referenced, text]))
      .digest('hex')
}

export function referencedBy(state: RegistryState, { name, subject, version }: SchemaReference): Version {
  const found = version === LATEST ? state.findVersion(subject, 'latest', false) : state.findVersion(subject, version, true)
  if (found !== undefined) return found
  throw new RegistryError('invalidSchema', `The reference '${name}' names version ${version} of subject '${subject}', which does not exist`)
}
