/** Validates `jobs.dead.letter.topic`, and records the setting's owner and its former values. Pure. */
import { companionSources, truncatedCompanionSource } from '../../protocol/jobs/companion-topics.ts'
import { TARGET_KEY } from '../../protocol/jobs/dead-letter-targets.ts'
import { TidemarkError } from '../../protocol/errors.ts'
import type { DeadLetterState, MetadataRecord } from '../../protocol/gen/tidemark/v1/metadata.ts'
import { isInternalTopic } from '../../protocol/naming/internal-topics.ts'
import { findPath, type RouteEnds, routesByTarget } from '../../protocol/jobs/route-paths.ts'
import { isCompacted } from '../../protocol/settings/topic-config.ts'
import type { MetadataImage } from './image.ts'
import { markOwners, type Owned } from './owners.ts'

/** Maximum number of former targets of a topic. Listing its dead letters reads all of them. */
export const FORMER_TARGETS_MAX = 32

const NO_OWNER: Owned = { owner: '', ownerHost: '' }

/** The target changes of one request. Each entry is checked against the earlier ones, so that they cannot form a loop together. */
export class TargetChanges {
  readonly #image: MetadataImage
  readonly #owner: Owned
  #links: Map<string, RouteEnds[]> | undefined

  constructor(image: MetadataImage, owner = NO_OWNER) {
    this.#image = image
    this.#owner = owner
  }

  /** Sets the target of a new or existing topic, or removes it if `target` is empty. Returns the topic's new state. */
  set(source: string, target: string): DeadLetterState {
    const links = (this.#links ??= linksByTarget(this.#image))
    const problem = target === '' ? undefined : this.#problemOf(links, source, target)
    if (problem !== undefined) throw new TidemarkError('INVALID_CONFIG', `${TARGET_KEY} of ${source} cannot be ${target}: ${problem}`)
    const before = this.#image.topics.get(source)?.config.deadLetterTopic ?? ''
    links.set(before, links.get(before)?.filter((link) => link.name !== undefined || link.source !== source) ?? [])
    if (target !== '') links.set(target, [...(links.get(target) ?? []), { source, target }])
    return { ...(target === '' ? NO_OWNER : this.#owner), formerTopicIds: this.#formerIds(source, target) }
  }

  #problemOf(links: ReadonlyMap<string, RouteEnds[]>, source: string, target: string): string | undefined {
    const { topics } = this.#image
    const config = topics.get(target)?.config
    if (target === source) return 'a topic cannot receive its own dead letters'
    if (isInternalTopic(target)) return 'that topic is internal'
    if (config === undefined) return 'that topic does not exist; create it first'
    if (companionSources(target).length > 0 || truncatedCompanionSource(target) !== undefined)
      return 'names of the form <topic>.<group>.dead and <topic>.<group>.results are reserved for the topics that queues create'
    if (isCompacted(config)) return 'that topic is compacted, so it would keep only one dead letter per key'
    // The caller may not be allowed to describe the other topics on the path.
    if (findPath(links, target, source) !== undefined)
      return `that would close a loop, because records of ${target} already reach ${source} as dead letters or through routes`
    if (this.#formerIds(source, target).length > FORMER_TARGETS_MAX)
      return `more than ${FORMER_TARGETS_MAX} former targets may still hold its dead letters; reuse or delete one of them`
    return undefined
  }

  #formerIds(source: string, target: string): string[] {
    const { topics, topicNamesById, restorableTopics } = this.#image
    const topic = topics.get(source)
    if (topic === undefined) return []
    const ids = new Set(topic.deadLetters?.formerTopicIds).add(topics.get(topic.config.deadLetterTopic)?.topicId ?? '')
    return [...ids].filter((id) => (topicNamesById.has(id) || restorableTopics.has(id)) && topicNamesById.get(id) !== target)
  }
}

/** Indexes the routes and the dead-letter targets for `findPath`. */
export function linksByTarget({ routes, topics }: MetadataImage): Map<string, RouteEnds[]> {
  const sources = topics.values().filter(({ config }) => config.deadLetterTopic !== '')
  return routesByTarget([...routes.values(), ...sources.map(({ name, config }) => ({ source: name, target: config.deadLetterTopic }))])
}

export function deadLetterRecords(topicId: string, deadLetters: DeadLetterState | undefined): MetadataRecord[] {
  return deadLetters === undefined ? [] : [{ record: { $case: 'topicConfig', value: { topicId, key: '', deadLetters } } }]
}

/** Returns the records that mark the owners of targets as deleted. */
export function targetOwnerMarks({ topics }: MetadataImage, deleted: ReadonlySet<string>): MetadataRecord[] {
  const owned = topics.values().flatMap(({ topicId, deadLetters }) => (deadLetters === undefined ? [] : [{ ...deadLetters, topicId }]))
  return markOwners(owned, deleted).flatMap(({ topicId, ...state }) => deadLetterRecords(topicId, state))
}
