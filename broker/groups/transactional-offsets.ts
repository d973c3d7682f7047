/**
 * Stages offsets in a transaction, and applies the transaction's outcome to them. Pure: functions return the records to write.
 *
 * Membership and ownership are checked when the offsets are staged, and not again. A rebalance therefore cannot keep a committed
 * transaction's offsets from being applied; the next owner waits for them instead.
 */
import { TidemarkError } from '../../protocol/errors.ts'
import { formatSize } from '../../protocol/text/units.ts'
import type { GroupRecord, GroupState, PendingOffset, PendingOffsets } from './group-state.ts'
import {
  type Commit,
  type CommitResult,
  type Committed,
  checkOffsetLimit,
  checkPartitionCommit,
  committer,
  groupCreationRecords,
  isTopicDeleted,
  nextOffset,
  type OffsetsContext,
} from './offsets.ts'
import { type PartitionKey, partitionOf, topicIdOf } from './partition-keys.ts'
import { dropPendingOffsets, isSuperseded, pendingRecord } from './pending-offsets.ts'

/**
 * The maximum size of a group's pending offsets, as `sizeOf` estimates it. A marker writes its offsets and the other producers' records in
 * one batch, which must fit into the 8 MiB that `__consumer_offsets` allows.
 */
export const PENDING_BYTES_MAX: number = 4 * 1024 * 1024

/** The maximum number of open transactions with offsets in one group. */
export const PENDING_TRANSACTIONS_MAX = 10_000

/** An upper bound for the encoded size of an offset without its strings, including its share of a pending record. */
const OFFSET_OVERHEAD_BYTES = 160

/** Identifies a transaction. Only Kafka producers have a `number`. */
export interface TransactionId extends Pick<PendingOffsets, 'epoch' | 'number'> {
  readonly producerId: number
}

export interface Staging extends Omit<Commit, 'mayGoBack'> {
  readonly transaction: TransactionId
  readonly principal?: string
  /** False stages the valid partitions even if others fail, as Kafka does. */
  readonly isAllOrNone: boolean
}

export function isSameTransaction(a: Omit<TransactionId, 'producerId'>, b: Omit<TransactionId, 'producerId'> | undefined): boolean {
  return a.epoch === b?.epoch && a.number === b.number
}

/** Adds offsets to those that the transaction has staged before. The offsets of another transaction of the producer are replaced. */
export function stageOffsets(state: GroupState, staging: Staging, context: Omit<OffsetsContext, 'retentionMs'>): Committed {
  const { producerId, epoch, number } = staging.transaction
  const member = committer(state, staging)
  const before = state.pending.get(producerId)
  const offsets = new Map(isSameTransaction(staging.transaction, before) ? before?.offsets : undefined)
  const staged = new Set<PartitionKey>()
  const order = nextOrder(state)
  let addedCount = 0
  const results = staging.partitions.map((requested): CommitResult => {
    const { partition, offset, leaderEpoch, metadata, assignedEpoch } = requested
    try {
      const { key, topic } = checkPartitionCommit(requested, member, staging.memberEpoch, staged, context.topics)
      if (!state.offsets.has(key)) checkOffsetLimit(state, addedCount++, context)
      staged.add(key)
      // The client library's offsets only advance, so a lower one is a delayed retry.
      if (number !== undefined || offset >= (offsets.get(key)?.offset ?? 0))
        offsets.set(key, { topic, offset, leaderEpoch, metadata, assignedEpoch, order, metadataVersion: context.topics.version })
      return { topic, partition, error: undefined, offset: state.offsets.get(key)?.offset ?? 0 }
    } catch (error) {
      if (!TidemarkError.is(error)) throw error
      return { topic: requested.topic, partition, error, offset: 0 }
    }
  })
  if (staged.size === 0 || (staging.isAllOrNone && staged.size < results.length)) return { records: [], results }
  const value = { epoch, number, memberId: staging.memberId, principal: staging.principal, offsets }
  checkPendingLimits(state, producerId, value)
  return { records: [...groupCreationRecords(state, 1, context.nowMs), pendingRecord(state.group, producerId, value)], results }
}

/** Returns the records that turn the producer's pending offsets into committed ones. Offsets of deleted topics are discarded. */
export function commitPendingOffsets(state: GroupState, producerId: number, context: Omit<OffsetsContext, 'offsetsMax'>): GroupRecord[] {
  const pending = state.pending.get(producerId)
  if (pending === undefined) return []
  const mayGoBack = pending.number !== undefined
  const committed = [...pending.offsets].flatMap(([key, staged]): GroupRecord[] => {
    if (isTopicDeleted(key, staged, context.topics)) return []
    const present = state.offsets.get(key)
    const next = nextOffset(present, staged, mayGoBack, staged.topic, context)
    if (next === present) return []
    // After a failover, this node's metadata may be older than that of the node that staged the offset.
    const value = { ...next, metadataVersion: Math.max(next.metadataVersion, staged.metadataVersion) }
    return [{ kind: 'offset', group: state.group, topicId: topicIdOf(key), partition: partitionOf(key), value }]
  })
  const dropped = dropPendingOffsets(state, (key, other, otherId) => {
    const own = pending.offsets.get(key)
    return otherId === producerId || (own !== undefined && other.order < own.order && isSuperseded(other, own.offset, mayGoBack))
  })
  return [...committed, ...dropped]
}

/** Whether a member of the client library has staged the offsets, and has since left the group or lost one of the partitions. */
export function isAbandoned({ members }: GroupState, { number, memberId, offsets }: PendingOffsets): boolean {
  if (number !== undefined || memberId === '') return false
  const member = members.get(memberId)
  if (member === undefined || member.away) return true
  for (const [key, { assignedEpoch }] of offsets) if (member.held.get(key)?.assigned !== assignedEpoch) return true
  return false
}

function nextOrder({ pending }: GroupState): number {
  let highest = 0
  for (const { offsets } of pending.values()) for (const { order } of offsets.values()) highest = Math.max(highest, order)
  return highest + 1
}

function checkPendingLimits({ group, pending }: GroupState, producerId: number, value: PendingOffsets): void {
  const refuse = (what: string): TidemarkError =>
    new TidemarkError('LIMIT_EXCEEDED', `group ${group} would have more than ${what}`, { outcome: 'failed' })
  if (!pending.has(producerId) && pending.size >= PENDING_TRANSACTIONS_MAX) throw refuse(`${PENDING_TRANSACTIONS_MAX} open transactions`)
  const groupBytes = Buffer.byteLength(group)
  let bytes = 0
  for (const { offsets, memberId, principal = '' } of new Map(pending).set(producerId, value).values()) {
    bytes += Buffer.byteLength(memberId) + Buffer.byteLength(principal)
    for (const offset of offsets.values()) bytes += groupBytes + sizeOf(offset)
  }
  if (bytes > PENDING_BYTES_MAX) throw refuse(`${formatSize(PENDING_BYTES_MAX)} of offsets and offset metadata in open transactions`)
}

function sizeOf({ topic, metadata }: PendingOffset): number {
  return OFFSET_OVERHEAD_BYTES + topic.length + Buffer.byteLength(metadata)
}
