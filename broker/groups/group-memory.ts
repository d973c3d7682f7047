/** The estimated memory of the parts of a group, for `limits.state_memory`. Pure. */
import type { JoinedMember } from './classic-state.ts'
import type { GroupRecord, GroupState, Member } from './group-state.ts'
import { partitionKey } from './partition-keys.ts'

/** A group without members or offsets. */
export const GROUP_BYTES = 2048

/** A member with its session and its parked request, without its subscription and its partitions. */
export const MEMBER_BYTES = 2048

/** An entry in a member's subscription or assignment, without the characters of a topic name. */
const ENTRY_BYTES = 96

/** A committed or pending offset, without its metadata and its topic name. */
const OFFSET_BYTES = 320

export function memoryOfMember(topics: readonly string[], partitionCount: number): number {
  return topics.reduce((sum, name) => sum + name.length, MEMBER_BYTES + (topics.length + partitionCount) * ENTRY_BYTES)
}

export function memoryOfClassicMember({ protocols, assignment }: Pick<JoinedMember, 'protocols' | 'assignment'>): number {
  return protocols.reduce((sum, { name, metadata }) => sum + ENTRY_BYTES + name.length + metadata.length, MEMBER_BYTES + assignment.length)
}

/** The change of the group's memory that applying the record causes. */
export function growthBy({ members, offsets, pending, former }: GroupState, record: GroupRecord): number {
  switch (record.kind) {
    case 'group':
      return ofFormer(record.value?.former) - ofFormer(former)
    case 'member':
      return ofMember(record.value) - ofMember(members.get(record.memberId))
    case 'offset':
      return ofOffset(record.value) - ofOffset(offsets.get(partitionKey(record.topicId, record.partition)))
    case 'pending':
      return ofOffsets(record.value?.offsets.values()) - ofOffsets(pending.get(record.producerId)?.offsets.values())
  }
}

type Offset = { readonly metadata: string; readonly topic: string }

function ofFormer(former: GroupState['former'] = []): number {
  return former.reduce((sum, { name }) => sum + ENTRY_BYTES + name.length, 0)
}

function ofMember(member: Member | null | undefined): number {
  return member ? memoryOfMember(member.topics, member.target.size + member.held.size) + member.topicPattern.length : 0
}

function ofOffset(offset: Offset | null | undefined): number {
  return offset ? OFFSET_BYTES + offset.metadata.length + offset.topic.length : 0
}

function ofOffsets(offsets: Iterable<Offset> = []): number {
  return [...offsets].reduce((sum, offset) => sum + ofOffset(offset), 0)
}
