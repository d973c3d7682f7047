/** Keeps the names of topics that a caller may not describe out of listings and error messages. */
import { TidemarkError } from '../../protocol/errors.ts'
import type { Access, AclOperation } from './access.ts'

export type TopicFilter = (topic: string) => boolean

/**
 * Returns a filter that accepts the topics that the caller may describe. The filter caches its decisions, so create a new one for each
 * response.
 */
export function visibleTo(access: Access): TopicFilter {
  const decisions = new Map<string, boolean>()
  return (topic) => {
    const isVisible = decisions.get(topic) ?? access.allows('describe', 'topic', topic)
    decisions.set(topic, isVisible)
    return isVisible
  }
}

/** Whether the caller may see a group that reads a topic, such as a queue or a webhook. */
export function mayDescribeReader(access: Access, { group, topic }: { readonly group: string; readonly topic: string }): boolean {
  return access.allows('describe', 'group', group) && access.allows('describe', 'topic', topic)
}

/**
 * Returns the authorization error, if any, for a topic that the request identifies indirectly: by its id, or through a webhook. If the
 * caller may not describe the topic, the error uses `alias` in place of the topic name. The audit log still records the name.
 */
export function indirectRefusal(access: Access, operation: AclOperation, topic: string, alias: string): TidemarkError | undefined {
  const refusal = access.refusal(operation, 'topic', topic)
  if (refusal?.code !== 'TOPIC_AUTHORIZATION_FAILED' || access.allows('describe', 'topic', topic)) return refusal
  return new TidemarkError(refusal.code, `${access.principal} may not ${operation} ${alias}`, { outcome: 'failed' })
}

/** Like `indirectRefusal`, but throws the authorization error. */
export function checkIndirect(access: Access, operation: AclOperation, topic: string, alias: string): void {
  const refusal = indirectRefusal(access, operation, topic, alias)
  if (refusal !== undefined) throw refusal
}
