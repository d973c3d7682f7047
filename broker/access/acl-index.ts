/**
 * An index of ACLs. The cost of a lookup depends on the length of the resource name, not on the number of ACLs.
 *
 * A deny rule takes precedence over all allow rules, and access is denied if no rule matches. There are three additions to Kafka's
 * semantics:
 *
 * - An allow rule for `User:*` applies to authenticated users only. A deny rule for `User:*` also applies to `User:ANONYMOUS`.
 * - Reading an internal topic requires an allow rule with its exact name, because it contains data of other topics.
 * - A deny rule on a topic also applies to its companion topics (dead letters and job results). This is decided by name alone, so it
 *   outlives the topic.
 */
import type { AccessChange } from '../../controller/metadata/access.ts'
import { companionSources, truncatedCompanionSource } from '../../protocol/jobs/companion-topics.ts'
import type { Acl } from '../../protocol/gen/tidemark/v1/metadata.ts'
import { isInternalTopic } from '../../protocol/naming/internal-topics.ts'
import { type AclOperation, ANONYMOUS, type ResourceType } from './access.ts'
import { includesHost } from './acl-hosts.ts'

const WILDCARD_PRINCIPAL = 'User:*'
const ANY = '*'

/** Maps an operation to the operations that imply it. For example, a rule that allows `read` also allows `describe`. */
export const IMPLIED_BY: Partial<Readonly<Record<AclOperation, readonly string[]>>> = {
  describe: ['read', 'write', 'delete', 'alter'],
  'describe-configs': ['alter-configs'],
}

/** The ACLs of one principal, keyed by resource type and name. */
interface Rules {
  readonly exact: Map<string, Acl[]>
  readonly prefixed: Map<string, Acl[]>
}

export interface AuthorizationRequest {
  readonly principal: string
  /** The client's IP address. */
  readonly host: string
  readonly operation: AclOperation
  readonly type: ResourceType
  readonly name: string
}

export interface Verdict {
  readonly isAllowed: boolean
  /** The deciding rule, or undefined if no rule matches. */
  readonly rule: Acl | undefined
  /** The reason for a denial, if `rule` alone does not explain it. */
  readonly explanation?: string
}

export class AclIndex {
  readonly #rules = new Map<string, Rules>()
  #denyCount = 0

  apply({ before, after }: AccessChange): void {
    if (before?.$case === 'acl') this.#remove(before.value)
    if (after?.$case === 'acl') this.#add(after.value)
  }

  decide(request: AuthorizationRequest): Verdict {
    let allowing: Acl | undefined
    let explanation: string | undefined
    for (const rule of this.#matching(request)) {
      if (!covers(rule, request)) continue
      if (rule.denied) return { isAllowed: false, rule }
      const exclusion = exclusionFrom(rule, request)
      if (exclusion === undefined) allowing ??= rule
      else explanation ??= exclusion
    }
    const inherited = request.type === 'topic' ? this.#sourceDeny(request, (rule) => rule.denied && covers(rule, request)) : undefined
    if (inherited !== undefined)
      return { isAllowed: false, rule: inherited, explanation: 'a deny rule on a topic also applies to its dead-letter and results topics' }
    if (allowing !== undefined) return { isAllowed: true, rule: allowing }
    return { isAllowed: false, rule: undefined, ...(explanation !== undefined && { explanation }) }
  }

  /**
   * Finds a deny rule for a companion topic of `source`. Ignores the rules that name `source`, a prefix of it or all topics: they are about
   * the source topic, and a worker that may not write to its queue's topic still has dead letters and results.
   */
  companionDeny(request: AuthorizationRequest, source: string): Acl | undefined {
    const denies = (rule: Acl): boolean =>
      rule.denied && covers(rule, request) && rule.resourceName !== ANY && !source.startsWith(rule.resourceName)
    return this.#matching(request).find(denies) ?? this.#sourceDeny(request, denies)
  }

  /** True if a rule allows the operation on at least one resource of the type. */
  allowsSome({ principal, host, operation, type }: Omit<AuthorizationRequest, 'name'>): boolean {
    const matches = (rule: Acl): boolean =>
      !rule.denied &&
      rule.resourceType === type &&
      (rule.operation === operation || rule.operation === 'all') &&
      includesHost(rule.host, host)
    return this.#allOf(principal).some((rule) => matches(rule) && (principal !== ANONYMOUS || rule.principal === ANONYMOUS))
  }

  get hasDenyRules(): boolean {
    return this.#denyCount > 0
  }

  /** Whether an allow rule names `User:ANONYMOUS`. */
  get allowsAnonymous(): boolean {
    return allIn(this.#rules.get(ANONYMOUS)).some(({ denied }) => !denied)
  }

  /**
   * Finds a deny rule that a companion topic inherits from its source topic. The possible source topics are derived from the requested
   * topic's name.
   */
  #sourceDeny({ principal, name }: AuthorizationRequest, denies: (rule: Acl) => boolean): Acl | undefined {
    // Only exact rules are checked here. A prefix rule that matches the source topic also matches the companion topic directly, unless the
    // source name was truncated to form the companion topic's name. That case is handled below.
    for (const source of companionSources(name))
      for (const { exact } of this.#rulesOf(principal)) {
        const rule = exact.get(keyOf('topic', source))?.find(denies)
        if (rule !== undefined) return rule
      }
    const sourcePrefix = truncatedCompanionSource(name)
    if (sourcePrefix === undefined) return undefined
    return this.#allOf(principal).find(
      (rule) => rule.resourceType === 'topic' && rule.resourceName.startsWith(sourcePrefix) && denies(rule),
    )
  }

  *#allOf(principal: string): Generator<Acl> {
    for (const rules of this.#rulesOf(principal)) yield* allIn(rules)
  }

  *#matching({ principal, type, name }: AuthorizationRequest): Generator<Acl> {
    for (const { exact, prefixed } of this.#rulesOf(principal)) {
      yield* exact.get(keyOf(type, name)) ?? []
      yield* exact.get(keyOf(type, ANY)) ?? []
      if (prefixed.size === 0) continue
      for (let length = 1; length <= name.length; length++) yield* prefixed.get(keyOf(type, name.slice(0, length))) ?? []
    }
  }

  #rulesOf(principal: string): Rules[] {
    return [principal, WILDCARD_PRINCIPAL].flatMap((owner) => this.#rules.get(owner) ?? [])
  }

  #add(rule: Acl): void {
    const rules = this.#rules.get(rule.principal) ?? { exact: new Map<string, Acl[]>(), prefixed: new Map<string, Acl[]>() }
    this.#rules.set(rule.principal, rules)
    const named = rule.prefixed ? rules.prefixed : rules.exact
    const key = keyOf(rule.resourceType, rule.resourceName)
    named.set(key, [...(named.get(key) ?? []), rule])
    if (rule.denied) this.#denyCount++
  }

  #remove(rule: Acl): void {
    const rules = this.#rules.get(rule.principal)
    if (rules === undefined) return
    const named = rule.prefixed ? rules.prefixed : rules.exact
    const key = keyOf(rule.resourceType, rule.resourceName)
    const remaining = (named.get(key) ?? []).filter((other) => !isSameRule(other, rule))
    if (rule.denied) this.#denyCount -= (named.get(key)?.length ?? 0) - remaining.length
    if (remaining.length > 0) named.set(key, remaining)
    else named.delete(key)
    if (rules.exact.size + rules.prefixed.size === 0) this.#rules.delete(rule.principal)
  }
}

function* allIn(rules: Rules | undefined): Generator<Acl> {
  if (rules === undefined) return
  for (const named of [rules.exact, rules.prefixed]) for (const same of named.values()) yield* same
}

/** Whether the host and the operation of the rule match. Only allow rules imply other operations. */
function covers({ host, operation, denied }: Acl, request: AuthorizationRequest): boolean {
  if (!includesHost(host, request.host)) return false
  if (operation === request.operation || operation === 'all') return true
  return !denied && IMPLIED_BY[request.operation]?.includes(operation) === true
}

/** Returns the reason why an allow rule that matches the request still does not grant it, or undefined if the rule grants it. */
function exclusionFrom(rule: Acl, { principal, operation, type, name }: AuthorizationRequest): string | undefined {
  if (principal === ANONYMOUS && rule.principal === WILDCARD_PRINCIPAL)
    return 'an allow rule for * applies to authenticated users only; clients without credentials need a rule for ANONYMOUS'
  if (type === 'topic' && operation === 'read' && isInternalTopic(name) && (rule.prefixed || rule.resourceName === ANY))
    return 'reading an internal topic requires a rule with its exact name; wildcard and prefix rules do not apply'
  return undefined
}

/** Compares two rules that are known to have the same principal and resource pattern. */
function isSameRule(a: Acl, b: Acl): boolean {
  return a.host === b.host && a.operation === b.operation && a.denied === b.denied
}

function keyOf(type: string, name: string): string {
  return `${type} ${name}`
}
