/**
 * Computes every change to a partition's ISR, ELR and leader. Pure.
 *
 * The leader is chosen in this order:
 *
 * 1. an ISR member, in replica order;
 * 2. an eligible leader replica (ELR), which left the ISR as it fell below the minimum and so had all records below the high watermark. Its
 *    disk may have been damaged since, so the replicas' logs are compared first (`log-comparison.ts`);
 * 3. no leader.
 *
 * A replica with a full disk or on a degraded node leads only if no other can, which keeps the partition readable. A replica that may lack
 * records leads only after an unclean election requested by an operator.
 *
 * ```
 * any change:                               partition epoch + 1
 * the leader changes or becomes none,
 * or a replica is removed or distrusted:    leader epoch + 1
 * |ISR| >= min ISR:                         the ELR is empty
 * ```
 */
import type { MetadataRecord, PartitionRecord } from '../../protocol/gen/tidemark/v1/metadata.ts'
import { type MachineOf, machinesIn } from './machines.ts'
import {
  type MetadataImage,
  type NodeMetadata,
  type PartitionMetadata,
  type PartitionState,
  partitionRecord,
  type TopicMetadata,
} from './image.ts'
import { minInsyncOf, requiredIsrSize } from './lookup.ts'

export type Election =
  /** Keeps the current leader if it is still eligible. */
  | 'keep'
  /** Elects the first replica, if it is in sync and its disk is not full. */
  | 'preferred'
  /** Elects a live replica without waiting for others, even if it may lack records. Unless one is `chosen`, prefers the last known leader. */
  | 'unclean'

export interface PartitionUpdate {
  /** The new replicas, preferred leader first. */
  readonly replicas?: readonly number[]
  readonly isr?: readonly number[]
  readonly addingReplicas?: readonly number[]
  readonly removingReplicas?: readonly number[]
  /** The new reassignment throttle, if the property is present. It is cleared when the reassignment ends. */
  readonly moveThrottle?: number | undefined
  /** Replicas that may have lost records. They are removed from both the ISR and the eligible leader replicas (ELR). */
  readonly distrusted?: readonly number[]
  /** Forces a new leader epoch, which invalidates the fetch progress that followers reported earlier. */
  readonly startsEpoch?: boolean
  /**
   * Writes a record even if nothing changes, so that requests based on the previous partition state are rejected. Two cases need this:
   *
   * - After a change to `min.insync.replicas`, a leader still using the old minimum could shrink the ISR and commit records that the
   *   eligible leader replicas lack.
   * - After an operator's request, an earlier request that is still in flight must not override it.
   */
  readonly forceRecord?: boolean
  readonly election?: Election
  /** The replica that a comparison of the logs has chosen to lead if the ISR is empty. */
  readonly chosen?: number | undefined
  /** Whether a new leader may lack committed records. Its followers then save the older records that they truncate. */
  readonly isUnverified?: boolean
}

/** The node states at the time the change takes effect. */
export interface NodeStates {
  /** Whether the node is unfenced, and so may remain a leader. */
  readonly isAlive: (nodeId: number) => boolean
  /** Whether the node is unfenced and not shutting down, and so may become a leader. */
  readonly mayLead: (nodeId: number) => boolean
  /** Whether the node's disk has free space. */
  readonly hasRoom: (nodeId: number) => boolean
  readonly isDegraded: (nodeId: number) => boolean
  readonly machineOf: MachineOf
}

/** The part of a node's state that decides whether it may lead. */
export type LeadingState = Pick<NodeMetadata, 'fenced' | 'shuttingDown' | 'diskMissingBytes'>

/** Returns the node states of the image, overridden by `changes`. */
export function nodeStates(image: MetadataImage, changes: ReadonlyMap<number, LeadingState> = new Map()): NodeStates {
  const stateOf = (nodeId: number): LeadingState | undefined => changes.get(nodeId) ?? image.nodes.get(nodeId)
  return {
    isAlive: (nodeId) => stateOf(nodeId)?.fenced === false,
    mayLead: (nodeId) => {
      const state = stateOf(nodeId)
      return state !== undefined && !state.fenced && !state.shuttingDown
    },
    hasRoom: (nodeId) => stateOf(nodeId)?.diskMissingBytes === undefined,
    isDegraded: (nodeId) => image.nodes.get(nodeId)?.degradation !== undefined,
    machineOf: machinesIn(image),
  }
}

/** Whether the node may lead, and has neither a full disk nor is degraded. */
export function isFitToLead(nodeId: number, { mayLead, hasRoom, isDegraded }: NodeStates): boolean {
  return mayLead(nodeId) && hasRoom(nodeId) && !isDegraded(nodeId)
}

/** Returns the record for a change, or undefined if nothing changes. */
export function changePartition(
  topic: TopicMetadata,
  partition: number,
  update: PartitionUpdate,
  nodes: NodeStates,
): MetadataRecord | undefined {
  const before = topic.partitions[partition] as PartitionMetadata
  const draft = new PartitionDraft(topic, before, update, nodes.machineOf)
  draft.removeShuttingDown(nodes)
  draft.finishReassignment(nodes)
  draft.removeDegraded(nodes)
  draft.updateElr()
  draft.elect(update.election ?? 'keep', nodes, update.chosen)
  const value = draft.record(topic.topicId, partition, update)
  return value === undefined ? undefined : { record: { $case: 'partition', value } }
}

class PartitionDraft {
  readonly #before: PartitionMetadata
  readonly #topic: TopicMetadata
  readonly #machineOf: MachineOf
  readonly #distrusted: readonly number[]
  readonly #startsEpoch: boolean
  readonly #moveThrottle: number | undefined
  #replicas: readonly number[]
  #isr: readonly number[]
  #elr: readonly number[] = []
  #adding: readonly number[]
  #removing: readonly number[]
  #leader: number

  constructor(topic: TopicMetadata, before: PartitionMetadata, update: PartitionUpdate, machineOf: MachineOf) {
    this.#machineOf = machineOf
    this.#topic = topic
    this.#before = before
    this.#distrusted = update.distrusted ?? []
    this.#startsEpoch = update.startsEpoch ?? false
    this.#moveThrottle = 'moveThrottle' in update ? update.moveThrottle : before.moveThrottle
    this.#replicas = update.replicas ?? before.replicas
    this.#isr = (update.isr ?? before.isr).filter((id) => this.#replicas.includes(id) && !this.#distrusted.includes(id))
    this.#adding = update.addingReplicas ?? before.addingReplicas
    this.#removing = update.removingReplicas ?? before.removingReplicas
    this.#leader = before.leader
  }

  /** Removes nodes that are shutting down from the ISR, unless no other member could lead. */
  removeShuttingDown({ mayLead }: NodeStates): void {
    if (this.#isr.some(mayLead)) this.#isr = this.#isr.filter(mayLead)
  }

  /** Removes degraded nodes from the ISR, as long as the other members can commit records without them. */
  removeDegraded({ isDegraded, hasRoom }: NodeStates): void {
    for (const degraded of this.#isr.filter(isDegraded)) {
      const others = this.#isr.filter((id) => id !== degraded)
      if (this.#canCommit(others.filter(hasRoom))) this.#isr = others
    }
  }

  /** Completes a reassignment in one step once all added replicas are in sync, provided that the ISR stays at or above the minimum. */
  finishReassignment({ mayLead }: NodeStates): void {
    if (this.#adding.length === 0 && this.#removing.length === 0) return
    const targets = this.#replicas.filter((id) => !this.#removing.includes(id))
    const isr = this.#isr.filter((id) => targets.includes(id))
    // A replica in both `#adding` and `#removing` was added by a cancelled or replaced reassignment, and need not catch up.
    const hasAll = this.#adding.every((id) => isr.includes(id) || this.#removing.includes(id))
    if (!hasAll || isr.length < minInsyncOf(this.#topic.config, targets.length) || !isr.some(mayLead)) return
    this.#replicas = targets
    this.#isr = isr
    this.#adding = []
    this.#removing = []
  }

  /**
   * Computes the eligible leader replicas (ELR). Nothing is committed while the ISR is below the current `min.insync.replicas`, whatever
   * the minimum was earlier, so replicas that leave the ISR then still have every committed record. Once the ISR is back at the minimum,
   * the leader commits without them, so the ELR is cleared.
   */
  updateElr(): void {
    const { isr, elr } = this.#before
    if (this.#canCommit()) return
    const complete = new Set([...elr, ...isr])
    this.#elr = this.#replicas.filter((id) => complete.has(id) && !this.#isr.includes(id) && !this.#distrusted.includes(id))
  }

  elect(election: Election, nodes: NodeStates, chosen: number | undefined): void {
    const { isAlive, mayLead, hasRoom } = nodes
    const inSync = (id: number): boolean => this.#isr.includes(id)
    const [preferred] = this.#replicas
    if (election === 'preferred' && preferred !== undefined && inSync(preferred) && isFitToLead(preferred, nodes)) {
      this.#leader = preferred
      return
    }
    const current = this.#before.leader
    const firstOf = (ids: readonly number[]): number | undefined => {
      const able = ids.filter(mayLead)
      return able.find((id) => isFitToLead(id, nodes)) ?? able.find(hasRoom) ?? able[0]
    }
    const next = firstOf([current, ...this.#replicas].filter(inSync))
    if (next !== undefined) {
      this.#leader = next
      return
    }
    // The leader is shutting down but no other replica can take over, so it leads until it stops.
    if (inSync(current) && isAlive(current)) return
    const eligible = firstOf(this.#replicas.filter((id) => this.#elr.includes(id)))
    const comparesLogs = this.#replicas.length > 1
    const isDecided = chosen !== undefined || election === 'unclean' || !comparesLogs
    if (eligible !== undefined && isDecided) this.#leadAlone(chosen ?? eligible)
    else if (election === 'unclean') this.#electUnclean(mayLead, chosen)
    else this.#leader = -1
  }

  record(topicId: string, partition: number, { forceRecord = false, isUnverified = false }: PartitionUpdate): PartitionRecord | undefined {
    const before = this.#before
    const isLeaderNew = this.#leader !== before.leader
    // Removing a replica starts a new leader epoch, which fences that replica.
    const removesReplica = before.replicas.some((id) => !this.#replicas.includes(id))
    const lastLeader = before.leader >= 0 ? before.leader : before.lastKnownLeader
    const after: PartitionState = {
      replicas: this.#replicas,
      isr: this.#isr,
      leader: this.#leader,
      leaderEpoch: before.leaderEpoch + (isLeaderNew || removesReplica || this.#startsEpoch ? 1 : 0),
      partitionEpoch: before.partitionEpoch + 1,
      elr: this.#elr,
      addingReplicas: this.#adding,
      removingReplicas: this.#removing,
      moveThrottle: this.#adding.length > 0 ? this.#moveThrottle : undefined,
      lastKnownLeader: this.#leader >= 0 ? -1 : lastLeader,
      unverifiedEpoch: isUnverified && isLeaderNew ? before.leaderEpoch + 1 : before.unverifiedEpoch,
    }
    return !forceRecord && isSame(before, after) ? undefined : partitionRecord(topicId, partition, after)
  }

  #electUnclean(mayLead: (nodeId: number) => boolean, chosen: number | undefined): void {
    const last = this.#before.leader >= 0 ? this.#before.leader : this.#before.lastKnownLeader
    const next = chosen ?? (mayLead(last) && this.#replicas.includes(last) ? last : this.#replicas.find(mayLead))
    if (next === undefined) this.#leader = -1
    else {
      this.#leadAlone(next)
      // Records that only other replicas have are now lost, so those replicas are no longer eligible.
      this.#elr = []
    }
  }

  #leadAlone(nodeId: number): void {
    this.#leader = nodeId
    this.#isr = [nodeId]
    this.#elr = this.#canCommit() ? [] : this.#elr.filter((id) => id !== nodeId)
  }

  #canCommit(isr: readonly number[] = this.#isr): boolean {
    return isr.length >= requiredIsrSize(this.#topic.config, this.#replicas, isr, this.#machineOf)
  }
}

function isSame(a: PartitionState, b: PartitionState): boolean {
  return (
    a.leader === b.leader &&
    a.leaderEpoch === b.leaderEpoch &&
    a.moveThrottle === b.moveThrottle &&
    a.lastKnownLeader === b.lastKnownLeader &&
    isSameList(a.replicas, b.replicas) &&
    isSameList(a.isr, b.isr) &&
    isSameList(a.elr, b.elr) &&
    isSameList(a.addingReplicas, b.addingReplicas) &&
    isSameList(a.removingReplicas, b.removingReplicas)
  )
}

function isSameList(a: readonly number[], b: readonly number[]): boolean {
  return a.length === b.length && a.every((id, at) => id === b[at])
}
