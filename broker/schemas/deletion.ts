/** Deletes versions and subjects. After a soft deletion a schema can still be read by its id. A permanent one must follow a soft one. */
import type { RegistryCall } from './registry-call.ts'
import { RegistryError } from './registry-errors.ts'
import type { RegistryRecord } from './registry-records.ts'
import type { Version } from './registry-state.ts'
import { checkWritable, settingsRecord } from './settings.ts'

export function deleteVersion(call: RegistryCall): Promise<number> {
  const { input, state } = call
  const isPermanent = input.flag('permanent')
  return call.change(() => {
    const found = state.requireVersion(input.subject, input.version, isPermanent || input.version !== 'latest')
    const name = `Version ${found.version} of subject '${input.subject}'`
    if (found.deleted !== isPermanent)
      throw new RegistryError(isPermanent ? 'versionNotDeleted' : 'versionDeleted', wrongOrder(name, isPermanent))
    const description = `version ${found.version}${isPermanent ? ', permanently' : ''}`
    return { records: removalOf(call, [found], isPermanent), description, result: found.version }
  })
}

export function deleteSubject(call: RegistryCall): Promise<number[]> {
  const { input, state } = call
  const { subject } = input
  const isPermanent = input.flag('permanent')
  return call.change(() => {
    const isDeleted = state.requireSubject(subject, true).every(({ deleted }) => deleted)
    if (isDeleted !== isPermanent)
      throw new RegistryError(isPermanent ? 'subjectNotDeleted' : 'subjectDeleted', wrongOrder(`Subject '${subject}'`, isPermanent))
    const versions = state.versionsOf(subject, isPermanent)
    const kept = state.ownSettings(subject).mode === 'IMPORT' ? ({ mode: 'IMPORT' } as const) : {}
    return {
      records: [...removalOf(call, versions, isPermanent), settingsRecord(subject, kept)],
      description: `all versions${isPermanent ? ', permanently' : ''}`,
      result: versions.map(({ version }) => version),
    }
  })
}

function wrongOrder(name: string, isPermanent: boolean): string {
  return isPermanent
    ? `${name} must be soft-deleted before a permanent deletion`
    : `${name} is already soft-deleted; add permanent=true to remove it`
}

function removalOf(call: RegistryCall, versions: readonly Version[], isPermanent: boolean): RegistryRecord[] {
  const { state, input } = call
  checkWritable(state, input.subject)
  const removed = new Set(versions)
  for (const version of versions) {
    // A soft-deleted schema can still be read, and needs its references for that.
    const referrer = state.referrersOf(version).find((one) => !removed.has(one) && (isPermanent || !one.deleted))
    if (referrer !== undefined)
      throw new RegistryError(
        'referenced',
        `Version ${version.version} of subject '${input.subject}' is referenced by the ${referrer.deleted ? 'soft-deleted ' : ''}schema ${referrer.id}`,
      )
  }
  const unused = isPermanent ? [...new Set(versions.map(({ id }) => id))].filter((id) => state.usesOf(id).isSubsetOf(removed)) : []
  return [
    ...versions.toReversed().map(
      ({ subject, version, id }): RegistryRecord => ({
        kind: 'version',
        subject,
        version,
        value: isPermanent ? null : { id, deleted: true },
      }),
    ),
    ...unused.map((id): RegistryRecord => ({ kind: 'schema', id, value: { ...state.schema(id), content: undefined } })),
  ]
}
