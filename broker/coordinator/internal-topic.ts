/**
 * An internal topic that keeps the state of a coordinator. It is created when it is first needed. Each key belongs to one of its
 * partitions.
 */
import type { ActiveController } from '../../controller/active-controller.ts'
import type { PartitionMetadata, TopicMetadata } from '../../controller/metadata/image.ts'
import { stayingBrokers } from '../../controller/metadata/lookup.ts'
import type { MetadataView } from '../../controller/metadata-view.ts'
import { TidemarkError } from '../../protocol/errors.ts'
import { partitionForKey } from '../../protocol/partitioner.ts'
import type { NodeConfig } from '../config/config.ts'

/** How long a topic that another node has made may take to be known on this one. */
const CATCH_UP_TIMEOUT_MS = 5000

/** With three replicas, whatever is committed survives the loss of any one node. */
const REPLICAS_USUAL = 3

export interface InternalTopicParts {
  /** One of the topics in `protocol/internal-topics.ts`. */
  readonly name: string
  readonly view: MetadataView
  readonly controller: Pick<ActiveController, 'ask'>
  /** How many partitions the topic gets. The number never changes, because keys would lose their place. */
  readonly partitions: number
  /** 0: chosen by the size of the cluster. */
  readonly replicas: number
  /** Controllers of the configuration that are brokers as well; 0: those of the quorum are none. */
  readonly votersCount: number
}

/** What the configuration of a node says about the copies of such a topic. */
export function copiesWanted({
  defaultReplicas: replicas,
  roles,
  voters,
}: Pick<NodeConfig, 'defaultReplicas' | 'roles' | 'voters'>): Pick<InternalTopicParts, 'replicas' | 'votersCount'> {
  return { replicas, votersCount: roles.includes('broker') && roles.includes('controller') ? voters.length : 0 }
}

/** The partition to which a key belongs. */
export interface KeyPlace {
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

  /** Undefined: the topic does not exist yet. */
  partitionOf(key: string): KeyPlace | undefined {
    const topic = this.metadata
    if (topic === undefined) return undefined
    const number = partitionForKey('murmur3', Buffer.from(key), topic.partitions.length)
    return { number, metadata: topic.partitions[number] as PartitionMetadata }
  }

  /**
   * Creates the topic if it does not exist. Resolves when this node knows the topic: with true if it had to be created. Rejects with
   * `COORDINATOR_NOT_AVAILABLE` when it cannot be created at the moment.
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
    const { view, controller, partitions } = this.#parts
    try {
      const wanted = { name: this.name, partitions, replicas: await this.#replicas(), configs: {} }
      const { topics } = await controller.ask('createTopics', { topics: [wanted], validateOnly: false })
      const error = topics[0]?.error
      if (error !== undefined && error.code !== 'TOPIC_ALREADY_EXISTS') throw error
    } catch (error) {
      throw this.#notAvailable(TidemarkError.from(error).message, error)
    }
    // Another node may have created the topic, and this one not heard of it yet.
    if (this.metadata === undefined) await view.waitForVersion(view.image.version, { timeoutMs: CATCH_UP_TIMEOUT_MS })
    if (this.metadata === undefined) throw this.#notAvailable('it was made, and is not known on this node yet')
  }

  async #replicas(): Promise<number> {
    const { view, replicas } = this.#parts
    if (replicas > 0) return replicas
    const places = stayingBrokers(view.image).length
    return places >= REPLICAS_USUAL || places + (await this.#comingCount()) >= REPLICAS_USUAL ? REPLICAS_USUAL : 1
  }

  /** Voters that have yet to register. A cluster that is only coming up must not be left with a single copy. */
  async #comingCount(): Promise<number> {
    const { view, controller, votersCount } = this.#parts
    if (votersCount === 0) return 0
    const { members } = await controller.ask('describeQuorum', {})
    return members.filter(({ nodeId, voter }) => voter && !view.image.nodes.has(nodeId)).length
  }

  #notAvailable(why: string, cause?: unknown): TidemarkError {
    return new TidemarkError('COORDINATOR_NOT_AVAILABLE', `topic ${this.name} cannot be made: ${why}`, { retryAfterMs: 200, cause })
  }
}
