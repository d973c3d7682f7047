/** Rules of who may do what: to list, to add, to remove, and to ask what they come to. */
import { accessKey, type Acl } from '../../../controller/metadata/access.ts'
import { TidemarkError } from '../../../protocol/errors.ts'
import { ACL_OPERATIONS, type AclOperation, CLUSTER_NAME, RESOURCE_TYPES, type ResourceType } from '../access.ts'
import { AclIndex, type Verdict } from '../acl-index.ts'
import type { Broker } from '../../broker.ts'
import { checkCount } from '../../records/operations/logs.ts'
import type { RequestContext } from '../request-context.ts'

export const ACLS_PER_REQUEST_MAX = 10_000

const TEXT_LENGTH_MAX = 1024

/** Rules that have all that is named. Undefined: any. */
export interface AclFilter {
  readonly principal?: string | undefined
  readonly host?: string | undefined
  readonly operation?: string | undefined
  readonly resourceType?: string | undefined
  readonly resourceName?: string | undefined
  /** `matching`: whatever counts for the resource of that name, by a prefix or for all as well. */
  readonly pattern?: 'exact' | 'prefixed' | 'matching' | undefined
  readonly denied?: boolean | undefined
}

export interface AclResult {
  readonly error: TidemarkError | undefined
}

export interface RemovedAcls {
  readonly error: TidemarkError | undefined
  readonly removed: readonly Acl[]
}

export interface AccessQuestion {
  readonly principal: string
  readonly host: string
  readonly operation: AclOperation
  readonly resourceType: ResourceType
  readonly resourceName: string
  /** Rules that count as if they were there. */
  readonly added: readonly Acl[]
  /** Rules that count as if they were gone. */
  readonly removed: readonly Acl[]
}

export async function describeAcls(context: RequestContext, broker: Broker, filter: AclFilter): Promise<Acl[]> {
  broker.checkServing()
  context.access.check('describe', 'cluster', CLUSTER_NAME)
  await broker.catchUp.present()
  return matching(allAcls(broker), filter).sort((a, b) => (sortKey(a) < sortKey(b) ? -1 : 1))
}

/** One result per rule, in order. A rule that exists already is no error. */
export async function createAcls(context: RequestContext, broker: Broker, acls: readonly Acl[]): Promise<AclResult[]> {
  broker.checkServing()
  context.access.check('alter', 'cluster', CLUSTER_NAME)
  checkCount('rules', acls.length, ACLS_PER_REQUEST_MAX)
  const results = acls.map((acl) => ({ acl, error: problemOf(acl) }))
  const records = results.flatMap(({ acl, error }) =>
    error === undefined ? [{ entry: { $case: 'acl' as const, value: acl }, removed: false }] : [],
  )
  if (records.length > 0) await broker.controller.ask('alterAccess', { records, removedUsers: [] }, context)
  return results.map(({ error }) => ({ error }))
}

/** Removes what each filter finds. One result per filter, in order. */
export async function removeAcls(context: RequestContext, broker: Broker, filters: readonly AclFilter[]): Promise<RemovedAcls[]> {
  broker.checkServing()
  context.access.check('alter', 'cluster', CLUSTER_NAME)
  checkCount('filters', filters.length, ACLS_PER_REQUEST_MAX)
  await broker.catchUp.present()
  const all = allAcls(broker)
  const results = filters.map((filter) => ({ error: undefined, removed: matching(all, filter) }))
  const records = [...new Set(results.flatMap(({ removed }) => removed))].map((value) => ({
    entry: { $case: 'acl' as const, value },
    removed: true,
  }))
  if (records.length > 0) await broker.controller.ask('alterAccess', { records, removedUsers: [] }, context)
  return results
}

/** Whether a principal may do something, and which rule says so. Counts where rights are not enforced yet, too. */
export async function checkAccess(
  context: RequestContext,
  broker: Broker,
  { added, removed, ...question }: AccessQuestion,
): Promise<Verdict & { readonly isAdmin: boolean }> {
  broker.checkServing()
  context.access.check('describe', 'cluster', CLUSTER_NAME)
  checkCount('rules', added.length + removed.length, ACLS_PER_REQUEST_MAX)
  for (const acl of added) {
    const problem = problemOf(acl)
    if (problem !== undefined) throw problem
  }
  await broker.catchUp.present()
  const isAdmin = broker.config.auth.admins.some((admin) => question.principal === `User:${admin}`)
  if (isAdmin) return { isAllowed: true, rule: undefined, isAdmin }
  const index = new AclIndex()
  const rules = new Map(broker.view.image.access)
  const entriesOf = (acls: readonly Acl[]) => acls.map((value) => ({ $case: 'acl', value }) as const)
  for (const entry of entriesOf(removed)) rules.delete(accessKey(entry))
  for (const entry of entriesOf(added)) rules.set(accessKey(entry), entry)
  for (const [key, after] of rules) index.apply({ key, before: undefined, after })
  return { ...index.decide({ ...question, type: question.resourceType, name: question.resourceName }), isAdmin }
}

function allAcls(broker: Broker): Acl[] {
  return [...broker.view.image.access.values()].flatMap(({ $case, value }) => ($case === 'acl' ? [value] : []))
}

function matching(acls: readonly Acl[], { pattern, resourceName, ...wanted }: AclFilter): Acl[] {
  const same = Object.entries(wanted).filter(([, value]) => value !== undefined)
  return acls.filter((acl) => same.every(([key, value]) => acl[key as keyof Acl] === value) && namesResource(acl, resourceName, pattern))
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

function problemOf(acl: Acl): TidemarkError | undefined {
  const { principal, host, operation, resourceType, resourceName, prefixed } = acl
  const wrong = (problem: string): TidemarkError => new TidemarkError('INVALID_REQUEST', problem)
  if (!/^User:./u.test(principal)) return wrong(`a principal is written as User:name, not ${JSON.stringify(principal.slice(0, 80))}`)
  if (!(ACL_OPERATIONS as readonly string[]).includes(operation))
    return wrong(`there is no operation ${JSON.stringify(operation.slice(0, 80))}`)
  if (!(RESOURCE_TYPES as readonly string[]).includes(resourceType))
    return wrong(`there is no resource of the type ${JSON.stringify(resourceType.slice(0, 80))}`)
  if (resourceName === '') return wrong('a rule names a resource, or * for all')
  if (prefixed && resourceName === '*') return wrong('* stands for every name, and is no beginning of one')
  if (resourceType === 'cluster' && resourceName !== CLUSTER_NAME) return wrong(`the only cluster is called ${CLUSTER_NAME}`)
  if (host === '') return wrong('a rule names an address, or * for any')
  const tooLong = [principal, host, resourceName].find((text) => text.length > TEXT_LENGTH_MAX || /\p{Cc}/u.test(text))
  return tooLong === undefined ? undefined : wrong('a rule has a text that is too long, or has characters that no name has')
}
