/** Encodes and decodes group records as the keys and values of `__consumer_offsets`. Pure. */
import { asBuffer } from '../../protocol/bytes/buffers.ts'
import { TidemarkError } from '../../protocol/errors.ts'
import {
  GroupRecordKey,
  GroupRecordValue,
  type HeldPartitions,
  MemberRecordValue,
  OffsetRecordValue,
  PendingOffsetsValue,
} from '../../protocol/gen/tidemark/v1/group_records.ts'
import { ASSIGNOR_NAMES } from './assignor.ts'
import type { GroupRecord, GroupValue, Held, Member, PendingOffset, PendingOffsets, StoredOffset } from './group-state.ts'
import { type PartitionKey, partitionKey, partitionOf, TOPIC_ID_LENGTH, topicIdOf } from './partition-keys.ts'

/** Encodes a group record as a key and a value. A null value is a tombstone. */
export function encodeRecord(record: GroupRecord): { readonly key: Buffer; readonly value: Buffer | null } {
  return { key: keyOf(record), value: valueOf(record) }
}

/** Decodes a record of `__consumer_offsets`. Throws `CORRUPT_LOG` if the record is malformed or of an unknown type. */
export function decodeRecord(key: Buffer | null, value: Buffer | null): GroupRecord {
  try {
    return decode(GroupRecordKey.decode(key ?? Buffer.alloc(0)), value)
  } catch (error) {
    if (TidemarkError.is(error)) throw error
    throw new TidemarkError('CORRUPT_LOG', `cannot decode a group record: ${String(error)}`, { cause: error })
  }
}

function keyOf(record: GroupRecord): Buffer {
  return asBuffer(GroupRecordKey.encode({ group: record.group, subject: subjectOf(record) }).finish())
}

function subjectOf(record: GroupRecord): GroupRecordKey['subject'] {
  switch (record.kind) {
    case 'group':
      return { $case: 'whole', value: true }
    case 'member':
      return { $case: 'memberId', value: record.memberId }
    case 'offset':
      return { $case: 'offset', value: { topicId: record.topicId, partition: record.partition } }
    case 'pending':
      return { $case: 'producerId', value: record.producerId }
  }
}

function valueOf(record: GroupRecord): Buffer | null {
  if (record.value === null) return null
  switch (record.kind) {
    case 'group':
      return asBuffer(GroupRecordValue.encode(groupValue(record.value)).finish())
    case 'member':
      return asBuffer(MemberRecordValue.encode(memberValue(record.value)).finish())
    case 'offset':
      return asBuffer(OffsetRecordValue.encode(offsetValue(record.value)).finish())
    case 'pending':
      return asBuffer(PendingOffsetsValue.encode(pendingValue(record.value)).finish())
  }
}

function decode({ group, subject }: GroupRecordKey, value: Buffer | null): GroupRecord {
  switch (subject?.$case) {
    case 'whole':
      return { kind: 'group', group, value: value && groupOf(GroupRecordValue.decode(value)) }
    case 'memberId': {
      const memberId = subject.value
      return { kind: 'member', group, memberId, value: value && memberOf(memberId, MemberRecordValue.decode(value)) }
    }
    case 'offset': {
      const { topicId, partition } = subject.value
      checkTopicId(topicId)
      return { kind: 'offset', group, topicId, partition, value: value && offsetOf(OffsetRecordValue.decode(value)) }
    }
    case 'producerId':
      return { kind: 'pending', group, producerId: subject.value, value: value && pendingOffsetsOf(PendingOffsetsValue.decode(value)) }
    default:
      throw new TidemarkError('CORRUPT_LOG', `a record of group ${JSON.stringify(group)} has a type that this version does not support`)
  }
}

function groupValue({ classic, former = [], ...value }: GroupValue): GroupRecordValue {
  return { ...value, former: [...former], classic: classic && { ...classic, members: [...classic.members] } }
}

function groupOf({ former, ...value }: GroupRecordValue): GroupValue {
  return former.length === 0 ? value : { ...value, former }
}

function memberValue({ target, held, ...member }: Member): MemberRecordValue {
  return {
    ...member,
    topics: [...member.topics],
    target: bundle([...target].map((key) => [key, { assigned: 0, revoked: 0 }])),
    held: bundle(held),
  }
}

function memberOf(memberId: string, { target, held, assignor, ...value }: MemberRecordValue): Member {
  return {
    ...value,
    memberId,
    assignor: ASSIGNOR_NAMES.find((name) => name === assignor) ?? 'uniform',
    target: new Set(unbundle(target).keys()),
    held: unbundle(held),
  }
}

function offsetValue({ leaderEpoch, ...offset }: StoredOffset): OffsetRecordValue {
  return { ...offset, leaderEpochPlusOne: leaderEpoch + 1 }
}

function offsetOf({ leaderEpochPlusOne, ...value }: OffsetRecordValue): StoredOffset {
  return { ...value, leaderEpoch: leaderEpochPlusOne - 1 }
}

function pendingValue({ offsets, ...transaction }: PendingOffsets): PendingOffsetsValue {
  const entries = Array.from(offsets, ([key, { leaderEpoch, ...offset }]) => ({
    ...offset,
    topicId: topicIdOf(key),
    partition: partitionOf(key),
    leaderEpochPlusOne: leaderEpoch + 1,
  }))
  return { ...transaction, offsets: entries }
}

function pendingOffsetsOf({ offsets: entries, ...transaction }: PendingOffsetsValue): PendingOffsets {
  const offsets = new Map<PartitionKey, PendingOffset>()
  for (const { topicId, partition, leaderEpochPlusOne, ...offset } of entries) {
    checkTopicId(topicId)
    offsets.set(partitionKey(topicId, partition), { ...offset, leaderEpoch: leaderEpochPlusOne - 1 })
  }
  return { ...transaction, offsets }
}

/** Converts partitions to their stored form, with one entry for each combination of topic, assignment epoch and revocation epoch. */
function bundle(held: Iterable<readonly [PartitionKey, Held]>): HeldPartitions[] {
  const bundles = new Map<string, HeldPartitions>()
  for (const [key, { assigned, revoked }] of held) {
    const topicId = topicIdOf(key)
    const name = `${topicId} ${assigned} ${revoked}`
    const present = bundles.get(name)
    if (present === undefined)
      bundles.set(name, { topicId, assignedEpoch: assigned, revokedEpoch: revoked, partitions: [partitionOf(key)] })
    else present.partitions.push(partitionOf(key))
  }
  return [...bundles.values()]
}

function unbundle(bundles: readonly HeldPartitions[]): Map<PartitionKey, Held> {
  const held = new Map<PartitionKey, Held>()
  for (const { topicId, assignedEpoch, revokedEpoch, partitions } of bundles) {
    checkTopicId(topicId)
    for (const partition of partitions) held.set(partitionKey(topicId, partition), { assigned: assignedEpoch, revoked: revokedEpoch })
  }
  return held
}

/** Throws `CORRUPT_LOG` if a stored topic id has the wrong length. `topicIdOf` and `partitionOf` rely on the fixed length. */
function checkTopicId(topicId: string): void {
  if (topicId.length !== TOPIC_ID_LENGTH)
    throw new TidemarkError('CORRUPT_LOG', `a group record has the invalid topic id ${JSON.stringify(topicId.slice(0, 40))}`)
}
