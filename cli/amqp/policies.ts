/** Evaluates RabbitMQ's policies. Pure. */

export const APPLY_TO: readonly string[] = ['all', 'exchanges', 'queues', 'classic_queues', 'quorum_queues', 'streams']

export interface Policy {
  readonly title: string
  readonly vhost: string
  readonly isOperator: boolean
  readonly pattern: RegExp
  readonly applyTo: string
  readonly priority: number
  readonly definition: Readonly<Record<string, unknown>>
}

export type PolicyTarget = 'exchanges' | 'classic_queues' | 'quorum_queues'

const QUEUE_KEYS = ['message-ttl', 'expires', 'max-length', 'overflow', 'dead-letter-exchange', 'dead-letter-routing-key']

/** The keys of a definition that have an equivalent argument. */
export const POLICY_KEYS: Readonly<Record<PolicyTarget, readonly string[]>> = {
  exchanges: ['alternate-exchange'],
  classic_queues: QUEUE_KEYS,
  quorum_queues: [...QUEUE_KEYS, 'delivery-limit', 'dead-letter-strategy'],
}

const STREAM_KEY = /^(max-age|stream-max-segment-size-bytes|initial-cluster-size)$/

/** RabbitMQ 4.2 skips a whole policy for a queue if it has a key of another queue type. */
const FOREIGN_KEYS: Readonly<Record<PolicyTarget, readonly RegExp[]>> = {
  exchanges: [],
  classic_queues: [STREAM_KEY, /^(delivery-limit|dead-letter-strategy|max-in-memory-(length|bytes)|target-group-size)$/],
  quorum_queues: [STREAM_KEY, /^(max-priority|queue-mode|queue-master-locator|ha-(mode|params|sync-mode|promote-on-(shutdown|failure)))$/],
}

/** Unicode mode refuses the PCRE syntax that JavaScript would misread, such as `\A`. It also refuses `\-`, so such escapes are rewritten. */
export function compilePattern(pattern: string): RegExp {
  const source = pattern.replace(/\\([^A-Za-z\d])/gu, (_, character: string) => `\\u{${character.codePointAt(0)?.toString(16)}}`)
  try {
    return source.startsWith('(?i)') ? new RegExp(source.slice(4), 'iu') : new RegExp(source, 'u')
  } catch {
    throw new Error(`${pattern} cannot be evaluated, so rewrite it as a JavaScript regular expression`)
  }
}

export function foreignKeyOf({ definition }: Policy, target: PolicyTarget): string | undefined {
  return Object.keys(definition).find((key) => FOREIGN_KEYS[target].some((pattern) => pattern.test(key)))
}

/** The matching policies, by descending priority. RabbitMQ uses only one of them. */
export function matchingPolicies(policies: readonly Policy[], target: PolicyTarget, vhost: string, name: string): Policy[] {
  const scopes = ['all', target, target.replace(/.*_/, '')]
  const matching = policies.filter((policy) => policy.vhost === vhost && scopes.includes(policy.applyTo) && policy.pattern.test(name))
  return matching.sort((a, b) => b.priority - a.priority)
}

/** Merges the policies that apply, operator policy first, with the arguments. Of two limits, the lower one applies. */
export function withPolicies(table: Policy['definition'], target: PolicyTarget, policies: readonly Policy[]): Record<string, unknown> {
  const result = { ...table }
  for (const key of POLICY_KEYS[target]) {
    const name = target === 'exchanges' ? key : `x-${key}`
    const fromPolicies = policies.map(({ definition }) => definition[key])
    // This is the only setting for which RabbitMQ prefers a policy to an argument.
    const byPrecedence = key === 'overflow' && target === 'quorum_queues' ? [...fromPolicies, table[name]] : [table[name], ...fromPolicies]
    const values = byPrecedence.filter((value) => value !== undefined)
    // A negative limit means unlimited.
    const limits = values.filter((value): value is number => typeof value === 'number' && value >= 0)
    if (values.length > 0) result[name] = limits.length > 0 ? Math.min(...limits) : values[0]
  }
  return result
}
