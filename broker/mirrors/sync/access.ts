/** Copies ACLs and quotas, including their removal. Entries that the mirror has not created are never changed. */
import { X509Certificate } from 'node:crypto'
import { enableFeature } from '../../../controller/requests/enable-feature.ts'
import { type AccessEntry, type Acl, accessKey, isSameEntry } from '../../../controller/metadata/access.ts'
import type { MirrorWarning } from '../../../protocol/gen/tidemark/v1/mirror_nodes.ts'
import { chunksOf } from '../../../runtime/turns.ts'
import { matchesAsText } from '../../access/acl-hosts.ts'
import { certificateUser } from '../../access/certificate-user.ts'
import { storeEntries } from '../../access/operations/store-entries.ts'
import { accessOfOwner } from '../../access/owner-access.ts'
import { QUOTA_KEYS } from '../../access/quotas.ts'
import { retryOnConflict } from '../../membership/retry-on-conflict.ts'
import { nodeContext } from '../../records/node-context.ts'
import { alterMirror, type Link } from '../services.ts'
import { selectAcls } from './acl-selection.ts'

const WARNINGS_MAX = 10

async function readAcls({ source, mirror }: Link): Promise<Acl[]> {
  return mirror.settings?.acls ? source.acls() : []
}

/** The names that the mirror can have at the source, which derives one from a certificate in either of two ways. */
export function ownUsersOf({ mirror }: Link): string[] {
  const { user, cert } = mirror.settings?.source ?? {}
  if (user) return [user]
  if (!cert) return []
  const certificate = new X509Certificate(cert).toLegacyObject()
  return (['subject', 'common-name'] as const).flatMap((kind) => certificateUser(certificate, kind) ?? [])
}

/** Describes the ACLs and quotas that the mirror does not copy. */
export async function describeUncopiedAccess(link: Link): Promise<string[]> {
  const { withheld, skipped } = selectAcls(await readAcls(link), link.broker.view.image, ownUsersOf(link))
  return [...withheld, ...skipped, ...(await readQuotas(link)).skipped]
}

async function readQuotas({ source, mirror }: Link): Promise<{ entries: AccessEntry[]; skipped: string[] }> {
  const [entries, skipped] = [[] as AccessEntry[], [] as string[]]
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

/** Warns about allow ACLs that are withheld, because applications would lack them after the promotion. */
export async function syncAccess(link: Link): Promise<MirrorWarning[]> {
  const { broker, mirror, signal } = link
  const { acls, quotas } = mirror.settings ?? {}
  if (mirror.promoted || !(acls || quotas)) return []
  const [sourceAcls, { entries }] = [await readAcls(link), await readQuotas(link)]
  await broker.catchUp.requireSync()
  const { copied, withheld } = selectAcls(sourceAcls, broker.view.image, ownUsersOf(link))
  const wanted = new Map(
    [...copied.map((value) => ({ $case: 'acl', value }) as const), ...entries].map((entry) => [accessKey(entry), entry]),
  )
  if (copied.some(({ host }) => !matchesAsText(host))) await enableFeature(broker, 'acl-networks', signal)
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
  // The allow ACLs that were just removed are missing too.
  const missing = obsolete.size === 0 ? withheld : selectAcls(sourceAcls, broker.view.image, ownUsersOf(link)).withheld
  return missing.slice(0, WARNINGS_MAX).map((message) => ({ topic: '', message }))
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
