/** Administration of topics: creates, changes, describes and deletes them. The other classes of `tidemark.admin` do the rest. */
import { fromErrorDetail } from '../../protocol/error-wire.ts'
import { TidemarkError } from '../../protocol/errors.ts'
import {
  ConfigScope,
  type ConfigEntry as WireConfigEntry,
  type TopicDescription as WireTopicDescription,
} from '../../protocol/gen/tidemark/v1/cluster.ts'
import type { ErrorDetail } from '../../protocol/gen/tidemark/v1/errors.ts'
import type { PartitionLogDescription } from '../../protocol/gen/tidemark/v1/log.ts'
import { parseTime, type Time } from '../../protocol/times.ts'
import { Attempts, changePresent, presentVersion } from './changes.ts'
import type { ClusterClient } from '../cluster-client.ts'
import { ClusterAdmin } from './cluster-admin.ts'
import { askOffsets, askPartitions, LATEST, toOffset } from '../consumer/positions.ts'
import { DelayedAdmin } from './delayed-admin.ts'
import { GroupAdmin } from './group-admin.ts'
import { QueueAdmin } from '../queue/queue-admin.ts'
import { deleteRecords, describeLogs } from '../leader-calls.ts'
import { PushAdmin } from './webhook-admin.ts'
import { QuotaAdmin } from './quota-admin.ts'
import { untilAborted } from '../../protocol/retry.ts'
import { RuleAdmin } from './acl-admin.ts'
import { ScheduleAdmin } from './schedule-admin.ts'
import { changeTopic, type CreatedTopic, type CreateTopicOptions, createTopic, deleteTopic, growTopic } from './topic-changes.ts'
import { nameOf, type TopicName } from '../topic.ts'
import { topicsNow } from '../topic-metadata.ts'
import { UserAdmin } from './user-admin.ts'

export type { CreateTopicOptions } from './topic-changes.ts'

export type { TopicName } from '../topic.ts'

/** What every call of administration takes. Without an answer a call fails after the `requestTimeout` of the connection. */
export interface AdminCall {
  /** Gives the call up: it rejects with `CANCELLED`. */
  readonly signal?: AbortSignal
}

export interface PartitionsCall extends AdminCall {
  /** The partitions to ask about. Default: all partitions of the topic. */
  readonly partitions?: readonly number[]
}

/** Where the replicas of a partition are, and which of them leads. */
export interface PartitionDescription {
  readonly partition: number
  /** The id of the node that leads the partition. -1: it has no leader at the moment. */
  readonly leader: number
  /** Grows with each new leader. */
  readonly leaderEpoch: number
  /** The ids of the nodes that keep a replica, the preferred leader first. */
  readonly replicas: readonly number[]
  /** The replicas that are in sync with the leader. */
  readonly isr: readonly number[]
}

/** A topic with its partitions. */
export interface TopicDescription {
  readonly name: string
  /** Identifies the topic even if another one gets its name later: 22 characters of URL-safe base64. */
  readonly topicId: string
  /** True for topics that tidemark keeps for itself. */
  readonly internal: boolean
  /** The hash that picks the partition of a key: `murmur3` or `murmur2`. */
  readonly partitioner: string
  /** How many replicas each partition has. */
  readonly replicas: number
  /** The largest record batch that the topic takes, after compression. */
  readonly maxMessageBytes: number
  /** The topic's own settings and an implicit `min.insync.replicas`, as text. `describeConfigs` includes the cluster-wide defaults. */
  readonly configs: Readonly<Record<string, string>>
  /** The partitions by number, from 0 on. */
  readonly partitions: readonly PartitionDescription[]
}

/** Where a partition begins and ends, and how large it is on its leader. */
export interface PartitionOffsets {
  readonly topic: string
  readonly partition: number
  /** The offset of the oldest record that can be read. */
  readonly earliest: bigint
  /** One past the last record that can be read. */
  readonly highWatermark: bigint
  /** One past the last record of the log. Records from the high watermark on are not committed yet. */
  readonly logEnd: bigint
  /** Bytes of all segments, without indexes. */
  readonly sizeBytes: number
  readonly segmentCount: number
}

/** A partition whose leader gave no answer, and why. */
export interface FailedPartition {
  readonly partition: number
  readonly error: TidemarkError
}

/** A setting, its value, and where the value comes from. */
export interface ConfigEntry {
  readonly key: string
  readonly value: string
  readonly defaultValue: string
  /**
   * `topic`, `flag`, `environment`, `file` or `default`.
   */
  readonly source: string
  /** What the setting does. */
  readonly text: string
  /**
   * `bytes`, `duration`, `integer`, `choice`, `list`, `boolean` or `string`.
   */
  readonly type: string
}

/** A node of the cluster. */
export interface NodeInfo {
  readonly nodeId: number
  /** Where clients reach the node. */
  readonly host: string
  readonly port: number
  readonly rack: string
  /** False: the node was silent for longer than its session. */
  readonly alive: boolean
  /** The node is about to stop, and hands its partitions over to other leaders. */
  readonly shuttingDown: boolean
  /** The node gets no new replicas, and those it has move to other nodes. */
  readonly draining: boolean
  /**
   * The disk of the node is full. About this many bytes have to become free before the node takes records again. Undefined: there is room.
   */
  readonly diskMissingBytes?: number | undefined
  /** The version of tidemark that the node runs. */
  readonly version: string
  /** The highest feature level that the node supports. Undefined if the responding node is too old to report it. */
  readonly featureLevel?: number | undefined
  /**
   * `broker`, `controller` or both.
   */
  readonly roles: readonly string[]
}

/** The cluster as the node that answered knows it. */
export interface ClusterDescription {
  readonly clusterId: string
  /** The id of the node with the active controller. -1: there is none at the moment. */
  readonly controllerId: number
  readonly nodes: readonly NodeInfo[]
  /** The feature level that a node must support to join the cluster. Undefined if the responding node is too old to report it. */
  readonly featureLevel?: number | undefined
}

/**
 * Administration of a cluster: `tidemark.admin`. A call is retried until the `requestTimeout` of the connection (30 s by default) has
 * passed.
 *
 * The error of a change has an `outcome`: after `indeterminate` the change may have been made all the same.
 */
export class Admin {
  readonly #client: ClusterClient
  /** Administration of the quorum, the nodes, and the places of replicas and leaders. */
  readonly cluster: ClusterAdmin
  /** Administration of consumer groups. */
  readonly groups: GroupAdmin
  /** How much users and clients may write and read. */
  readonly quotas: QuotaAdmin
  /** Administration of users, with their passwords and tokens. */
  readonly users: UserAdmin
  /** Administration of rights: who may do what. */
  readonly rules: RuleAdmin
  /** Administration of queues. */
  readonly queues: QueueAdmin
  /** Counts, lists and cancels delayed records. */
  readonly delayed: DelayedAdmin
  /** Administration of schedules: records that are written again and again. */
  readonly schedules: ScheduleAdmin
  /** Administration of push subscriptions: records that nodes send to an address. */
  readonly push: PushAdmin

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
  }

  /** Creates a topic. Resolves once the topic takes records. Throws `TOPIC_ALREADY_EXISTS`. */
  createTopic(topic: TopicName, options: CreateTopicOptions = {}): Promise<CreatedTopic> {
    return createTopic(this.#client, nameOf(topic), options)
  }

  /** Deletes a topic with all its records, for good. Throws `UNKNOWN_TOPIC`. */
  deleteTopic(topic: TopicName, options: AdminCall = {}): Promise<void> {
    return deleteTopic(this.#client, nameOf(topic), options)
  }

  /**
   * Adds partitions until the topic has `partitions` of them. New records of a key may then go to another partition than older ones. Throws
   * `INVALID_PARTITIONS` when the topic already has as many.
   */
  growTopic(topic: TopicName, partitions: number, options: AdminCall & { readonly validateOnly?: boolean } = {}): Promise<void> {
    return growTopic(this.#client, nameOf(topic), partitions, options)
  }

  /** Describes all topics, sorted by name. */
  async listTopics(options: AdminCall = {}): Promise<TopicDescription[]> {
    const { topics } = await this.#client.call('describeTopics', topicsNow(), options)
    return topics.map(descriptionOf)
  }

  /** Describes one topic. Throws `UNKNOWN_TOPIC`. */
  async describeTopic(topic: TopicName, options: AdminCall = {}): Promise<TopicDescription> {
    const { topics } = await this.#client.call('describeTopics', topicsNow([nameOf(topic)]), options)
    const [found] = topics
    throwIf(found?.error)
    if (found === undefined) throw new TidemarkError('UNKNOWN_TOPIC', `no topic named ${JSON.stringify(nameOf(topic))}`)
    return descriptionOf(found)
  }

  /** Lists every setting of a topic, defaults included. */
  describeConfigs(topic: TopicName, options: AdminCall = {}): Promise<ConfigEntry[]> {
    return this.#configs(ConfigScope.TOPIC, nameOf(topic), options)
  }

  /** Lists every setting of the node that answers. */
  describeNodeConfigs(options: AdminCall = {}): Promise<ConfigEntry[]> {
    return this.#configs(ConfigScope.NODE, '', options)
  }

  /** Changes settings of a topic: all of them or none. Settings named in `reset` go back to their default. Throws `INVALID_CONFIG`. */
  async alterConfigs(
    topic: TopicName,
    change: { readonly set?: Readonly<Record<string, string>>; readonly reset?: readonly string[] },
    options: AdminCall & { readonly validateOnly?: boolean } = {},
  ): Promise<void> {
    const resource = { scope: ConfigScope.TOPIC, name: nameOf(topic) }
    const wanted = { resource, set: { ...change.set }, reset: [...(change.reset ?? [])] }
    const attempts = new Attempts(options)
    const request = { resources: [wanted], validateOnly: options.validateOnly ?? false }
    const error = await changeTopic(this.#client, resource.name, attempts, async (asOfVersion) => {
      return (await this.#client.call('alterConfigs', { ...request, asOfVersion }, attempts)).resources[0]?.error
    })
    attempts.throwIf(error)
  }

  /** Lists the cluster-wide topic defaults and replication throttles. With `nodeId`, lists the throttles of that node. */
  describeClusterConfigs(options: AdminCall & { readonly nodeId?: number } = {}): Promise<ConfigEntry[]> {
    return this.#configs(ConfigScope.CLUSTER, String(options.nodeId ?? ''), options)
  }

  /**
   * Changes cluster-wide topic defaults and replication throttles atomically. With `nodeId`, changes the throttles of that node. A default
   * applies at once to every topic that does not override it. Throws `INVALID_CONFIG`, or `UPGRADE_REQUIRED` during a rolling upgrade.
   */
  async alterClusterConfigs(
    change: { readonly set?: Readonly<Record<string, string>>; readonly reset?: readonly string[] },
    options: AdminCall & { readonly nodeId?: number; readonly validateOnly?: boolean } = {},
  ): Promise<void> {
    const resource = { scope: ConfigScope.CLUSTER, name: String(options.nodeId ?? '') }
    const wanted = { resource, set: { ...change.set }, reset: [...(change.reset ?? [])] }
    const attempts = new Attempts(options)
    const request = { resources: [wanted], validateOnly: options.validateOnly ?? false }
    const look = (): Promise<number> => presentVersion(this.#client, attempts.signal)
    const error = await changePresent(this.#client, attempts, look, async (asOfVersion) => {
      return (await this.#client.call('alterConfigs', { ...request, asOfVersion }, attempts)).resources[0]?.error
    })
    attempts.throwIf(error)
  }

  /**
   * Tells where each partition of a topic begins and ends, and how large it is. Throws when the leader of any of them gives no answer;
   * `knownOffsets` returns the others.
   */
  async offsets(topic: TopicName, options: PartitionsCall = {}): Promise<PartitionOffsets[]> {
    const { offsets, failed } = await this.knownOffsets(topic, options)
    if (failed[0] !== undefined) throw failed[0].error
    return offsets
  }

  /**
   * Like `offsets`, but a partition whose leader gives no answer within `timeoutMs` (default: the `requestTimeout` of the connection) is
   * returned in `failed` beside the others.
   */
  async knownOffsets(
    topic: TopicName,
    options: PartitionsCall & { readonly timeoutMs?: number } = {},
  ): Promise<{ readonly offsets: PartitionOffsets[]; readonly failed: readonly FailedPartition[] }> {
    const { found, failed } = await describeLogs(this.#client, nameOf(topic), options)
    return { offsets: found.map(offsetsOf), failed: [...failed].map(([partition, error]) => ({ partition, error })) }
  }

  /** Finds the first record of each partition at or after a time. `offset` is undefined where there is none. */
  async offsetsForTimestamp(
    topic: TopicName,
    time: Time,
    options: PartitionsCall = {},
  ): Promise<{ readonly partition: number; readonly offset: bigint | undefined }[]> {
    const name = nameOf(topic)
    const info = await untilAborted(this.#client.refresh(name), options.signal)
    const numbers = options.partitions ?? info.partitions.keys()
    const wanted = [...numbers].map((partition) => ({ topic: name, partition }))
    const value = parseTime(time, this.#client.runtime.clock.now())
    const answers = await askPartitions(this.#client, wanted, { $case: 'timestampMs', value }, options.signal)
    return answers.map(({ partition, found, offset }) => ({ partition, offset: found ? BigInt(offset) : undefined }))
  }

  /**
   * Deletes the records of a partition before the offset `before`, or all that it has now. Returns the offset at which the partition begins
   * from then on. Throws `OFFSET_OUT_OF_RANGE` when `before` is above the high watermark.
   */
  async deleteRecords(topic: TopicName, partition: number, before: bigint | 'all', options: AdminCall = {}): Promise<bigint> {
    const one = { topic: nameOf(topic), partition }
    // A request for `all` would also delete what is written before the request has its turn.
    const end = async (): Promise<number> => (await askOffsets(this.#client, [one], LATEST, options.signal))[0] ?? 0
    const beforeOffset = before === 'all' ? await end() : toOffset(before)
    return BigInt(await deleteRecords(this.#client, { ...one, beforeOffset }, options))
  }

  /** Lists the nodes of the cluster. `timeoutMs`: how long the call may take. Default: the `requestTimeout` of the connection. */
  async describeCluster(options: AdminCall & { readonly timeoutMs?: number } = {}): Promise<ClusterDescription> {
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
  return {
    topic: log.topic,
    partition: log.partition,
    earliest: BigInt(log.logStartOffset),
    highWatermark: BigInt(log.highWatermark),
    logEnd: BigInt(log.logEndOffset),
    sizeBytes: log.sizeBytes,
    segmentCount: log.segmentCount,
  }
}

function throwIf(error: ErrorDetail | undefined): void {
  if (error !== undefined) throw fromErrorDetail(error)
}
