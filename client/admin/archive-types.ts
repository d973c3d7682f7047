/** The options and results of `tidemark.admin.archive`. */
import type { TidemarkError } from '../../protocol/errors.ts'
import type { Time } from '../../protocol/text/times.ts'
import type { TopicName } from '../topic.ts'
import type { AdminCall } from './admin-call.ts'
import type { WithGaps } from './offset-gaps.ts'

/** The options of `admin.archive.status`. */
export interface ArchiveStatusOptions extends AdminCall {
  /** Default: all topics that the caller may describe, including internal ones. */
  readonly topics?: readonly TopicName[]
}

/** The state of the archive. */
export interface ArchiveStatus {
  /** False if no responding node has an `archive.url`. */
  readonly enabled: boolean
  /** The `archive.url` of the responding node. Undefined if it has none, or if the caller may not describe the cluster. */
  readonly url: string | undefined
  readonly clusterId: string
  /** The `archive.every` of the nodes: how long records may wait before they are uploaded. */
  readonly everyMs: number
  /** Sorted by name. */
  readonly topics: readonly TopicArchiveStatus[]
  /**
   * The backup of the cluster metadata: when it was last written, and whether the metadata has changed since. Undefined if no node
   * reported it.
   */
  readonly metadata: { readonly archivedAt: Date | undefined; readonly pending: boolean } | undefined
  /** Undefined if no node reported it, or if not all nodes support restore points. */
  readonly point: RestorePointStatus | undefined
  /** Errors that concern a whole node, including a failure to reach it. Empty if the caller may not describe the cluster. */
  readonly nodeErrors: readonly { readonly nodeId: number; readonly error: TidemarkError }[]
}

/** A moment to which the whole cluster can be restored. */
export interface RestorePoint {
  readonly takenAt: Date
  /** True if it was created by `createPoint`. Such points are not thinned within `archive.kept`. */
  readonly requested: boolean
}

/** The newest restore point. */
export interface RestorePointStatus {
  /** Undefined if there is none yet. */
  readonly takenAt: Date | undefined
  /** The point has all writes before this time, which advances while the cluster is idle. Without a point, when the attempts began. */
  readonly currentAt: Date
  /** The time since `currentAt`. Values up to `archive.every` are normal. */
  readonly ageMs: number
  /** True if the cluster has changed since the point, or a broker has not reported. */
  readonly pending: boolean
  /** True if `ageMs` is much more than `archive.every`. */
  readonly behind: boolean
  /** Set while several attempts in a row have failed. */
  readonly error: TidemarkError | undefined
}

/** The archive of one topic. */
export interface TopicArchiveStatus {
  readonly name: string
  /** False if the topic is left out of the archive. */
  readonly enabled: boolean
  readonly partitions: readonly PartitionArchiveStatus[]
}

/** The archive of one partition. */
export interface PartitionArchiveStatus extends WithGaps {
  readonly partition: number
  /** The first archived offset. */
  readonly startOffset: bigint
  /** One past the last archived offset. Equals `startOffset` if nothing is archived. */
  readonly endOffset: bigint
  /** Records below this offset are only in the archive. */
  readonly localStartOffset: bigint
  readonly sizeBytes: number
  /** For a restored partition: the bytes that are still read from the source of the restore, because they have not been copied yet. */
  readonly borrowedBytes: number
  /** Undefined if the leader did not respond or does not archive the partition. */
  readonly progress: ArchiveProgress | undefined
  /** True if the leader reports an error, or records have waited much longer than `archive.every`. */
  readonly behind: boolean
}

/** A leader's progress in archiving one partition. */
export interface ArchiveProgress {
  /** The last stable offset, up to which records can be archived. */
  readonly stableOffset: bigint
  /** Above `stableOffset` while records wait for an open transaction to end. They count in `pendingBytes` and `lagMs`. */
  readonly highWatermark: bigint
  /** The approximate size of the records that wait to be archived. */
  readonly pendingBytes: number
  /** How long the oldest of these records has waited under this leader. */
  readonly lagMs: number
  /** True while a new leader looks for later records in the archive, or loads its log from there. */
  readonly loading: boolean
  /** Why the last attempt failed. Undefined after a success. */
  readonly error: TidemarkError | undefined
}

/** Selects the archive of a cluster. */
export interface ArchiveSourceOptions extends AdminCall {
  /** The store, such as `s3://acme/prod`. The node reaches it with its own endpoint and credentials. Default: its `archive.url`. */
  readonly url?: string
  /** The id of the archived cluster. Needed only if the store has several clusters that could be meant. */
  readonly cluster?: string
}

/** The contents of a store. */
export interface ArchiveContents {
  /** All clusters in the store, most recently written first. */
  readonly clusters: readonly ArchivedCluster[]
  /** The cluster whose topics are listed. Undefined if the options do not determine one. */
  readonly clusterId: string | undefined
  /** Sorted by name. */
  readonly topics: readonly ArchivedTopic[]
  /** The restore points of that cluster, oldest first. */
  readonly points: readonly RestorePoint[]
}

/** A cluster that has an archive in the object store. */
export interface ArchivedCluster {
  readonly clusterId: string
  /** When its metadata was last written. Undefined if never. */
  readonly archivedAt: Date | undefined
}

/** A topic that can be restored. */
export interface ArchivedTopic {
  readonly name: string
  readonly topicId: string
  readonly partitions: number
  /** True if the topic was deleted. It can be restored for `archive.kept`. */
  readonly deleted: boolean
}

/** The options of `admin.archive.verify`. */
export interface VerifyArchiveOptions extends ArchiveStatusOptions {
  /** Called after each verified part. `totalBytes` grows if records are archived meanwhile. */
  readonly onProgress?: (progress: { readonly verifiedBytes: number; readonly totalBytes: number }) => void
}

/** The result of `admin.archive.verify`. */
export interface ArchiveVerification {
  readonly verifiedBytes: number
  /** Sorted by topic, partition and offset. Empty if the archive is intact. */
  readonly problems: readonly ArchiveProblem[]
}

/** Offsets that cannot be read from the archive: from `startOffset` up to, but excluding, `endOffset`. */
export interface ArchiveProblem {
  readonly topic: string
  readonly partition: number
  readonly startOffset: bigint
  readonly endOffset: bigint
  /** Names the object and the fault. */
  readonly message: string
}

/** The options of `admin.archive.restoreTopic`. */
export interface RestoreTopicOptions extends ArchiveSourceOptions {
  /** The name of the new topic. Default: the name of the archived topic. */
  readonly as?: string
  /** Ends each partition before its first record with this timestamp or a later one, such as `'-2h'`. A compacted topic gets its values of that time. */
  readonly until?: Time
  /** Also restores the records that retention or `deleteRecords` has removed within `archive.kept`. Default false. */
  readonly includeDeleted?: boolean
  /** Selects one of several archived topics with this name. Default: the most recent one. */
  readonly topicId?: string
  /** The replication factor. Default: that of the archived topic. */
  readonly replicas?: number
  /** Settings that replace those of the archived topic, such as `{ 'retention.ms': 'unlimited' }`. */
  readonly config?: Readonly<Record<string, string>>
}

/** A topic that was created from the archive. */
export interface RestoredTopic {
  readonly name: string
  readonly partitions: readonly RestoredPartition[]
}

/** The result of `admin.archive.restoreTopic`. */
export interface RestoreTopicResult extends RestoredTopic {
  /** The moment that was restored: `until`, an earlier restore point, or the timestamp of the newest record. Undefined for an empty topic. */
  readonly asOf: Date | undefined
  readonly warnings: readonly string[]
}

/** The offsets of a restored partition: from `startOffset` up to, but excluding, `endOffset`. */
export interface RestoredPartition extends WithGaps {
  readonly partition: number
  readonly startOffset: bigint
  readonly endOffset: bigint
  /** The offset of the first new record. Present if this restore has skipped the offsets from `endOffset` to there. */
  readonly nextOffset?: bigint
  readonly sizeBytes: number
}

/** The options of `admin.archive.restoreCluster`. */
export interface RestoreClusterOptions extends ArchiveSourceOptions {
  /** The highest replication factor to use. Default: each topic keeps its own. */
  readonly replicas?: number
  /** Restores the newest restore point at or before this time, such as `'-2h'`. Default: the newest point. */
  readonly until?: Time
  /** Restores each partition's newest archived records instead of a point. They are not from one moment. Default false. */
  readonly latest?: boolean
  /** New records continue at the restored end offsets, so they get the ids of any lost records. For planned migrations. Default false. */
  readonly reuseOffsets?: boolean
  /** Called after each step with the numbers of topics. */
  readonly onProgress?: (progress: { readonly restoredTopics: number; readonly remainingTopics: number }) => void
}

/** The result of `admin.archive.restoreCluster`. */
export interface RestoredCluster {
  /** The id of the archived cluster. This cluster keeps its own id. */
  readonly clusterId: string
  /** The time of the restore point. Undefined if the newest records were restored instead. */
  readonly asOf: Date | undefined
  /** The topics that this call has restored. It omits those of an interrupted earlier attempt. */
  readonly topics: readonly RestoredTopic[]
  readonly warnings: readonly string[]
}
