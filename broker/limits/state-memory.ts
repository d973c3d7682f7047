/**
 * The node's one memory budget for the state that users can grow (`limits.state_memory`).
 *
 * Usage is estimated from the number and size of the items, so it does not depend on garbage collection. The budget only refuses new
 * state: loading stored state never fails, and finishing work is never refused.
 *
 * - A node takes over the coordinators of failed nodes, so their state counts once for each replica (`takeoverFactor`).
 * - At the limit, new groups, queues, topics and the like are refused. A reserve above the limit keeps the existing ones working: their
 *   members can rejoin and commit, and each queue can still track a few jobs.
 */
import type { MetadataImage } from '../../controller/metadata/image.ts'
import { TidemarkError } from '../../protocol/errors.ts'
import { AUDIT_TOPIC, INTERNAL_TOPICS } from '../../protocol/naming/internal-topics.ts'

/** The size of the reserve, as a fraction of the limit. The queues share half of it, and items that are needed may use a quarter. */
const RESERVE_FRACTION = 0.2

/** The memory of a topic and of a partition in the metadata, of an open replica, and of an ACL or credential. */
export const TOPIC_BYTES = 2048
export const PARTITION_BYTES = 512
export const REPLICA_BYTES = 12 * 1024
const ACCESS_ENTRY_BYTES = 512

const MIB = 1024 * 1024

export type CoordinatorKind = 'groups' | 'queues' | 'transactions' | 'delayed_records' | 'schemas' | 'workflows' | 'job_output'
export type StateKind = CoordinatorKind | 'partitions' | 'access' | 'exchanges'

export interface ItemKind {
  readonly bytes: number
  /** True if a queue cannot continue with fewer of these items, so that they must outlast the other state. */
  readonly isNeeded: boolean
}

export interface StateMemoryParts {
  readonly maxBytes: number
  /** False if `maxBytes` follows the heap limit. */
  readonly isConfigured: boolean
  readonly nodeId: number
  readonly view: { readonly image: MetadataImage }
  readonly replicaCount: () => number
  /** The messages that the exchanges keep in this node's memory. No other node takes them over. */
  readonly messageBytes?: () => number
  /** The memory that each coordinator of this node holds now. These are called for every batch of worker requests. */
  readonly coordinators: Readonly<Record<CoordinatorKind, () => number>>
}

export class StateMemory {
  readonly maxBytes: number
  readonly #parts: StateMemoryParts
  readonly #coordinators: readonly (() => number)[]
  #takeover: { readonly image: MetadataImage; readonly factor: number } | undefined
  /** The memory of the partitions that are being created. */
  #reservedBytes = 0

  constructor(parts: StateMemoryParts) {
    this.maxBytes = parts.maxBytes
    this.#parts = parts
    this.#coordinators = Object.values(parts.coordinators)
  }

  get usedBytes(): number {
    const coordinatorBytes = this.#coordinators.reduce((sum, bytes) => sum + bytes(), 0)
    return Math.round(this.#partitionBytes + this.#accessBytes + this.#exchangeBytes + coordinatorBytes * this.#factor)
  }

  /** The parts of `usedBytes`, largest first. */
  usage(): { readonly kind: StateKind; readonly bytes: number }[] {
    const coordinators = Object.entries(this.#parts.coordinators).map(([kind, bytes]) => ({
      kind: kind as StateKind,
      bytes: Math.round(bytes() * this.#factor),
    }))
    const others = [
      { kind: 'partitions', bytes: this.#partitionBytes },
      { kind: 'access', bytes: this.#accessBytes },
      { kind: 'exchanges', bytes: this.#exchangeBytes },
    ] as const
    return [...coordinators, ...others].sort((a, b) => b.bytes - a.bytes)
  }

  /** What an operator can do about a full budget. It names no topic or group. */
  get remedy(): string {
    const enlarge = `${this.#parts.isConfigured ? 'raise limits.state_memory' : 'give the node a larger heap'}, or add nodes`
    if (this.usedBytes < this.maxBytes / 2) return `request less, ${enlarge}`
    return `the largest part is for ${this.usage()[0]?.kind.replace('_', ' ')}: remove what is no longer needed, ${enlarge}`
  }

  /** Throws `LIMIT_EXCEEDED` unless a coordinator can take `bytes` of new state. `action` completes "cannot". */
  checkNew(action: string, bytes = 0): void {
    const refusal = this.refusalOfNew(action, bytes)
    if (refusal !== undefined) throw refusal
  }

  /** Like `checkNew`, but returns the error. */
  refusalOfNew(action: string, bytes: number): TidemarkError | undefined {
    return this.usedBytes + bytes * this.#factor > this.maxBytes ? this.#refusal(action, bytes * this.#factor) : undefined
  }

  /** Like `checkNew`, for state without which existing applications cannot continue. It may use the reserve. */
  checkNeeded(action: string, bytes = 0): void {
    if (this.usedBytes + bytes * this.#factor > this.maxBytes * (1 + RESERVE_FRACTION)) throw this.#refusal(action, bytes * this.#factor)
  }

  /** Like `checkNeeded`, because an operator must be able to replace a token or deny access on a full node. */
  checkAccessEntries(count: number): void {
    this.checkNeeded('add credentials, ACLs or quotas', (count * ACCESS_ENTRY_BYTES) / this.#factor)
  }

  /** Holds memory for new partitions until `release`, so that concurrent requests account for each other. Returns the error if it is full. */
  reserve(action: string, bytes: number): TidemarkError | undefined {
    if (this.usedBytes + bytes > this.maxBytes) return this.#refusal(action, bytes)
    this.#reservedBytes += bytes
    return undefined
  }

  release(bytes: number): void {
    this.#reservedBytes -= bytes
  }

  /**
   * How many items one of `holderCount` holders, such as queues, may have if it has `count` now. However full the budget is, each gets an
   * equal share of the reserve, so that one queue's failing jobs do not stop the others.
   */
  allowance(count: number, item: ItemKind, holderCount: number): number {
    const bytes = item.bytes * this.#factor
    const freeBytes = this.maxBytes * (item.isNeeded ? 1 + RESERVE_FRACTION / 4 : 1) - this.usedBytes
    const share = (this.maxBytes * RESERVE_FRACTION) / 2 / Math.max(1, holderCount)
    return Math.floor(Math.max(count + freeBytes / bytes, share / bytes, 2))
  }

  get #partitionBytes(): number {
    const { view, replicaCount } = this.#parts
    const { topics, partitionCount } = view.image
    return topics.size * TOPIC_BYTES + partitionCount * PARTITION_BYTES + replicaCount() * REPLICA_BYTES + this.#reservedBytes
  }

  get #accessBytes(): number {
    return this.#parts.view.image.access.size * ACCESS_ENTRY_BYTES
  }

  get #exchangeBytes(): number {
    return this.#parts.view.image.topology.bytes + (this.#parts.messageBytes?.() ?? 0)
  }

  get #factor(): number {
    const { view, nodeId } = this.#parts
    if (this.#takeover?.image !== view.image) this.#takeover = { image: view.image, factor: takeoverFactor(view.image, nodeId) }
    return this.#takeover.factor
  }

  #refusal(action: string, neededBytes: number): TidemarkError {
    const [used, max, needed] = [this.usedBytes, this.maxBytes, neededBytes].map((bytes) => (bytes / MIB).toFixed(1))
    const request = neededBytes < MIB ? 'it' : `another ${needed} MiB`
    const problem = `node ${this.#parts.nodeId} has no memory for ${request}, with ${used} of ${max} MiB in use (limits.state_memory)`
    return new TidemarkError('LIMIT_EXCEEDED', `cannot ${action}: ${problem}; ${this.remedy}`, { outcome: 'failed' })
  }
}

/**
 * By how much the state of a node's coordinators would grow if it took over all shards of which it has a replica. That is the replication
 * factor, or less if it has taken over some already. A failover therefore does not make a node seem fuller.
 */
export function takeoverFactor({ topics }: MetadataImage, nodeId: number): number {
  const shards = [...INTERNAL_TOPICS.keys()].flatMap((name) => {
    const topic = topics.get(name)
    return topic?.internal === true && name !== AUDIT_TOPIC ? topic.partitions : []
  })
  const replicas = shards.reduce((max, shard) => Math.max(max, shard.replicas.length - shard.addingReplicas.length), 1)
  const ledCount = shards.filter(({ leader }) => leader === nodeId).length
  const ownCount = shards.filter((shard) => shard.replicas[0] === nodeId).length
  return ledCount <= ownCount ? replicas : Math.max(1, (replicas * ownCount) / ledCount)
}
