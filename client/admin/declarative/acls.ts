/** Reads and plans the `acls` section. ACLs are added, and with `prune` those of the configuration's users are also removed. */
import { isDeepStrictEqual } from 'node:util'
import type { AccessRule } from '../../../protocol/gen/tidemark/v1/access.ts'
import { type Rule, RuleAdmin, type RuleResource, ruleOf, wireFilter, wireRule } from '../acl-admin.ts'
import { ALL_OPERATIONS, formatRule, kindOf, OPERATIONS } from '../acl-text.ts'
import type { Field } from './field.ts'
import { inRequests } from '../../transport/transport.ts'
import { SECTION_LIMITS } from './limits.ts'
import type { Planner, Stage } from './planner.ts'
import type { PlannedChange } from './types.ts'

const RESOURCES = ['topic', 'group', 'transactionalId', 'subject', 'cluster'] as const
const SYNONYMS = { principal: 'user', deny: 'denied', operations: 'operation' }
const TEXT_LENGTH_MAX = 1024

/** At their maximum length, this many ACLs fit in one request. */
const ACLS_PER_REQUEST = 800

/** A node compares each filter of a removal with every ACL. This bounds the comparisons of one request, which block its event loop. */
const COMPARISONS_PER_REQUEST = 5_000_000

/** Returns the distinct ACLs. */
export function readAcls(section: Field): Rule[] {
  const rules = new Map<string, Rule>()
  for (const field of section.items()) {
    for (const rule of rulesOf(field)) rules.set(JSON.stringify(rule), rule)
    if (rules.size > SECTION_LIMITS.acls)
      return section.fail(`a cluster can store at most ${SECTION_LIMITS.acls} ACLs, and each operation counts as one`) ?? []
  }
  return [...rules.values()]
}

function rulesOf(field: Field): Rule[] {
  if (!field.required().hasFields(['user', 'operation', ...RESOURCES, 'host', 'denied'], SYNONYMS)) return []
  const user = nameOf(field.get('user').required(), 'User:')
  const given = field.get('operation').required()
  if (Array.isArray(given.value) && given.value.length === 0) given.fail('expected at least one operation')
  const operations = given.oneOrMore().flatMap((item) => item.choice(ALL_OPERATIONS) ?? [])
  const resource = resourceOf(field)
  const common = { host: nameOf(field.get('host')) ?? '*', denied: field.get('denied').boolean() ?? false }
  if (user === undefined || resource === undefined) return []
  return field.attempt(() => operations.map((operation) => ruleOf(wireRule({ user, operation, ...resource, ...common })))) ?? []
}

/** False for an ACL from another API that has no form as a `Rule`, such as one whose literal resource name ends in `*`. */
export function isExpressible(rule: AccessRule): boolean {
  try {
    return isDeepStrictEqual(wireRule(ruleOf(rule)), { ...rule })
  } catch {
    return false
  }
}

function nameOf(field: Field, prefix = ''): string | undefined {
  const text = field.text()
  if (text === undefined) return undefined
  const name = text.startsWith(prefix) ? text.slice(prefix.length) : text
  if (name === '') return field.fail("the name is empty; '*' matches all")
  const max = TEXT_LENGTH_MAX - prefix.length
  return name.length > max || /\p{Cc}/u.test(name) ? field.fail(`expected at most ${max} characters and no control characters`) : text
}

function resourceOf(field: Field): RuleResource | undefined {
  const [key, ...others] = RESOURCES.filter((one) => field.get(one).isSet)
  if (key === undefined || others.length > 0) return field.fail(`an ACL needs exactly one of ${RESOURCES.join(', ')}`)
  if (key === 'cluster')
    return field.get(key).value === true || field.get(key).value === 'true' ? { cluster: true } : field.get(key).fail('expected true')
  const name = nameOf(field.get(key))
  if (name === '**') return field.get(key).fail("write '*' to match all names")
  return name === undefined ? undefined : ({ [key]: name } as RuleResource)
}

/** Removals follow additions, so that a permission that is replaced by a narrower one is not interrupted. */
export async function planAcls(planner: Planner, section: Field, desired: readonly Rule[], users: ReadonlySet<string>): Promise<Stage[]> {
  if (users.size === 0) return []
  const { client, call } = planner
  const listing = client.call('listRules', { filter: wireFilter({}) }, call).then(({ rules }) => rules)
  const current = await (desired.length > 0 ? listing : planner.listExtras(section, listing))
  const added = new Map(desired.map((rule) => [JSON.stringify(rule), rule]))
  const admins = new Set(desired.filter(grantsAclChanges).map(({ user, host }) => JSON.stringify([user, host])))
  const keptBecause = (rule: Rule): string | undefined => {
    if (!section.isSet) return 'the configuration has no acls section'
    // The client does not know its own principal, so it protects every user that could be the caller.
    const staysAdmin = [rule.host, '*'].some((host) => admins.has(JSON.stringify([rule.user, host])))
    return grantsAclChanges(rule) && !staysAdmin ? 'removing it could lock you out; use `tidemark acl revoke`' : undefined
  }
  const removed = current.flatMap((stored) => {
    const rule = ruleOf(stored)
    if (!users.has(rule.user)) return []
    const isExact = isExpressible(stored)
    if (isExact && added.delete(JSON.stringify(rule))) return []
    const kept = isExact ? keptBecause(rule) : 'it was added through another API, with a name that a configuration cannot express'
    return planner.prunes({ kind: 'acl', name: formatRule(rule) }, kept) ? [rule] : []
  })
  // An empty request checks the caller's permission and changes nothing.
  if (added.size + removed.length > 0)
    await client.call('addRules', { rules: [] }, call).catch((error: unknown) => planner.rejected(section, error))
  await validate(planner, section, [...added.values()])
  return [...additionStages(planner, [...added.values()]), ...removalStages(planner, section, removed, current.length + added.size)]
}

/** A node refuses to preview an ACL that it would refuse to add. The access that is checked does not matter. */
async function validate(planner: Planner, section: Field, added: readonly Rule[]): Promise<void> {
  const access = { principal: '', host: '', operation: 'describe', resourceType: 'topic', resourceName: '*', removed: [] }
  for (const rules of inRequests(added, ACLS_PER_REQUEST))
    await planner.client
      .call('checkAccess', { ...access, added: rules.map(wireRule) }, planner.call)
      .catch((error: unknown) => planner.rejected(section, error))
}

function grantsAclChanges(rule: Rule): boolean {
  return rule.denied !== true && 'cluster' in rule && (rule.operation === 'all' || rule.operation === 'alter')
}

/**
 * The new ACLs are added atomically if they fit in one request. Otherwise deny rules come first, so that an allow rule never grants too
 * much in between. Deny rules on the cluster come last, because they can revoke the caller's permission to add ACLs.
 */
function additionStages({ client, call }: Planner, added: readonly Rule[]): Stage[] {
  const rank = (rule: Rule): number => (rule.denied !== true ? 1 : 'cluster' in rule ? 2 : 0)
  const ordered = added.toSorted((a, b) => rank(b) - rank(a))
  // The batches are formed from the end, so that the last one is full and holds the deny rules on the cluster together.
  return inRequests(ordered, ACLS_PER_REQUEST)
    .toReversed()
    .map((rules) => [{ changes: rules.map(changeOf), run: () => new RuleAdmin(client).add(rules, call) }])
}

/** Allow rules are removed first, so that none of them is left without the deny rule that restricted it. */
function removalStages(planner: Planner, section: Field, removed: readonly Rule[], storedCount: number): Stage[] {
  const removalOf = (rule: Rule): PlannedChange => {
    const name = formatRule(rule)
    const warnings = rule.denied === true ? [planner.requireConfirmation(section, `can widen access, because it removes "${name}"`)] : []
    return { action: 'delete', kind: 'acl', name, fields: [], warnings }
  }
  const ordered = removed.toSorted((a, b) => Number(a.denied) - Number(b.denied))
  return inRequests(ordered, Math.min(ACLS_PER_REQUEST, Math.ceil(COMPARISONS_PER_REQUEST / storedCount))).map((rules) => [
    {
      changes: rules.map(removalOf),
      run: async () => {
        await new RuleAdmin(planner.client).remove(rules, planner.call)
      },
    },
  ])
}

function changeOf(rule: Rule): PlannedChange {
  const { operation } = rule
  const locksOut = rule.denied === true && 'cluster' in rule && ['all', 'alter', 'describe'].includes(operation)
  const warnings = [
    ...(locksOut ? ['prevents the user from applying ACLs, unless it is a superuser'] : []),
    ...(OPERATIONS[kindOf(rule)].includes(operation) ? [] : [`${operation} is not a usual operation for a ${kindOf(rule)}`]),
  ]
  return { action: 'create', kind: 'acl', name: formatRule(rule), fields: [], warnings }
}
