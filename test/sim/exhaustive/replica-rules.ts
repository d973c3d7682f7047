/**
 * The safety invariants of replication, and the history needed to check them: the committed records, which are those that have been below a
 * leader's high watermark.
 *
 * - The leader, the ISR and the eligible leader replicas (ELR) have every committed record, flushed if the topic's durability requires it.
 * - A committed record never changes. No high watermark covers a different record, and no high watermark decreases.
 * - If two logs have a record of the same epoch at the same offset, they are identical up to that offset.
 * - The ISR contains the leader and no fenced node. The ELR is empty while the ISR has at least `min.insync.replicas` members.
 * - The leader's high watermark waits for every member of the ISR in the controller's metadata.
 */
import type { PartitionMetadata } from '../../../controller/metadata/image.ts'
import { Interned } from './interned.ts'
import type { StoredRecord } from './replica-log.ts'
import type { View } from './replica-node.ts'

type Committed = readonly StoredRecord[]

/** Assigns a number to each distinct sequence of committed records that the search encounters. */
export class Commits {
  readonly #commits = new Interned<Committed>()
  readonly none = this.#add([])

  get(number: number): Committed {
    return this.#commits.get(number)
  }

  /**
   * Extends the committed records up to a leader's high watermark after its step. Returns the number of the new sequence, and a violation
   * if the leader committed a different record at an already committed offset.
   */
  after(number: number, { nodeId, isLeader, highWatermark, records }: View): { readonly next: number; readonly wrong: string | undefined } {
    const committed = this.get(number)
    if (!isLeader) return { next: number, wrong: undefined }
    const differs = committed.findIndex((record, offset) => offset < highWatermark && !isSame(records[offset], record))
    if (differs >= 0) return { next: number, wrong: `offset ${differs} was committed, but node ${nodeId} commits a different record there` }
    return { next: highWatermark > committed.length ? this.#add(records.slice(0, highWatermark)) : number, wrong: undefined }
  }

  #add(committed: Committed): number {
    return this.#commits.add(JSON.stringify(committed), () => committed)
  }
}

export interface ClusterState {
  readonly views: readonly View[]
  readonly partition: PartitionMetadata
  readonly fenced: readonly number[]
  readonly committed: Committed
  readonly minIsr: number
  readonly durability: 'fsync' | 'replicated'
}

/** Returns the invariant that the state violates, if any. */
export function violationOf(state: ClusterState): string | undefined {
  return controllerViolation(state) ?? memberViolation(state) ?? nodeViolation(state) ?? logViolation(state.views)
}

function controllerViolation({ partition, fenced, minIsr }: ClusterState): string | undefined {
  const { leader, isr, elr } = partition
  if (leader >= 0 && !isr.includes(leader)) return 'the leader is not in the ISR'
  if (isr.some((id) => fenced.includes(id))) return 'a fenced node is in the ISR'
  if (isr.length >= minIsr && elr.length > 0) return 'the ELR is not empty although the ISR has its minimum size'
  if (elr.some((id) => isr.includes(id))) return 'a node is in both the ISR and the ELR'
  return undefined
}

function memberViolation({ views, partition, committed, durability }: ClusterState): string | undefined {
  for (const id of [...partition.isr, ...partition.elr]) {
    const { isUp, records, flushedOffset } = views[id - 1] as View
    // Skip a crashed node that may have lost unflushed records, because the controller cannot detect that loss until the node registers
    // again.
    if (durability !== 'fsync' && !isUp) continue
    const offset = durability === 'fsync' ? flushedOffset : records.length
    const lacks = committed.findIndex((record, at) => at >= offset || !isSame(records[at], record))
    if (lacks >= 0) return `node ${id} is in the ISR or ELR but lacks committed offset ${lacks}`
  }
  return undefined
}

function nodeViolation({ views, partition, committed }: ClusterState): string | undefined {
  for (const { nodeId, isUp, isLeader, leaderEpoch, highWatermark, records, maximalIsr } of views) {
    if (!isUp) continue
    if (highWatermark > records.length) return `the high watermark of node ${nodeId} is beyond its log`
    if (highWatermark > committed.length) return `the high watermark of node ${nodeId} is beyond the committed records`
    const differs = committed.findIndex((record, offset) => offset < highWatermark && !isSame(records[offset], record))
    if (differs >= 0) return `node ${nodeId} exposes a different record at committed offset ${differs}`
    if (!isLeader || leaderEpoch !== partition.leaderEpoch) continue
    const forgotten = partition.isr.find((id) => !maximalIsr.includes(id))
    if (forgotten !== undefined) return `leader ${nodeId} does not wait for ISR member ${forgotten}`
  }
  return undefined
}

function logViolation(views: readonly View[]): string | undefined {
  for (const [at, { records: ours }] of views.entries()) {
    for (const { records: theirs } of views.slice(at + 1)) {
      const last = ours.findLastIndex((record, offset) => record.epoch === theirs[offset]?.epoch)
      if (ours.slice(0, last + 1).some((record, offset) => !isSame(record, theirs[offset])))
        return 'two logs have the same epoch at an offset but differ up to it'
    }
  }
  return undefined
}

function isSame(a: StoredRecord | undefined, b: StoredRecord | undefined): boolean {
  return a !== undefined && a.epoch === b?.epoch && a.text === b.text
}
