/** A mutable copy of a group's members, used while computing one change. All its modifications share one new epoch. Pure. */
import { type GroupRecord, type GroupState, type Member } from './group-state.ts'

export class MembersDraft {
  /** The new group epoch. Members whose assignment changes get it as their member epoch. */
  readonly epoch: number
  readonly #before: GroupState
  readonly #members: Map<string, Member>

  constructor(before: GroupState) {
    this.epoch = before.epoch + 1
    this.#before = before
    this.#members = new Map(before.members)
  }

  get members(): ReadonlyMap<string, Member> {
    return this.#members
  }

  set(member: Member): void {
    this.#members.set(member.memberId, member)
  }

  remove(memberId: string): void {
    this.#members.delete(memberId)
  }

  /** Returns the records that store the draft's changes. Empty if nothing has changed. */
  records(nowMs: number): GroupRecord[] {
    const { group, members: before } = this.#before
    const removed = [...before.keys()].filter((memberId) => !this.#members.has(memberId))
    const changed = [...this.#members.values()].filter((member) => before.get(member.memberId) !== member)
    if (removed.length === 0 && changed.length === 0) return []
    const occupancy = this.#members.size === 0 ? { emptySinceMs: nowMs, hadConsumerProtocol: true } : { emptySinceMs: 0 }
    return [
      { kind: 'group', group, value: { epoch: this.epoch, ...occupancy } },
      ...removed.map((memberId): GroupRecord => ({ kind: 'member', group, memberId, value: null })),
      ...changed.map((member): GroupRecord => ({ kind: 'member', group, memberId: member.memberId, value: member })),
    ]
  }
}
