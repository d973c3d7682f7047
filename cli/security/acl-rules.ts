/** Converts the options of `tidemark acl` to ACL rules. */
import { ALL_OPERATIONS, kindOf, nameOf, OPERATIONS } from '../../client/admin/acl-text.ts'
import type { Rule, RuleOperation, RuleResource } from '../../client/index.ts'
import { TidemarkError } from '../../protocol/errors.ts'
import { nearestName } from '../../protocol/naming/nearest-name.ts'

export interface RuleFlags {
  readonly read?: boolean
  readonly write?: boolean
  readonly operation?: readonly string[]
  readonly topic?: readonly string[]
  readonly group?: readonly string[]
  readonly transactionalId?: readonly string[]
  readonly subject?: readonly string[]
  readonly cluster?: boolean
  readonly deny?: boolean
  readonly host?: string
}

/** Parses an operation name. For an unknown name, throws `USAGE` and suggests the closest valid one. */
export function operationOf(text: string): RuleOperation {
  if (ALL_OPERATIONS.includes(text as RuleOperation)) return text as RuleOperation
  const nearest = nearestName(text, ALL_OPERATIONS)
  throw new TidemarkError(
    'USAGE',
    `unknown operation ${JSON.stringify(text)}; ${nearest === undefined ? `expected one of ${ALL_OPERATIONS.join(', ')}` : `did you mean ${nearest}?`}`,
  )
}

export function resourcesOf({ topic = [], group = [], transactionalId = [], subject = [], cluster = false }: RuleFlags): RuleResource[] {
  return [
    ...topic.map((name) => ({ topic: name })),
    ...group.map((name) => ({ group: name })),
    ...transactionalId.map((name) => ({ transactionalId: name })),
    ...subject.map((name) => ({ subject: name })),
    ...(cluster ? [{ cluster: true as const }] : []),
  ]
}

/** The selected operations, in the order in which `--help` lists the options. */
export function operationsOf({ read, write, operation = [] }: RuleFlags): RuleOperation[] {
  return [...new Set([...(read ? ['read' as const] : []), ...(write ? ['write' as const] : []), ...operation.map(operationOf)])]
}

/**
 * Creates one rule for each combination of a resource and an operation that applies to it. If no operation is given, a group gets `read`
 * and a transactional id `write`. Throws `USAGE` if any given operation or resource is not used by a rule.
 */
export function rulesOf(user: string, flags: RuleFlags): Rule[] {
  const resources = resourcesOf(flags)
  const operations = operationsOf(flags)
  if (resources.length === 0)
    throw new TidemarkError('USAGE', 'no resource specified: pass --topic, --group, --transactional-id, --subject or --cluster')
  const common = { user, ...(flags.host !== undefined && { host: flags.host }), denied: flags.deny ?? false }
  const rules = resources.flatMap((resource): Rule[] => {
    const kind = kindOf(resource)
    const applicable = operations.filter((operation) => OPERATIONS[kind].includes(operation))
    if (operations.length === 0 && kind === 'group') applicable.push('read')
    if (operations.length === 0 && kind === 'transactional id') applicable.push('write')
    if (applicable.length === 0)
      throw new TidemarkError('USAGE', `specify an operation for ${nameOf(resource)}: ${OPERATIONS[kind].join(', ')}`)
    return applicable.map((operation) => ({ ...resource, ...common, operation }))
  })
  const unused = operations.find((operation) => !rules.some((rule) => rule.operation === operation))
  if (unused !== undefined) throw new TidemarkError('USAGE', `operation ${unused} does not apply to any of the specified resources`)
  return rules
}
