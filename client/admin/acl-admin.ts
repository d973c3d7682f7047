/** Administration of rights: the rules that say who may do what. */
import { TidemarkError } from '../../protocol/errors.ts'
import type { AccessRule, RuleFilter as WireFilter } from '../../protocol/gen/tidemark/v1/access.ts'
import { Attempts, change } from './changes.ts'
import type { ClusterClient } from '../cluster-client.ts'
import { checkKnown } from '../known-options.ts'

export interface RuleCall {
  readonly signal?: AbortSignal
}

/** What can be allowed. `read`, `write`, `delete` and `alter` include `describe`. */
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

/** What a rule is about. There is one cluster. */
export type RuleResource =
  | { readonly topic: string }
  | { readonly group: string }
  | { readonly transactionalId: string }
  | { readonly cluster: true }

/**
 * Allows something to a user, or denies it. In names a `*` at the end stands for whatever follows: `orders.*` means all that begin with
 * `orders.`. Who is denied something may not do it, whatever other rules allow.
 */
export type Rule = RuleResource & {
  /** `*`: everybody. */
  readonly user: string
  readonly operation: RuleOperation
  /** Only from this address. Default: from any. */
  readonly host?: string
  /** Default: false, the rule allows. */
  readonly denied?: boolean
}

/** Finds rules that have all that is named. */
export interface RuleFilter {
  readonly user?: string
  readonly operation?: RuleOperation
  readonly host?: string
  readonly denied?: boolean
  /** As the rule has it, star included. */
  readonly resource?: RuleResource
  /** Finds all rules that count for `resource`, those with a star as well. */
  readonly matching?: boolean
}

export interface Verdict {
  readonly allowed: boolean
  /** The rule that decides. Undefined: none fits, so it is not allowed; or `admin` is true. */
  readonly rule: Rule | undefined
  /** The settings of the node name the user among those who may do everything. */
  readonly admin: boolean
  /** Why access is denied, where `rule` alone does not show it: for example, the rule is inherited by a dead-letter topic. */
  readonly explanation?: string
}

/** Administration of rights: `tidemark.admin.rules`. */
export class RuleAdmin {
  readonly #client: ClusterClient

  constructor(client: ClusterClient) {
    this.#client = client
  }

  /** Lists rules, sorted by user and resource. */
  async list(filter: RuleFilter = {}, options: RuleCall = {}): Promise<Rule[]> {
    const { rules } = await this.#client.call('listRules', { filter: wireFilter(filter) }, options)
    return rules.map(ruleOf)
  }

  /** Adds rules. One that exists already is no error. */
  async add(rules: readonly Rule[], options: RuleCall = {}): Promise<void> {
    const attempts = new Attempts(options)
    const { results } = await change(this.#client, attempts, () => this.#client.call('addRules', { rules: rules.map(wireRule) }, attempts))
    attempts.throwIf(results.find(({ error }) => error !== undefined)?.error)
  }

  /** Removes all rules that any of the filters finds, and returns them. */
  async remove(filters: readonly RuleFilter[], options: RuleCall = {}): Promise<Rule[]> {
    const attempts = new Attempts(options)
    const request = { filters: filters.map(wireFilter) }
    const { results } = await change(this.#client, attempts, () => this.#client.call('removeRules', request, attempts))
    attempts.throwIf(results.find(({ error }) => error !== undefined)?.error)
    const removed = results.flatMap((result) => result.removed.map(ruleOf))
    return [...new Map(removed.map((rule) => [JSON.stringify(rule), rule])).values()]
  }

  /** Says whether a user may do something, and which rule decides. */
  async check(
    user: string,
    operation: RuleOperation,
    resource: RuleResource,
    options: RuleCall & { readonly host?: string } = {},
  ): Promise<Verdict> {
    const { resourceType, resourceName } = wireName(resource)
    const question = {
      principal: principalOf(user),
      host: options.host ?? '',
      operation,
      resourceType,
      resourceName,
      added: [],
      removed: [],
    }
    const { allowed, rule, admin, explanation } = await this.#client.call('checkAccess', question, options)
    return { allowed, rule: rule && ruleOf(rule), admin, ...(explanation !== undefined && { explanation }) }
  }
}

/** The name of the only cluster in rules, which is Kafka's. */
const CLUSTER_NAME = 'kafka-cluster'

const RESOURCE_FIELDS = { topic: true, group: true, transactionalId: true, cluster: true }
const RULE_FIELDS = { ...RESOURCE_FIELDS, user: true, operation: true, host: true, denied: true }

function wireName(resource: RuleResource): Pick<AccessRule, 'resourceType' | 'resourceName'> {
  if ('topic' in resource) return { resourceType: 'topic', resourceName: resource.topic }
  if ('group' in resource) return { resourceType: 'group', resourceName: resource.group }
  if ('transactionalId' in resource) return { resourceType: 'transactional-id', resourceName: resource.transactionalId }
  if ('cluster' in resource) return { resourceType: 'cluster', resourceName: CLUSTER_NAME }
  throw new TidemarkError('USAGE', 'a rule is about a topic, a group, a transactionalId or the cluster')
}

/** Whoever comes from Kafka's tools writes `User:app` for `app`. */
function principalOf(user: string): string {
  return `User:${user.replace(/^User:/, '')}`
}

/** `orders.*` is the beginning `orders.`, and `*` alone is every name. */
function patternOf(resource: RuleResource): Pick<AccessRule, 'resourceType' | 'resourceName' | 'prefixed'> {
  const { resourceType, resourceName } = wireName(resource)
  const prefixed = resourceName.length > 1 && resourceName.endsWith('*')
  return { resourceType, resourceName: prefixed ? resourceName.slice(0, -1) : resourceName, prefixed }
}

/** Throws `USAGE` for a topic that there cannot be: the rule would never count. */
function wireRule(rule: Rule): AccessRule {
  // A misspelt `denied` would turn a deny into an allow.
  checkKnown<object>(rule, RULE_FIELDS, 'a rule')
  const { user, operation, host = '*', denied = false } = rule
  const pattern = patternOf(rule)
  if (pattern.resourceType === 'topic' && !/^(\*|[\w.-]+)$/.test(pattern.resourceName)) {
    const name = JSON.stringify('topic' in rule ? rule.topic : '')
    throw new TidemarkError('USAGE', `no topic is called ${name}: a name has letters, digits, . _ and -, and a * only at its end`)
  }
  return { principal: principalOf(user), host, operation, denied, ...pattern }
}

/** As the contract numbers them. */
const PATTERN = { any: 0, exact: 1, prefixed: 2, matching: 3 } as const

/** A `Rule` passes for a filter. Ignoring its resource would select, and remove, the user's rules for all other resources too. */
function wireFilter(filter: RuleFilter): WireFilter {
  checkKnown<object>(filter, { ...RULE_FIELDS, resource: true, matching: true }, 'a rule filter')
  const { user, operation, host, denied, matching = false } = filter
  const isRule = Object.keys(RESOURCE_FIELDS).some((name) => name in filter)
  const resource = filter.resource ?? (isRule ? (filter as RuleResource) : undefined)
  const about = { principal: user === undefined ? undefined : principalOf(user), operation, host, denied }
  if (resource === undefined) return { ...about, resourceType: undefined, resourceName: undefined, pattern: PATTERN.any }
  if (matching) return { ...about, ...wireName(resource), pattern: PATTERN.matching }
  const { prefixed, ...named } = patternOf(resource)
  return { ...about, ...named, pattern: prefixed ? PATTERN.prefixed : PATTERN.exact }
}

function ruleOf({ principal, host, operation, resourceType, resourceName, prefixed, denied }: AccessRule): Rule {
  const name = prefixed ? `${resourceName}*` : resourceName
  const user = principal.replace(/^User:/, '')
  return { user, operation: operation as RuleOperation, ...resourceOf(resourceType, name), host, denied }
}

function resourceOf(type: string, name: string): RuleResource {
  if (type === 'topic') return { topic: name }
  if (type === 'group') return { group: name }
  return type === 'cluster' ? { cluster: true } : { transactionalId: name }
}
