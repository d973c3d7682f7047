/** Selects the source's ACLs that a mirror copies, so that they never allow what the source denies. Pure. */
import { type Acl, accessKey } from '../../../controller/metadata/access.ts'
import { allNodesSupport } from '../../../controller/metadata/feature-levels.ts'
import type { MetadataImage } from '../../../controller/metadata/image.ts'
import { ACL_OPERATIONS, type AclOperation } from '../../access/access.ts'
import { includesHost, isAddressOrNetwork, matchesAsText } from '../../access/acl-hosts.ts'
import { IMPLIED_BY } from '../../access/acl-index.ts'
import { validationError } from '../../access/acl-validation.ts'

const EVERYBODY = 'User:*'
const ADMINISTRATIVE = ['all', 'alter', 'alter-configs', 'cluster-action']

type Target = Pick<MetadataImage, 'nodes' | 'access'>

export interface AclSelection {
  readonly copied: readonly Acl[]
  /** Describes the ACLs that cannot be copied. */
  readonly skipped: readonly string[]
  /** Describes the allow ACLs that are missing here because a deny ACL cannot be copied. */
  readonly withheld: readonly string[]
}

/** `ownUsers` are the names that the mirror can have at the source. */
export function selectAcls(acls: readonly Acl[], target: Target, ownUsers: readonly string[] = []): AclSelection {
  const isStored = (acl: Acl): boolean => target.access.has(accessKey({ $case: 'acl', value: acl }))
  const [copyable, skipped, lost] = [[] as Acl[], [] as string[], new Map<Acl, string>()]
  for (const acl of acls) {
    const ineffective = whyIneffective(acl, target)
    // Otherwise whoever controls the source could administer this cluster, or lock out its administrators.
    const isAdministrative = acl.resourceType === 'cluster' && ADMINISTRATIVE.includes(acl.operation)
    // Otherwise a local user of that name could read everything that the mirror copies.
    const isOwn = !acl.denied && ownUsers.some((user) => acl.principal === `User:${user}`)
    const problem =
      ineffective ??
      (isAdministrative ? `an ACL for ${acl.operation} on the cluster must be added by hand` : undefined) ??
      (isOwn ? "it is the mirror's own user" : undefined)
    if (problem === undefined) copyable.push(acl)
    else if (ineffective !== undefined || !isStored(acl)) {
      skipped.push(`an ACL of ${acl.principal.slice(0, 200)} is not copied: ${problem}`)
      if (acl.denied && canApplyHere(acl)) lost.set(acl, problem)
    }
  }
  // A principal of another type, such as a group or a role, may stand for any user.
  const denies = Map.groupBy(lost.keys(), ({ principal }) => (/^User:./.test(principal) ? principal : EVERYBODY))
  const denyOf = (allow: Acl): Acl | undefined =>
    (allow.principal === EVERYBODY ? [...lost.keys()] : [allow.principal, EVERYBODY].flatMap((one) => denies.get(one) ?? [])).find((deny) =>
      restricts(deny, allow),
    )
  const byDeny = Map.groupBy(copyable, (acl) => (acl.denied ? undefined : denyOf(acl)))
  const withheld = [...lost].flatMap(([deny, problem]) => {
    const missing = byDeny.get(deny)?.filter((allow) => !isStored(allow)) ?? []
    if (missing[0] === undefined) return []
    const allows = `"${textOf(missing[0])}"${missing.length > 1 ? ` and ${missing.length - 1} more` : ''}`
    return `the ACL ${allows} is not copied, because "${textOf(deny)}" restricts it and cannot be copied: ${problem}`
  })
  return { copied: byDeny.get(undefined) ?? [], skipped, withheld }
}

function whyIneffective(acl: Acl, target: Target): string | undefined {
  const isSupported = matchesAsText(acl.host) || allNodesSupport(target, 'acl-networks')
  return validationError(acl)?.message ?? (isSupported ? undefined : 'its host has no effect until every node is upgraded')
}

/** False if the operation does not exist here, or no topic can have the name. */
function canApplyHere(deny: Acl): boolean {
  if (!(ACL_OPERATIONS as readonly string[]).includes(deny.operation)) return false
  return deny.resourceType !== 'topic' || validationError({ ...deny, principal: EVERYBODY, host: '*' }) === undefined
}

/** Whether a request of one user can match both. A host that is not an address may stand for any address. */
function restricts(deny: Acl, allow: Acl): boolean {
  const granting = ['all', deny.operation, ...(IMPLIED_BY[deny.operation as AclOperation] ?? [])]
  const sharesOperation = deny.operation === 'all' || granting.includes(allow.operation)
  if (deny.resourceType !== allow.resourceType || !sharesOperation || !(includesName(deny, allow) || includesName(allow, deny)))
    return false
  return !isAddressOrNetwork(deny.host) || includesHost(deny.host, allow.host) || includesHost(allow.host, deny.host)
}

function includesName({ resourceName, prefixed }: Acl, other: Acl): boolean {
  return prefixed ? other.resourceName.startsWith(resourceName) : resourceName === '*' || resourceName === other.resourceName
}

function textOf({ denied, principal, operation, resourceType, resourceName, prefixed, host }: Acl): string {
  const resource = resourceType === 'cluster' ? 'the cluster' : `${resourceType} ${resourceName}${prefixed ? '*' : ''}`
  return `${denied ? 'deny' : 'allow'} ${principal} ${operation} on ${resource}${host === '*' ? '' : ` from ${host}`}`.slice(0, 400)
}
