/** The operations that list, create, delete and evaluate ACLs. */
import { enableFeature } from '../../../controller/requests/enable-feature.ts'
import { type Acl, accessKey, usersWithCredentials } from '../../../controller/metadata/access.ts'
import type { TidemarkError } from '../../../protocol/errors.ts'
import { checkCount, invalidRequest } from '../../limits/request-checks.ts'
import type { NodeServices } from '../../membership/services.ts'
import { type AclOperation, CLUSTER_NAME, type ResourceType } from '../access.ts'
import { includesHost, isAddressOrNetwork, matchesAsText } from '../acl-hosts.ts'
import type { Verdict } from '../acl-index.ts'
import { changedAccess, indexOf } from '../acl-preview.ts'
import { newAclError } from '../acl-validation.ts'
import type { RequestContext } from '../request-context.ts'
import { storeEntries } from './store-entries.ts'

export type AclsDeps = Pick<NodeServices, 'catchUp' | 'checkServing' | 'config' | 'controller' | 'stateMemory' | 'view'>

export const ACLS_PER_REQUEST_MAX = 10_000

/** Selects the ACLs that match every field that is set. */
export interface AclFilter {
  readonly principal?: string | undefined
  readonly host?: string | undefined
  readonly operation?: string | undefined
  readonly resourceType?: string | undefined
  readonly resourceName?: string | undefined
  /** The pattern type to select. `matching` selects every ACL that applies to the named resource, including prefixed and wildcard ACLs. */
  readonly pattern?: 'exact' | 'prefixed' | 'matching' | undefined
  readonly denied?: boolean | undefined
  /** Whether a filter without a resource type selects ACLs on subjects. Kafka's protocol and older clients cannot represent them. */
  readonly includeSubjects?: boolean | undefined
}

export interface AclResult {
  readonly error: TidemarkError | undefined
}

export interface RemovedAcls {
  readonly error: TidemarkError | undefined
  readonly removed: readonly Acl[]
}

export interface AccessCheck {
  readonly principal: string
  readonly host: string
  readonly operation: AclOperation
  readonly resourceType: ResourceType
  readonly resourceName: string
  /** ACLs to evaluate as if they existed. */
  readonly added: readonly Acl[]
  /** ACLs to evaluate as if they had been deleted. */
  readonly removed: readonly Acl[]
}

export interface CheckedAccess extends Verdict {
  readonly isAdmin: boolean
  /** If the check previews exactly one ACL: an example of the access that it changes, with the new decision. */
  readonly changed?: Acl | undefined
}

export async function describeAcls(context: RequestContext, broker: AclsDeps, filter: AclFilter): Promise<Acl[]> {
  broker.checkServing()
  context.access.check('describe', 'cluster', CLUSTER_NAME)
  await broker.catchUp.sync()
  // Compute each key once, because a sort of many ACLs otherwise blocks the event loop for seconds.
  const keyed = matching(allAcls(broker), filter).map((acl) => ({ acl, key: sortKey(acl) }))
  return keyed.sort((a, b) => (a.key < b.key ? -1 : 1)).map(({ acl }) => acl)
}

/** Creates ACLs, and returns one result per ACL in request order. Creating an existing ACL is not an error. */
export async function createAcls(context: RequestContext, broker: AclsDeps, acls: readonly Acl[]): Promise<AclResult[]> {
  broker.checkServing()
  context.access.check('alter', 'cluster', CLUSTER_NAME)
  checkCount('rules', acls.length, ACLS_PER_REQUEST_MAX)
  const errorOf = aclChecker(broker)
  const results = acls.map((acl) => ({ acl, error: errorOf(acl) }))
  const records = results.flatMap(({ acl, error }) =>
    error === undefined ? [{ entry: { $case: 'acl' as const, value: acl }, removed: false }] : [],
  )
  if (records.some(({ entry }) => entry.value.resourceType === 'subject')) await enableFeature(broker, 'schemas', context.signal)
  if (records.some(({ entry }) => !matchesAsText(entry.value.host))) await enableFeature(broker, 'acl-networks', context.signal)
  await storeEntries(context, broker, records)
  return results.map(({ error }) => ({ error }))
}

/** Deletes the ACLs that match each filter. Returns one result per filter, in order. */
export async function removeAcls(context: RequestContext, broker: AclsDeps, filters: readonly AclFilter[]): Promise<RemovedAcls[]> {
  broker.checkServing()
  context.access.check('alter', 'cluster', CLUSTER_NAME)
  checkCount('filters', filters.length, ACLS_PER_REQUEST_MAX)
  await broker.catchUp.sync()
  const all = allAcls(broker)
  const principals = new Set(filters.map(({ principal }) => principal))
  const named = all.filter(({ principal }) => principals.has(principal))
  const results = filters.map((filter) => selectRemoved(filter.principal === undefined ? all : named, filter))
  const records = [...new Set(results.flatMap(({ removed }) => removed))].map((value) => ({
    entry: { $case: 'acl' as const, value },
    removed: true,
  }))
  await storeEntries(context, broker, records)
  return results
}

/** Refuses a filter that misses an ACL only by the spelling of its host. Removing every spelling would also undo a respelling by `apply`. */
function selectRemoved(acls: readonly Acl[], filter: AclFilter): RemovedAcls {
  const removed = matching(acls, filter)
  const { host } = filter
  if (removed.length > 0 || host === undefined) return { error: undefined, removed }
  const other = matching(acls, { ...filter, host: undefined }).find((acl) => includesHost(acl.host, host) && includesHost(host, acl.host))
  return { error: other && invalidRequest(`the ACL is stored with the host ${other.host}; use that spelling to remove it`), removed }
}

/** Evaluates a permission and returns the deciding ACL, whether or not ACLs are enforced. */
export async function checkAccess(
  context: RequestContext,
  broker: AclsDeps,
  { added, removed, ...request }: AccessCheck,
): Promise<CheckedAccess> {
  broker.checkServing()
  context.access.check('describe', 'cluster', CLUSTER_NAME)
  checkCount('rules', added.length + removed.length, ACLS_PER_REQUEST_MAX)
  const problem = added.map(aclChecker(broker)).find((error) => error !== undefined)
  if (problem !== undefined) throw problem
  if (request.host !== '' && request.host !== '*' && removed.length === 0 && !isAddressOrNetwork(request.host))
    throw invalidRequest(`the host to check must be an IP address or a network, got ${JSON.stringify(request.host.slice(0, 80))}`)
  await broker.catchUp.sync()
  const { admins } = broker.config.auth
  const isAdmin = admins.some((admin) => request.principal === `User:${admin}`)
  if (isAdmin) return { isAllowed: true, rule: undefined, isAdmin }
  const [only, ...more] = [...added, ...removed]
  const previewed = more.length === 0 ? only : undefined
  // Index only the ACLs that can matter, because a cluster can have very many.
  const principals = new Set(['User:*', request.principal, previewed?.principal])
  const acls = allAcls(broker).filter(({ principal }) => previewed?.principal === 'User:*' || principals.has(principal))
  const keyOf = (value: Acl): string => accessKey({ $case: 'acl', value })
  const removedKeys = new Set(removed.map(keyOf))
  const after = indexOf([...(removed.length === 0 ? acls : acls.filter((acl) => !removedKeys.has(keyOf(acl)))), ...added])
  const changed = previewed && changedAccess(previewed, acls, indexOf(acls), after, admins)
  return { ...after.decide({ ...request, type: request.resourceType, name: request.resourceName }), isAdmin, changed }
}

/** Returns a function that finds the reason why a client may not add an ACL. */
function aclChecker({ config, view }: AclsDeps): (acl: Acl) => TidemarkError | undefined {
  let users: ReadonlySet<string> | undefined
  return (acl) => newAclError(acl, config.auth.admins, (user) => (users ??= usersWithCredentials(view.image)).has(user))
}

function allAcls(broker: AclsDeps): Acl[] {
  return [...broker.view.image.access.values()].flatMap(({ $case, value }) => ($case === 'acl' ? [value] : []))
}

function matching(acls: readonly Acl[], { pattern, resourceName, includeSubjects, ...fields }: AclFilter): Acl[] {
  const same = Object.entries(fields).filter(([, value]) => value !== undefined)
  const hidesSubjects = includeSubjects !== true && fields.resourceType === undefined
  return acls.filter(
    (acl) =>
      !(hidesSubjects && acl.resourceType === 'subject') &&
      same.every(([key, value]) => acl[key as keyof Acl] === value) &&
      namesResource(acl, resourceName, pattern),
  )
}

function namesResource({ resourceName, prefixed }: Acl, name: string | undefined, pattern: AclFilter['pattern']): boolean {
  if (pattern === 'exact' && prefixed) return false
  if (pattern === 'prefixed' && !prefixed) return false
  if (name === undefined || name === resourceName) return true
  return pattern === 'matching' && (prefixed ? name.startsWith(resourceName) : resourceName === '*')
}

function sortKey({ principal, resourceType, resourceName, operation }: Acl): string {
  return JSON.stringify([principal, resourceType, resourceName, operation])
}
