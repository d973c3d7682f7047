/**
 * Invariants of a consumer group, as observed by its members.
 *
 * - A commit that advances an offset is rejected if it was sent after the partition was assigned to another member.
 * - No partition is held by two running members with valid sessions, or assigned to two members in the same epoch.
 * - An acknowledged offset never decreases, except by a reset.
 */
import type { PartitionKey } from '../../broker/groups/partition-keys.ts'
import type { SimMember } from './group-member.ts'

/** Maximum time for an offset reset to take effect. Committed offsets may decrease during this time. */
const RESET_MS = 20_000

export class GroupChecks {
  readonly #nowMs: () => number
  readonly #broke: (what: string) => void
  /** For each partition, the highest offset whose commit was acknowledged since the last offset reset. */
  readonly #acknowledged = new Map<PartitionKey, number>()
  readonly #resetUntilMs = new Map<PartitionKey, number>()
  /** Member id by partition and assignment epoch. */
  readonly #owners = new Map<string, string>()
  readonly #newest = new Map<PartitionKey, { readonly memberId: string; readonly assigned: number }>()
  acknowledgedCount = 0

  constructor(nowMs: () => number, broke: (what: string) => void) {
    this.#nowMs = nowMs
    this.#broke = broke
  }

  took({ memberId }: SimMember, key: PartitionKey, assigned: number): void {
    const name = `${key} in epoch ${assigned}`
    const owner = this.#owners.get(name) ?? memberId
    if (owner !== memberId) this.#broke(`${name} is given to ${owner} and to ${memberId}`)
    this.#owners.set(name, owner)
    if (assigned > (this.#newest.get(key)?.assigned ?? 0)) this.#newest.set(key, { memberId, assigned })
  }

  /** Whether the partition has been assigned to another member in an epoch later than `assigned`. */
  isLate({ memberId }: SimMember, key: PartitionKey, assigned: number): boolean {
    const newest = this.#newest.get(key)
    return newest !== undefined && newest.assigned > assigned && newest.memberId !== memberId
  }

  /** Returns the highest acknowledged commit of the partition. An offset fetch that starts now must not return a lower offset. */
  leastOffset(key: PartitionKey): number {
    return this.#acknowledged.get(key) ?? 0
  }

  fetched(key: PartitionKey, offset: number, least: number): void {
    if (offset < least && !this.#isResetting(key)) this.#broke(`${key} was committed up to ${least}, and is told to be at ${offset}`)
  }

  /**
   * Checks and records an acknowledged commit. `isLate` is true if the partition already belonged to another member when the commit was
   * sent.
   */
  acknowledged(key: PartitionKey, offset: number, isLate: boolean): void {
    this.acknowledgedCount++
    // A late commit is a violation only if it advances the offset. Repeating an earlier commit changes nothing, so even a former
    // coordinator may acknowledge it.
    if (isLate && offset > this.leastOffset(key))
      this.#broke(`a commit to ${key} was taken that was sent when somebody else had the partition`)
    if (!this.#isResetting(key)) this.#acknowledged.set(key, Math.max(offset, this.leastOffset(key)))
  }

  /** Records an offset reset, which invalidates the acknowledged offset. */
  resets(key: PartitionKey): void {
    this.#acknowledged.delete(key)
    this.#resetUntilMs.set(key, this.#nowMs() + RESET_MS)
  }

  checkOffsets(offsetOf: (key: PartitionKey) => number | undefined, where: string): void {
    for (const [key, offset] of this.#acknowledged) {
      const present = offsetOf(key) ?? 0
      if (present < offset && !this.#isResetting(key)) this.#broke(`${key} was committed up to ${offset}, and is at ${present} ${where}`)
    }
  }

  checkHolders(members: readonly SimMember[]): void {
    const holders = new Map<PartitionKey, string>()
    for (const member of members) {
      for (const key of member.held.keys()) {
        if (!member.believes(key)) continue
        const other = holders.get(key)
        if (other !== undefined) this.#broke(`${key} is held by ${other} and by ${member.memberId}`)
        holders.set(key, member.memberId)
      }
    }
  }

  #isResetting(key: PartitionKey): boolean {
    return this.#nowMs() < (this.#resetUntilMs.get(key) ?? 0)
  }
}
