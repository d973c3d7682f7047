/**
 * Tracks the most recently deleted topics. Pure.
 *
 * A create request can arrive long after its client has timed out, and must not recreate a topic that was deleted in the meantime. The list
 * is part of the image, so that every controller makes the same decision.
 */
import type { RestorableTopic } from '../../protocol/gen/tidemark/v1/metadata.ts'

/** Number of deletions to track. It exceeds the number of create requests that can be queued at once. */
export const REMOVED_MAX = 1000

export interface RemovedTopics {
  /** Deletions at or below this metadata version have been evicted from `versions`. */
  readonly forgottenVersion: number
  /** The version in which each topic was deleted, by name, oldest first. */
  readonly versions: ReadonlyMap<string, number>
}

export const NOTHING_REMOVED: RemovedTopics = { forgottenVersion: 0, versions: new Map() }

export function withRemoved({ forgottenVersion, versions }: RemovedTopics, removed: ReadonlyMap<string, number>): RemovedTopics {
  const next = new Map(versions)
  let forgotten = forgottenVersion
  for (const [name, version] of removed) {
    next.delete(name)
    next.set(name, version)
    if (next.size <= REMOVED_MAX) continue
    const [[oldest, oldestVersion]] = next as unknown as [[string, number]]
    next.delete(oldest)
    forgotten = oldestVersion
  }
  return { forgottenVersion: forgotten, versions: next }
}

/** Returns the version in which the topic was deleted, or an upper bound if that is no longer tracked. 0 means that it never existed. */
export function removedVersion({ forgottenVersion, versions }: RemovedTopics, name: string): number {
  return versions.get(name) ?? forgottenVersion
}

/** The deleted topics that can return from the archive with their ids, by id, oldest first. Entries stay after they have expired. */
export type RestorableTopics = ReadonlyMap<string, RestorableTopic>

/** Adds a topic, or removes it if `topic` is undefined. */
export function setRestorable(topics: Map<string, RestorableTopic>, topicId: string, topic: RestorableTopic | undefined): void {
  if (topic === undefined) topics.delete(topicId)
  else topics.set(topicId, topic)
  if (topics.size > REMOVED_MAX) topics.delete(topics.keys().next().value as string)
}

/** Whether a deleted topic can still be undeleted, so that its offsets, queues and delayed records must be kept. */
export function isRestorable(image: { readonly restorableTopics: RestorableTopics }, topicId: string, nowMs = 0): boolean {
  return (image.restorableTopics.get(topicId)?.untilMs ?? 0) > nowMs
}
