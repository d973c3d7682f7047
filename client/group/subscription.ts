/** A member's subscription: topics by name, or all topics whose name matches a regular expression. */
import { isRegExp } from 'node:util/types'
import { TidemarkError } from '../../protocol/errors.ts'
import { refsOf } from '../consumer/consumer.ts'
import { type ReadTopic, refOf, type TopicRef } from '../topic.ts'

export interface Subscription<K, V> {
  readonly topics: readonly string[]
  /** A regular expression in RE2 syntax. Empty for a subscription by name. */
  readonly pattern: string
  refOf(topic: string): TopicRef<K, V, never, never>
}

export function subscriptionTo<K, V>(topics: ReadTopic<K, V> | readonly ReadTopic<K, V>[] | RegExp): Subscription<K, V> {
  if (isRegExp(topics)) return { topics: [], pattern: patternOf(topics), refOf }
  const refs = refsOf(topics)
  if (refs.size === 0) throw new TidemarkError('USAGE', 'a consumer requires at least one topic')
  return { topics: [...refs.keys()], pattern: '', refOf: (topic) => refs.get(topic) as TopicRef<K, V, never, never> }
}

/**
 * Whether the error is an authorization failure of a pattern subscription. A pattern matches only topics that the member may access, so the
 * error is temporary: either the coordinator is about to revoke the partition, or a node has not received a new ACL yet. It must not fail
 * the consumer.
 */
export function isAclChange({ pattern }: Pick<Subscription<unknown, unknown>, 'pattern'>, error: TidemarkError): boolean {
  return pattern !== '' && error.code === 'TOPIC_AUTHORIZATION_FAILED'
}

/**
 * Converts a JavaScript regular expression, which matches substrings unless it is anchored, to a pattern that matches whole names. The node
 * uses RE2, which has no lookaround or backreferences.
 */
function patternOf({ source, flags }: RegExp): string {
  const whole = /^\^([^|]*)\$$/.exec(source)?.[1]
  return `${flags.includes('i') ? '(?i)' : ''}${whole ?? `.*(?:${source}).*`}`
}
