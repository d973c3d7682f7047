/** The operations that list, create, delete and evaluate ACLs. */
import { enableFeature } from '../../../controller/enable-feature.ts'
import { type Acl, accessKey } from '../../../controller/metadata/access.ts'
import { TidemarkError } from '../../../protocol/errors.ts'
import { checkCount } from '../../limits/request-checks.ts'
import type { NodeServices } from '../../membership/services.ts'
import { ACL_OPERATIONS, type AclOperation, CLUSTER_NAME, RESOURCE_TYPES, type ResourceType } from '../access.ts'
import { AclIndex, type Verdict } from '../acl-index.ts'
import type { RequestContext } from '../request-context.ts'
import { storeEntries } from './store-entries.ts'

export type AclsDeps = Pick<NodeServices, 'catchUp' | 'checkServing' | 'config' | 'controller' | 'stateMemory' | 'view'>

export const ACLS_PER_REQUEST_MAX = 10_000

const TEXT_LENGTH_MAX = 1024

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
  const results = acls.map((acl) => ({ acl, error: validationError(acl) }))
  const records = results.flatMap(({ acl, error }) =>
    error === undefined ? [{ entry: { $case: 'acl' as const, value: acl }, removed: false }] : [],
  )
  if (records.some(({ entry }) => entry.value.resourceType === 'subject')) await enableFeature(broker, 'schemas', context.signal)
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
  const results = filters.map((filter) => ({ error: undefined, removed: matching(filter.principal === undefined ? all : named, filter) }))
  const records = [...new Set(results.flatMap(({ removed }) => removed))].map((value) => ({
    entry: { $case: 'acl' as const, value },
    removed: true,
  }))
  await storeEntries(context, broker, records)
  return results
}

/** Evaluates a permission and returns the deciding ACL, whether or not ACLs are enforced. */
export async function checkAccess(
  context: RequestContext,
  broker: AclsDeps,
  { added, removed, ...request }: AccessCheck,
): Promise<Verdict & { readonly isAdmin: boolean }> {
  broker.checkServing()
  context.access.check('describe', 'cluster', CLUSTER_NAME)
  checkCount('rules', added.length + removed.length, ACLS_PER_REQUEST_MAX)
  for (const acl of added) {
    const problem = validationError(acl)
    if (problem !== undefined) throw problem
  }
  await broker.catchUp.sync()
  const isAdmin = broker.config.auth.admins.some((admin) => request.principal === `User:${admin}`)
  if (isAdmin) return { isAllowed: true, rule: undefined, isAdmin }
  const index = new AclIndex()
  const rules = new Map(broker.view.image.access)
  const entriesOf = (acls: readonly Acl[]) => acls.map((value) => ({ $case: 'acl', value }) as const)
  for (const entry of entriesOf(removed)) rules.delete(accessKey(entry))
  for (const entry of entriesOf(added)) rules.set(accessKey(entry), entry)
  for (const [key, after] of rules) index.apply({ key, before: undefined, after })
  return { ...index.decide({ ...request, type: request.resourceType, name: request.resourceName }), isAdmin }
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

/** Returns the reason why the ACL cannot be stored, if there is one. */
export function validationError(acl: Acl): TidemarkError | undefined {
  const { principal, host, operation, resourceType, resourceName, prefixed } = acl
  const invalid = (problem: string): TidemarkError => new TidemarkError('INVALID_REQUEST', problem)
  if (!/^User:./u.test(principal))
    return invalid(`the principal must have the form User:name, got ${JSON.stringify(principal.slice(0, 80))}`)
  if (!(ACL_OPERATIONS as readonly string[]).includes(operation))
    return invalid(`unknown operation ${JSON.stringify(operation.slice(0, 80))}`)
  if (!(RESOURCE_TYPES as readonly string[]).includes(resourceType))
    return invalid(`unknown resource type ${JSON.stringify(resourceType.slice(0, 80))}`)
  if (resourceName === '') return invalid('the resource name of an ACL must not be empty; use * for all resources')
  if (prefixed && resourceName === '*') return invalid('the wildcard * cannot be used as a prefix')
  if (resourceType === 'cluster' && resourceName !== CLUSTER_NAME) return invalid(`the cluster resource must be named ${CLUSTER_NAME}`)
  if (host === '') return invalid('the host of an ACL must not be empty; use * for any address')
  const tooLong = [principal, host, resourceName].find((text) => text.length > TEXT_LENGTH_MAX || /\p{Cc}/u.test(text))
  return tooLong === undefined
    ? undefined
    : invalid(`the principal, host and resource name of an ACL must have at most ${TEXT_LENGTH_MAX} characters and no control characters`)
}
