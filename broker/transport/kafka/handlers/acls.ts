/** DescribeAcls, CreateAcls and DeleteAcls: the rules of who may do what, for Kafka's tools. */
import { TidemarkError } from '../../../../protocol/errors.ts'
import type { Acl } from '../../../../controller/metadata/access.ts'
import { onlyAllowed } from '../../../access/only-allowed.ts'
import { type AclFilter, createAcls, describeAcls, removeAcls } from '../../../access/operations/acls.ts'
import { ANY, OPERATIONS, RESOURCE_TYPES, wordOf } from '../access-numbers.ts'
import type { Call } from '../connection.ts'
import { outcomeOf } from '../errors.ts'
import type { Draft, Message } from '../schema.ts'
import type { CREATE_ACLS, DELETE_ACLS, DESCRIBE_ACLS } from '../schemas/access.ts'

const MATCHING = 2
const LITERAL = 3
const PREFIXED = 4
const DENY = 2
const ALLOW = 3

const PATTERNS: ReadonlyMap<number, AclFilter['pattern']> = new Map([
  [ANY, undefined],
  [MATCHING, 'matching'],
  [LITERAL, 'exact'],
  [PREFIXED, 'prefixed'],
])
const PERMISSIONS: ReadonlyMap<number, boolean | undefined> = new Map([
  [ANY, undefined],
  [DENY, true],
  [ALLOW, false],
])

type Filter = Message<typeof DESCRIBE_ACLS.request>
type Creation = Message<typeof CREATE_ACLS.request>['creations'][number]
type Described = Draft<typeof DESCRIBE_ACLS.response>

export async function handleDescribeAcls({ broker, context }: Call, filter: Filter): Promise<Described> {
  try {
    const problem = problemOfFilter(filter)
    if (problem !== undefined) throw problem
    const acls = (await describeAcls(context, broker, filterOf(filter))).map(numbersOf)
    const byResource = Map.groupBy(acls, ({ resourceType, resourceName, patternType }) => `${resourceType} ${patternType} ${resourceName}`)
    const resources = [...byResource.values()].map((same) => ({ ...(same[0] as (typeof same)[number]), acls: same }))
    return { ...outcomeOf(undefined), resources }
  } catch (error) {
    return { ...outcomeOf(TidemarkError.from(error)), resources: [] }
  }
}

export async function handleCreateAcls(
  { broker, context }: Call,
  { creations }: Message<typeof CREATE_ACLS.request>,
): Promise<Draft<typeof CREATE_ACLS.response>> {
  try {
    const results = await onlyAllowed(
      creations,
      problemOfCreation,
      (sound) => createAcls(context, broker, sound.map(aclOf)),
      (_, error) => ({ error }),
    )
    return { results: results.map(({ error }) => outcomeOf(error)) }
  } catch (error) {
    return { results: creations.map(() => outcomeOf(TidemarkError.from(error))) }
  }
}

export async function handleDeleteAcls(
  { broker, context }: Call,
  { filters }: Message<typeof DELETE_ACLS.request>,
): Promise<Draft<typeof DELETE_ACLS.response>> {
  try {
    const results = await onlyAllowed(
      filters,
      problemOfFilter,
      (sound) => removeAcls(context, broker, sound.map(filterOf)),
      (_, error) => ({ error, removed: [] }),
    )
    return {
      filterResults: results.map(({ error, removed }) => ({
        ...outcomeOf(error),
        matchingAcls: removed.map((acl) => ({ ...outcomeOf(undefined), ...numbersOf(acl) })),
      })),
    }
  } catch (error) {
    return { filterResults: filters.map(() => ({ ...outcomeOf(TidemarkError.from(error)), matchingAcls: [] })) }
  }
}

function problemOfFilter({ patternTypeFilter, permissionType }: Filter): TidemarkError | undefined {
  if (!PATTERNS.has(patternTypeFilter)) return new TidemarkError('INVALID_REQUEST', `there is no pattern type ${patternTypeFilter}`)
  return PERMISSIONS.has(permissionType) ? undefined : noPermission(permissionType)
}

function problemOfCreation({ patternType, permissionType }: Creation): TidemarkError | undefined {
  if (patternType !== LITERAL && patternType !== PREFIXED)
    return new TidemarkError('INVALID_REQUEST', 'a rule is about the resource of a name, or about those whose names begin with it')
  return permissionType === ALLOW || permissionType === DENY ? undefined : noPermission(permissionType)
}

function noPermission(number: number): TidemarkError {
  return new TidemarkError('INVALID_REQUEST', `a rule allows or denies, and ${number} is neither`)
}

function filterOf(filter: Filter): AclFilter {
  const { resourceTypeFilter, resourceNameFilter, patternTypeFilter, principalFilter, hostFilter, operation, permissionType } = filter
  return {
    principal: principalFilter ?? undefined,
    host: hostFilter ?? undefined,
    operation: operation === ANY ? undefined : wordOf(OPERATIONS, operation),
    resourceType: resourceTypeFilter === ANY ? undefined : wordOf(RESOURCE_TYPES, resourceTypeFilter),
    resourceName: resourceNameFilter ?? undefined,
    pattern: PATTERNS.get(patternTypeFilter),
    denied: PERMISSIONS.get(permissionType),
  }
}

function aclOf({ resourceType, resourceName, patternType, principal, host, operation, permissionType }: Creation): Acl {
  return {
    principal,
    host,
    operation: wordOf(OPERATIONS, operation),
    resourceType: wordOf(RESOURCE_TYPES, resourceType),
    resourceName,
    prefixed: patternType === PREFIXED,
    denied: permissionType === DENY,
  }
}

function numbersOf({ principal, host, operation, resourceType, resourceName, prefixed, denied }: Acl): Creation {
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
