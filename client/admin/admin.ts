/** The admin API. This class handles topics and settings, and exposes the other admin classes as properties. */
import { fromErrorDetail } from '../../protocol/grpc/error-wire.ts'
import { TidemarkError } from '../../protocol/errors.ts'
import {
  ConfigScope,
  type ConfigEntry as WireConfigEntry,
  type TopicDescription as WireTopicDescription,
} from '../../protocol/gen/tidemark/v1/cluster.ts'
import type { ErrorDetail } from '../../protocol/gen/tidemark/v1/errors.ts'
import type { PartitionLogDescription } from '../../protocol/gen/tidemark/v1/log.ts'
import { parseTime, type Time } from '../../protocol/text/times.ts'
import type { AdminCall } from './admin-call.ts'
import { Attempts, changeWithVersionCheck, readCurrentVersion } from './changes.ts'
import type { ClusterClient } from '../cluster-client.ts'
import { ClusterAdmin } from './cluster-admin.ts'
import { listOffsets, listPartitionOffsets, LATEST, toOffset } from '../consumer/positions.ts'
import type { ExportedConfiguration, ExportOptions } from './declarative/export-types.ts'
import type { AppliedChange, ApplyOptions, Configuration, ConfigurationPlan, DiffOptions } from './declarative/types.ts'
import { DelayedAdmin } from './delayed-admin.ts'
import { GroupAdmin } from './group-admin.ts'
import { QueueAdmin } from '../queue/queue-admin.ts'
import { deleteRecords, describeLogs } from '../leader-calls.ts'
import { type WithGaps, withGaps } from './offset-gaps.ts'
import { PushAdmin } from './webhook-admin.ts'
import { PreviewAdmin } from './preview-admin.ts'
import { QuotaAdmin } from './quota-admin.ts'
import { untilAborted } from '../../protocol/retry.ts'
import { RuleAdmin } from './acl-admin.ts'
import { AmqpAdmin } from './amqp-admin.ts'
import { ArchiveAdmin } from './archive-admin.ts'
import { MirrorAdmin } from './mirror-admin.ts'
import { RouteAdmin } from './route-admin.ts'
import { WorkflowAdmin } from './workflow-admin.ts'
import { ScheduleAdmin } from './schedule-admin.ts'
import { alterTopicConfigs, type CreatedTopic, type CreateTopicOptions, createTopic, deleteTopic, growTopic } from './topic-changes.ts'
import { nameOf, type TopicName } from '../topic.ts'
import { metadataRequest } from '../topic-metadata.ts'
import { TransactionAdmin } from './transaction-admin.ts'
import { UserAdmin } from './user-admin.ts'
import { withJson } from '../json-form.ts'
import { checkWholeNumbers } from '../arguments.ts'
import { checkCall, checkKnown } from '../known-options.ts'

export type { CreateTopicOptions } from './topic-changes.ts'

export type { TopicName } from '../topic.ts'

/** The backlog of one partition of a topic that has `backlog.max.records`. */
export interface PartitionBacklog {
  readonly partition: number
  readonly limit: number
  /** The backlog of the slowest group, or the number of all records if there is no group. */
  readonly records: number
  /** The queues and consumer groups that count and that the caller may describe, slowest first. */
  readonly groups: readonly {
    readonly group: string
    readonly records: number
    /** The records per second that the group has recently finished while it had a backlog. 0: none were observed. */
    readonly drainRate: number
    /** The time that the group needs for its backlog at that rate. Undefined if the rate is unknown. */
    readonly expectedWaitMs?: number | undefined
  }[]
}

/** The options of an admin call that queries partitions. */
export interface PartitionsCall extends AdminCall {
  /** The partitions to query. Default: all partitions of the topic. */
  readonly partitions?: readonly number[]
}

/** The leader and replicas of a partition. */
export interface PartitionDescription {
  readonly partition: number
  /** The node id of the leader, or -1 if there is none. */
  readonly leader: number
  /** The leader epoch, which is incremented on each leader change. */
  readonly leaderEpoch: number
  /** The node ids of the replicas, with the preferred leader first. */
  readonly replicas: readonly number[]
  /** The node ids of the in-sync replicas. */
  readonly isr: readonly number[]
}

/** A topic with its partitions. */
export interface TopicDescription {
  readonly name: string
  /** A unique id (22 characters of URL-safe base64), which distinguishes this topic from a recreated topic with the same name. */
  readonly topicId: string
  /** Whether this is an internal topic, such as `__consumer_offsets`. */
  readonly internal: boolean
  /** The hash function that maps keys to partitions: `murmur3` or `murmur2`. */
  readonly partitioner: string
  /** The replication factor. */
  readonly replicas: number
  /** The maximum size of a record batch, after compression. */
  readonly maxMessageBytes: number
  /**
   * The settings that are set on this topic, as text. Also includes `min.insync.replicas` if it has an implicit default. To see the
   * cluster-wide defaults too, use `describeConfigs`.
   */
  readonly configs: Readonly<Record<string, string>>
  /** The partitions of the topic, indexed by partition number. */
  readonly partitions: readonly PartitionDescription[]
}

/** The offset range of a partition and its size on the leader. */
export interface PartitionOffsets extends WithGaps {
  readonly topic: string
  readonly partition: number
  /** The log start offset. */
  readonly earliest: bigint
  /** The offset after the last record that all in-sync replicas have. */
  readonly highWatermark: bigint
  /** Read-committed consumers read up to this offset, exclusive. If absent, it equals the high watermark. */
  readonly lastStableOffset?: bigint
  /** The log end offset. Records at or above the high watermark are not committed yet. */
  readonly logEnd: bigint
  /** The total size of all segments, excluding indexes. */
  readonly sizeBytes: number
  readonly segmentCount: number
}

/** A partition that could not be queried, and the error. */
export interface FailedPartition {
  readonly partition: number
  readonly error: TidemarkError
}

/** A setting, its value, and where the value comes from. */
export interface ConfigEntry {
  readonly key: string
  readonly value: string
  readonly defaultValue: string
  /** Where the value was set: `topic`, `flag`, `environment`, `file` or `default`. */
  readonly source: string
  /** A description of the setting. */
  readonly text: string
  /** The type of the value: `bytes`, `duration`, `integer`, `choice`, `list`, `boolean` or `string`. */
  readonly type: string
}

/** A node of the cluster. */
export interface NodeInfo {
  readonly nodeId: number
  /** The advertised host of the node. */
  readonly host: string
  readonly port: number
  readonly rack: string
  /** For an additional node of `serve --cores`, the first node of its machine. */
  readonly firstNodeId?: number | undefined
  /** False if the node's session has expired. */
  readonly alive: boolean
  /** The node is in controlled shutdown and is transferring its leaderships. */
  readonly shuttingDown: boolean
  /** The node is being drained: its replicas are reassigned, and it receives no new ones. */
  readonly draining: boolean
  /** Set if the node's disk is full: approximately how many bytes must be freed before it accepts writes again. */
  readonly diskMissingBytes?: number | undefined
  /** Set if the node is degraded, so that other nodes lead its partitions: the cause and the evidence. */
  readonly degraded?: string | undefined
  /** The version of tidemark that the node runs. */
  readonly version: string
  /** The highest feature level that the node supports. */
  readonly featureLevel?: number | undefined
  /** The roles of the node: `broker`, `controller` or both. */
  readonly roles: readonly string[]
}

/** The state of the cluster according to the responding node. */
export interface ClusterDescription {
  readonly clusterId: string
  /** The node id of the active controller, or -1 if there is none. */
  readonly controllerId: number
  readonly nodes: readonly NodeInfo[]
  /** The feature level that a node must support to join the cluster. */
  readonly featureLevel?: number | undefined
}

/**
 * The admin API: `tidemark.admin`. Calls are retried until the client's `requestTimeout` (30 s by default) expires.
 *
 * If a change fails with the `outcome` `indeterminate`, it may still have been applied. The client sends at most 16 changes concurrently,
 * and queues the rest.
 */
export class Admin {
  readonly #client: ClusterClient
  /** Manages the quorum, nodes, reassignments and leader elections. */
  readonly cluster: ClusterAdmin
  /** Manages consumer groups. */
  readonly groups: GroupAdmin
  /** Manages quotas for users and client ids. */
  readonly quotas: QuotaAdmin
  /** Manages users, passwords and tokens. */
  readonly users: UserAdmin
  /** Manages ACLs. */
  readonly rules: RuleAdmin
  /** Manages queues. */
  readonly queues: QueueAdmin
  /** Counts, lists and cancels delayed records. */
  readonly delayed: DelayedAdmin
  /** Manages cron schedules. */
  readonly schedules: ScheduleAdmin
  /** Manages webhooks. */
  readonly push: PushAdmin
  /** Manages routes, which copy matching records to another topic. */
  readonly routes: RouteAdmin
  /** Lists workflows. */
  readonly workflows: WorkflowAdmin
  /** Manages the exchanges, queues and bindings of AMQP clients. */
  readonly amqp: AmqpAdmin
  /** Previews destructive changes, and confirms them. */
  readonly previews: PreviewAdmin
  /** Manages mirrors, which copy topics from another cluster and keep their offsets. */
  readonly mirrors: MirrorAdmin
  /** Inspects the archive in the object store, and restores topics and clusters from it. */
  readonly archive: ArchiveAdmin
  /** Lists and aborts transactions. */
  readonly transactions: TransactionAdmin

  constructor(client: ClusterClient) {
    this.#client = client
    this.cluster = new ClusterAdmin(client)
    this.groups = new GroupAdmin(client)
    this.quotas = new QuotaAdmin(client)
    this.users = new UserAdmin(client)
    this.rules = new RuleAdmin(client)
    this.queues = new QueueAdmin(client)
    this.delayed = new DelayedAdmin(client)
    this.schedules = new ScheduleAdmin(client)
    this.push = new PushAdmin(client)
    this.routes = new RouteAdmin(client)
    this.workflows = new WorkflowAdmin(client)
    this.amqp = new AmqpAdmin(client)
    this.previews = new PreviewAdmin(client)
    this.mirrors = new MirrorAdmin(client)
    this.archive = new ArchiveAdmin(client)
    this.transactions = new TransactionAdmin(client)
  }

  /** Returns the changes that `apply` would make, and changes nothing. Throws a `ConfigurationError` that lists all problems. */
  async diff(configuration: Configuration, options: DiffOptions = {}): Promise<ConfigurationPlan> {
    checkKnown(options, { prune: true, signal: true }, 'diff')
    return (await import('./declarative/apply.ts')).diff(this.#client, configuration, options)
  }

  /**
   * Creates and updates resources so that they match `configuration`, and returns the changes. Applying it again changes nothing, so an
   * application can call this at every startup. Throws a `ConfigurationError` before the first change, or an `ApplyError` after it.
   */
  async apply(configuration: Configuration, options: ApplyOptions = {}): Promise<AppliedChange[]> {
    return (await import('./declarative/apply.ts')).apply(this.#client, configuration, options)
  }

  /** Exports the resources that `apply` manages, without secrets. Throws if the caller may not see all of them. */
  async export(options: ExportOptions = {}): Promise<ExportedConfiguration> {
    return (await import('./declarative/export.ts')).exportConfiguration(this.#client, options)
  }

  /** Creates a topic. Resolves once the topic accepts writes. Throws `TOPIC_ALREADY_EXISTS` if the name is in use. */
  async createTopic(topic: TopicName, options: CreateTopicOptions = {}): Promise<CreatedTopic> {
    return createTopic(this.#client, nameOf(topic), options)
  }

  /** Permanently deletes a topic and its records. Throws `UNKNOWN_TOPIC`. */
  async deleteTopic(topic: TopicName, options: AdminCall = {}): Promise<void> {
    checkCall(options, 'deleteTopic')
    return deleteTopic(this.#client, nameOf(topic), options)
  }

  /**
   * Increases the partition count to `partitions`. This changes the mapping from keys to partitions for new records. Throws
   * `INVALID_PARTITIONS` if the topic already has at least that many. Also throws it for a compacted topic that has records, whose
   * deleted keys could remain in their former partitions, unless `force` is set.
   */
  async growTopic(
    topic: TopicName,
    partitions: number,
    options: AdminCall & { readonly validateOnly?: boolean; readonly force?: boolean } = {},
  ): Promise<void> {
    checkKnown(options, { validateOnly: true, force: true, signal: true }, 'growTopic')
    return growTopic(this.#client, nameOf(topic), partitions, options)
  }

  /** Describes all topics, sorted by name. */
  async listTopics(options: AdminCall = {}): Promise<TopicDescription[]> {
    checkCall(options, 'listTopics')
    const { topics } = await this.#client.call('describeTopics', metadataRequest(), options)
    return topics.map(descriptionOf)
  }

  /** Describes one topic. Throws `UNKNOWN_TOPIC`. */
  async describeTopic(topic: TopicName, options: AdminCall = {}): Promise<TopicDescription> {
    checkCall(options, 'describeTopic')
    const { topics } = await this.#client.call('describeTopics', metadataRequest([nameOf(topic)]), options)
    const [found] = topics
    throwIf(found?.error)
    if (found === undefined) throw new TidemarkError('UNKNOWN_TOPIC', `no topic named ${JSON.stringify(nameOf(topic))}`)
    return descriptionOf(found)
  }

  /** Returns the backlog of each partition, or an empty list if the topic has no `backlog.max.records`. */
  async backlog(topic: TopicName, options: AdminCall = {}): Promise<PartitionBacklog[]> {
    checkCall(options, 'backlog')
    return (await this.#client.call('describeBacklog', { topic: nameOf(topic) }, options)).partitions
  }

  /** Lists every setting of a topic, defaults included. */
  async describeConfigs(topic: TopicName, options: AdminCall = {}): Promise<ConfigEntry[]> {
    checkCall(options, 'describeConfigs')
    return this.#configs(ConfigScope.TOPIC, nameOf(topic), options)
  }

  /** Lists every setting of the responding node. */
  async describeNodeConfigs(options: AdminCall = {}): Promise<ConfigEntry[]> {
    checkCall(options, 'describeNodeConfigs')
    return this.#configs(ConfigScope.NODE, '', options)
  }

  /** Changes topic settings atomically. Settings listed in `reset` revert to their defaults. Throws `INVALID_CONFIG`. */
  async alterConfigs(
    topic: TopicName,
    change: { readonly set?: Readonly<Record<string, string>>; readonly reset?: readonly string[] },
    options: AdminCall & { readonly validateOnly?: boolean } = {},
  ): Promise<void> {
    checkKnown(options, { validateOnly: true, signal: true }, 'alterConfigs')
    checkKnown(change, { set: true, reset: true }, 'a change of settings')
    await alterTopicConfigs(this.#client, nameOf(topic), change, options)
  }

  /** Lists the cluster-wide topic defaults and replication throttles. With `nodeId`, lists the throttles of that node. */
  async describeClusterConfigs(options: AdminCall & { readonly nodeId?: number } = {}): Promise<ConfigEntry[]> {
    checkKnown(options, { nodeId: true, signal: true }, 'describeClusterConfigs')
    return this.#configs(ConfigScope.CLUSTER, String(options.nodeId ?? ''), options)
  }

  /**
   * Changes cluster-wide topic defaults and replication throttles atomically. With `nodeId`, changes the throttles of that node. A default
   * applies at once to every topic that does not override it. Throws `INVALID_CONFIG`.
   */
  async alterClusterConfigs(
    change: { readonly set?: Readonly<Record<string, string>>; readonly reset?: readonly string[] },
    options: AdminCall & { readonly nodeId?: number; readonly validateOnly?: boolean } = {},
  ): Promise<void> {
    checkKnown(options, { nodeId: true, validateOnly: true, signal: true }, 'alterClusterConfigs')
    checkKnown(change, { set: true, reset: true }, 'a change of settings')
    const resource = { scope: ConfigScope.CLUSTER, name: String(options.nodeId ?? '') }
    const alteration = { resource, set: { ...change.set }, reset: [...(change.reset ?? [])] }
    const attempts = new Attempts(options)
    const request = { resources: [alteration], validateOnly: options.validateOnly ?? false }
    const readVersion = (): Promise<number> => readCurrentVersion(this.#client, attempts.signal)
    const error = await changeWithVersionCheck(this.#client, attempts, readVersion, async (asOfVersion) => {
      return (await this.#client.call('alterConfigs', { ...request, asOfVersion }, attempts)).resources[0]?.error
    })
    attempts.throwIf(error)
  }

  /**
   * Returns the offset range and size of each partition. Throws if any partition's leader is unavailable; use `knownOffsets` for partial
   * results.
   */
  async offsets(topic: TopicName, options: PartitionsCall = {}): Promise<PartitionOffsets[]> {
    checkKnown(options, { partitions: true, signal: true }, 'offsets')
    const { offsets, failed } = await this.knownOffsets(topic, options)
    if (failed[0] !== undefined) throw failed[0].error
    return offsets
  }

  /**
   * Like `offsets`, but partitions whose leader does not respond within `timeoutMs` (default: the client's `requestTimeout`) are returned
   * in `failed`.
   */
  async knownOffsets(
    topic: TopicName,
    options: PartitionsCall & { readonly timeoutMs?: number } = {},
  ): Promise<{ readonly offsets: PartitionOffsets[]; readonly failed: readonly FailedPartition[] }> {
    checkKnown(options, { partitions: true, timeoutMs: true, signal: true }, 'knownOffsets')
    const { found, failed } = await describeLogs(this.#client, nameOf(topic), options)
    return { offsets: found.map(offsetsOf), failed: [...failed].map(([partition, error]) => ({ partition, error })) }
  }

  /** Finds the first record of each partition at or after a time. `offset` is undefined where there is none. */
  async offsetsForTimestamp(
    topic: TopicName,
    time: Time,
    options: PartitionsCall = {},
  ): Promise<{ readonly partition: number; readonly offset: bigint | undefined }[]> {
    checkKnown(options, { partitions: true, signal: true }, 'offsetsForTimestamp')
    const name = nameOf(topic)
    const info = await untilAborted(this.#client.refresh(name), options.signal)
    const numbers = options.partitions ?? info.partitions.keys()
    const partitions = [...numbers].map((partition) => ({ topic: name, partition }))
    const value = parseTime(time, this.#client.runtime.clock.now())
    const results = await listPartitionOffsets(this.#client, partitions, { $case: 'timestampMs', value }, options.signal)
    return results.map(({ partition, found, offset }) => withJson({ partition, offset: found ? BigInt(offset) : undefined }))
  }

  /**
   * Deletes the records of a partition below the offset `before`, or all current records. Returns the new log start offset. Throws
   * `OFFSET_OUT_OF_RANGE` if `before` is above the high watermark.
   */
  async deleteRecords(
    topic: TopicName,
    partition: number,
    before: bigint | number | `${number}` | 'all',
    options: AdminCall = {},
  ): Promise<bigint> {
    checkCall(options, 'deleteRecords')
    checkWholeNumbers({ partition })
    const topicPartition = { topic: nameOf(topic), partition }
    // Resolve `all` to an offset first, so that a delayed request cannot delete records written after this call.
    const uncommitted = { ...topicPartition, uncommitted: true }
    const end = async (): Promise<number> => (await listOffsets(this.#client, [uncommitted], LATEST, options.signal))[0] ?? 0
    const attempts = new Attempts(options)
    return attempts.run(async () => {
      const beforeOffset = before === 'all' ? await end() : toOffset(before)
      return BigInt(await deleteRecords(this.#client, { ...topicPartition, beforeOffset }, attempts))
    })
  }

  /** Lists the nodes of the cluster. `timeoutMs` defaults to the client's `requestTimeout`. */
  async describeCluster(options: AdminCall & { readonly timeoutMs?: number } = {}): Promise<ClusterDescription> {
    checkKnown(options, { timeoutMs: true, signal: true }, 'describeCluster')
    const { clusterId, controllerId, nodes, featureLevel } = await this.#client.describeCluster(options)
    return { clusterId, controllerId, nodes, featureLevel }
  }

  async #configs(scope: ConfigScope, name: string, options: AdminCall): Promise<ConfigEntry[]> {
    const { resources } = await this.#client.call('describeConfigs', { resources: [{ scope, name }] }, options)
    throwIf(resources[0]?.error)
    return (resources[0]?.entries ?? []).map((entry: WireConfigEntry) => ({ ...entry }))
  }
}

function descriptionOf(topic: WireTopicDescription): TopicDescription {
  return {
    name: topic.name,
    topicId: topic.topicId.toString('base64url'),
    internal: topic.internal,
    partitioner: topic.partitioner,
    replicas: topic.replicas,
    maxMessageBytes: topic.maxMessageBytes,
    configs: topic.configs,
    partitions: topic.partitions.map(({ partition, leader, leaderEpoch, replicas, isr }) => ({
      partition,
      leader,
      leaderEpoch,
      replicas,
      isr,
    })),
  }
}

function offsetsOf(log: PartitionLogDescription): PartitionOffsets {
  return withJson({
    topic: log.topic,
    partition: log.partition,
    earliest: BigInt(log.logStartOffset),
    highWatermark: BigInt(log.highWatermark),
    ...(log.lastStableOffset !== undefined && { lastStableOffset: BigInt(log.lastStableOffset) }),
    ...withGaps(log.gaps),
    logEnd: BigInt(log.logEndOffset),
    sizeBytes: log.sizeBytes,
    segmentCount: log.segmentCount,
  })
}

function throwIf(error: ErrorDetail | undefined): void {
  if (error !== undefined) throw fromErrorDetail(error)
}
