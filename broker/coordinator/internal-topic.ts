/** An internal topic that stores a coordinator's state. It is created on first use. Each key hashes to one of its partitions. */
import type { ActiveController } from '../../controller/requests/active-controller.ts'
import { machineCount } from '../../controller/metadata/machines.ts'
import type { PartitionMetadata, TopicMetadata } from '../../controller/metadata/image.ts'
import { undrainedBrokers } from '../../controller/metadata/lookup.ts'
import type { MetadataView } from '../../controller/feed/metadata-view.ts'
import { TidemarkError } from '../../protocol/errors.ts'
import { partitionForKey } from '../../protocol/records/partitioner.ts'
import type { NodeConfig } from '../config/node-config.ts'

/** How long to wait for a topic that another node created to appear in this node's metadata. */
const CATCH_UP_TIMEOUT_MS = 5000

/** With three replicas, committed records survive the loss of any one node. */
const DEFAULT_REPLICAS = 3

/** With two shards, the load of a failed broker can go to two others. */
const SHARDS_PER_BROKER = 2
const SHARDS_MIN = 12

export interface InternalTopicParts {
  /** One of the topics in `protocol/naming/internal-topics.ts`. */
  readonly name: string
  readonly view: MetadataView
  readonly controller: Pick<ActiveController, 'send'>
  /** The partition count, or 0 to derive it from the size of the cluster. It never changes, because keys would hash to other partitions. */
  readonly partitions: number
  /** The replication factor. 0 derives it from the size of the cluster. */
  readonly replicas: number
  /** The number of configured controller quorum voters, if the controllers are also brokers. 0 if the controllers are dedicated. */
  readonly votersCount: number
}

/** The replication settings for an internal topic, from the node's configuration. */
export function replicationSettings({
  defaultReplicas: replicas,
  roles,
  voters,
  machine,
}: Pick<NodeConfig, 'defaultReplicas' | 'roles' | 'voters' | 'machine'>): Pick<InternalTopicParts, 'replicas' | 'votersCount'> {
  const hasController = roles.includes('controller') || voters.some(({ nodeId }) => nodeId === machine.firstNodeId)
  return { replicas, votersCount: roles.includes('broker') && hasController ? voters.length : 0 }
}

/** The partition to which a key belongs. */
export interface KeyPartition {
  readonly number: number
  readonly metadata: PartitionMetadata
}

export class InternalTopic {
  readonly name: string
  readonly #parts: InternalTopicParts
  #creation: Promise<void> | undefined

  constructor(parts: InternalTopicParts) {
    this.name = parts.name
    this.#parts = parts
  }

  get metadata(): TopicMetadata | undefined {
    return this.#parts.view.image.topics.get(this.name)
  }

  /** Returns the partition that the key hashes to, or undefined if the topic does not exist yet. */
  partitionOf(key: string): KeyPartition | undefined {
    const topic = this.metadata
    if (topic === undefined) return undefined
    const number = partitionForKey('murmur3', Buffer.from(key), topic.partitions.length)
    return { number, metadata: topic.partitions[number] as PartitionMetadata }
  }

  /**
   * Creates the topic if it does not exist, and waits until the topic is in this node's metadata. Returns true if the topic was missing
   * before the call. Rejects with `COORDINATOR_NOT_AVAILABLE` if the topic cannot be created now.
   */
  async ensure(): Promise<boolean> {
    if (this.metadata !== undefined) return false
    this.#creation ??= this.#create().finally(() => {
      this.#creation = undefined
    })
    await this.#creation
    return true
  }

  async #create(): Promise<void> {
    const { view, controller } = this.#parts
    const partitions = this.#parts.partitions || Math.max(SHARDS_MIN, SHARDS_PER_BROKER * undrainedBrokers(view.image).length)
    try {
      const request = { name: this.name, partitions, replicas: await this.#replicas(), configs: {} }
      const { topics } = await controller.send('createTopics', { topics: [request], validateOnly: false })
      const error = topics[0]?.error
      if (error !== undefined && error.code !== 'TOPIC_ALREADY_EXISTS') throw error
    } catch (error) {
      throw this.#notAvailable(TidemarkError.from(error).message, error)
    }
    // Another node may have created the topic before this node received the metadata.
    if (this.metadata === undefined) await view.waitForVersion(view.image.version, { timeoutMs: CATCH_UP_TIMEOUT_MS })
    if (this.metadata === undefined) throw this.#notAvailable("it is not in this node's metadata yet")
  }

  async #replicas(): Promise<number> {
    const { view, replicas } = this.#parts
    if (replicas > 0) return replicas
    const machines = machineCount(undrainedBrokers(view.image))
    return machines >= DEFAULT_REPLICAS || machines + (await this.#unregisteredVoterCount()) >= DEFAULT_REPLICAS ? DEFAULT_REPLICAS : 1
  }

  /**
   * The number of quorum voters that have not registered as brokers yet. They count as brokers when the replication factor is chosen, so
   * that a cluster that is still starting does not create the topic with a single replica.
   */
  async #unregisteredVoterCount(): Promise<number> {
    const { view, controller, votersCount } = this.#parts
    if (votersCount === 0) return 0
    const { members } = await controller.send('describeQuorum', {})
    return members.filter(({ nodeId, voter }) => voter && !view.image.nodes.has(nodeId)).length
  }

  #notAvailable(why: string, cause?: unknown): TidemarkError {
    return new TidemarkError('COORDINATOR_NOT_AVAILABLE', `cannot create topic ${this.name}: ${why}`, { retryAfterMs: 200, cause })
  }
}
