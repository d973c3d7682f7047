/**
 * Runs the active controller's periodic tasks: fencing nodes with expired sessions, bypassing degraded nodes, preferred leader election,
 * draining nodes, filling new nodes (reassigning replicas to them until they hold their share), raising replication factors, and spreading
 * replicas across racks.
 *
 * `metadata/balancing.ts` computes each step from the image. The balancer holds the remaining state: which nodes are being filled, and
 * whether any work is left.
 */
import { TidemarkError } from '../protocol/errors.ts'
import type { SpaceReport } from '../protocol/gen/tidemark/v1/controller.ts'
import type { MetadataRecord } from '../protocol/gen/tidemark/v1/metadata.ts'
import type { TopicPartition } from '../protocol/naming/ids.ts'
import type { Log } from '../runtime/runtime.ts'
import { machineOf } from './metadata/machines.ts'
import { drainReplicas, fillNodes, preferLeaders } from './metadata/balancing.ts'
import { BYPASSED_PARTITIONS_MAX, bypassDegraded } from './metadata/degradation.ts'
import type { MetadataDelta, MetadataImage } from './metadata/image.ts'
import { cancelMovesOnFullDisks } from './metadata/local-moves.ts'
import { allBrokers } from './metadata/lookup.ts'
import { endFillThrottle, fenceNodes, hasFillThrottle } from './metadata/node-states.ts'
import { awaitedByInternalTopics, raiseInternal } from './metadata/raise-internal.ts'
import { raiseReplicas } from './metadata/raise-replicas.ts'
import { spreadRacks } from './metadata/spread-racks.ts'
import { REPLICAS_USUAL } from './metadata/topic-defaults.ts'
import type { NodeSessions } from './liveness/node-sessions.ts'

/** The approximate number of partitions that one batch changes when several nodes are fenced. */
const FENCED_PARTITIONS_MAX = 10_000

/** Computes the records of one step. */
export type BalancingStep = (image: MetadataImage) => MetadataRecord[]

export class Balancer {
  readonly #sessions: NodeSessions
  readonly #log: Log
  /** Nodes being filled: they hold less than an even share of the replicas. Not persisted; `restart` recomputes the set. */
  readonly #filling = new Set<number>()
  /** The partitions that an operator has reassigned since a node was last marked for filling. Not persisted. */
  readonly #manual = new Set<string>()
  /** The racks of the registered nodes that are not draining, by node id. */
  #members: ReadonlyMap<number, string> = new Map()
  /** True from a change of the members or their racks until replicas are spread. At other times, manual assignments stay in place. */
  #isSpreading = false
  /** True if the last round found no work. Balancing is skipped until more than archive states changes. */
  #isSettled = false
  #isRunning = false
  readonly #spaceReports = new Map<number, SpaceReport>()

  constructor(sessions: NodeSessions, log: Log) {
    this.#sessions = sessions
    this.#log = log
  }

  /** Called when this node becomes the active controller. Marks nodes for filling if they hold no replicas or are receiving some. */
  restart(image: MetadataImage): void {
    this.#filling.clear()
    this.#manual.clear()
    this.#spaceReports.clear()
    this.#isSettled = false
    this.#isSpreading = false
    const [held, receiving] = [new Set<number>(), new Set<number>()]
    for (const { partitions } of image.topics.values())
      for (const { replicas, addingReplicas } of partitions)
        for (const id of replicas) (addingReplicas.includes(id) ? receiving : held).add(id)
    for (const nodeId of image.nodes.keys()) if (!held.has(nodeId) || receiving.has(nodeId)) this.#filling.add(nodeId)
    this.#members = membersOf(image)
  }

  /** Called after each metadata change. Marks nodes that have just joined or stopped draining, so that replicas are reassigned to them. */
  follow(image: MetadataImage, { changedNodes, removedNodes, isArchiveProgress }: MetadataDelta): void {
    if (!isArchiveProgress) this.#isSettled = false
    if (changedNodes.length === 0 && removedNodes.length === 0) return
    const members = membersOf(image)
    for (const nodeId of members.keys().filter((id) => !this.#members.has(id))) {
      this.#filling.add(nodeId)
      this.#manual.clear()
    }
    this.#isSpreading ||= members.size !== this.#members.size || [...members].some(([nodeId, rack]) => this.#members.get(nodeId) !== rack)
    this.#members = members
  }

  /** Called when an operator reassigns partitions. The filling that is in progress must not undo that. */
  keep(partitions: readonly TopicPartition[]): void {
    if (this.#filling.size > 0) for (const { topic, partition } of partitions) this.#manual.add(`${topic}-${partition}`)
  }

  /** Called for each heartbeat. A report may show that a partition can now be copied. */
  recordSpace(nodeId: number, report: SpaceReport | undefined): void {
    if (report === undefined) return void this.#spaceReports.delete(nodeId)
    this.#spaceReports.set(nodeId, report)
    this.#isSettled = false
  }

  /** Runs each periodic task once, unless the previous run is still in progress. `decide` commits a step's records. Never rejects. */
  async run(decide: (step: BalancingStep) => Promise<void>): Promise<void> {
    if (this.#isRunning) return
    this.#isRunning = true
    try {
      await this.#round(decide)
    } catch (error) {
      this.#isSettled = false
      // Losing leadership is expected. Other errors are logged, and the next round retries.
      const { code } = TidemarkError.from(error)
      if (code !== 'NOT_CONTROLLER' && code !== 'SHUTTING_DOWN') this.#log.warn('duties.failed', { error })
    } finally {
      this.#isRunning = false
    }
  }

  async #round(decide: (step: BalancingStep) => Promise<void>): Promise<void> {
    while (await this.#fenceExpired(decide)) continue
    if (this.#isSettled) return
    // Any change during the round, including its own, makes `follow` reset this.
    this.#isSettled = true
    while (await this.#bypassDegraded(decide)) continue
    for (const step of [preferLeaders, drainReplicas, (image: MetadataImage) => this.#fill(image)]) await decide(step)
  }

  /** Returns true if more partitions may depend on a degraded node. */
  async #bypassDegraded(decide: (step: BalancingStep) => Promise<void>): Promise<boolean> {
    let records: MetadataRecord[] = []
    await decide((image) => (records = bypassDegraded(image)))
    return records.length === BYPASSED_PARTITIONS_MAX
  }

  /** Returns true if more sessions have expired. One batch for a whole rack of a large cluster would stall every node that applies it. */
  async #fenceExpired(decide: (step: BalancingStep) => Promise<void>): Promise<boolean> {
    let expired: readonly number[] = []
    let fenced: readonly number[] = []
    let stopped: readonly number[] = []
    await decide((image) => {
      const replicasPerNode = (REPLICAS_USUAL * image.partitionCount) / allBrokers(image).length
      expired = this.#sessions.expired(image)
      fenced =
        image.partitionCount > FENCED_PARTITIONS_MAX ? expired.slice(0, Math.max(1, FENCED_PARTITIONS_MAX / replicasPerNode)) : expired
      stopped = fenced.filter((nodeId) => image.nodes.get(nodeId)?.shuttingDown)
      return fenceNodes(image, fenced)
    })
    const silent = fenced.filter((nodeId) => !stopped.includes(nodeId))
    if (silent.length > 0) this.#log.warn('nodes.fenced', { nodeIds: silent, reason: 'session expired' })
    if (stopped.length > 0) this.#log.info('nodes.fenced', { nodeIds: stopped, reason: 'shut down' })
    return fenced.length < expired.length
  }

  #spread(image: MetadataImage): MetadataRecord[] {
    if (!this.#isSpreading) return []
    const { records, isDone } = spreadRacks(image)
    this.#isSpreading = !isDone
    return records
  }

  /** Cancels the local moves on full disks, and stops filling the nodes of those machines, which would only repeat the moves. */
  #relieveFullDisks(image: MetadataImage): MetadataRecord[] {
    const { records, machines } = cancelMovesOnFullDisks(image)
    if (records.length === 0) return []
    const nodes = [...image.nodes.values()].filter((node) => machines.has(machineOf(node)))
    for (const { nodeId } of nodes) this.#filling.delete(nodeId)
    this.#log.warn('reassignments.cancelled', { machines: [...machines], partitionCount: records.length, reason: 'disk full' })
    return [...records, ...nodes.flatMap(endFillThrottle)]
  }

  #fill(image: MetadataImage): MetadataRecord[] {
    const cancelled = this.#relieveFullDisks(image)
    if (cancelled.length > 0) return cancelled
    // Only this method removes the throttle on a node that is being filled. Track every node that has such a throttle, so that the throttle
    // is removed even after a controller failover.
    for (const node of image.nodes.values()) if (hasFillThrottle(node)) this.#filling.add(node.nodeId)
    const isFilling = this.#filling.size > 0
    this.#isSpreading ||= isFilling
    // Add replicas to internal topics only while a node is being filled. Otherwise a replica that an operator removes would be added back.
    const internal = isFilling ? raiseInternal(image) : []
    const raised = internal.length > 0 ? internal : raiseReplicas(image, this.#spaceReports)
    if (raised.length > 0) return raised
    if (!isFilling) return this.#spread(image)
    // `raiseInternal` must run again when these nodes have caught up, to raise `min.insync.replicas`.
    for (const nodeId of awaitedByInternalTopics(image)) this.#filling.add(nodeId)
    const spread = this.#spread(image)
    if (spread.length > 0) return spread
    const { records, filled } = fillNodes(image, this.#filling, this.#manual)
    for (const nodeId of filled) this.#filling.delete(nodeId)
    if (filled.length > 0) this.#isSettled = false
    return [...records, ...filled.flatMap((nodeId) => endFillThrottle(image.nodes.get(nodeId)))]
  }
}

function membersOf(image: MetadataImage): Map<number, string> {
  return new Map([...image.nodes.values()].filter(({ draining }) => !draining).map(({ nodeId, rack }) => [nodeId, rack]))
}
