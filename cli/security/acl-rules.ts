/** The rules that the options of `tidemark acl` stand for. */
import type { Rule, RuleOperation, RuleResource } from '../../client/index.ts'
import { TidemarkError } from '../../protocol/errors.ts'
import { nearestName } from '../../protocol/topic-config.ts'

export interface RuleFlags {
  readonly read?: boolean
  readonly write?: boolean
  readonly operation?: readonly string[]
  readonly topic?: readonly string[]
  readonly group?: readonly string[]
  readonly transactionalId?: readonly string[]
  readonly cluster?: boolean
  readonly deny?: boolean
  readonly host?: string
}

type Kind = 'topic' | 'group' | 'transactional id' | 'cluster'

/** What can be done with each kind of resource. */
const OPERATIONS: Readonly<Record<Kind, readonly RuleOperation[]>> = {
  topic: ['all', 'read', 'write', 'create', 'delete', 'alter', 'describe', 'describe-configs', 'alter-configs'],
  group: ['all', 'read', 'describe', 'delete'],
  'transactional id': ['all', 'write', 'describe'],
  cluster: ['all', 'create', 'alter', 'describe', 'cluster-action', 'describe-configs', 'alter-configs', 'idempotent-write'],
}

const ALL: readonly string[] = [...new Set(Object.values(OPERATIONS).flat())]

/** Throws `USAGE`, and suggests the nearest name. */
export function operationOf(text: string): RuleOperation {
  if (ALL.includes(text)) return text as RuleOperation
  const nearest = nearestName(text, ALL)
  throw new TidemarkError(
    'USAGE',
    `there is no operation ${JSON.stringify(text)}; ${nearest === undefined ? `there is ${ALL.join(', ')}` : `did you mean ${nearest}?`}`,
  )
}

export function resourcesOf({ topic = [], group = [], transactionalId = [], cluster = false }: RuleFlags): RuleResource[] {
  return [
    ...topic.map((name) => ({ topic: name })),
    ...group.map((name) => ({ group: name })),
    ...transactionalId.map((name) => ({ transactionalId: name })),
    ...(cluster ? [{ cluster: true as const }] : []),
  ]
}

/** In the order of the help. */
export function operationsOf({ read, write, operation = [] }: RuleFlags): RuleOperation[] {
  return [...new Set([...(read ? ['read' as const] : []), ...(write ? ['write' as const] : []), ...operation.map(operationOf)])]
}

/**
 * Each operation with every resource with which it can be done. A group alone is one to read in. Throws `USAGE` when anything that was named
 * has no part in any rule.
 */
export function rulesOf(user: string, flags: RuleFlags): Rule[] {
  const resources = resourcesOf(flags)
  const operations = operationsOf(flags)
  if (resources.length === 0) throw new TidemarkError('USAGE', 'say with what: --topic, --group, --transactional-id or --cluster')
  const about = { user, ...(flags.host !== undefined && { host: flags.host }), denied: flags.deny ?? false }
  const rules = resources.flatMap((resource): Rule[] => {
    const kind = kindOf(resource)
    const fitting = operations.filter((operation) => OPERATIONS[kind].includes(operation))
    if (fitting.length === 0 && kind === 'group' && operations.length === 0) fitting.push('read')
    if (fitting.length === 0) throw new TidemarkError('USAGE', `say what with ${nameOf(resource)}: ${OPERATIONS[kind].join(', ')}`)
    return fitting.map((operation) => ({ ...resource, ...about, operation }))
  })
  const idle = operations.find((operation) => !rules.some((rule) => rule.operation === operation))
  if (idle !== undefined) throw new TidemarkError('USAGE', `${idle} cannot be done with any of what is named`)
  return rules
}

export function nameOf(resource: RuleResource): string {
  if ('topic' in resource) return `topic ${resource.topic}`
  if ('group' in resource) return `group ${resource.group}`
  return 'cluster' in resource ? 'cluster' : `transactional id ${resource.transactionalId}`
}

function kindOf(resource: RuleResource): Kind {
  if ('topic' in resource) return 'topic'
  if ('group' in resource) return 'group'
  return 'cluster' in resource ? 'cluster' : 'transactional id'
}

/** As in `app may read topic orders.*`. */
export function sentenceOf(rule: Rule): string {
  const who = rule.user !== '*' ? rule.user : rule.denied ? 'everybody' : 'every authenticated user'
  const where = rule.host === undefined || rule.host === '*' ? '' : ` from ${rule.host}`
  return `${who} ${rule.denied ? 'may not' : 'may'} ${rule.operation === 'all' ? 'do everything with' : rule.operation} ${nameOf(rule)}${where}`
}
