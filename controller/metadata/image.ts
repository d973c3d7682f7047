/**
 * The metadata image: an immutable view of the cluster's state after all batches below `version`.
 *
 * The same records produce the same image on every node. Applying records creates a new image that shares its unchanged parts with the old
 * one.
 */
import type {
  ArchiveState,
  DeadLetterState,
  Degradation,
  PartitionRecord,
  StoredMirror,
  StoredRoute,
  StoredSubscription,
  TopicMirror,
} from '../../protocol/gen/tidemark/v1/metadata.ts'
import type { TopicConfig } from '../../protocol/settings/topic-config.ts'
import type { AccessChange, AccessEntry } from './access-entry.ts'
import { NOTHING_REMOVED, type RemovedTopics, type RestorableTopics } from './removed-topics.ts'
import { SharedMap } from './shared-map.ts'
import { EMPTY_TOPOLOGY, type Topology } from './topology.ts'

export interface NodeMetadata {
  readonly nodeId: number
  readonly incarnationId: string
  readonly directoryId: string
  /** How many times the node had started with its data directory when it registered, or 0 if it does not track that. */
  readonly starts: number
  readonly host: string
  readonly port: number
  /** Additional advertised addresses for other networks, as `host:port`. */
  readonly alternatives: readonly string[]
  readonly rack: string
  /** For an additional node of `serve --cores`, the first node of its machine. */
  readonly firstNodeId?: number | undefined
  /** The release, followed by the node's feature level if it declares one. See `feature-levels.ts`. */
  readonly version: string
  readonly roles: readonly string[]
  /** Identifies this incarnation (process run) of the node. Higher than the epoch of every earlier registration. */
  readonly nodeEpoch: number
  /**
   * A fenced node leads no partition and is in no ISR. A node is fenced from its registration until it has caught up with the metadata, and
   * again when its session expires.
   */
  readonly fenced: boolean
  /** The metadata version at which this run was last fenced. Undefined if it was not, or if an earlier release wrote the snapshot. */
  readonly fencedVersion?: number | undefined
  /** The node is in controlled shutdown and is transferring its leaderships. */
  readonly shuttingDown: boolean
  /** An operator is draining the node. It gets no new replicas. */
  readonly draining: boolean
  /**
   * If the node's disk is full, the approximate number of bytes that must be freed. Such a node gets no new replicas, and leads a partition
   * only if no in-sync replica has free space.
   */
  readonly diskMissingBytes: number | undefined
  /** Throttle for reassignments that drain the node or give it its share of replicas, in bytes per second. Undefined means unlimited. */
  readonly moveThrottle?: number | undefined
  /** Set while the node is degraded. See `degradation.ts`. */
  readonly degradation?: Degradation | undefined
  /** The metadata version of the node's last change. */
  readonly changedVersion: number
}

export interface PartitionMetadata {
  readonly replicas: readonly number[]
  readonly isr: readonly number[]
  /** The leader's node id, or -1 if there is no leader. */
  readonly leader: number
  readonly leaderEpoch: number
  readonly partitionEpoch: number
  /**
   * Eligible leader replicas (ELR): replicas whose removal left the ISR below `min.insync.replicas`. They have all committed records,
   * because the high watermark does not advance while the ISR is below that minimum.
   */
  readonly elr: readonly number[]
  /**
   * The replicas that a reassignment adds, and those that it removes on completion. Both are subsets of `replicas`. A replica in both lists
   * was added by a reassignment that was then cancelled.
   */
  readonly addingReplicas: readonly number[]
  readonly removingReplicas: readonly number[]
  /** Throttle for replication to `addingReplicas`, in bytes per second. Undefined if unlimited or no reassignment is in progress. */
  readonly moveThrottle?: number | undefined
  /** While the partition has no leader, the node id of its last leader. -1 if it has a leader or the last one is unknown. */
  readonly lastKnownLeader: number
  /** The leader epoch of the last election that could not verify that the new leader had all committed records. */
  readonly unverifiedEpoch?: number | undefined
  /** The metadata version of the partition's last change. */
  readonly changedVersion: number
}

export interface TopicMetadata {
  readonly name: string
  readonly topicId: string
  readonly internal: boolean
  /** The metadata version that has created the topic. Absent if that happened before a snapshot of an earlier version. */
  readonly createdVersion?: number | undefined
  /** The metadata version of the last change to a setting or the partition count. */
  readonly changedVersion: number
  /** The settings that were set explicitly on this topic, as unparsed strings. */
  readonly configs: Readonly<Record<string, string>>
  /** True if the topic's `min.insync.replicas` defaults to `USUAL_MIN_ISR` (2) instead of 1. False if the topic sets a value explicitly. */
  readonly hasImplicitMinIsr?: boolean
  /**
   * True while the topic is to be raised to the standard replication factor. False if a lower factor was chosen, or after it was raised.
   * Absent if the topic was created with the standard factor, or before feature level 9.
   */
  readonly hasDefaultReplicas?: boolean | undefined
  /** The effective settings, including defaults. */
  readonly config: TopicConfig
  /** Indexed by partition number. */
  readonly partitions: readonly PartitionMetadata[]
  /** The archive states, by partition number. Absent if no partition has one. */
  readonly archives?: ReadonlyMap<number, ArchiveState> | undefined
  /** Identifies the request that has restored the topic. */
  readonly restoreId?: string | undefined
  /** True if partitions were added, which moves keys. Absent if that happened before a snapshot of an earlier version. */
  readonly hasGrown?: boolean | undefined
  /** The owner and the former values of `jobs.dead.letter.topic`. Absent if the setting was never changed. */
  readonly deadLetters?: DeadLetterState | undefined
  /** Set if an existing mirror has created the topic. See `mirror-state.ts`. */
  readonly mirror?: TopicMirror | undefined
}

export interface MetadataImage {
  /**
   * The number of batches applied, which is also the offset of the next one. Clients see it as `metadata_version`. The empty image has
   * version 0.
   */
  readonly version: number
  /** The cluster id. Empty until the first metadata record assigns it. */
  readonly clusterId: string
  /** The feature level that a node must support to join the cluster. */
  readonly featureLevel: number
  readonly nodes: ReadonlyMap<number, NodeMetadata>
  /** All topics, keyed by name. The iteration order is unspecified. */
  readonly topics: SharedMap<TopicMetadata>
  readonly topicNamesById: SharedMap<string>
  readonly removedTopics: RemovedTopics
  readonly restorableTopics: RestorableTopics
  /** The number of partitions across all topics. */
  readonly partitionCount: number
  /** The first producer id that has not been allocated. */
  readonly nextProducerId: number
  /** No schema has a higher id. */
  readonly highestSchemaId: number
  /** Credentials, tokens, ACLs and quotas, keyed by `accessKey`. */
  readonly access: SharedMap<AccessEntry>
  /** The settings that were set explicitly on each group, as unparsed strings, keyed by group name. */
  readonly groupConfigs: SharedMap<Readonly<Record<string, string>>>
  /** The cluster-wide values of the settings in `protocol/settings/cluster-config.ts`, as unparsed strings. */
  readonly clusterConfigs: Readonly<Record<string, string>>
  /** The metadata version of the last change to `clusterConfigs`, or 0 if there was none. */
  readonly clusterConfigsVersion: number
  /** Per-node overrides of `clusterConfigs`, keyed by node id. */
  readonly nodeConfigs: ReadonlyMap<number, Readonly<Record<string, string>>>
  /** Webhooks, keyed by name. */
  readonly pushes: ReadonlyMap<string, StoredSubscription>
  /** Routes, keyed by name. */
  readonly routes: ReadonlyMap<string, StoredRoute>
  /** Mirrors, keyed by name. */
  readonly mirrors: ReadonlyMap<string, StoredMirror>
  readonly topology: Topology
}

export interface PartitionChange {
  /** The topic after the change. */
  readonly topic: TopicMetadata
  readonly partition: number
}

/**
 * The changes made by a batch. Subscribers must process removals first, because a batch can delete a topic and create another with the same
 * name.
 */
export interface MetadataDelta {
  /** Created or changed topics, in their new state. */
  readonly changedTopics: readonly TopicMetadata[]
  /** The subset of `changedTopics` that is new. */
  readonly createdTopics: readonly TopicMetadata[]
  /** Deleted topics, in their last state. */
  readonly removedTopics: readonly TopicMetadata[]
  /** Created or changed partitions of topics that still exist. */
  readonly changedPartitions: readonly PartitionChange[]
  /** Nodes that registered or changed state. */
  readonly changedNodes: readonly NodeMetadata[]
  readonly removedNodes: readonly number[]
  /** Credentials, tokens, ACLs and quotas that were set or removed. */
  readonly changedAccess: readonly AccessChange[]
  /** Names of groups whose settings changed. */
  readonly changedGroups: readonly string[]
  /** Set if only archive states changed. A large cluster has many such batches, and they concern few subscribers. */
  readonly isArchiveProgress?: true
}

export const EMPTY_IMAGE: MetadataImage = Object.freeze({
  version: 0,
  clusterId: '',
  featureLevel: 0,
  nodes: new Map(),
  topics: SharedMap.empty<TopicMetadata>(),
  topicNamesById: SharedMap.empty<string>(),
  removedTopics: NOTHING_REMOVED,
  restorableTopics: new Map(),
  partitionCount: 0,
  nextProducerId: 0,
  highestSchemaId: 0,
  access: SharedMap.empty<AccessEntry>(),
  groupConfigs: SharedMap.empty<Readonly<Record<string, string>>>(),
  clusterConfigs: {},
  clusterConfigsVersion: 0,
  nodeConfigs: new Map(),
  pushes: new Map(),
  routes: new Map(),
  mirrors: new Map(),
  topology: EMPTY_TOPOLOGY,
})

/** A partition's state in a record. `changedVersion` is implied by the record's position in the log, so only snapshots store it. */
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
