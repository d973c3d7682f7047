/** Copies ACLs and quotas, including their removal. Entries that the mirror has not created are never changed. */
import { type AccessEntry, accessKey, isSameEntry } from '../../../controller/metadata/access.ts'
import { chunksOf } from '../../../runtime/turns.ts'
import { validationError } from '../../access/acl-validation.ts'
import { storeEntries } from '../../access/operations/store-entries.ts'
import { accessOfOwner } from '../../access/owner-access.ts'
import { QUOTA_KEYS } from '../../access/quotas.ts'
import { retryOnConflict } from '../../membership/retry-on-conflict.ts'
import { nodeContext } from '../../records/node-context.ts'
import { alterMirror, type Link, type MirrorWarning } from '../services.ts'

/** Returns the entries to copy, and descriptions of those that cannot be copied. */
export async function readAccess({ source, mirror }: Link): Promise<{ entries: AccessEntry[]; skipped: string[] }> {
  const [entries, skipped] = [[] as AccessEntry[], [] as string[]]
  for (const acl of mirror.settings?.acls ? await source.acls() : []) {
    // Otherwise whoever controls the source could administer this cluster, or lock out its administrators.
    const isAdministrative = acl.resourceType === 'cluster' && ['all', 'alter', 'alter-configs', 'cluster-action'].includes(acl.operation)
    const problem = isAdministrative ? `${acl.operation} on the cluster must be granted by hand` : validationError(acl)?.message
    if (problem === undefined) entries.push({ $case: 'acl', value: acl })
    else skipped.push(`an ACL of ${acl.principal} is not copied: ${problem}`)
  }
  for (const { user, clientId, limits: all } of mirror.settings?.quotas ? await source.quotas() : []) {
    const limits: Record<string, number> = {}
    for (const [key, value] of Object.entries(all).sort(([a], [b]) => (a < b ? -1 : 1))) {
      const isValid = (QUOTA_KEYS as readonly string[]).includes(key) && value >= 1 && (user ?? clientId) !== undefined
      if (isValid) limits[key] = Math.min(Number.MAX_SAFE_INTEGER, Math.round(value))
      else skipped.push(`the quota ${key} is not supported, and is not copied`)
    }
    if (Object.keys(limits).length > 0) entries.push({ $case: 'quota', value: { user, clientId, limits } })
  }
  return { entries, skipped }
}

export async function syncAccess(link: Link): Promise<MirrorWarning[]> {
  const { broker, mirror, signal } = link
  const { acls, quotas } = mirror.settings ?? {}
  if (mirror.promoted || !(acls || quotas)) return []
  const wanted = new Map((await readAccess(link)).entries.map((entry) => [accessKey(entry), entry]))
  await broker.catchUp.requireSync()
  const { access, mirrors } = broker.view.image
  const owned = new Set(mirrors.get(mirror.name)?.accessKeys)
  const changed = [...wanted].filter(([key, entry]) => !access.has(key) || (owned.has(key) && !isSameEntry(entry, access.get(key))))
  const obsolete = new Set(owned.values().filter((key) => !wanted.has(key) && (access.get(key)?.$case === 'quota' ? quotas : acls)))
  const records = [
    ...changed.map(([, entry]) => ({ entry, removed: false })),
    ...[...obsolete].flatMap((key) => access.get(key) ?? []).map((entry) => ({ entry, removed: true })),
  ]
  // Restrictions come first, so that no intermediate state allows more than the source does.
  const restricts = ({ entry, removed }: (typeof records)[number]): number =>
    Number(entry.$case === 'acl' && entry.value.denied !== removed)
  records.sort((a, b) => restricts(b) - restricts(a))
  // A key is listed for longer than its entry exists, so that a crash cannot leave an entry that is never removed.
  await changeKeys(link, (keys) => [...new Set([...keys, ...changed.map(([key]) => key)])])
  const context = nodeContext(broker, 'mirror', { access: accessOfOwner(broker.guard, mirror), signal })
  for (const chunk of chunksOf(records, 2000)) await storeEntries(context, broker, chunk)
  await changeKeys(link, (keys) => keys.filter((key) => !obsolete.has(key)))
  return []
}

function changeKeys({ broker, mirror }: Link, change: (keys: readonly string[]) => string[]): Promise<void> {
  return retryOnConflict(async () => {
    await broker.catchUp.requireSync()
    const before = broker.view.image.mirrors.get(mirror.name)
    if (before?.mirrorId !== mirror.mirrorId) return
    const after = { ...before, accessKeys: change(before.accessKeys) }
    if (after.accessKeys.length !== before.accessKeys.length)
      await alterMirror(broker, mirror, { $case: 'definition', value: { before, after } })
  })
}
