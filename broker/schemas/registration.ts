/** Registers and imports schemas. Both are idempotent, so they can be retried after a failover. */
import { SCHEMA_ID_MAX } from '../../controller/metadata/schema-ids.ts'
import type { SubjectVersion } from '../../schemas/registry-api.ts'
import { CLUSTER_NAME } from '../access/access.ts'
import { type Candidate, candidateOf, findMatch, hashOf, incompatibilities, referencedBy } from './candidates.ts'
import { describeVersion, formatted } from './queries.ts'
import type { Change, RegistryCall } from './registry-call.ts'
import { RegistryError } from './registry-errors.ts'
import type { RegistryRecord } from './registry-records.ts'
import { derivedGuid, type RegistryState, type Version } from './registry-state.ts'
import type { SubmittedSchema } from './request-input.ts'
import { checkWritable, isImporting } from './settings.ts'

/** The maximum number of versions of a subject, including the soft-deleted ones. */
const VERSIONS_MAX = 10_000

/** The ids that an import leaves to its source, which may still be in use. */
const IMPORT_MARGIN = 100_000

export async function register(call: RegistryCall): Promise<SubjectVersion> {
  await reserveImportedIds(call)
  const submitted = call.input.schema()
  const candidate = await candidateOf(call, submitted)
  const version = existingVersion(call, submitted, candidate) ?? (await call.change(() => addVersion(call, submitted, candidate)))
  return formatted(call, version.id, describeVersion(call.state, version))
}

/**
 * `importUpTo=ID` imports one version without IMPORT mode. It gives the source's highest id, so that no id of the source is allocated here,
 * even if its schema is refused or the import is interrupted.
 */
async function reserveImportedIds({ input, access, reserveId }: RegistryCall): Promise<void> {
  const highest = input.importUpTo
  if (highest === undefined) return
  access.check('alter-configs', 'cluster', CLUSTER_NAME)
  await reserveId(highest + Math.min(IMPORT_MARGIN, Math.floor((SCHEMA_ID_MAX - highest) / 2)))
}

function existingVersion(
  { state, input }: RegistryCall,
  { id, version, guid }: SubmittedSchema,
  candidate: Candidate,
): Version | undefined {
  const isSelected = (one: Version): boolean =>
    one.id === (id ?? one.id) && one.version === (version ?? one.version) && (guid === undefined || state.idsOf(guid).includes(one.id))
  return findMatch(state, state.versionsOf(input.subject, version !== undefined).filter(isSelected), candidate)
}

async function addVersion(call: RegistryCall, submitted: SubmittedSchema, parsed: Candidate): Promise<Change<Version>> {
  const { state, input } = call
  const { subject } = input
  // A referenced version can have been replaced since the schema was parsed.
  const candidate = hashOf(state, parsed.content) === parsed.hash ? parsed : await candidateOf(call, submitted)
  const existing = existingVersion(call, submitted, candidate)
  if (existing !== undefined) return { records: [], description: '', result: existing }
  checkWritable(state, subject)
  const versions = state.versionsOf(subject, true)
  const next = (versions.at(-1)?.version ?? 0) + 1
  const version = submitted.version ?? next
  if (versions.length >= VERSIONS_MAX || version > SCHEMA_ID_MAX)
    throw notPermitted(
      `Subject '${subject}' has reached the limit of ${VERSIONS_MAX} versions or the highest number; permanently delete some`,
    )
  const isImport = isImporting(call)
  if (!isImport && (submitted.id !== undefined || submitted.guid !== undefined || version !== next))
    throw notPermitted(`Subject '${subject}' is not in IMPORT mode, which a given id, GUID or version requires`)
  if (!isImport && versions.length === 0 && subject !== subject.trim())
    throw new RegistryError('invalidSubject', `The subject ${JSON.stringify(subject)} starts or ends with a space; remove it`)
  const id = isImport ? await call.reserveId(checkImport(state, subject, submitted, candidate)) : await admit(call, candidate)
  const stored = state.stored(id)
  const { hash, content } = candidate
  const importedGuid = stored?.importedGuid ?? (submitted.guid === derivedGuid(hash) ? undefined : submitted.guid)
  const value = { id, deleted: state.findVersion(subject, version, true)?.deleted ?? false }
  const records: RegistryRecord[] = [{ kind: 'version', subject, version, value }]
  if (stored?.content === undefined || stored.importedGuid !== importedGuid)
    records.unshift({ kind: 'schema', id, value: { hash, importedGuid, content } })
  return { records, description: `${isImport ? 'imported ' : ''}version ${version}, id ${id}`, result: { subject, version, ...value } }
}

/** Checks a new version, and returns its id. A schema keeps its id across subjects, and gets it back after a permanent deletion. */
async function admit(call: RegistryCall, candidate: Candidate): Promise<number> {
  const { state, input } = call
  const stale = candidate.content.references.find((reference) => referencedBy(state, reference).deleted)
  if (stale !== undefined) throw new RegistryError('invalidSchema', `The reference '${stale.name}' names a deleted version`)
  const problems = await incompatibilities(call, candidate, state.versionsOf(input.subject, false))
  if (problems.length > 0) {
    const { level } = state.settingsOf(input.subject)
    throw new RegistryError(
      'incompatible',
      `The schema is incompatible with subject '${input.subject}' at level ${level}: ${problems.join('; ')}`,
    )
  }
  return state.idsWith(candidate.hash)[0] ?? call.reserveId()
}

function checkImport(state: RegistryState, subject: string, { id, version, guid }: SubmittedSchema, { hash }: Candidate): number {
  if (id === undefined) throw notPermitted(`Subject '${subject}' is in IMPORT mode, in which a new schema needs an id`)
  const stored = state.stored(id)
  if (stored !== undefined && stored.hash !== hash) throw notPermitted(`The id ${id} belongs to a different schema`)
  if (version !== undefined && (state.findVersion(subject, version, true)?.id ?? id) !== id)
    throw notPermitted(`Version ${version} of subject '${subject}' already exists with a different id`)
  if (guid === undefined) return id
  if (state.idsOf(guid).some((other) => state.stored(other)?.hash !== hash))
    throw notPermitted(`The GUID ${guid} belongs to a different schema`)
  if (guid !== derivedGuid(hash) && (stored?.importedGuid ?? guid) !== guid) throw notPermitted(`Schema ${id} already has a different GUID`)
  return id
}

function notPermitted(message: string): RegistryError {
  return new RegistryError('notPermitted', message)
}
