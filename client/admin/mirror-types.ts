/** The options and results of `MirrorAdmin`. */
import type { Duration, Size } from '../../protocol/text/units.ts'
import type { TopicName } from '../topic.ts'
import type { AdminCall } from './admin-call.ts'

/** How the nodes connect to the source: Kafka 2.4 or later, or another tidemark cluster. */
export interface MirrorSource {
  /** Bootstrap addresses, as `host:port`. A string can list several, separated by commas. */
  readonly brokers: string | readonly string[]
  /** `true` trusts the nodes' system CAs. Certificates and keys are PEM contents, not paths. `cert` and `key` enable mTLS. Default: no TLS. */
  readonly tls?:
    | boolean
    | { readonly ca?: string | Buffer; readonly cert?: string | Buffer; readonly key?: string | Buffer; readonly serverName?: string }
  /** The SASL credentials. Default: no SASL. */
  readonly sasl?: { readonly mechanism: 'PLAIN' | 'SCRAM-SHA-256' | 'SCRAM-SHA-512'; readonly user: string; readonly password: string }
}

/** The settings of a mirror. An update keeps those that it omits. Patterns are RE2 expressions that must match a whole name. */
export interface UpdateMirrorOptions extends AdminCall {
  /** The source, or only its addresses. An update replaces all of it, including the credentials, and must reach the same cluster. */
  readonly from?: string | MirrorSource
  /** The pattern of the topics to copy. An existing copy continues even if it no longer matches. Default: all except names with the prefix `__`. */
  readonly topics?: string
  /** The pattern of the topics to omit. Default: none. */
  readonly excludeTopics?: string
  /** The pattern of the consumer groups whose offsets are copied. An empty string selects none. Default: all. */
  readonly groups?: string
  /** Copies the ACLs, except those for administering the cluster. Default: false. */
  readonly acls?: boolean
  /** Copies the byte rate quotas. Default: false. */
  readonly quotas?: boolean
  /** The URL of a schema registry to import with its ids. It can contain a user and a password. An empty string ends the import. */
  readonly schemaRegistry?: string
  /** The bytes per second that each node may fetch, such as `'10MiB'`. Default: `'off'`. */
  readonly throttle?: Size
  /** Keeps records for at least this long, even if the source deletes them. Default: 0, which follows the source. */
  readonly retention?: Duration
}

/** The options of `admin.mirrors.create`. */
export interface CreateMirrorOptions extends UpdateMirrorOptions {
  /** The source, or only its addresses. */
  readonly from: string | MirrorSource
  /** Returns the plan and changes nothing. */
  readonly dryRun?: boolean
}

/** What a new mirror copies. The lists are empty if the mirror already existed, except in a dry run. */
export interface MirrorPlan {
  /** False in a dry run, or if an identical mirror exists. */
  readonly created: boolean
  /** `records` counts offsets, so it is an upper bound. `sizeBytes` is that of one replica, and needs `describe` on the source cluster. */
  readonly topics: readonly {
    readonly name: string
    readonly partitions: number
    readonly records: number
    readonly sizeBytes?: number | undefined
  }[]
  /** The groups that have offsets in those topics. */
  readonly groups: readonly string[]
  /** The users of the source that have no credentials here. Passwords cannot be copied. */
  readonly usersToCreate: readonly string[]
  /** In a dry run, the reasons why the mirror cannot be created, such as missing permissions. */
  readonly problems: readonly string[]
  /** Settings and features of the source that behave differently here. */
  readonly warnings: readonly string[]
}

/** The progress of one mirrored partition. */
export interface MirrorPartition {
  readonly topic: string
  readonly partition: number
  /** `blocked` needs an operator; see `error`. `stopped` means that a forced promotion is unfinished. */
  readonly state: 'copying' | 'blocked' | 'stopped' | 'promoted'
  /** One past the last copied offset. Undefined while no leader reports it. */
  readonly endOffset: bigint | undefined
  /** The number of offsets that remain to be copied. Undefined if it is unknown. */
  readonly lag: number | undefined
  /** The time since the copy was last known to be complete, or since copying began. About a second or less when it has caught up. */
  readonly lagMs: number
  /** The cause and remedy if the partition is blocked. Otherwise the error of the last fetch, which is retried. */
  readonly error: string | undefined
  /** Whether resuming with `skipMissing` unblocks the partition. */
  readonly isSkippable: boolean
}

/** The settings and progress of a mirror, without its secrets. `UpdateMirrorOptions` describes the settings. */
export interface MirrorDescription {
  readonly name: string
  /** The source. `mechanism` and `user` are undefined without SASL. */
  readonly from: {
    readonly brokers: readonly string[]
    readonly clusterId: string
    readonly tls: boolean
    readonly mechanism: string | undefined
    readonly user: string | undefined
  }
  /** The pattern of the copied topics. */
  readonly topics: string
  readonly excludeTopics: string
  readonly groups: string
  readonly acls: boolean
  readonly quotas: boolean
  /** The URL without its credentials. */
  readonly schemaRegistry: string | undefined
  /** The limit for each node. Undefined if there is none. */
  readonly throttleBytesPerSecond: number | undefined
  /** Undefined if the copies follow the retention of the source. */
  readonly retentionMs: number | undefined
  /** The principal that created or last updated the mirror. The mirror runs only while it has `alter` on the cluster. */
  readonly owner: string
  /** `blocked` means that a partition is blocked or stopped, or that the owner lacks the permission. */
  readonly state: 'running' | 'paused' | 'blocked' | 'promoted'
  /** The sum of the partitions' lags. Undefined if one is unknown. */
  readonly lag: number | undefined
  /** The highest `lagMs` of a partition. */
  readonly lagMs: number
  /** The estimated time to catch up. Undefined unless the lag is 0 or decreasing. */
  readonly remainingMs: number | undefined
  /** The partitions of the topics that the caller may describe. */
  readonly partitions: readonly MirrorPartition[]
  /** For example an unreachable source, or records that the source has received after a promotion. */
  readonly warnings: readonly string[]
}

/** The options of `admin.mirrors.verify`. */
export interface VerifyMirrorOptions extends AdminCall {
  /** The topics whose records are compared. Default: all. */
  readonly topics?: readonly TopicName[]
  /** Called after each page of records. */
  readonly onProgress?: (progress: { readonly comparedBytes: number }) => void
}

/** The result of comparing a mirror with its source. Records that are not copied yet are not differences. */
export interface MirrorVerification {
  /** The size of the record batches that were compared. */
  readonly comparedBytes: number
  /** The first difference in each partition that has one: a record batch, or the outcome of a transaction. */
  readonly differences: readonly string[]
  /** The group offsets that differ. Those of a group that is active at the source are normally a few seconds behind. */
  readonly groupDifferences: readonly string[]
}

/** The options of `admin.mirrors.resume`. */
export interface ResumeMirrorOptions extends AdminCall {
  /**
   * Unblocks partitions whose source deleted records or tombstones before they were copied. The copies then lack those. A list of blocked
   * partitions from `describe` accepts only the gaps that their errors name. `true` accepts every gap of every partition that is blocked
   * when the request arrives, until that partition catches up.
   */
  readonly skipMissing?: boolean | readonly Pick<MirrorPartition, 'topic' | 'partition' | 'error'>[]
}

/** The options of `admin.mirrors.promote`. */
export interface PromoteMirrorOptions extends AdminCall {
  /** Default: the whole mirror, which then copies nothing more. */
  readonly topics?: readonly TopicName[]
  /** Throws `MIRROR_NOT_READY` instead of promoting a topic that is not in this list. A node of version 0.4.0 ignores it. */
  readonly expectedTopics?: readonly TopicName[]
  /** Promotes without contacting the source. Records that were not copied are lost, and new records reuse their offsets. */
  readonly force?: boolean
}

/** Where the copy of a promoted partition ends. */
export interface PromotedPartition {
  readonly topic: string
  readonly partition: number
  /** One past the last copied offset. */
  readonly endOffset: bigint
  /** The timestamp of the last copied batch, in milliseconds since the Unix epoch. */
  readonly lastTimestampMs: number | undefined
  /** The open transactions, with the source's producer ids. They are aborted within seconds, but may have committed at the source. */
  readonly abortedTransactions: readonly { readonly producerId: number; readonly firstOffset: bigint }[]
}
