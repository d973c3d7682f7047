/** Finds a request that is decided differently after one ACL is added or removed. The authorizer makes every decision. */
import type { Acl } from '../../controller/metadata/access.ts'
import { ACL_OPERATIONS, type ResourceType } from './access.ts'
import { includesHost } from './acl-hosts.ts'
import { AclIndex, type AuthorizationRequest } from './acl-index.ts'

/** Completes a prefix to a name that no ACL has, because ACLs contain no control characters. */
const UNNAMED = '\0'

export function indexOf(acls: Iterable<Acl>): AclIndex {
  const index = new AclIndex()
  for (const value of acls) index.apply({ key: '', before: undefined, after: { $case: 'acl', value } })
  return index
}

/**
 * Returns an exact or prefixed ACL that describes an affected request and its new decision, or undefined if no decision changes. `acls` are
 * the current ACLs. A deny changes only what an allow grants, so its overlap with each allow is tried.
 */
export function changedAccess(
  changed: Acl,
  acls: readonly Acl[],
  before: AclIndex,
  after: AclIndex,
  admins: readonly string[],
): Acl | undefined {
  const scope = indexOf([{ ...changed, principal: 'User:*', host: '*', operation: 'all', denied: true }])
  const allows = changed.denied ? acls.filter(({ denied, resourceType }) => !denied && resourceType === changed.resourceType) : []
  const operations = ACL_OPERATIONS.filter((operation) =>
    changed.operation === 'all' ? operation !== 'all' : operation === changed.operation,
  )
  for (const allow of [changed, ...allows]) {
    const principal = changed.principal === 'User:*' ? allow.principal : changed.principal
    if ((allow.principal !== principal && allow.principal !== 'User:*') || admins.includes(principal.slice('User:'.length))) continue
    const host = includesHost(changed.host, allow.host) ? allow.host : changed.host
    const type = changed.resourceType as ResourceType
    const requestFor = ({ resourceName, prefixed }: Acl, operation: AuthorizationRequest['operation']): AuthorizationRequest => ({
      principal,
      host,
      operation,
      type,
      name: prefixed ? resourceName + UNNAMED : resourceName,
    })
    const resource = scope.decide(requestFor(allow, 'all')).rule === undefined ? changed : allow
    for (const operation of operations) {
      const request = requestFor(resource, operation)
      const { isAllowed } = after.decide(request)
      if (isAllowed !== before.decide(request).isAllowed) return { ...resource, principal, host, operation, denied: !isAllowed }
    }
  }
  return undefined
}
