/**
 * Invariants that must hold at all times. They are checked after every simulated event; for speed, nodes that have not changed are skipped.
 *
 * - There is at most one active controller per term, and one partition leader per leader epoch.
 * - Nodes with the same metadata version have the same metadata, and a running node's version never decreases.
 * - In the metadata, the leader is in the ISR, a fenced node is neither in an ISR nor a leader, and epochs never decrease. The set of
 *   eligible leader replicas (ELR) is empty if the ISR has at least `min.insync.replicas` members.
 * - The high watermark never decreases within a leader epoch. With durability `fsync`, the records below it are on disk on the leader and
 *   on every member of the ISR and ELR.
 */
import { hash } from 'node:crypto'
import type { Partition } from '../../broker/partitions/partition.ts'
import { machinesAmong, machinesIn } from '../../controller/metadata/machines.ts'
import type { MetadataImage, PartitionMetadata } from '../../controller/metadata/image.ts'
import { minInsyncOf, targetReplicas } from '../../controller/metadata/lookup.ts'
import { MetadataSnapshot } from '../../protocol/gen/tidemark/v1/metadata.ts'
import { imageToSnapshot } from '../../controller/metadata/snapshot.ts'
import type { Life, SimNode } from './node.ts'

export class Broken extends Error {
  constructor(what: string) {
    super(what)
    this.name = 'Broken'
  }
}

/** The cluster under observation. */
export interface Watched {
  readonly nodes: readonly SimNode[]
  imageOf(node: SimNode): MetadataImage | undefined
}

/** The values of the change counters when a node's invariants were last checked. The node is skipped until one of them changes. */
interface LastCheck {
  readonly life: Life
  readonly happenings: number
  readonly knowledge: number
}

/** The leader epoch and high watermark that an open replica had when it was last checked as a leader. */
interface Replica {
  /** Topic id and partition number. Cached, because every check uses it. */
  readonly name: string
  epoch: number
  highWatermark: number
}

/** Returns whether a node may log this event at level error, given the injected faults. */
export type ExpectedError = (nodeId: number, event: string) => boolean

export class Oracles {
  readonly #cluster: Watched
  readonly #controllers = new Map<number, number>()
  readonly #leaders = new Map<string, number>()
  readonly #digests = new Map<number, string>()
  readonly #seen = new WeakMap<Life, MetadataImage>()
  /** Highest high watermark seen, by topic id and partition number. */
  readonly #committed = new Map<string, number>()
  /** The id of the topic that has last committed records under each name. Unlike the metadata, it is known while all nodes are down. */
  readonly topicIds = new Map<string, string>()
  /** Each increase of `#committed`, with the number of the check that has found it. */
  readonly #commits = new Map<string, { readonly offset: number; readonly check: number }[]>()
  /** Where each restored log began to grow again: after its records, its gap and the markers of its open transactions. */
  readonly #restoredEnds = new Map<string, number>()
  #checkCount = 0
  readonly #replicas = new WeakMap<Partition, Replica>()
  #newest: MetadataImage | undefined
  /**
   * A counter that is incremented when the newest metadata or a partition's highest high watermark changes. Every node is then checked
   * again, because its invariants depend on both.
   */
  #knowledge = 0
  readonly #looks = new Map<SimNode, LastCheck>()
  #failure: Broken | undefined
  readonly #others: (() => void)[] = []
  expectsError: ExpectedError = () => false
  /** Disables the durability checks, for scenarios in which data loss is unavoidable or chosen by the operator. */
  acceptsLoss = false
  /** The nodes whose disks have lost records. They may be in the ELR without all committed records, but not in the ISR. */
  readonly damaged = new Set<number>()

  constructor(cluster: Watched) {
    this.#cluster = cluster
  }

  /** The highest high watermark that the partition has ever had. */
  committed(topicId: string, partition: number): number {
    return this.#committed.get(`${topicId}-${partition}`) ?? 0
  }

  /** The number of the event after which the partition had committed all records below `offset`. Infinite if it has not yet. */
  whenCommitted(topicId: string, partition: number, offset: number): number {
    if (offset === 0) return 0
    return this.#commits.get(`${topicId}-${partition}`)?.find((commit) => commit.offset >= offset)?.check ?? Number.POSITIVE_INFINITY
  }

  /** Records an invariant violation from a callback that cannot throw. The next call to `check` throws it. */
  broke(what: string): void {
    this.#failure ??= new Broken(what)
  }

  /** Runs `work`, and defers any exception to the next `check`. */
  attempt(work: () => void): void {
    try {
      work()
    } catch (error) {
      this.broke(error instanceof Error ? error.message : String(error))
    }
  }

  nodeSaid(nodeId: number, event: string, fields: Readonly<Record<string, unknown>>): void {
    if (!this.expectsError(nodeId, event))
      this.broke(`node ${nodeId} said ${event}: ${JSON.stringify(fields, (_, value) => (value instanceof Error ? value.message : value))}`)
  }

  /** Registers another check to run after every event. */
  also(check: () => void): void {
    this.#others.push(check)
  }

  /** Makes the next `check` inspect all nodes, because a script may have modified them. */
  touched(): void {
    this.#looks.clear()
  }

  check(): void {
    this.#checkCount++
    for (const check of this.#others) check()
    if (this.#failure !== undefined) throw this.#failure
    for (const node of this.#cluster.nodes) {
      const { life } = node
      if (life === undefined || !life.process.isAlive) continue
      const { happenings } = life.process
      const lastCheck = this.#looks.get(node)
      if (lastCheck?.life === life && lastCheck.happenings === happenings && lastCheck.knowledge === this.#knowledge) continue
      // Store the counters first: if this check increments `#knowledge`, this node must be checked again too.
      this.#looks.set(node, { life, happenings, knowledge: this.#knowledge })
      this.#checkNode(node, life)
    }
  }

  #checkNode(node: SimNode, life: Life): void {
    const leadership = life.inside?.controllerNode()?.log.leadership
    if (leadership?.isActive === true)
      only(this.#controllers, leadership.epoch, node.nodeId, () => `controllers of term ${leadership.epoch}`)
    this.#checkMetadata(node, life)
    if (life.isStarted) this.#checkPartitions(node)
  }

  #checkMetadata(node: SimNode, life: Life): void {
    const image = this.#cluster.imageOf(node)
    if (image === undefined) return
    const before = this.#seen.get(life)
    if (before === image) return
    this.#seen.set(life, image)
    must(
      before === undefined || image.version >= before.version,
      () => `node ${node.nodeId} goes back to version ${image.version} of the metadata`,
    )
    const digest = digestOf(image)
    const known = this.#digests.get(image.version)
    must(
      known === undefined || known === digest,
      () => `node ${node.nodeId} knows another version ${image.version} of the metadata than others do`,
    )
    this.#digests.set(image.version, digest)
    if (known === undefined) checkImage(image, this.acceptsLoss)
    if (before !== undefined) checkGrowth(before, image)
    if (this.#newest === undefined || image.version > this.#newest.version) {
      this.#noteRestores(image)
      this.#newest = image
      this.#knowledge++
    }
  }

  /** Only a restore creates a topic that already has archived offsets. */
  #noteRestores({ topics }: MetadataImage): void {
    for (const { name, topicId, archives } of topics.values()) {
      if (this.#newest?.topics.get(name)?.topicId === topicId) continue
      for (const [partition, { startOffset, endOffset }] of archives ?? [])
        this.#restoredEnds.set(`${topicId}-${partition}`, Math.max(startOffset, endOffset))
    }
  }

  #checkPartitions(node: SimNode): void {
    const partitions = node.life?.inside?.broker()?.partitions
    if (partitions === undefined) return
    for (const partition of partitions.open()) {
      const replica = this.#replicaOf(partition)
      if (partition.isLeader) this.#checkLeader(node, partition, replica)
      this.#checkCounted(node, partition, replica.name)
    }
  }

  #replicaOf(partition: Partition): Replica {
    let replica = this.#replicas.get(partition)
    if (replica === undefined) {
      replica = { name: `${partition.topicId}-${partition.partition}`, epoch: -1, highWatermark: 0 }
      this.#replicas.set(partition, replica)
    }
    return replica
  }

  #checkLeader(node: SimNode, partition: Partition, before: Replica): void {
    const { highWatermark, leaderEpoch } = partition
    if (before.epoch !== leaderEpoch)
      only(this.#leaders, `${before.name} epoch ${leaderEpoch}`, node.nodeId, () => `leaders of ${partition.name} in epoch ${leaderEpoch}`)
    else if (before.highWatermark === highWatermark) return
    must(
      before.epoch !== leaderEpoch || highWatermark > before.highWatermark,
      () => `the high watermark of ${partition.name} goes back from ${before.highWatermark} to ${highWatermark} on node ${node.nodeId}`,
    )
    before.epoch = leaderEpoch
    before.highWatermark = highWatermark
    if (highWatermark <= (this.#committed.get(before.name) ?? 0)) return
    this.#committed.set(before.name, highWatermark)
    this.topicIds.set(partition.topic, partition.topicId)
    if (!this.#commits.has(before.name)) this.#commits.set(before.name, [])
    this.#commits.get(before.name)?.push({ offset: highWatermark, check: this.#checkCount })
    this.#knowledge++
  }

  /**
   * Checks that a replica in the ISR or ELR has all committed records on disk, if it is in the current leader epoch and durability is
   * `fsync`.
   */
  #checkCounted(node: SimNode, partition: Partition, name: string): void {
    const committed = this.#committed.get(name)
    if (
      this.acceptsLoss ||
      committed === undefined ||
      partition.isChanging ||
      partition.isRetired ||
      partition.log.flushedOffset >= committed
    )
      return
    const topic = this.#newest?.topics.get(partition.topic)
    const state = topic?.topicId === partition.topicId ? topic.partitions[partition.partition] : undefined
    if (state === undefined || state.leaderEpoch !== partition.leaderEpoch || topic?.config.durability !== 'fsync') return
    // Restored records start in the archive, from which an elected replica loads them.
    if (committed <= (this.#restoredEnds.get(name) ?? 0)) return
    must(
      !state.isr.includes(node.nodeId) && (!state.elr.includes(node.nodeId) || this.damaged.has(node.nodeId)),
      () =>
        `node ${node.nodeId} is counted on for ${partition.name} (ISR ${state.isr.join()}, ELR ${state.elr.join()}) and has ${partition.log.flushedOffset} of ${committed} committed records`,
    )
  }
}

function only<Key>(holders: Map<Key, number>, key: Key, nodeId: number, what: () => string): void {
  const holder = holders.get(key)
  must(holder === undefined || holder === nodeId, () => `two ${what()}: node ${holder} and node ${nodeId}`)
  if (holder === undefined) holders.set(key, nodeId)
}

function checkImage(image: MetadataImage, acceptsLoss: boolean): void {
  const machines = (nodeIds: readonly number[]): number => machinesAmong(nodeIds, machinesIn(image))
  for (const topic of image.topics.values()) {
    for (const [number, state] of topic.partitions.entries()) {
      const name = `${topic.name}-${number} in version ${image.version}`
      const { leader, isr, elr, replicas } = state
      must(leader < 0 || isr.includes(leader), () => `${name} is led by ${leader}, which is not in sync (${isr.join()})`)
      for (const id of isr) {
        must(replicas.includes(id), () => `${name}: ${id} is in sync and no replica`)
        must(image.nodes.get(id)?.fenced !== true, () => `${name}: ${id} is fenced and in sync`)
      }
      must(leader < 0 || image.nodes.get(leader)?.fenced !== true, () => `${name}: its leader ${leader} is fenced`)
      must(!elr.some((id) => isr.includes(id)), () => `${name}: ISR ${isr.join()} and ELR ${elr.join()} overlap`)
      const target = targetReplicas(state)
      must(machines(target) === target.length, () => `${name}: replicas ${target.join()} share a machine`)
      must(
        machines(isr) < minInsyncOf(topic.config, machines(replicas)) || elr.length === 0,
        () => `${name}: enough in sync (${isr.join()}), and ELR ${elr.join()}`,
      )
      must(acceptsLoss || isr.length > 0 || elr.length > 0, () => `${name}: nobody is left who has everything`)
    }
  }
}

function checkGrowth(before: MetadataImage, now: MetadataImage): void {
  for (const topic of now.topics.values()) {
    const earlier = before.topics.get(topic.name)
    if (earlier?.topicId !== topic.topicId || earlier === topic) continue
    for (const [number, state] of topic.partitions.entries()) {
      const was: PartitionMetadata | undefined = earlier.partitions[number]
      if (was === undefined || was === state) continue
      // The partition epoch may be unchanged if the state is equal, because loading a snapshot creates new objects for the same state.
      must(
        state.partitionEpoch > was.partitionEpoch || isSameState(state, was),
        () => `${topic.name}-${number} changed in partition epoch ${was.partitionEpoch}`,
      )
      must(state.leaderEpoch >= was.leaderEpoch, () => `${topic.name}-${number} goes back to leader epoch ${state.leaderEpoch}`)
      must(
        state.leader === was.leader || state.leaderEpoch > was.leaderEpoch,
        () => `${topic.name}-${number} has another leader in the same epoch`,
      )
    }
  }
}

function isSameState(one: PartitionMetadata, other: PartitionMetadata): boolean {
  return one.partitionEpoch === other.partitionEpoch && JSON.stringify(one) === JSON.stringify(other)
}

/** Hashes a metadata image. Equal metadata has the same digest, whether it came from the log or from a snapshot. */
function digestOf(image: MetadataImage): string {
  return hash('sha1', MetadataSnapshot.encode(imageToSnapshot(image)).finish(), 'base64')
}

/**
 * Throws `Broken` with the message `otherwise` unless `holds` is true. On hot paths, pass a function, so that the message is built only on
 * failure.
 */
export function must(holds: boolean, otherwise: string | (() => string)): void {
  if (!holds) throw new Broken(typeof otherwise === 'string' ? otherwise : otherwise())
}
