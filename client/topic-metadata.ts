/**
 * The metadata of the topics in use: their partitions and leaders.
 *
 * It is asked for when it is needed, and never by a timer: when an error shows that a leader has moved, when an answer tells of more
 * partitions, and before a record is refused by it. Topics that are asked for in the same turn share a request. Deleted topics are dropped
 * when many others have come.
 */
import { fromErrorDetail } from '../protocol/error-wire.ts'
import { TidemarkError } from '../protocol/errors.ts'
import type {
  DescribeTopicsRequest,
  DescribeTopicsResponse,
  NodeDescription,
  TopicDescription,
} from '../protocol/gen/tidemark/v1/cluster.ts'
import { FIELDS_MAX } from '../protocol/request-bounds.ts'
import type { PartitionerName } from '../protocol/topic-config.ts'
import type { Clock } from '../runtime/runtime.ts'
import { createDeferred, type Deferred } from '../runtime/deferred.ts'
import { formatAddress } from '../protocol/addresses.ts'
import { inRequests } from './transport/transport.ts'

export interface PartitionLeader {
  /** The address of the leader. Undefined while there is none. */
  readonly address: string | undefined
  readonly leaderEpoch: number
}

/** What a client knows of a topic. */
export interface TopicInfo {
  readonly name: string
  /** 16 bytes. */
  readonly topicId: Buffer
  readonly partitioner: PartitionerName
  readonly maxMessageBytes: number
  readonly partitions: readonly PartitionLeader[]
  /** When this was asked for, and when it was answered, monotonic. */
  readonly askedMs: number
  readonly toldMs: number
}

/** The address of the leader. Throws `UNKNOWN_PARTITION`, `LEADER_NOT_AVAILABLE`. */
export function leaderAddress({ name, partitions }: TopicInfo, partition: number): string {
  const leader = partitions[partition]
  if (leader === undefined)
    throw new TidemarkError('UNKNOWN_PARTITION', `topic ${name} has no partition ${partition}; it has ${partitions.length}`)
  if (leader.address === undefined) throw new TidemarkError('LEADER_NOT_AVAILABLE', `${name}-${partition} has no leader at the moment`)
  return leader.address
}

/** The known leader epoch as requests carry it. 0: none is known. */
export function leaderEpochPlusOne(info: TopicInfo | undefined, partition: number): number {
  return (info?.partitions[partition]?.leaderEpoch ?? -1) + 1
}

/** A request for topics as they are now, by default for all. Only those in `create` may be created by it. */
export function topicsNow(names?: readonly string[], create: readonly string[] = []): DescribeTopicsRequest {
  return { topics: [...(names ?? [])], all: names === undefined, afterVersion: 0, maxWaitMs: 0, create: [...create], current: false }
}

/** For a partition of which only the number is known. */
const UNKNOWN_LEADER: PartitionLeader = { address: undefined, leaderEpoch: -1 }

/** Topics in one request. */
const NAMES_MAX = 500
/** Look for deleted topics only after so many new topics. */
const NEW_MIN = 100

export class TopicMetadata {
  readonly #clock: Clock
  readonly #describe: (names: readonly string[], create: readonly string[]) => Promise<DescribeTopicsResponse>
  readonly #list: () => Promise<ReadonlySet<string>>
  readonly #topics = new Map<string, TopicInfo>()
  /** With so many topics, the deleted ones are looked for and dropped. */
  #crowdedAt = NEW_MIN
  /** Topics whose leaders are in doubt. Their other metadata still holds. */
  readonly #stale = new Set<string>()
  /** Topics to ask for at the end of this turn. */
  #wanted = new Map<string, Deferred<TopicInfo>>()
  /** Those of them that are used for the first time: nodes may create them. */
  #begun = new Set<string>()
  readonly #refreshes = new Map<string, Promise<TopicInfo>>()

  /** `describe` asks the nodes for topics, `list` for the names of all topics. */
  constructor(
    clock: Clock,
    describe: (names: readonly string[], create: readonly string[]) => Promise<DescribeTopicsResponse>,
    list: () => Promise<ReadonlySet<string>>,
  ) {
    this.#clock = clock
    this.#describe = describe
    this.#list = list
  }

  /** Undefined also while the leaders are in doubt. */
  known(name: string): TopicInfo | undefined {
    return this.#stale.has(name) ? undefined : this.#topics.get(name)
  }

  lastKnown(name: string): TopicInfo | undefined {
    return this.#topics.get(name)
  }

  /**
   * Asks the nodes for a topic. Simultaneous requests for the same topic are joined. `begins`: a first use, for which nodes may create the
   * topic; any other use would bring back a deleted topic. Throws `UNKNOWN_TOPIC`, and `UNAVAILABLE` when no sound answer comes.
   */
  refresh(name: string, begins = false): Promise<TopicInfo> {
    const running = this.#refreshes.get(name)
    // A request that has left cannot be changed any more.
    if (begins && (running === undefined || this.#wanted.has(name))) this.#begun.add(name)
    if (running !== undefined) return running
    const wanted = createDeferred<TopicInfo>()
    if (this.#wanted.size === 0) queueMicrotask(() => this.#ask())
    this.#wanted.set(name, wanted)
    const refresh = wanted.promise.finally(() => this.#refreshes.delete(name))
    this.#refreshes.set(name, refresh)
    return refresh
  }

  /** The known metadata if it was asked for at `sinceMs` (monotonic) or later. Otherwise asks for it again. */
  since(name: string, sinceMs: number): Promise<TopicInfo> | TopicInfo {
    const info = this.#topics.get(name)
    if (info !== undefined && info.askedMs >= sinceMs) return info
    const running = this.#refreshes.get(name)
    // A request that is under way may have left before `sinceMs`.
    return running === undefined ? this.refresh(name) : running.then(() => this.since(name, sinceMs))
  }

  /**
   * The topic has more partitions: keys are distributed over all of them from now on. The leaders of the new ones are still to be asked
   * for.
   */
  learnGrowth(name: string, partitionCount: number, topicId?: Buffer): void {
    const info = this.#topics.get(name)
    if (info === undefined || partitionCount <= info.partitions.length || partitionCount > FIELDS_MAX) return
    if (topicId?.equals(info.topicId) === false) return
    const added = Array<PartitionLeader>(partitionCount - info.partitions.length).fill(UNKNOWN_LEADER)
    this.#topics.set(name, { ...info, partitions: [...info.partitions, ...added] })
    this.#stale.add(name)
  }

  forget(name: string): void {
    if (this.#topics.has(name)) this.#stale.add(name)
  }

  /** Learns the new leader of a partition from an error. If the error names none, the leaders are in doubt. */
  learnLeader(topic: string, partition: number, error: TidemarkError): void {
    const info = this.known(topic)
    const hint = error.leader
    const known = info?.partitions[partition]
    if (info === undefined || known === undefined || hint === undefined || hint.host === '' || hint.leaderEpoch <= known.leaderEpoch) {
      this.forget(topic)
      return
    }
    const leader = { address: formatAddress(hint.host, hint.port), leaderEpoch: hint.leaderEpoch }
    this.#topics.set(topic, { ...info, partitions: info.partitions.with(partition, leader) })
  }

  #ask(): void {
    const wanted = [...this.#wanted]
    this.#wanted = new Map()
    const begun = this.#begun
    this.#begun = new Set()
    const askedMs = this.#clock.monotonic()
    for (const part of inRequests(wanted, NAMES_MAX)) {
      const names = part.map(([name]) => name)
      this.#describe(
        names,
        names.filter((name) => begun.has(name)),
      ).then(
        (response) => {
          for (const [index, [name, { resolve, reject }]] of part.entries()) {
            try {
              resolve(this.#take(name, response.topics[index], response.nodes, askedMs))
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

  #take(name: string, description: TopicDescription | undefined, nodes: readonly NodeDescription[], askedMs: number): TopicInfo {
    if (description === undefined) throw new TidemarkError('UNKNOWN_TOPIC', `no topic named ${JSON.stringify(name)}`)
    if (description.error !== undefined) {
      this.#topics.delete(name)
      this.#stale.delete(name)
      throw fromErrorDetail(description.error, 'failed')
    }
    // Every topic has partitions, so this answer is wrong.
    if (description.partitions.length === 0) throw new TidemarkError('UNAVAILABLE', `a node knows no partition of topic ${name}`)
    const info = newest(this.#topics.get(name), infoOf(description, nodes, askedMs, this.#clock.monotonic()))
    this.#topics.set(name, info)
    this.#stale.delete(name)
    if (this.#topics.size >= this.#crowdedAt) void this.#dropGone()
    return info
  }

  /**
   * Asks for the list of all topics, because a node may create a topic that is asked for by name. The longer that list, the rarer this is.
   */
  async #dropGone(): Promise<void> {
    const known = [...this.#topics.keys()]
    this.#crowdedAt = Number.POSITIVE_INFINITY
    const present = await this.#list().catch(() => undefined)
    for (const name of known) {
      if (present?.has(name) !== false) continue
      this.#topics.delete(name)
      this.#stale.delete(name)
    }
    this.#crowdedAt = this.#topics.size + Math.max(NEW_MIN, present?.size ?? 0)
  }
}

/** Joins what a node told with what is known: a node that lags behind may tell of an earlier leader, or of fewer partitions. */
function newest(known: TopicInfo | undefined, told: TopicInfo): TopicInfo {
  if (known === undefined || !known.topicId.equals(told.topicId)) return told
  const later = (leader: PartitionLeader, partition: number): PartitionLeader => {
    const own = known.partitions[partition]
    return own !== undefined && own.leaderEpoch > leader.leaderEpoch ? own : leader
  }
  return { ...told, partitions: [...told.partitions.map(later), ...known.partitions.slice(told.partitions.length)] }
}

function infoOf(description: TopicDescription, nodes: readonly NodeDescription[], askedMs: number, toldMs: number): TopicInfo {
  const addresses = new Map(nodes.map((node) => [node.nodeId, formatAddress(node.host, node.port)]))
  return {
    name: description.name,
    topicId: description.topicId,
    partitioner: description.partitioner as PartitionerName,
    maxMessageBytes: description.maxMessageBytes,
    partitions: description.partitions.map(({ leader, leaderEpoch }) => ({ address: addresses.get(leader), leaderEpoch })),
    askedMs,
    toldMs,
  }
}
