/** The operations of each resource type, and ACLs as text. */
import type { Rule, RuleOperation, RuleResource } from './acl-admin.ts'

export type Kind = 'topic' | 'group' | 'transactional id' | 'subject' | 'cluster'

/** The operations that apply to each resource type. */
export const OPERATIONS: Readonly<Record<Kind, readonly RuleOperation[]>> = {
  topic: ['all', 'read', 'write', 'create', 'delete', 'alter', 'describe', 'describe-configs', 'alter-configs'],
  group: ['all', 'read', 'describe', 'delete'],
  'transactional id': ['all', 'write', 'describe'],
  subject: ['all', 'read', 'write', 'delete', 'describe', 'describe-configs', 'alter-configs'],
  cluster: ['all', 'create', 'alter', 'describe', 'cluster-action', 'describe-configs', 'alter-configs', 'idempotent-write'],
}

export const ALL_OPERATIONS: readonly RuleOperation[] = [...new Set(Object.values(OPERATIONS).flat())]

export function nameOf(resource: RuleResource): string {
  if ('topic' in resource) return `topic ${resource.topic}`
  if ('group' in resource) return `group ${resource.group}`
  if ('subject' in resource) return `subject ${resource.subject}`
  return 'cluster' in resource ? 'cluster' : `transactional id ${resource.transactionalId}`
}

export function kindOf(resource: RuleResource): Kind {
  if ('topic' in resource) return 'topic'
  if ('group' in resource) return 'group'
  if ('subject' in resource) return 'subject'
  return 'cluster' in resource ? 'cluster' : 'transactional id'
}

/** Formats a rule, for example `app may read topic orders.*`. */
export function formatRule(rule: Rule): string {
  const principal = rule.user !== '*' ? rule.user : rule.denied ? 'everybody' : 'every authenticated user'
  const hostClause = rule.host === undefined || rule.host === '*' ? '' : ` from ${rule.host}`
  return `${principal} ${rule.denied ? 'may not' : 'may'} ${rule.operation === 'all' ? 'do everything with' : rule.operation} ${nameOf(rule)}${hostClause}`
}
