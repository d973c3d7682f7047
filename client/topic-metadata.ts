/**
 * The cache of topic metadata: partitions and their leaders.
 *
 * Metadata is refreshed on demand, not periodically: after a leader change error, when a response reports more partitions, before a
 * record is rejected based on cached data, and while requests are overdue (`leader-watch.ts`). Refreshes in the same event loop turn share a
 * request. Deleted topics are evicted when the cache has grown.
 */
import { fromErrorDetail } from '../protocol/grpc/error-wire.ts'
import { partitionLeaderOf, TidemarkError } from '../protocol/errors.ts'
import type { DescribeTopicsRequest, DescribeTopicsResponse, TopicDescription } from '../protocol/gen/tidemark/v1/cluster.ts'
import { FIELDS_MAX } from '../protocol/grpc/request-bounds.ts'
import type { PartitionerName } from '../protocol/settings/topic-config.ts'
import type { Clock } from '../runtime/runtime.ts'
import { formatAddress } from '../protocol/naming/addresses.ts'
import { batchRecordsMax } from '../protocol/jobs/backlog.ts'
import { inRequests } from './transport/transport.ts'

export interface PartitionLeader {
  /** The address of the leader. Undefined while there is none. */
  readonly address: string | undefined
  readonly leaderEpoch: number
  /** The ids of the in-sync replicas. Unknown without a metadata response. */
  readonly isr?: readonly number[]
  /** Set if this leader comes from the hint in an error: the leader according to the last metadata response. */
  readonly beforeHint?: PartitionLeader
}

/** The cached metadata of a topic. */
export interface TopicInfo {
  readonly name: string
  /** The 16-byte id of the topic. */
  readonly topicId: Buffer
  readonly partitioner: PartitionerName
  readonly maxMessageBytes: number
  /** The maximum number of records in a batch. Set only if the topic has a backlog limit. */
  readonly batchRecordsMax?: number | undefined
  readonly partitions: readonly PartitionLeader[]
  /** The metadata version of the node that reported this. */
  readonly metadataVersion: number
  /** Monotonic times at which this metadata was requested and received. */
  readonly requestedAtMs: number
  readonly receivedAtMs: number
}

/**
 * Returns the address of a partition's leader. Throws `UNKNOWN_PARTITION` if the partition does not exist, or `LEADER_NOT_AVAILABLE` if it
 * has no leader.
 */
export function leaderAddress({ name, partitions }: TopicInfo, partition: number): string {
  const leader = partitions[partition]
  if (leader === undefined)
    throw new TidemarkError('UNKNOWN_PARTITION', `topic ${name} has no partition ${partition}; it has ${partitions.length}`)
  if (leader.address === undefined) throw new TidemarkError('LEADER_NOT_AVAILABLE', `${name}-${partition} has no leader at the moment`)
  return leader.address
}

/** Returns the cached leader epoch of a partition plus one. That is its encoding in requests, where 0 means unknown. */
export function leaderEpochPlusOne(info: TopicInfo | undefined, partition: number): number {
  return (info?.partitions[partition]?.leaderEpoch ?? -1) + 1
}

/** Builds a metadata request without long polling, for all topics by default. Only the topics in `create` may be auto-created. */
export function metadataRequest(names?: readonly string[], create: readonly string[] = []): DescribeTopicsRequest {
  return { topics: [...(names ?? [])], all: names === undefined, afterVersion: 0, maxWaitMs: 0, create: [...create], current: false }
}

/** Placeholder for a new partition whose leader has not been fetched yet. */
const UNKNOWN_LEADER: PartitionLeader = { address: undefined, leaderEpoch: -1 }

/** The maximum number of topics per request. */
const NAMES_MAX = 500
/** The minimum number of topics that must be added to the cache before deleted topics are evicted again. */
const EVICTION_GROWTH_MIN = 100

type Describe = (names: readonly string[], create: readonly string[]) => Promise<DescribeTopicsResponse>

export class TopicMetadata {
  readonly #clock: Clock
  readonly #describe: Describe
  readonly #list: () => Promise<ReadonlySet<string>>
  readonly #topics = new Map<string, TopicInfo>()
  /** The cache size that triggers the next eviction of deleted topics. */
  #evictAtSize = EVICTION_GROWTH_MIN
  /** Topics whose cached leaders are stale. Their other metadata is still valid. */
  readonly #stale = new Set<string>()
  /** Topics to request at the end of this event loop turn. */
  #queued = new Map<string, PromiseWithResolvers<TopicInfo>>()
  /** The topics that their queued or in-flight request may auto-create. */
  readonly #autoCreate = new Set<string>()
  readonly #refreshes = new Map<string, Promise<TopicInfo>>()

  /** `describe` fetches the metadata of the given topics; `list` fetches the names of all topics. */
  constructor(clock: Clock, describe: Describe, list: () => Promise<ReadonlySet<string>>) {
    this.#clock = clock
    this.#describe = describe
    this.#list = list
  }

  /** Returns the cached metadata of a topic. Undefined if the topic is not cached or its leaders are stale. */
  known(name: string): TopicInfo | undefined {
    return this.#stale.has(name) ? undefined : this.#topics.get(name)
  }

  lastKnown(name: string): TopicInfo | undefined {
    return this.#topics.get(name)
  }

  /**
   * Fetches the metadata of a topic. Concurrent calls share a request. Set `allowAutoCreate` only on the first use of a topic, because on
   * later refreshes it would recreate a deleted topic. Throws `UNKNOWN_TOPIC` if the topic does not exist, or `UNAVAILABLE` if there is no
   * valid response.
   */
  refresh(name: string, allowAutoCreate = false): Promise<TopicInfo> {
    const running = this.#refreshes.get(name)
    if (allowAutoCreate && (running === undefined || this.#queued.has(name))) this.#autoCreate.add(name)
    if (running !== undefined) {
      if (!allowAutoCreate || this.#autoCreate.has(name)) return running
      // The request in flight cannot create the topic.
      return running.catch((error: unknown) => {
        if (TidemarkError.from(error).code !== 'UNKNOWN_TOPIC') throw error
        return this.refresh(name, allowAutoCreate)
      })
    }
    const queued = Promise.withResolvers<TopicInfo>()
    if (this.#queued.size === 0) queueMicrotask(() => this.#sendQueued())
    this.#queued.set(name, queued)
    const refresh = queued.promise.finally(() => {
      this.#refreshes.delete(name)
      this.#autoCreate.delete(name)
    })
    this.#refreshes.set(name, refresh)
    return refresh
  }

  /** Returns the cached metadata if it was requested at or after `sinceMs` (monotonic), and otherwise refreshes it. */
  since(name: string, sinceMs: number): Promise<TopicInfo> | TopicInfo {
    const info = this.#topics.get(name)
    if (info !== undefined && info.requestedAtMs >= sinceMs) return info
    const running = this.#refreshes.get(name)
    // The request in flight may have been sent before `sinceMs`, so check again when it completes.
    return running === undefined ? this.refresh(name) : running.then(() => this.since(name, sinceMs))
  }

  /** Fetches the cached topics that are older than `nodeVersion` from a node that has it, without waiting for a refresh in flight. */
  async update(
    names: Iterable<string>,
    nodeVersion: number,
    describe: (request: DescribeTopicsRequest) => Promise<DescribeTopicsResponse>,
  ): Promise<void> {
    const isOlder = (name: string, version: number): boolean => (this.#topics.get(name)?.metadataVersion ?? version) < version
    const outdated = [...names].filter((name) => isOlder(name, nodeVersion))
    for (const part of inRequests(outdated, NAMES_MAX)) {
      const requestedAtMs = this.#clock.monotonic()
      const response = await describe(metadataRequest(part))
      for (const [index, name] of part.entries())
        if (isOlder(name, response.metadataVersion)) this.#store(name, response.topics[index], response, requestedAtMs)
    }
  }

  /** Adds partitions to the cached topic, so that keys are partitioned by the new count. Their leaders are fetched later. */
  updatePartitionCount(name: string, partitionCount: number, topicId?: Buffer): void {
    const info = this.#topics.get(name)
    if (info === undefined || partitionCount <= info.partitions.length || partitionCount > FIELDS_MAX) return
    if (topicId?.equals(info.topicId) === false) return
    const added = Array<PartitionLeader>(partitionCount - info.partitions.length).fill(UNKNOWN_LEADER)
    this.#topics.set(name, { ...info, partitions: [...info.partitions, ...added] })
    this.#stale.add(name)
  }

  invalidateLeaders(name: string): void {
    if (this.#topics.has(name)) this.#stale.add(name)
  }

  /** Updates a partition's leader from the hint in an error. Without a newer hint, marks the topic's leaders as stale. */
  updateLeader(topic: string, partition: number, error: TidemarkError): void {
    const info = this.known(topic)
    const hint = partitionLeaderOf(error)
    const known = info?.partitions[partition]
    if (info === undefined || known === undefined || hint === undefined || hint.host === '' || hint.leaderEpoch <= known.leaderEpoch) {
      this.invalidateLeaders(topic)
      return
    }
    const leader = { address: formatAddress(hint.host, hint.port), leaderEpoch: hint.leaderEpoch, beforeHint: known.beforeHint ?? known }
    this.#topics.set(topic, { ...info, partitions: info.partitions.with(partition, leader) })
  }

  #sendQueued(): void {
    const queued = [...this.#queued]
    this.#queued = new Map()
    const requestedAtMs = this.#clock.monotonic()
    for (const part of inRequests(queued, NAMES_MAX)) {
      const names = part.map(([name]) => name)
      this.#describe(
        names,
        names.filter((name) => this.#autoCreate.has(name)),
      ).then(
        (response) => {
          for (const [index, [name, { resolve, reject }]] of part.entries()) {
            try {
              resolve(this.#store(name, response.topics[index], response, requestedAtMs))
            } catch (error) {
              reject(error)
            }
          }
        },
        (error: unknown) => {
          for (const [, { reject }] of part) reject(error)
        },
      )
    }
  }

  #store(name: string, description: TopicDescription | undefined, response: DescribeTopicsResponse, requestedAtMs: number): TopicInfo {
    if (description === undefined) throw new TidemarkError('UNKNOWN_TOPIC', `no topic named ${JSON.stringify(name)}`)
    if (description.error !== undefined) {
      this.#topics.delete(name)
      this.#stale.delete(name)
      throw fromErrorDetail(description.error, 'failed')
    }
    // Every topic has at least one partition, so the response is invalid.
    if (description.partitions.length === 0) throw new TidemarkError('UNAVAILABLE', `a node returned no partitions for topic ${name}`)
    const info = mergeMetadata(this.#topics.get(name), infoOf(description, response, requestedAtMs, this.#clock.monotonic()))
    this.#topics.set(name, info)
    this.#stale.delete(name)
    if (this.#topics.size >= this.#evictAtSize) void this.#evictDeleted()
    return info
  }

  /**
   * Evicts deleted topics from the cache. It finds them by listing all topics, because requesting them by name could auto-create them. The
   * more topics the cluster has, the less often this runs.
   */
  async #evictDeleted(): Promise<void> {
    const known = [...this.#topics.keys()]
    this.#evictAtSize = Number.POSITIVE_INFINITY
    const existing = await this.#list().catch(() => undefined)
    for (const name of known) {
      if (existing?.has(name) !== false) continue
      this.#topics.delete(name)
      this.#stale.delete(name)
    }
    this.#evictAtSize = this.#topics.size + Math.max(EVICTION_GROWTH_MIN, existing?.size ?? 0)
  }
}

/**
 * Merges a response into the cache entry. A lagging node may report an older leader or fewer partitions, which are ignored. Leader hints are
 * discarded: an older node can return the hint of another partition, whose epoch could hide the real leader forever.
 */
function mergeMetadata(known: TopicInfo | undefined, received: TopicInfo): TopicInfo {
  if (known === undefined || !known.topicId.equals(received.topicId)) return received
  const newerLeader = (leader: PartitionLeader, partition: number): PartitionLeader => {
    const cached = known.partitions[partition]?.beforeHint ?? known.partitions[partition]
    return cached !== undefined && cached.leaderEpoch > leader.leaderEpoch ? cached : leader
  }
  return { ...received, partitions: [...received.partitions.map(newerLeader), ...known.partitions.slice(received.partitions.length)] }
}

function infoOf(
  description: TopicDescription,
  { nodes, metadataVersion }: DescribeTopicsResponse,
  requestedAtMs: number,
  receivedAtMs: number,
): TopicInfo {
  const addresses = new Map(nodes.map((node) => [node.nodeId, formatAddress(node.host, node.port)]))
  const backlogMax = Number(description.configs['backlog.max.records'])
  return {
    name: description.name,
    topicId: description.topicId,
    partitioner: description.partitioner as PartitionerName,
    maxMessageBytes: description.maxMessageBytes,
    batchRecordsMax: backlogMax > 0 ? batchRecordsMax(backlogMax) : undefined,
    partitions: description.partitions.map(({ leader, leaderEpoch, isr }) => ({ address: addresses.get(leader), leaderEpoch, isr })),
    metadataVersion,
    requestedAtMs,
    receivedAtMs,
  }
}
