/**
 * The metadata of a cluster as an immutable value: what all records up to `version` amount to.
 *
 * The same records give the same image on every node. Applying records makes a new image, which shares with the old one what did not
 * change.
 */
import type { PartitionRecord, StoredSubscription } from '../../protocol/gen/tidemark/v1/metadata.ts'
import type { TopicConfig } from '../../protocol/topic-config.ts'
import type { AccessChange, AccessEntry } from './access.ts'
import { NOTHING_REMOVED, type RemovedTopics } from './removed-topics.ts'
import { SharedMap } from './shared-map.ts'

export interface NodeMetadata {
  readonly nodeId: number
  readonly incarnationId: string
  readonly directoryId: string
  /** How often the data directory had been started when the node registered; 0: not counted. */
  readonly starts: number
  readonly host: string
  readonly port: number
  /** Where the node is reached from other networks, as `host:port`. */
  readonly alternatives: readonly string[]
  readonly rack: string
  /** The release, followed by the node's feature level if it states one: see `feature-levels.ts`. */
  readonly version: string
  readonly roles: readonly string[]
  /** Stands for this run of the process; larger than that of every earlier registration. */
  readonly nodeEpoch: number
  /** The node leads nothing and is in no ISR: it has not caught up yet, or was silent for longer than its session. */
  readonly fenced: boolean
  /** The node moves its leaderships away in order to stop. */
  readonly shuttingDown: boolean
  /** An operator empties the node. It gets no new replicas. */
  readonly draining: boolean
  /**
   * About what the full disk of the node lacks. It gets no new replicas, and leads only where no replica in sync has room. Undefined: there
   * is room.
   */
  readonly diskMissingBytes: number | undefined
  /** Limits the reassignments that drain or fill the node, in bytes per second. Undefined: no limit. */
  readonly moveThrottle?: number | undefined
  /** The version in which the node changed last. */
  readonly changedVersion: number
}

export interface PartitionMetadata {
  readonly replicas: readonly number[]
  readonly isr: readonly number[]
  /** -1: none. */
  readonly leader: number
  readonly leaderEpoch: number
  readonly partitionEpoch: number
  /**
   * Eligible leader replicas. They left the ISR when it became too small, and are complete because the high watermark does not move
   * meanwhile.
   */
  readonly elr: readonly number[]
  /**
   * Replicas that a move adds, and those that it removes when it is done; all among `replicas`. One in both was added by a move that was
   * given up.
   */
  readonly addingReplicas: readonly number[]
  readonly removingReplicas: readonly number[]
  /** Limits the copying of `addingReplicas`, in bytes per second. Undefined: no limit, or no reassignment in progress. */
  readonly moveThrottle?: number | undefined
  /** The last leader, while there is none; -1: not known. */
  readonly lastKnownLeader: number
  /** The version in which the partition changed last. */
  readonly changedVersion: number
}

export interface TopicMetadata {
  readonly name: string
  readonly topicId: string
  readonly internal: boolean
  /** The version in which a setting or the number of partitions changed last. */
  readonly changedVersion: number
  /** The topic's own settings, as written. */
  readonly configs: Readonly<Record<string, string>>
  /** The controller chose `USUAL_MIN_ISR` as the topic's default `min.insync.replicas`. False if the topic has its own. */
  readonly hasImplicitMinIsr?: boolean
  /** The effective settings, including defaults. */
  readonly config: TopicConfig
  /** By number, without gaps. */
  readonly partitions: readonly PartitionMetadata[]
}

export interface MetadataImage {
  /**
   * The number of batches applied, which is also the offset of the next one. Clients see it as `metadata_version`, where 0 is "knows
   * nothing".
   */
  readonly version: number
  /** Empty before the first record. */
  readonly clusterId: string
  /** The feature level that a node must support to join the cluster. */
  readonly featureLevel: number
  readonly nodes: ReadonlyMap<number, NodeMetadata>
  /** By name, in no order that means anything. */
  readonly topics: SharedMap<TopicMetadata>
  readonly topicNamesById: SharedMap<string>
  readonly removedTopics: RemovedTopics
  /** Of all topics together. */
  readonly partitionCount: number
  /** Producer ids below are taken. */
  readonly nextProducerId: number
  /** Who may come in and what they may do, by `accessKey`. */
  readonly access: SharedMap<AccessEntry>
  /** By the name of the group, the settings that differ from their default, as written. */
  readonly groupConfigs: SharedMap<Readonly<Record<string, string>>>
  /** The cluster-wide values of the settings in `protocol/cluster-config.ts`, as written. */
  readonly clusterConfigs: Readonly<Record<string, string>>
  /** The version in which `clusterConfigs` changed last; 0: never. */
  readonly clusterConfigsVersion: number
  /** By node id, the values that override `clusterConfigs`. */
  readonly nodeConfigs: ReadonlyMap<number, Readonly<Record<string, string>>>
  /** Push subscriptions by their names. */
  readonly pushes: ReadonlyMap<string, StoredSubscription>
}

export interface PartitionChange {
  /** As it is now. */
  readonly topic: TopicMetadata
  readonly partition: number
}

/**
 * What a batch changed. A follower removes first, then creates and changes, because a batch may remove a topic and create one of the same
 * name.
 */
export interface MetadataDelta {
  /** Created or changed, as they are now. */
  readonly changedTopics: readonly TopicMetadata[]
  /** Those of `changedTopics` that did not exist before. */
  readonly createdTopics: readonly TopicMetadata[]
  /** As they were. */
  readonly removedTopics: readonly TopicMetadata[]
  /** Created or changed, of topics that exist now. */
  readonly changedPartitions: readonly PartitionChange[]
  /** Registered, or in another state than before. */
  readonly changedNodes: readonly NodeMetadata[]
  /** Not part of the cluster any more. */
  readonly removedNodes: readonly number[]
  /** Credentials, rules and quotas that were set or taken away. */
  readonly changedAccess: readonly AccessChange[]
  /** Names of groups whose settings changed. */
  readonly changedGroups: readonly string[]
}

export const EMPTY_IMAGE: MetadataImage = Object.freeze({
  version: 0,
  clusterId: '',
  featureLevel: 0,
  nodes: new Map(),
  topics: SharedMap.empty<TopicMetadata>(),
  topicNamesById: SharedMap.empty<string>(),
  removedTopics: NOTHING_REMOVED,
  partitionCount: 0,
  nextProducerId: 0,
  access: SharedMap.empty<AccessEntry>(),
  groupConfigs: SharedMap.empty<Readonly<Record<string, string>>>(),
  clusterConfigs: {},
  clusterConfigsVersion: 0,
  nodeConfigs: new Map(),
  pushes: new Map(),
})

/** A partition in a record. Its place in the log says since when the partition is like that; only a snapshot has to say it in words. */
export type PartitionState = Omit<PartitionMetadata, 'changedVersion'> & Partial<Pick<PartitionMetadata, 'changedVersion'>>

export function partitionRecord(topicId: string, partition: number, state: PartitionState): PartitionRecord {
  return {
    topicId,
    partition,
    ...state,
    replicas: [...state.replicas],
    isr: [...state.isr],
    elr: [...state.elr],
    addingReplicas: [...state.addingReplicas],
    removingReplicas: [...state.removingReplicas],
  }
}
