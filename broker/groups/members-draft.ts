/** A mutable copy of a group's members, used while computing one change. All its modifications share one new epoch. Pure. */
import { type GroupRecord, type GroupState, type Member } from './group-state.ts'

export class MembersDraft {
  /** The new group epoch. Members whose assignment changes get it as their member epoch. */
  readonly epoch: number
  /** Stored only if a member has changed. */
  former: GroupState['former']
  readonly #before: GroupState
  /** The members that were set or, if undefined, removed. */
  readonly #changes = new Map<string, Member | undefined>()
  /** Copied on first use, so that a change of one member does not take time for all the others. */
  #members: Map<string, Member> | undefined

  constructor(before: GroupState) {
    this.epoch = before.epoch + 1
    this.#before = before
    this.former = before.former
  }

  get members(): ReadonlyMap<string, Member> {
    if (this.#members === undefined) {
      this.#members = new Map(this.#before.members)
      for (const [memberId, member] of this.#changes) this.#change(memberId, member)
    }
    return this.#members
  }

  /** The members without the draft's changes. */
  get membersBefore(): ReadonlyMap<string, Member> {
    return this.#before.members
  }

  set(member: Member): void {
    this.#change(member.memberId, member)
  }

  remove(memberId: string): void {
    this.#change(memberId, undefined)
  }

  /** Returns the records that store the draft's changes. Empty if nothing has changed. */
  records(nowMs: number): GroupRecord[] {
    const { group, members: before } = this.#before
    const changes = [...this.#changes].filter(([memberId, member]) => before.get(memberId) !== member)
    if (changes.length === 0) return []
    const { removed = [], set = [] } = Object.groupBy(changes, ([, member]) => (member === undefined ? 'removed' : 'set'))
    const isEmpty = set.length === 0 && removed.length === before.size
    const occupancy = isEmpty ? { emptySinceMs: nowMs, hadConsumerProtocol: true } : { emptySinceMs: 0 }
    return [
      { kind: 'group', group, value: { epoch: this.epoch, ...occupancy, former: this.former } },
      ...[...removed, ...set].map(([memberId, member]): GroupRecord => ({ kind: 'member', group, memberId, value: member ?? null })),
    ]
  }

  #change(memberId: string, member: Member | undefined): void {
    this.#changes.set(memberId, member)
    if (member === undefined) this.#members?.delete(memberId)
    else this.#members?.set(memberId, member)
  }
}
