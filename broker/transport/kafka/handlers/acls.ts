/** DescribeAcls, CreateAcls and DeleteAcls. */

import type { Acl } from '../../../../controller/metadata/access.ts'
import { TidemarkError } from '../../../../protocol/errors.ts'
import { type RuleFilter, RulePattern } from '../../../../protocol/gen/tidemark/v1/access.ts'
import { onlyAllowed } from '../../../access/only-allowed.ts'
import { createAcls, describeAcls, removeAcls } from '../../../access/operations/acls.ts'
import { ANY, nameOfCode, OPERATIONS, RESOURCE_TYPES } from '../access-numbers.ts'
import type { KafkaCall } from '../call.ts'
import { errorFieldsOf } from '../errors.ts'
import type { Draft, Message } from '../schema.ts'
import type { CREATE_ACLS, DELETE_ACLS, DESCRIBE_ACLS } from '../schemas/access.ts'

const MATCHING = 2
const LITERAL = 3
const PREFIXED = 4
const DENY = 2
const ALLOW = 3

const PATTERNS: ReadonlyMap<number, RulePattern> = new Map([
  [ANY, RulePattern.ANY],
  [MATCHING, RulePattern.MATCHING],
  [LITERAL, RulePattern.EXACT],
  [PREFIXED, RulePattern.PREFIXED],
])
const PERMISSIONS: ReadonlyMap<number, boolean | undefined> = new Map([
  [ANY, undefined],
  [DENY, true],
  [ALLOW, false],
])

type Filter = Message<typeof DESCRIBE_ACLS.request>
type Creation = Message<typeof CREATE_ACLS.request>['creations'][number]
type Described = Draft<typeof DESCRIBE_ACLS.response>

export async function handleDescribeAcls({ broker, context }: KafkaCall, filter: Filter): Promise<Described> {
  try {
    const problem = validateFilter(filter)
    if (problem !== undefined) throw problem
    const acls = (await describeAcls(context, broker, { filter: filterOf(filter) })).rules.map(toKafkaAcl)
    const byResource = Map.groupBy(acls, ({ resourceType, resourceName, patternType }) => `${resourceType} ${patternType} ${resourceName}`)
    const resources = [...byResource.values()].map((same) => ({ ...(same[0] as (typeof same)[number]), acls: same }))
    return { ...errorFieldsOf(undefined), resources }
  } catch (error) {
    return { ...errorFieldsOf(TidemarkError.from(error)), resources: [] }
  }
}

export async function handleCreateAcls(
  { broker, context }: KafkaCall,
  { creations }: Message<typeof CREATE_ACLS.request>,
): Promise<Draft<typeof CREATE_ACLS.response>> {
  try {
    const results = await onlyAllowed(
      creations,
      validateCreation,
      async (valid) => (await createAcls(context, broker, { rules: valid.map(aclOf) })).results,
      (_, error) => ({ error }),
    )
    return { results: results.map(({ error }) => errorFieldsOf(error)) }
  } catch (error) {
    return { results: creations.map(() => errorFieldsOf(TidemarkError.from(error))) }
  }
}

export async function handleDeleteAcls(
  { broker, context }: KafkaCall,
  { filters }: Message<typeof DELETE_ACLS.request>,
): Promise<Draft<typeof DELETE_ACLS.response>> {
  try {
    const results = await onlyAllowed(
      filters,
      validateFilter,
      async (valid) => (await removeAcls(context, broker, { filters: valid.map(filterOf) })).results,
      (_, error) => ({ error, removed: [] }),
    )
    return {
      filterResults: results.map(({ error, removed }) => ({
        ...errorFieldsOf(error),
        matchingAcls: removed.map((acl) => ({ ...errorFieldsOf(undefined), ...toKafkaAcl(acl) })),
      })),
    }
  } catch (error) {
    return { filterResults: filters.map(() => ({ ...errorFieldsOf(TidemarkError.from(error)), matchingAcls: [] })) }
  }
}

function validateFilter({ patternTypeFilter, permissionType }: Filter): TidemarkError | undefined {
  if (!PATTERNS.has(patternTypeFilter)) return new TidemarkError('INVALID_REQUEST', `unknown ACL pattern type ${patternTypeFilter}`)
  return PERMISSIONS.has(permissionType) ? undefined : invalidPermissionType(permissionType)
}

function validateCreation({ patternType, permissionType }: Creation): TidemarkError | undefined {
  if (patternType !== LITERAL && patternType !== PREFIXED)
    return new TidemarkError('INVALID_REQUEST', 'the pattern type of an ACL must be LITERAL or PREFIXED')
  return permissionType === ALLOW || permissionType === DENY ? undefined : invalidPermissionType(permissionType)
}

function invalidPermissionType(number: number): TidemarkError {
  return new TidemarkError('INVALID_REQUEST', `invalid ACL permission type ${number}: expected ALLOW or DENY`)
}

function filterOf(filter: Filter): RuleFilter {
  const { resourceTypeFilter, resourceNameFilter, patternTypeFilter, principalFilter, hostFilter, operation, permissionType } = filter
  return {
    principal: principalFilter ?? undefined,
    host: hostFilter ?? undefined,
    operation: operation === ANY ? undefined : nameOfCode(OPERATIONS, operation),
    resourceType: resourceTypeFilter === ANY ? undefined : nameOfCode(RESOURCE_TYPES, resourceTypeFilter),
    resourceName: resourceNameFilter ?? undefined,
    pattern: PATTERNS.get(patternTypeFilter) ?? RulePattern.ANY,
    denied: PERMISSIONS.get(permissionType),
  }
}

function aclOf({ resourceType, resourceName, patternType, principal, host, operation, permissionType }: Creation): Acl {
  return {
    principal,
    host,
    operation: nameOfCode(OPERATIONS, operation),
    resourceType: nameOfCode(RESOURCE_TYPES, resourceType),
    resourceName,
    prefixed: patternType === PREFIXED,
    denied: permissionType === DENY,
  }
}

function toKafkaAcl({ principal, host, operation, resourceType, resourceName, prefixed, denied }: Acl): Creation {
  return {
    principal,
    host,
    operation: OPERATIONS[operation as keyof typeof OPERATIONS],
    permissionType: denied ? DENY : ALLOW,
    resourceType: RESOURCE_TYPES[resourceType as keyof typeof RESOURCE_TYPES],
    resourceName,
    patternType: prefixed ? PREFIXED : LITERAL,
  }
}
