/** A `TopicView` backed by a metadata image. */
import type { MetadataImage, TopicMetadata } from '../../controller/metadata/image.ts'
import { TidemarkError } from '../../protocol/errors.ts'
import type { AccessControl } from '../access/access-control.ts'
import type { MemberIdentity } from './group-state.ts'
import type { TopicPatterns } from './topic-patterns.ts'
import type { KnownTopic, TopicView } from './topic-view.ts'

export class ImageTopics implements TopicView {
  readonly #image: MetadataImage
  readonly #patterns: TopicPatterns
  readonly #acls: AccessControl | undefined
  /**
   * Caches the matching topics by pattern, principal and host. The members of a group usually have these in common, so the ACLs are
   * evaluated only once.
   */
  readonly #matches = new Map<string, readonly KnownTopic[]>()

  constructor(image: MetadataImage, patterns: TopicPatterns, acls?: AccessControl) {
    this.#acls = acls
    this.#image = image
    this.#patterns = patterns
  }

  get version(): number {
    return this.#image.version
  }

  byName(name: string): KnownTopic | undefined {
    const topic = this.#image.topics.get(name)
    return topic && knownTopicOf(topic)
  }

  byId(topicId: string): KnownTopic | undefined {
    const name = this.#image.topicNamesById.get(topicId)
    return name === undefined ? undefined : this.byName(name)
  }

  restorableUntilMs(topicId: string): number | undefined {
    return this.#image.restorableTopics.get(topicId)?.untilMs
  }

  matching(pattern: string, member: MemberIdentity = {}): readonly KnownTopic[] {
    const key = JSON.stringify([pattern, member.principal, member.host])
    const topics = this.#matches.get(key) ?? this.#allMatching(pattern).filter(({ name }) => this.#mayConsume(member, name))
    this.#matches.set(key, topics)
    return topics
  }

  /**
   * Whether the member has both `describe` and `read` permission on the topic. With `describe` alone, it could not fetch its assigned
   * partitions.
   */
  #mayConsume({ principal, host = '' }: MemberIdentity, topic: string): boolean {
    const acls = this.#acls
    if (principal === undefined || acls?.isEnforced !== true) return true
    return (['describe', 'read'] as const).every((operation) => acls.decide(principal, host, operation, 'topic', topic).isAllowed)
  }

  /**
   * Returns the non-internal topics that match the pattern. An invalid pattern matches nothing; patterns are validated when a member joins.
   */
  #allMatching(pattern: string): KnownTopic[] {
    try {
      const topics = [...this.#image.topics.values()].filter(({ name, internal }) => !internal && this.#patterns.matches(pattern, name))
      return topics.map(knownTopicOf)
    } catch (error) {
      if (TidemarkError.is(error)) return []
      throw error
    }
  }
}

function knownTopicOf({ name, topicId, partitions, createdVersion, restoreId }: TopicMetadata): KnownTopic {
  return { name, topicId, partitionCount: partitions.length, createdVersion: restoreId === undefined ? createdVersion : undefined }
}
