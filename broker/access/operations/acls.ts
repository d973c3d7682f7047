/** The operations that list, create, delete and evaluate ACLs. */
import { enableFeature } from '../../../controller/requests/enable-feature.ts'
import { type Acl, accessKey, usersWithCredentials } from '../../../controller/metadata/access.ts'
import type { TidemarkError } from '../../../protocol/errors.ts'
import type * as messages from '../../../protocol/gen/tidemark/v1/access.ts'
import { RulePattern } from '../../../protocol/gen/tidemark/v1/access.ts'
import type { Internal } from '../../../protocol/grpc/entry-errors.ts'
import { checkCount, invalidRequest } from '../../limits/request-checks.ts'
import type { NodeServices } from '../../membership/services.ts'
import { ACL_OPERATIONS, CLUSTER_NAME, RESOURCE_TYPES } from '../access.ts'
import { includesHost, isAddressOrNetwork, matchesAsText } from '../acl-hosts.ts'
import { changedAccess, indexOf } from '../acl-preview.ts'
import { newAclError } from '../acl-validation.ts'
import type { RequestContext } from '../request-context.ts'
import { storeEntries } from './store-entries.ts'

export type AclsDeps = Pick<NodeServices, 'catchUp' | 'checkServing' | 'config' | 'controller' | 'stateMemory' | 'view'>

export const ACLS_PER_REQUEST_MAX = 10_000

/** Selects the ACLs that match every field that is set. */
type AclFilter = Partial<messages.RuleFilter>

export async function describeAcls(
  context: RequestContext,
  broker: AclsDeps,
  { filter }: messages.ListRulesRequest,
): Promise<messages.ListRulesResponse> {
  broker.checkServing()
  context.access.check('describe', 'cluster', CLUSTER_NAME)
  await broker.catchUp.sync()
  // Compute each key once, because a sort of many ACLs otherwise blocks the event loop for seconds.
  const keyed = matching(allAcls(broker), filter ?? {}).map((acl) => ({ acl, key: sortKey(acl) }))
  return { rules: keyed.sort((a, b) => (a.key < b.key ? -1 : 1)).map(({ acl }) => acl) }
}

/** Creates ACLs, and returns one result per ACL in request order. Creating an existing ACL is not an error. */
export async function createAcls(
  context: RequestContext,
  broker: AclsDeps,
  { rules }: Internal<messages.AddRulesRequest>,
): Promise<Internal<messages.AddRulesResponse>> {
  broker.checkServing()
  context.access.check('alter', 'cluster', CLUSTER_NAME)
  checkCount('rules', rules.length, ACLS_PER_REQUEST_MAX)
  const errorOf = aclChecker(broker)
  const results = rules.map((acl) => ({ acl, error: errorOf(acl) }))
  const records = results.flatMap(({ acl, error }) =>
    error === undefined ? [{ entry: { $case: 'acl' as const, value: acl }, removed: false }] : [],
  )
  if (records.some(({ entry }) => !matchesAsText(entry.value.host))) await enableFeature(broker, 'acl-networks', context.signal)
  await storeEntries(context, broker, records)
  return { results: results.map(({ error }) => ({ error })) }
}

/** Deletes the ACLs that match each filter. Returns one result per filter, in order. */
export async function removeAcls(
  context: RequestContext,
  broker: AclsDeps,
  { filters }: Internal<messages.RemoveRulesRequest>,
): Promise<Internal<messages.RemoveRulesResponse>> {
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
  return { results }
}

/** Refuses a filter that misses an ACL only by the spelling of its host. Removing every spelling would also undo a respelling by `apply`. */
function selectRemoved(acls: readonly Acl[], filter: AclFilter): Internal<messages.RemovedRules> {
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
  { added, removed, ...request }: messages.CheckAccessRequest,
): Promise<messages.CheckAccessResponse> {
  const operation = oneOf('operation', ACL_OPERATIONS, request.operation)
  const type = oneOf('resource type', RESOURCE_TYPES, request.resourceType)
  broker.checkServing()
  context.access.check('describe', 'cluster', CLUSTER_NAME)
  checkCount('rules', added.length + removed.length, ACLS_PER_REQUEST_MAX)
  const problem = added.map(aclChecker(broker)).find((error) => error !== undefined)
  if (problem !== undefined) throw problem
  if (request.host !== '' && request.host !== '*' && removed.length === 0 && !isAddressOrNetwork(request.host))
    throw invalidRequest(`the host to check must be an IP address or a network, got ${JSON.stringify(request.host.slice(0, 80))}`)
  await broker.catchUp.sync()
  const { admins } = broker.config.auth
  if (admins.some((admin) => request.principal === `User:${admin}`))
    return { allowed: true, admin: true, rule: undefined, changed: undefined }
  const [only, ...more] = [...added, ...removed]
  const previewed = more.length === 0 ? only : undefined
  // Index only the ACLs that can matter, because a cluster can have very many.
  const principals = new Set(['User:*', request.principal, previewed?.principal])
  const acls = allAcls(broker).filter(({ principal }) => previewed?.principal === 'User:*' || principals.has(principal))
  const keyOf = (value: Acl): string => accessKey({ $case: 'acl', value })
  const removedKeys = new Set(removed.map(keyOf))
  const after = indexOf([...(removed.length === 0 ? acls : acls.filter((acl) => !removedKeys.has(keyOf(acl)))), ...added])
  const changed = previewed && changedAccess(previewed, acls, indexOf(acls), after, admins)
  const { isAllowed, rule, explanation } = after.decide({ ...request, operation, type, name: request.resourceName })
  return { allowed: isAllowed, admin: false, rule, explanation, changed }
}

function oneOf<Name extends string>(what: string, names: readonly Name[], name: string): Name {
  if (!names.includes(name as Name)) throw invalidRequest(`unknown ${what} ${JSON.stringify(name.slice(0, 80))}`)
  return name as Name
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
  if (pattern === RulePattern.EXACT && prefixed) return false
  if (pattern === RulePattern.PREFIXED && !prefixed) return false
  if (name === undefined || name === resourceName) return true
  return pattern === RulePattern.MATCHING && (prefixed ? name.startsWith(resourceName) : resourceName === '*')
}

function sortKey({ principal, resourceType, resourceName, operation }: Acl): string {
  return JSON.stringify([principal, resourceType, resourceName, operation])
}
