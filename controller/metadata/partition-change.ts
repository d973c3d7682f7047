/**
 * How a partition changes: which replicas are in sync, and which one leads. Pure.
 *
 * These may lead, in this order:
 * 1. a replica in sync, in the order of the replicas;
 * 2. an eligible one (ELR): it left the ISR when that became too small, and so has everything below the high watermark;
 * 3. nobody.
 *
 * A replica with a full disk leads only where no other can, because the partition can be read then, and not be written. A replica that may
 * lack records leads only when an operator asks for it.
 *
 * ```
 * every change:             partition epoch + 1
 * another leader, or none,
 * or a replica less, or one
 * that begins anew:         leader epoch + 1
 * |ISR| >= min ISR:         ELR is empty
 * ```
 */
import type { MetadataRecord, PartitionRecord } from '../../protocol/gen/tidemark/v1/metadata.ts'
import {
  type MetadataImage,
  type NodeMetadata,
  type PartitionMetadata,
  type PartitionState,
  partitionRecord,
  type TopicMetadata,
} from './image.ts'
import { minInsyncOf } from './lookup.ts'

export type Election =
  /** The leader stays if it may lead. */
  | 'keep'
  /** The first replica, if it is in sync and its disk has room. */
  | 'preferred'
  /** Where no complete replica may lead: the one that led last, else the first that is alive. */
  | 'unclean'

export interface WantedChange {
  /** Replicas, the preferred leader first. */
  readonly replicas?: readonly number[]
  readonly isr?: readonly number[]
  readonly addingReplicas?: readonly number[]
  readonly removingReplicas?: readonly number[]
  /** The throttle of the move from now on, if the property is present. It is dropped when the move ends. */
  readonly moveThrottle?: number | undefined
  /** Replicas that do not count as complete any more, neither in sync nor eligible. */
  readonly distrusted?: readonly number[]
  /** Begins a leader epoch: what replicas said before that they have does not count any more. */
  readonly startsEpoch?: boolean
  /**
   * Makes a record even when nothing changes. Requests that know the partition as it was before are refused from then on:
   * - after a change of the minimum in sync, a leader that knows the former minimum. With a smaller ISR it would commit records alone that
   *   the replicas which the new minimum makes eligible do not have;
   * - after a request of an operator, an earlier request that is still on its way.
   */
  readonly isNoted?: boolean
  readonly election?: Election
}

/** The states of the nodes when the change takes effect. */
export interface NodeStates {
  /** Alive: may go on leading. */
  readonly isAlive: (nodeId: number) => boolean
  /** Alive and not about to stop: may begin to lead. */
  readonly mayLead: (nodeId: number) => boolean
  /** Its disk takes records. */
  readonly hasRoom: (nodeId: number) => boolean
}

/** The part of a node's state that decides whether it may lead. */
export type LeadingState = Pick<NodeMetadata, 'fenced' | 'shuttingDown' | 'diskMissingBytes'>

/** The states in the image, but for `changes`. */
export function nodeStates(image: MetadataImage, changes: ReadonlyMap<number, LeadingState> = new Map()): NodeStates {
  const stateOf = (nodeId: number): LeadingState | undefined => changes.get(nodeId) ?? image.nodes.get(nodeId)
  return {
    isAlive: (nodeId) => stateOf(nodeId)?.fenced === false,
    mayLead: (nodeId) => {
      const state = stateOf(nodeId)
      return state !== undefined && !state.fenced && !state.shuttingDown
    },
    hasRoom: (nodeId) => stateOf(nodeId)?.diskMissingBytes === undefined,
  }
}

/** The record of a change; undefined when nothing changes. */
export function changePartition(
  topic: TopicMetadata,
  partition: number,
  wanted: WantedChange,
  nodes: NodeStates,
): MetadataRecord | undefined {
  const before = topic.partitions[partition] as PartitionMetadata
  const draft = new PartitionDraft(topic, before, wanted)
  draft.releaseRetiring(nodes)
  draft.finishReassignment(nodes)
  draft.chooseEligible()
  draft.elect(wanted.election ?? 'keep', nodes)
  const value = draft.record(topic.topicId, partition, wanted.isNoted ?? false)
  return value === undefined ? undefined : { record: { $case: 'partition', value } }
}

class PartitionDraft {
  readonly #before: PartitionMetadata
  readonly #topic: TopicMetadata
  readonly #distrusted: readonly number[]
  readonly #startsEpoch: boolean
  readonly #moveThrottle: number | undefined
  #replicas: readonly number[]
  #isr: readonly number[]
  #elr: readonly number[] = []
  #adding: readonly number[]
  #removing: readonly number[]
  #leader: number

  constructor(topic: TopicMetadata, before: PartitionMetadata, wanted: WantedChange) {
    this.#topic = topic
    this.#before = before
    this.#distrusted = wanted.distrusted ?? []
    this.#startsEpoch = wanted.startsEpoch ?? false
    this.#moveThrottle = 'moveThrottle' in wanted ? wanted.moveThrottle : before.moveThrottle
    this.#replicas = wanted.replicas ?? before.replicas
    this.#isr = (wanted.isr ?? before.isr).filter((id) => this.#replicas.includes(id) && !this.#distrusted.includes(id))
    this.#adding = wanted.addingReplicas ?? before.addingReplicas
    this.#removing = wanted.removingReplicas ?? before.removingReplicas
    this.#leader = before.leader
  }

  /** A node that shuts down stays in sync only while no other could lead. */
  releaseRetiring({ mayLead }: NodeStates): void {
    if (this.#isr.some(mayLead)) this.#isr = this.#isr.filter(mayLead)
  }

  /** Once all added replicas are in sync, those to be removed go: in one step, and never below the minimum. */
  finishReassignment({ mayLead }: NodeStates): void {
    if (this.#adding.length === 0 && this.#removing.length === 0) return
    const targets = this.#replicas.filter((id) => !this.#removing.includes(id))
    const isr = this.#isr.filter((id) => targets.includes(id))
    // A move that was given up for another leaves its new replicas among those to be added and removed. They go again.
    const hasAll = this.#adding.every((id) => isr.includes(id) || this.#removing.includes(id))
    if (!hasAll || isr.length < minInsyncOf(this.#topic.config, targets.length) || !isr.some(mayLead)) return
    this.#replicas = targets
    this.#isr = isr
    this.#adding = []
    this.#removing = []
  }

  /**
   * A replica that leaves an ISR which becomes too small stays complete, because nothing is committed while the ISR is that small, whatever
   * the minimum was before. Once the ISR reaches the minimum, the leader commits without that replica, and the ELR is emptied.
   */
  chooseEligible(): void {
    const { isr, elr } = this.#before
    if (this.#isr.length >= minInsyncOf(this.#topic.config, this.#replicas.length)) return
    const complete = new Set([...elr, ...isr])
    this.#elr = this.#replicas.filter((id) => complete.has(id) && !this.#isr.includes(id) && !this.#distrusted.includes(id))
  }

  elect(election: Election, { isAlive, mayLead, hasRoom }: NodeStates): void {
    const inSync = (id: number): boolean => this.#isr.includes(id)
    const [preferred] = this.#replicas
    if (election === 'preferred' && preferred !== undefined && inSync(preferred) && mayLead(preferred) && hasRoom(preferred)) {
      this.#leader = preferred
      return
    }
    const present = this.#before.leader
    const firstOf = (ids: readonly number[]): number | undefined => {
      const able = ids.filter(mayLead)
      return able.find(hasRoom) ?? able[0]
    }
    const next = firstOf([present, ...this.#replicas].filter(inSync))
    if (next !== undefined) {
      this.#leader = next
      return
    }
    // The leader shuts down and no other could take over, so it leads to the end.
    if (inSync(present) && isAlive(present)) return
    const eligible = firstOf(this.#replicas.filter((id) => this.#elr.includes(id)))
    if (eligible !== undefined) this.#leadAlone(eligible)
    else if (election === 'unclean') this.#electUnclean(mayLead)
    else this.#leader = -1
  }

  record(topicId: string, partition: number, isNoted: boolean): PartitionRecord | undefined {
    const before = this.#before
    const isLeaderNew = this.#leader !== before.leader
    // A replica that is removed must not take part in the old epoch any more.
    const isSmaller = before.replicas.some((id) => !this.#replicas.includes(id))
    const lastLeader = before.leader >= 0 ? before.leader : before.lastKnownLeader
    const after: PartitionState = {
      replicas: this.#replicas,
      isr: this.#isr,
      leader: this.#leader,
      leaderEpoch: before.leaderEpoch + (isLeaderNew || isSmaller || this.#startsEpoch ? 1 : 0),
      partitionEpoch: before.partitionEpoch + 1,
      elr: this.#elr,
      addingReplicas: this.#adding,
      removingReplicas: this.#removing,
      moveThrottle: this.#adding.length > 0 ? this.#moveThrottle : undefined,
      lastKnownLeader: this.#leader >= 0 ? -1 : lastLeader,
    }
    return !isNoted && isSame(before, after) ? undefined : partitionRecord(topicId, partition, after)
  }

  #electUnclean(mayLead: (nodeId: number) => boolean): void {
    const last = this.#before.leader >= 0 ? this.#before.leader : this.#before.lastKnownLeader
    const next = mayLead(last) && this.#replicas.includes(last) ? last : this.#replicas.find(mayLead)
    if (next === undefined) this.#leader = -1
    else {
      this.#leadAlone(next)
      // Records that only other replicas have are lost, so none of them is complete.
      this.#elr = []
    }
  }

  #leadAlone(nodeId: number): void {
    this.#leader = nodeId
    this.#isr = [nodeId]
    this.#elr = minInsyncOf(this.#topic.config, this.#replicas.length) > 1 ? this.#elr.filter((id) => id !== nodeId) : []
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
