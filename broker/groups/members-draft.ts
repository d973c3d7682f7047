/** The members of a group while one decision changes them. All its changes belong to one epoch. Pure. */
import { type GroupRecord, type GroupState, type Member } from './group-state.ts'

export class MembersDraft {
  /** The new epoch of the group, and of every member that the decision changes. */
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

  /** The records that carry the change out; none when nothing has changed. */
  records(nowMs: number): GroupRecord[] {
    const { group, members: before } = this.#before
    const gone = [...before.keys()].filter((memberId) => !this.#members.has(memberId))
    const changed = [...this.#members.values()].filter((member) => before.get(member.memberId) !== member)
    if (gone.length === 0 && changed.length === 0) return []
    const occupancy = this.#members.size === 0 ? { emptySinceMs: nowMs, hadConsumerProtocol: true } : { emptySinceMs: 0 }
    return [
      { kind: 'group', group, value: { epoch: this.epoch, ...occupancy } },
      ...gone.map((memberId): GroupRecord => ({ kind: 'member', group, memberId, value: null })),
      ...changed.map((member): GroupRecord => ({ kind: 'member', group, memberId: member.memberId, value: member })),
    ]
  }
}
