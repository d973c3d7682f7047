/** Offsets in transactions: staging, markers, and their interaction with other changes to a group. */
import { describe, expect, it } from 'vitest'
import { decodeRecord, encodeRecord } from '../../../broker/groups/group-records.ts'
import { GroupState, type PendingOffsets } from '../../../broker/groups/group-state.ts'
import {
  commitOffsets,
  deleteGroup,
  expireOffsets,
  METADATA_BYTES_MAX,
  type PartitionCommit,
  resetOffsets,
} from '../../../broker/groups/offsets.ts'
import { ProducerFence, ProducerFences } from '../../../broker/groups/producer-fences.ts'
import {
  commitPendingOffsets,
  isAbandoned,
  PENDING_BYTES_MAX,
  PENDING_TRANSACTIONS_MAX,
  type Staging,
  stageOffsets,
  type TransactionId,
} from '../../../broker/groups/transactional-offsets.ts'
import { BatchBuilder } from '../../../protocol/records/batch-builder.ts'
import { TestGroup, TestTopics } from './support.ts'

const DAY_MS = 86_400_000
const LIBRARY = { producerId: 0, epoch: 3 }
const KAFKA = { producerId: 8, epoch: 0, number: 0 }

/** Offsets by partition of the topic `orders`. */
type Offsets = Readonly<Record<number, number>>

class Group extends TestGroup {
  constructor(partitionCount = 3) {
    super(new TestTopics({ orders: partitionCount }))
  }

  get offsetsContext() {
    return { nowMs: this.nowMs, topics: this.topics, offsetsMax: () => 100_000, retentionMs: DAY_MS }
  }

  partitions(offsets: Offsets, memberId = '', metadata = ''): PartitionCommit[] {
    return Object.entries(offsets).map(([name, offset]) => {
      const partition = Number(name)
      const assignedEpoch = this.state.members.get(memberId)?.held.get(this.topics.key('orders', partition))?.assigned ?? 0
      return { topic: 'orders', topicId: undefined, partition, offset, leaderEpoch: -1, metadata, assignedEpoch }
    })
  }

  stage(transaction: TransactionId, offsets: Offsets, { memberId = '', ...more }: Partial<Staging> = {}): (string | undefined)[] {
    const isAllOrNone = transaction.number === undefined
    const staging = { memberId, instanceId: '', transaction, isAllOrNone, partitions: this.partitions(offsets, memberId), ...more }
    const { records, results } = stageOffsets(this.state, staging, this.offsetsContext)
    this.write(records)
    return results.map(({ error }) => error?.code)
  }

  commit(offsets: Offsets, mayGoBack: boolean): void {
    const commit = { memberId: '', instanceId: '', partitions: this.partitions(offsets), mayGoBack }
    this.write(commitOffsets(this.state, commit, this.offsetsContext).records)
  }

  /** Commits the transaction on a new coordinator, which has replayed the compacted log. Returns the committed offsets. */
  end({ producerId }: TransactionId): Offsets {
    const compacted = new GroupState(this.state.group)
    for (const { key, value } of new Map(this.written.map((record) => [record.key.toString('hex'), record])).values())
      if (value !== null) compacted.apply(decodeRecord(key, value))
    expect(compacted.pending).toEqual(this.state.pending)
    this.state = compacted
    this.write(commitPendingOffsets(this.state, producerId, this.offsetsContext))
    expect(this.state.pending.has(producerId)).toBe(false)
    return Object.fromEntries([...this.state.offsets].map(([key, { offset }]) => [key.split('/')[1], offset]))
  }
}

describe('staging', () => {
  it('merges the requests of one transaction, and replaces the leftovers of an earlier one', () => {
    const group = new Group()
    group.stage(KAFKA, { 2: 1 })
    const next = { ...KAFKA, number: 1 }
    group.stage(next, { 0: 5, 1: 6 })
    group.stage(next, { 1: 4 })
    expect(group.state.offsets.size).toBe(0)
    expect(group.end(next)).toEqual({ 0: 5, 1: 4 })
  })

  it('moves an offset of the client library only forwards', () => {
    const group = new Group()
    group.commit({ 1: 9 }, false)
    group.stage(LIBRARY, { 0: 5, 1: 6 })
    group.stage(LIBRARY, { 0: 4 })
    expect(group.end(LIBRARY)).toEqual({ 0: 5, 1: 9 })
  })

  it('stages all partitions or none for the client library, and the valid ones for Kafka', () => {
    const group = new Group()
    for (const transaction of [LIBRARY, KAFKA]) expect(group.stage(transaction, { 0: 5, 7: 1 })).toEqual([undefined, 'UNKNOWN_PARTITION'])
    expect([group.end(LIBRARY), group.end(KAFKA)]).toEqual([{}, { 0: 5 }])
  })

  it('is fenced like a plain commit, but a later rebalance does not keep the offsets from being committed', () => {
    const group = new Group()
    group.beat({ memberId: 'a' })
    const abandoned = (): boolean => isAbandoned(group.state, group.state.pending.get(0) as PendingOffsets)
    expect(() => group.stage(LIBRARY, { 0: 5 })).toThrow('accepts commits only from members')
    expect(group.stage(LIBRARY, {}, { memberId: 'a', partitions: group.partitions({ 0: 5 }) })).toEqual(['STALE_MEMBER_EPOCH'])
    group.stage(LIBRARY, { 0: 5, 1: 5, 2: 5 }, { memberId: 'a' })
    group.beat({ memberId: 'b' })
    expect(abandoned()).toBe(false)
    group.settle('a')
    expect(abandoned()).toBe(true)
    expect(group.end(LIBRARY)).toEqual({ 0: 5, 1: 5, 2: 5 })
  })

  it('limits the size of pending offsets, so that the marker fits into a batch', () => {
    const group = new Group(2000)
    const metadata = 'm'.repeat(METADATA_BYTES_MAX)
    const stage = (producerId: number, count: number): unknown => {
      const offsets = Object.fromEntries(Array.from({ length: count }, (_, at) => [at, 1]))
      return group.stage({ ...KAFKA, producerId }, {}, { partitions: group.partitions(offsets, '', metadata) })
    }
    stage(1, 500)
    expect(() => stage(2, 500)).toThrow('more than 4MiB of offsets')
    stage(2, 480)
    const records = commitPendingOffsets(group.state, 2, group.offsetsContext).map(encodeRecord)
    expect(records.reduce((sum, { key, value }) => sum + BatchBuilder.sizeBoundBytes(key, value), 0)).toBeLessThan(PENDING_BYTES_MAX)
  })

  it('limits the number of open transactions', () => {
    const group = new Group()
    group.stage(LIBRARY, { 0: 1 })
    const value = group.state.pending.get(0) as PendingOffsets
    for (let producerId = 1; producerId < PENDING_TRANSACTIONS_MAX; producerId++)
      group.state.apply({ kind: 'pending', group: 'billing', producerId, value })
    expect(() => group.stage({ ...LIBRARY, producerId: PENDING_TRANSACTIONS_MAX }, { 0: 1 })).toThrow('more than 10000 open transactions')
    expect(group.stage(LIBRARY, { 0: 2 })).toEqual([undefined])
  })
})

describe('a pending offset', () => {
  it('does not overwrite a later plain commit, even one that repeats the committed offset', () => {
    const group = new Group()
    group.commit({ 1: 2 }, true)
    group.stage(KAFKA, { 0: 5, 1: 5, 2: 5 })
    group.commit({ 0: 3, 1: 2 }, true)
    expect(group.end(KAFKA)).toEqual({ 0: 3, 1: 2, 2: 5 })
  })

  it('survives a lower plain commit that cannot move the offset backwards', () => {
    const group = new Group()
    group.stage(KAFKA, { 0: 5, 1: 5 })
    group.commit({ 0: 3, 1: 7 }, false)
    expect(group.end(KAFKA)).toEqual({ 0: 5, 1: 7 })
  })

  it('does not overwrite an offset that was staged later, in whichever order the transactions commit', () => {
    const later = { ...KAFKA, producerId: 9 }
    for (const order of [
      [KAFKA, later],
      [later, KAFKA],
    ]) {
      const group = new Group()
      group.stage(KAFKA, { 0: 9, 1: 9 })
      group.stage(later, { 0: 4 })
      expect(order.map((transaction) => group.end(transaction))[1]).toEqual({ 0: 4, 1: 9 })
    }
  })

  it('prevents a reset of its partition only', () => {
    const group = new Group()
    const reset = (partition: number): void =>
      group.write(
        resetOffsets(group.state, new Map([[group.topics.key('orders', partition), { topic: 'orders', offset: 1 }]]), group.offsetsContext),
      )
    group.stage(LIBRARY, { 0: 5 })
    expect(() => reset(0)).toThrow('an open transaction includes an offset')
    reset(1)
    expect(group.end(LIBRARY)).toEqual({ 0: 5, 1: 1 })
  })

  it('keeps its committed offset and the group from expiring', () => {
    const group = new Group()
    group.commit({ 0: 1, 1: 1 }, false)
    group.stage(LIBRARY, { 0: 5, 2: 5 })
    group.nowMs += 2 * DAY_MS
    group.write(expireOffsets(group.state, DAY_MS, group.offsetsContext))
    expect([[...group.state.offsets.keys()], group.state.epoch]).toEqual([[group.topics.key('orders', 0)], 1])
    expect(group.end(LIBRARY)).toEqual({ 0: 5, 2: 5 })
  })

  it('does not bring back a deleted group or the offset of a deleted topic', () => {
    const group = new Group()
    group.stage(KAFKA, { 0: 5 })
    group.write(deleteGroup(group.state))
    expect([group.end(KAFKA), group.state.isGone]).toEqual([{}, true])
    group.stage(LIBRARY, { 0: 5 })
    group.topics.remove('orders')
    group.topics.create('orders', 3)
    expect(group.end(LIBRARY)).toEqual({})
  })

  it('is committed by a new coordinator that has not received its topic yet', () => {
    const group = new Group()
    group.stage(LIBRARY, { 0: 5 })
    group.topics.remove('orders')
    group.topics.version = 1
    expect(group.end(LIBRARY)).toEqual({ 0: 5 })
    expect(expireOffsets(group.state, DAY_MS, group.offsetsContext)).toEqual([])
  })
})

describe('the fence of a producer', () => {
  it('refuses a transaction that a marker has ended, also after a late copy of an earlier marker', () => {
    const fence = new ProducerFence()
    for (const number of [5, 4]) fence.noteMarker({ ...KAFKA, number, nextEpoch: 0, committed: true })
    expect(() => fence.checkOpen({ ...KAFKA, number: 5 }, undefined)).toThrow('has just ended')
    fence.checkOpen({ ...KAFKA, number: 6 }, undefined)
    fence.noteMarker({ ...KAFKA, number: 6, nextEpoch: 1, committed: false })
    expect(() => fence.checkOpen({ ...KAFKA, number: 7 }, undefined)).toThrow('the current epoch is 1')
  })

  it('refuses a transaction that is older than the pending one', () => {
    expect(() => new ProducerFence().checkOpen(LIBRARY, { epoch: 4 })).toThrow('the current epoch is 4')
    expect(() => new ProducerFence().checkOpen(KAFKA, { epoch: 0, number: 1 })).toThrow('has just ended')
  })

  it('refuses an older connection only within one epoch', () => {
    const fence = new ProducerFence()
    fence.checkConnection(KAFKA, 7)
    expect(() => fence.checkConnection(KAFKA, 6)).toThrow('a newer connection')
    fence.checkConnection({ ...KAFKA, epoch: 1 }, 6)
  })

  it('is forgotten when it is not used while many others are', () => {
    const fences = new ProducerFences()
    const [idle, busy] = [fences.of('g', 0), fences.of('g', 1)]
    for (let producerId = 2; producerId < 50_000; producerId++) fences.of('g', producerId % 1000 === 0 ? 1 : producerId)
    expect([fences.of('g', 0) === idle, fences.of('g', 1) === busy]).toEqual([false, true])
  })
})
