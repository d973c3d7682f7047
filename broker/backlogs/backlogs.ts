/** Tracks the backlog of every topic that has `backlog.max.records`. The state is in memory: a new leader measures it again. */
import type { TopicMetadata } from '../../controller/metadata/image.ts'
import { topicById } from '../../controller/metadata/lookup.ts'
import type { TidemarkError } from '../../protocol/errors.ts'
import type { Partition } from '../partitions/partition.ts'
import { type BacklogGate, backlogUnknown, type BacklogWriter } from '../records/backlog-check.ts'
import type { PartitionBacklog } from './partition-backlog.ts'
import type { ProgressDeps } from './progress.ts'
import { TopicBacklog } from './topic-backlog.ts'

export class Backlogs implements BacklogGate {
  readonly #broker: ProgressDeps
  readonly #topics = new Map<string, TopicBacklog>()
  readonly #unsubscribe: () => void

  constructor(broker: ProgressDeps) {
    this.#broker = broker
    this.#unsubscribe = broker.view.subscribe((_, { changedTopics, isArchiveProgress }) => {
      if (!isArchiveProgress) this.#review(changedTopics)
    })
  }

  start(): void {
    this.#review(this.#broker.view.image.topics.values())
  }

  /** The measured partitions that this node leads. */
  get partitions(): PartitionBacklog[] {
    return [...this.#topics.values()].flatMap(({ partitions }) => partitions)
  }

  /** The topics whose measurements have been failing for longer than a failover. */
  get failures(): { readonly topic: string; readonly error: string }[] {
    return [...this.#topics].flatMap(([topicId, { error }]) => {
      const topic = this.#broker.view.image.topicNamesById.get(topicId)
      return topic === undefined || error.blocking === undefined ? [] : [{ topic, error: error.blocking.message }]
    })
  }

  of(topicId: string): TopicBacklog | undefined {
    return this.#topics.get(topicId)
  }

  refusal(partition: Partition, writer: BacklogWriter): TidemarkError | undefined {
    const topic = this.of(partition.topicId)
    return topic === undefined ? backlogUnknown(partition.name) : topic.refusal(partition, writer)
  }

  close(): void {
    this.#unsubscribe()
    for (const topic of this.#topics.values()) topic.close()
  }

  #review(changed: Iterable<TopicMetadata>): void {
    const hasLimit = (topic: TopicMetadata | undefined): boolean => Number.isFinite(topic?.config.backlogMaxRecords)
    for (const topic of changed)
      if (hasLimit(topic) && !this.#topics.has(topic.topicId))
        this.#topics.set(topic.topicId, new TopicBacklog(this.#broker, topic.topicId))
    for (const [topicId, backlog] of this.#topics) {
      if (hasLimit(topicById(this.#broker.view.image, topicId))) backlog.measureSoon()
      else {
        backlog.close()
        this.#topics.delete(topicId)
      }
    }
  }
}
