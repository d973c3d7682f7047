/** A copy-on-write draft of a topic. It copies the partitions and parses the settings at most once, regardless of the number of records. */
import type { ArchiveRecord, ArchiveState, DeadLetterState, PartitionRecord, TopicRecord } from '../../protocol/gen/tidemark/v1/metadata.ts'
import { DEFAULT_TOPIC_CONFIG } from '../../protocol/settings/topic-config.ts'
import { invariant } from '../../runtime/invariant.ts'
import type { PartitionMetadata, TopicMetadata } from './image.ts'
import { effectiveConfig, MIN_ISR_KEY } from './topic-defaults.ts'
import { isMirrored, type TopicMirror } from './mirror-state.ts'

export class TopicDraft {
  readonly #base: TopicMetadata
  #changedVersion: number
  #partitions: PartitionMetadata[] | undefined
  #configs: Map<string, string> | undefined
  #archives: Map<number, ArchiveState> | undefined
  #hasImplicitMinIsr: boolean
  #hasGrown = false
  #hasDefaultReplicas: boolean | undefined
  #deadLetters: DeadLetterState | undefined
  #mirror: TopicMirror | undefined
  /** The version of the batch that has created the topic, if this draft has applied it. */
  readonly #createdVersion: number | undefined
  readonly changedPartitions = new Set<number>()

  private constructor(base: TopicMetadata, createdVersion?: number) {
    this.#createdVersion = createdVersion
    this.#base = base
    this.#mirror = base.mirror
    this.#changedVersion = base.changedVersion
    this.#hasImplicitMinIsr = base.hasImplicitMinIsr ?? false
  }

  static of(topic: TopicMetadata): TopicDraft {
    return new TopicDraft(topic)
  }

  static create(record: TopicRecord, version: number): TopicDraft {
    const { name, topicId, internal, changedVersion, restoreId, hasGrown } = record
    // Only the record of a snapshot has a `changedVersion`.
    const createdVersion = changedVersion === 0 ? version : record.createdVersion
    const identity = { name, topicId, internal, createdVersion, ...(restoreId && { restoreId }), ...(hasGrown && { hasGrown }) }
    const settings = { configs: {}, hasImplicitMinIsr: false, config: DEFAULT_TOPIC_CONFIG }
    return new TopicDraft({ ...identity, changedVersion: Math.max(changedVersion, version), ...settings, partitions: [] }, version)
  }

  get name(): string {
    return this.#base.name
  }

  get topicId(): string {
    return this.#base.topicId
  }

  /** Adds or updates a partition. `version` is the image version with the record applied. */
  setPartition(record: PartitionRecord, version: number): void {
    this.#partitions ??= [...this.#base.partitions]
    const { partition } = record
    if (partition === this.#partitions.length) {
      this.#changed(version)
      this.#hasGrown ||= version !== this.#createdVersion
    }
    const where = `partition ${partition} of ${this.name}`
    invariant(partition >= 0 && partition <= this.#partitions.length, `${where}: partitions are created in order`)
    checkPartition(record, this.#partitions[partition], where)
    this.#partitions[partition] = {
      replicas: compact(record.replicas),
      isr: compact(record.isr),
      leader: record.leader,
      leaderEpoch: record.leaderEpoch,
      partitionEpoch: record.partitionEpoch,
      elr: compact(record.elr),
      addingReplicas: compact(record.addingReplicas),
      removingReplicas: compact(record.removingReplicas),
      moveThrottle: record.moveThrottle,
      lastKnownLeader: record.lastKnownLeader,
      unverifiedEpoch: record.unverifiedEpoch,
      changedVersion: Math.max(record.changedVersion ?? 0, version),
    } satisfies Required<PartitionMetadata>
    this.changedPartitions.add(partition)
  }

  setArchive({ partition, state }: ArchiveRecord): void {
    invariant((this.#partitions ?? this.#base.partitions)[partition] !== undefined, `partition ${partition} of ${this.name} exists`)
    this.#archives ??= new Map(this.#base.archives)
    if (state === undefined) this.#archives.delete(partition)
    else this.#archives.set(partition, state)
  }

  setConfig(key: string, value: string | undefined, version: number): void {
    this.#changed(version)
    this.#configs ??= new Map(Object.entries(this.#base.configs))
    if (value === undefined) this.#configs.delete(key)
    else this.#configs.set(key, value)
    if (key === MIN_ISR_KEY) this.#hasImplicitMinIsr = false
  }

  setDeadLetters(state: DeadLetterState): void {
    this.#deadLetters = state
  }

  setDefaultReplicas(hasDefaultReplicas: boolean): void {
    this.#hasDefaultReplicas = hasDefaultReplicas
  }

  setMirror(state: TopicMirror | undefined): void {
    this.#mirror = state
  }

  setImplicitMinIsr(version: number): void {
    this.setConfig(MIN_ISR_KEY, undefined, version)
    this.#hasImplicitMinIsr = true
  }

  /**
   * Returns the updated topic. `hasNewDefaults` forces its effective settings to be recomputed. Throws `INVALID_CONFIG` for an unknown
   * setting.
   */
  finish(clusterConfigs: Readonly<Record<string, string>>, hasNewDefaults: boolean): TopicMetadata {
    const base = this.#base
    const archives = this.#archives ?? base.archives
    const topic = {
      name: base.name,
      topicId: base.topicId,
      internal: base.internal,
      createdVersion: base.createdVersion,
      restoreId: base.restoreId,
      archives: archives?.size === 0 ? undefined : archives,
      hasGrown: this.#hasGrown || base.hasGrown,
      deadLetters: this.#deadLetters ?? base.deadLetters,
      mirror: this.#mirror,
      configs: this.#configs === undefined ? base.configs : Object.fromEntries(this.#configs),
      config: base.config,
      hasImplicitMinIsr: this.#hasImplicitMinIsr,
      hasDefaultReplicas: this.#hasDefaultReplicas ?? base.hasDefaultReplicas,
      changedVersion: this.#changedVersion,
      partitions: this.#partitions ?? base.partitions,
    } satisfies Required<TopicMetadata>
    if (this.#configs === undefined && !hasNewDefaults && isMirrored(topic) === isMirrored(base)) return topic
    topic.config = effectiveConfig(clusterConfigs, topic)
    // A mirror follows the source's log start offset instead of applying retention.
    if (isMirrored(topic))
      topic.config = { ...topic.config, retentionMs: Number.POSITIVE_INFINITY, retentionBytes: Number.POSITIVE_INFINITY }
    return topic
  }

  /**
   * Advances the topic's `changedVersion`, but never lowers it. When a snapshot is loaded, the topic record carries the real version, and
   * the settings and partitions after it are applied with a lower one.
   */
  #changed(version: number): void {
    this.#changedVersion = Math.max(this.#changedVersion, version)
  }
}

const NO_NODES: readonly number[] = []

/** A decoded list has spare capacity, and most lists are empty. Scans of all partitions are limited by the memory that they touch. */
function compact(nodeIds: readonly number[]): readonly number[] {
  return nodeIds.length === 0 ? NO_NODES : nodeIds.slice()
}

function checkPartition(record: PartitionRecord, before: PartitionMetadata | undefined, where: string): void {
  const { replicas, isr, leader, leaderEpoch, partitionEpoch } = record
  invariant(replicas.length > 0, `${where} has a replica`)
  invariant(new Set(replicas).size === replicas.length, `${where} has each replica once`)
  invariant(new Set(isr).size === isr.length, `${where} has each replica in the ISR once`)
  invariant(
    isr.every((nodeId) => replicas.includes(nodeId)),
    `${where}: the ISR is a subset of the replicas`,
  )
  invariant(leader === -1 || replicas.includes(leader), `${where}: the leader is a replica`)
  invariant(leaderEpoch >= (before?.leaderEpoch ?? 0), `${where}: the leader epoch does not decrease`)
  invariant(partitionEpoch > (before?.partitionEpoch ?? -1), `${where}: every change increases the partition epoch`)
}
