/** Parses a submitted schema together with its references, and compares it with the stored ones. */
import { createHash } from 'node:crypto'
import { DEPENDENCIES_MAX, type Dependency, type SchemaSource } from '../../schemas/format.ts'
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
  const { text, normalized } = await (await parser()).prepare(source)
  const normalizedHash = sortedHash(normalized)
  return isNormalized
    ? { hash: normalizedHash, content: { type, text: normalized, references: sorted, normalizedHash } }
    : { hash: hash(text), content: { type, text, references, normalizedHash } }
}

/**
 * The newest of the versions that has the candidate's schema. Versions that are not deleted come first. Another spelling also matches, because
 * an imported text is not that of the application, and a new id would change the bytes of its keys.
 */
export function findMatch(state: RegistryState, versions: readonly Version[], { hash, content }: Candidate): Version | undefined {
  const equivalent = versions.filter(({ id }) => state.schema(id).content.normalizedHash === content.normalizedHash)
  const matches = [...equivalent, ...versions.filter(({ id }) => state.schema(id).hash === hash)]
  return matches.findLast(({ deleted }) => !deleted) ?? matches.at(-1)
}

/** Why the subject's compatibility level refuses the candidate after `earlier`. It reports the newest version that has problems. */
export async function incompatibilities(call: RegistryCall, { content }: Candidate, earlier: readonly Version[]): Promise<string[]> {
  const { state, input, parser } = call
  const { level } = state.settingsOf(input.subject)
  if (level === 'NONE') return []
  const next = sourceOf(state, content)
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

/** A name that is referenced at several versions means the first one that the schema itself, or else its references, list. */
export function sourceOf(state: RegistryState, { type, text, references }: Definition): SchemaSource {
  const dependencies: Dependency[] = []
  const direct = new Map(references.toReversed().map((reference) => [reference.name, reference]))
  const names = new Set<string>()
  const add = (listed: SchemaReference): void => {
    const { name } = listed
    if (names.has(name)) return
    if (names.add(name).size > DEPENDENCIES_MAX)
      throw new RegistryError('invalidSchema', `The schema references more than ${DEPENDENCIES_MAX} schemas, directly or indirectly`)
    const { content } = state.schema(referencedBy(state, direct.get(name) ?? listed).id)
    if (content.type !== type) throw new RegistryError('invalidSchema', `The reference '${name}' has the type ${content.type}, not ${type}`)
    content.references.forEach(add)
    dependencies.push({ name, text: content.text })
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
