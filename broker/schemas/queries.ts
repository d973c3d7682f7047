/** The registry requests that change nothing. */
import { TidemarkError } from '../../protocol/errors.ts'
import type { SchemaId } from '../../schemas/framing.ts'
import type { RegistrySchema, SubjectVersion } from '../../schemas/registry-api.ts'
import { candidateOf, findMatch, incompatibilities, sourceOf } from './candidates.ts'
import type { RegistryCall } from './registry-call.ts'
import { RegistryError } from './registry-errors.ts'
import { derivedGuid, type RegistryState, type Version } from './registry-state.ts'

/** Serializing a larger list would block the event loop. */
const LIST_BYTES_MAX = 32 * 1024 * 1024
const LIST_ENTRY_BYTES = 150

/** A registry with more subjects sorts, filters and serializes them in separate turns. */
const ONE_TURN_SUBJECTS_MAX = 10_000

export async function listSubjects(call: RegistryCall): Promise<string[]> {
  const { input, state } = call
  const [withDeleted, onlyDeleted] = [input.flag('deleted'), input.flag('deletedOnly')]
  const isLive = (subject: string): boolean => state.findVersion(subject, 'latest', false) !== undefined
  const subjects = subjectsOf(call, 'describe')
  if (state.subjects.length > ONE_TURN_SUBJECTS_MAX) await call.nextTurn()
  const exists = (subject: string): boolean => state.versionsOf(subject, true).length > 0
  const isListed = onlyDeleted ? (subject: string): boolean => exists(subject) && !isLive(subject) : withDeleted ? exists : isLive
  const page = input.page(subjects.filter(isListed))
  if (page.length > ONE_TURN_SUBJECTS_MAX) await call.nextTurn()
  return page
}

export function listSchemas(call: RegistryCall): SubjectVersion[] {
  const { input, state } = call
  const [withDeleted, from] = [input.flag('deleted'), input.flag('latestOnly') ? -1 : 0]
  let bytes = 0
  return input.page(subjectsOf(call, 'read').flatMap((subject) => state.versionsOf(subject, withDeleted).slice(from))).map((version) => {
    const described = describeVersion(state, version)
    bytes += LIST_ENTRY_BYTES + version.subject.length + described.schema.length + JSON.stringify(described.references ?? []).length
    if (bytes > LIST_BYTES_MAX) throw new RegistryError('tooLarge', `The list exceeds ${LIST_BYTES_MAX} bytes; use offset and limit`)
    return described
  })
}

/** With `ids=true`, which nodes use to validate records, returns the id and the GUIDs of each version instead of its number. */
export function listVersions({ input, state }: RegistryCall): SchemaId[] {
  const onlyDeleted = input.flag('deletedOnly')
  const versions = state.requireSubject(input.subject, onlyDeleted || input.flag('deleted'))
  if (input.flag('ids')) return versions.flatMap(({ id }) => [id, ...guidsOf(state, id)])
  return input.page(versions.filter(({ deleted }) => deleted || !onlyDeleted).map(({ version }) => version))
}

export function getVersion(call: RegistryCall): Promise<SubjectVersion> {
  const { input, state } = call
  const version = state.requireVersion(input.subject, input.version, input.flag('deleted'))
  return formatted(call, version.id, describeVersion(state, version))
}

export function listReferrers({ input, state, access }: RegistryCall): number[] {
  const referrers = state.referrersOf(state.requireVersion(input.subject, input.version, true))
  const ids = referrers.filter(({ subject, deleted }) => !deleted && access.allows('describe', 'subject', subject)).map(({ id }) => id)
  return input.page([...new Set(ids)].sort((a, b) => a - b))
}

/** Ignores `?subject=`, because routes and dead letters carry ids into topics that have no subject. */
export function getSchema(call: RegistryCall): Promise<RegistrySchema> {
  const { input, state } = call
  const id = readableId(call)
  return formatted(call, id, { ...describeSchema(state, id), ...(input.flag('fetchMaxId') && { maxId: state.highestId }) })
}

export function listUses(call: RegistryCall): Pick<Version, 'subject' | 'version'>[] {
  return call.input.page(usesOf(call).map(({ subject, version }) => ({ subject, version })))
}

export function listUsingSubjects(call: RegistryCall): string[] {
  return call.input.page(new Set(usesOf(call).map(({ subject }) => subject)))
}

export async function lookUp(call: RegistryCall): Promise<SubjectVersion> {
  const { input, state } = call
  const submitted = input.schema()
  const versions = (): readonly Version[] => state.requireSubject(input.subject, input.flag('deleted'))
  versions()
  const candidate = await candidateOf(call, submitted)
  const found = findMatch(state, versions(), candidate)
  if (found === undefined) throw new RegistryError('unknownSchema', 'Schema not found')
  return formatted(call, found.id, describeVersion(state, found))
}

/** Without a version in the path, predicts the result of a registration. */
export async function checkCompatibility(call: RegistryCall): Promise<object> {
  const { input, state } = call
  const candidate = await candidateOf(call, input.schema())
  const live = state.versionsOf(input.subject, false)
  const selected = input.version === 'latest' ? live.slice(-1) : [state.requireVersion(input.subject, input.version, false)]
  const earlier = input.segments.version === undefined ? live : selected
  const messages = findMatch(state, earlier, candidate) === undefined ? await incompatibilities(call, candidate, earlier) : []
  return { is_compatible: messages.length === 0, ...(input.flag('verbose') && { messages }) }
}

export function describeVersion(state: RegistryState, { subject, version, id, deleted }: Version): SubjectVersion {
  return { subject, version, id, ...describeSchema(state, id), ...(deleted && { deleted }) }
}

/** Applies `format=serialized`. */
export async function formatted<Result extends RegistrySchema>(call: RegistryCall, id: number, result: Result): Promise<Result> {
  const { input, state, parser } = call
  if (result.schemaType !== 'PROTOBUF' || input.query.get('format')?.toLowerCase() !== 'serialized') return result
  const source = sourceOf(state, state.schema(id).content)
  return { ...result, schema: await (await parser()).serialized(source) }
}

function describeSchema(state: RegistryState, id: number): RegistrySchema {
  const { hash, importedGuid, content } = state.schema(id)
  const { type, text, references } = content
  const guid = importedGuid ?? derivedGuid(hash)
  return { guid, ...(type !== 'AVRO' && { schemaType: type }), ...(references.length > 0 && { references }), schema: text }
}

function guidsOf(state: RegistryState, id: number): string[] {
  const { hash, importedGuid } = state.schema(id)
  return importedGuid === undefined ? [derivedGuid(hash)] : [derivedGuid(hash), importedGuid]
}

function subjectsOf({ input, state, access }: RegistryCall, operation: 'describe' | 'read'): IteratorObject<string> {
  // `:*:` selects all contexts, and `:.:` the default one, which is the only one here.
  const prefix = (input.query.get('subjectPrefix') ?? '').replace(/^:[*.]:/, '')
  return state.subjects.values().filter((subject) => subject.startsWith(prefix) && access.allows(operation, 'subject', subject))
}

function usesOf(call: RegistryCall): Version[] {
  const withDeleted = call.input.flag('deleted')
  return [...call.state.usesOf(readableId(call))]
    .filter(({ subject, deleted }) => (withDeleted || !deleted) && call.access.allows('describe', 'subject', subject))
    .sort((a, b) => Number(a.subject > b.subject) - Number(a.subject < b.subject) || a.version - b.version)
}

/** The id that the path names. The caller needs `read` on one of the schema's subjects. */
function readableId({ input, state, access }: RegistryCall): number {
  const { id = '', guid } = input.segments
  if (guid === undefined && !/^-?\d{1,10}$/.test(id)) throw new RegistryError('unknownPath', `The schema id '${id}' is not a number`)
  if (guid === undefined) state.schema(Number(id))
  const ids = guid === undefined ? [Number(id)] : state.idsOf(guid.toLowerCase())
  const uses = (): IteratorObject<Version, undefined> => ids.values().flatMap((one) => state.usesOf(one))
  const readable = uses().find(({ subject }) => access.allows('read', 'subject', subject))
  if (readable !== undefined) return readable.id
  const [denied] = uses()
  if (denied === undefined) throw new RegistryError('unknownSchema', `Schema ${guid ?? id} not found`)
  // The error must not name a subject that the caller may not describe.
  const refusal = access.refusal('read', 'subject', denied.subject)
  if (refusal !== undefined && refusal.code !== 'SUBJECT_AUTHORIZATION_FAILED') throw refusal
  throw new TidemarkError('SUBJECT_AUTHORIZATION_FAILED', `${access.principal} needs read on one of the subjects of schema ${guid ?? id}`)
}
