/** ACL administration. In the library and the gRPC API, an ACL is called a rule. */
import { TidemarkError } from '../../protocol/errors.ts'
import type { AccessRule, RuleFilter as WireFilter } from '../../protocol/gen/tidemark/v1/access.ts'
import type { ErrorDetail } from '../../protocol/gen/tidemark/v1/errors.ts'
import { change } from './changes.ts'
import type { ClusterClient } from '../cluster-client.ts'
import { checkCall, checkKnown } from '../known-options.ts'
import { argumentError, checkNames, checkObjects, isObject } from '../arguments.ts'

export interface RuleCall {
  readonly signal?: AbortSignal
}

/** An operation that an ACL allows or denies. Allowing `read`, `write`, `delete` or `alter` implies `describe`. */
export type RuleOperation =
  | 'all'
  | 'read'
  | 'write'
  | 'create'
  | 'delete'
  | 'alter'
  | 'describe'
  | 'cluster-action'
  | 'describe-configs'
  | 'alter-configs'
  | 'idempotent-write'

/** The resource that an ACL applies to. */
export type RuleResource =
  | { readonly topic: string }
  | { readonly group: string }
  | { readonly transactionalId: string }
  | { readonly subject: string }
  | { readonly cluster: true }

/**
 * An ACL: allows or denies a user an operation on a resource. A resource name that ends in `*` is a prefix, so `orders.*` matches every
 * name that starts with `orders.`. A deny rule takes precedence over all allow rules.
 */
export type Rule = RuleResource & {
  /** The user name. `*` matches every authenticated user and, in a deny rule, unauthenticated clients too. */
  readonly user: string
  readonly operation: RuleOperation
  /** The client IP address that the rule applies to. Default: any address. */
  readonly host?: string
  /** True for a deny rule. Default: false. */
  readonly denied?: boolean
}

/** Selects the ACLs that match every field that is set. */
export interface RuleFilter {
  readonly user?: string
  readonly operation?: RuleOperation
  readonly host?: string
  readonly denied?: boolean
  /** Selects the rules for this resource. The name must be exactly as written in the rule, including a trailing `*`. */
  readonly resource?: RuleResource
  /** If true, selects every rule that applies to `resource`, including prefix and wildcard rules, instead of only exact matches. */
  readonly matching?: boolean
}

/** The result of `admin.rules.check`: whether the access is allowed, and why. */
export interface Verdict {
  readonly allowed: boolean
  /** The rule that allowed or denied the access. Undefined if the user is a superuser, or if no rule matches (access is then denied). */
  readonly rule: Rule | undefined
  /** True if the user is a superuser (`auth.admins`) on the node that responded. */
  readonly admin: boolean
  /**
   * The reason for a denial that `rule` alone does not explain, for example when a dead-letter topic inherits the rule from another topic.
   */
  readonly explanation?: string
}

/** ACL administration: `tidemark.admin.rules`. */
export class RuleAdmin {
  readonly #client: ClusterClient

  constructor(client: ClusterClient) {
    this.#client = client
  }

  /** Lists ACLs, sorted by user and resource. */
  async list(filter: RuleFilter = {}, options: RuleCall = {}): Promise<Rule[]> {
    checkCall(options, 'rules.list')
    const { rules } = await this.#client.call('listRules', { filter: wireFilter(filter) }, options)
    return rules.map(ruleOf)
  }

  /** Adds ACLs. Adding an existing ACL is not an error. */
  async add(rules: readonly Rule[], options: RuleCall = {}): Promise<void> {
    checkCall(options, 'rules.add')
    checkObjects(rules, '`rules`')
    await change(this.#client, 'addRules', { rules: rules.map(wireRule) }, { signal: options.signal, errorOf })
  }

  /** Removes the ACLs that match any of the filters, and returns them. Each filter must set at least one field. */
  async remove(filters: readonly RuleFilter[], options: RuleCall = {}): Promise<Rule[]> {
    checkCall(options, 'rules.remove')
    checkObjects(filters, '`filters`')
    for (const filter of filters) checkRemovalFilter(filter)
    const { results } = await change(this.#client, 'removeRules', { filters: filters.map(wireFilter) }, { signal: options.signal, errorOf })
    const removed = results.flatMap((result) => result.removed.map(ruleOf))
    return [...new Map(removed.map((rule) => [JSON.stringify(rule), rule])).values()]
  }

  /** Checks whether a user is authorized for an operation on a resource, and returns the deciding rule. */
  async check(
    user: string,
    operation: RuleOperation,
    resource: RuleResource,
    options: RuleCall & { readonly host?: string } = {},
  ): Promise<Verdict> {
    checkNames({ user, operation })
    checkKnown(options, { host: true, signal: true }, 'rules.check')
    if (!isObject(resource)) throw argumentError('`resource`', resource, 'an object such as { topic }')
    const { resourceType, resourceName } = wireName(resource)
    const request = {
      principal: principalOf(user),
      host: options.host ?? '',
      operation,
      resourceType,
      resourceName,
      added: [],
      removed: [],
    }
    const { allowed, rule, admin, explanation } = await this.#client.call('checkAccess', request, options)
    return { allowed, rule: rule && ruleOf(rule), admin, ...(explanation !== undefined && { explanation }) }
  }
}

function checkRemovalFilter(filter: RuleFilter): void {
  if (Object.entries(filter).some(([name, value]) => name !== 'matching' && value !== undefined)) return
  throw new TidemarkError('USAGE', 'a filter without fields would remove every ACL; to do that, pass the result of rules.list()', {
    outcome: 'failed',
  })
}

function errorOf({ results }: { readonly results: readonly { readonly error: ErrorDetail | undefined }[] }): ErrorDetail | undefined {
  return results.find(({ error }) => error !== undefined)?.error
}

/** Kafka's name for the cluster resource. */
const CLUSTER_NAME = 'kafka-cluster'

const RESOURCE_FIELDS = { topic: true, group: true, transactionalId: true, subject: true, cluster: true }
const RULE_FIELDS = { ...RESOURCE_FIELDS, user: true, operation: true, host: true, denied: true }

function wireName(resource: RuleResource): Pick<AccessRule, 'resourceType' | 'resourceName'> {
  if ('topic' in resource) return { resourceType: 'topic', resourceName: resource.topic }
  if ('group' in resource) return { resourceType: 'group', resourceName: resource.group }
  if ('transactionalId' in resource) return { resourceType: 'transactional-id', resourceName: resource.transactionalId }
  if ('subject' in resource) return { resourceType: 'subject', resourceName: resource.subject }
  if ('cluster' in resource) return { resourceType: 'cluster', resourceName: CLUSTER_NAME }
  throw new TidemarkError('USAGE', 'a rule must specify topic, group, transactionalId, subject or cluster')
}

/** Converts a user name to a principal such as `User:app`. A name that already starts with `User:` is returned unchanged. */
function principalOf(user: string): string {
  return `User:${user.replace(/^User:/, '')}`
}

/** Converts a resource to a gRPC resource pattern: `orders.*` becomes the prefix `orders.`. A lone `*` remains the wildcard name. */
function patternOf(resource: RuleResource): Pick<AccessRule, 'resourceType' | 'resourceName' | 'prefixed'> {
  const { resourceType, resourceName } = wireName(resource)
  const prefixed = resourceName.length > 1 && resourceName.endsWith('*')
  return { resourceType, resourceName: prefixed ? resourceName.slice(0, -1) : resourceName, prefixed }
}

/** Converts a rule to its gRPC message. Throws `USAGE` for an invalid topic name, because such a rule could never match. */
export function wireRule(rule: Rule): AccessRule {
  // Reject unknown fields, because a misspelt `denied` would turn a deny rule into an allow rule.
  checkKnown<object>(rule, RULE_FIELDS, 'a rule')
  const { user, operation, host = '*', denied = false } = rule
  const pattern = patternOf(rule)
  if (pattern.resourceType === 'topic' && !/^(\*|[\w.-]+)$/.test(pattern.resourceName)) {
    const name = JSON.stringify('topic' in rule ? rule.topic : '')
    throw new TidemarkError('USAGE', `invalid topic name ${name}: use letters, digits, . _ and -, and * only at the end`)
  }
  return { principal: principalOf(user), host, operation, denied, ...pattern }
}

/** The values of `RulePattern` in the gRPC API. */
const PATTERN = { any: 0, exact: 1, prefixed: 2, matching: 3 } as const

/**
 * Converts a filter to its gRPC message. TypeScript also accepts a `Rule` as a filter, so the resource fields of a `Rule` are used too. If
 * they were ignored, `remove` would also delete the user's rules for all other resources.
 */
export function wireFilter(filter: RuleFilter): WireFilter {
  checkKnown<object>(filter, { ...RULE_FIELDS, resource: true, matching: true }, 'a rule filter')
  const { user, operation, host, denied, matching = false } = filter
  const isRule = Object.keys(RESOURCE_FIELDS).some((name) => name in filter)
  const resource = filter.resource ?? (isRule ? (filter as RuleResource) : undefined)
  const common = { principal: user === undefined ? undefined : principalOf(user), operation, host, denied, includeSubjects: true }
  if (resource === undefined) return { ...common, resourceType: undefined, resourceName: undefined, pattern: PATTERN.any }
  if (matching) return { ...common, ...wireName(resource), pattern: PATTERN.matching }
  const { prefixed, ...named } = patternOf(resource)
  return { ...common, ...named, pattern: prefixed ? PATTERN.prefixed : PATTERN.exact }
}

export function ruleOf({ principal, host, operation, resourceType, resourceName, prefixed, denied }: AccessRule): Rule {
  const name = prefixed ? `${resourceName}*` : resourceName
  const user = principal.replace(/^User:/, '')
  return { user, operation: operation as RuleOperation, ...resourceOf(resourceType, name), host, denied }
}

function resourceOf(type: string, name: string): RuleResource {
  if (type === 'topic') return { topic: name }
  if (type === 'group') return { group: name }
  if (type === 'subject') return { subject: name }
  return type === 'cluster' ? { cluster: true } : { transactionalId: name }
}
