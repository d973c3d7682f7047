import { describe, expect, it } from 'vitest'
import { rebalanceForTopics, removeMembers } from '../../../broker/groups/member-changes.ts'
import { pendingOf } from '../../../broker/groups/group-state.ts'
import { LiveGroup } from '../../../broker/groups/live-group.ts'
import { VirtualTime } from '../../sim/virtual-time.ts'
import { TestGroup, TestTopics } from './support.ts'

function group(counts: Readonly<Record<string, number>> = { orders: 4 }): TestGroup {
  return new TestGroup(new TestTopics(counts))
}

/** Sends five rounds of heartbeats in which every member confirms its assignment, so that all pending revocations complete. */
function settleAll(made: TestGroup): void {
  for (let round = 0; round < 5; round++) for (const memberId of [...made.state.members.keys()]) made.settle(memberId)
}

describe('a member that joins', () => {
  it('gets all partitions when it is alone', () => {
    const made = group()
    const member = made.beat({ memberId: 'a' })
    expect(made.has('a')).toEqual(['orders-0', 'orders-1', 'orders-2', 'orders-3'])
    expect(member?.epoch).toBe(1)
    expect(made.state.epoch).toBe(1)
  })

  it('gets a partition of another member only after that member has released it', () => {
    const made = group()
    made.beat({ memberId: 'a' })
    const all = made.settle('a')
    made.beat({ memberId: 'b' })
    expect(made.has('b')).toEqual([])
    expect(pendingOf(made.member('b'))).toHaveLength(2)
    expect(made.letsGoOf('a')).toEqual(['orders-2', 'orders-3'])
    // The member has not received the revocation yet, so omitting the partitions from `owned` does not release them.
    made.beat({ memberId: 'a', memberEpoch: all.epoch, owned: [] })
    expect(made.letsGoOf('a')).toHaveLength(2)
    // The member has seen the revocation but has not completed it.
    const { epoch, held } = made.member('a')
    made.beat({ memberId: 'a', memberEpoch: epoch, owned: held.keys() })
    expect(made.letsGoOf('a')).toHaveLength(2)
    // The member releases the partitions one at a time.
    made.beat({ memberId: 'a', memberEpoch: epoch, owned: [0, 1, 3].map((partition) => made.topics.key('orders', partition)) })
    expect(made.has('b')).toEqual(['orders-2'])
    made.settle('a')
    expect(made.has('b')).toEqual(['orders-2', 'orders-3'])
    expect(made.has('a')).toEqual(['orders-0', 'orders-1'])
  })

  it('does not disturb members whose assignment is unchanged', () => {
    const made = group({ orders: 6 })
    made.beat({ memberId: 'a' })
    made.beat({ memberId: 'b' })
    settleAll(made)
    const before = [...made.member('a').held]
    made.beat({ memberId: 'c' })
    settleAll(made)
    const kept = before.filter(([key]) => made.member('a').held.has(key))
    expect(kept).toHaveLength(2)
    for (const [key, held] of kept) expect(made.member('a').held.get(key)).toEqual(held)
    expect(made.has('c')).toHaveLength(2)
  })

  it('may rejoin, as after a lost response, and is assigned the same partitions afresh', () => {
    const made = group()
    const first = made.beat({ memberId: 'a' })
    const again = made.beat({ memberId: 'a' })
    expect([...(again?.held.keys() ?? [])]).toEqual([...(first?.held.keys() ?? [])])
    for (const { assigned } of again?.held.values() ?? []) expect(assigned).toBe(again?.epoch)
    expect(again?.epoch).toBeGreaterThan(first?.epoch ?? 0)
  })

  it('is on standby when there are more members than partitions, and takes over when one leaves', () => {
    const made = group({ orders: 2 })
    for (const memberId of ['a', 'b', 'c']) made.beat({ memberId })
    settleAll(made)
    expect(['a', 'b', 'c'].map((memberId) => made.has(memberId).length)).toEqual([1, 1, 0])
    expect(made.member('c').target.size).toBe(0)
    made.beat({ memberId: 'a', memberEpoch: made.member('a').epoch, intent: 'leave' })
    expect(made.has('c')).toHaveLength(1)
    expect(made.has('b')).toHaveLength(1)
  })

  it('is refused when the group is full', () => {
    const made = group()
    made.membersMax = 1
    made.beat({ memberId: 'a' })
    expect(() => made.beat({ memberId: 'b' })).toThrow(expect.objectContaining({ code: 'GROUP_MAX_SIZE_REACHED' }))
  })

  it('cannot already own partitions', () => {
    const made = group()
    const owned = [made.topics.key('orders', 0)]
    expect(() => made.beat({ memberId: 'a', owned })).toThrow(expect.objectContaining({ code: 'INVALID_REQUEST' }))
  })
})

describe('a member that stays', () => {
  it('changes nothing and writes nothing', () => {
    const made = group()
    made.beat({ memberId: 'a' })
    const count = made.written.length
    made.settle('a')
    made.settle('a')
    expect(made.written).toHaveLength(count)
  })

  it('waits for an assignment change, unless one occurred while its heartbeat was being handled', async () => {
    const timers = new VirtualTime()
    const made = group()
    const live = new LiveGroup('billing')
    made.state = live.state
    made.beat({ memberId: 'a' })
    const { epoch } = made.settle('a')
    const park = (): Promise<void> => live.park('a', epoch, { waitMs: 5000, timers, signal: new AbortController().signal })
    let isAnswered = false
    const answered = park().then(() => {
      isAnswered = true
    })
    await timers.advance(4999)
    expect(isAnswered).toBe(false)
    made.beat({ memberId: 'b' })
    live.parked.wakeChanged(made.state.members, ['a', 'b'])
    await answered
    await park()
  })

  it("is rejected if it is unknown, has an impossible epoch or claims another member's partitions", () => {
    const made = group()
    expect(() => made.beat({ memberId: 'a', memberEpoch: 3 })).toThrow(expect.objectContaining({ code: 'UNKNOWN_MEMBER_ID' }))
    made.beat({ memberId: 'a' })
    made.beat({ memberId: 'b' })
    settleAll(made)
    const { epoch } = made.member('a')
    expect(() => made.beat({ memberId: 'a', memberEpoch: epoch + 1 })).toThrow(expect.objectContaining({ code: 'FENCED_MEMBER_EPOCH' }))
    expect(() => made.beat({ memberId: 'a', memberEpoch: epoch, owned: made.member('b').held.keys() })).toThrow(
      expect.objectContaining({ code: 'FENCED_MEMBER_EPOCH' }),
    )
    expect(() => made.beat({ memberId: 'a', memberEpoch: epoch, instanceId: 'other' })).toThrow(
      expect.objectContaining({ code: 'INVALID_REQUEST' }),
    )
  })

  it('releases nothing with a delayed heartbeat', () => {
    const made = group({ orders: 2 })
    made.beat({ memberId: 'a' })
    const early = made.settle('a')
    made.beat({ memberId: 'b' })
    settleAll(made)
    made.write(removeMembers(made.state, ['b'], made.context()))
    const late = made.settle('a')
    expect(made.has('a')).toHaveLength(2)
    made.beat({ memberId: 'b' })
    expect(made.letsGoOf('a')).toHaveLength(1)
    // This heartbeat predates the second partition, so it correctly does not list that partition as owned.
    expect(early.epoch).toBeLessThan(late.epoch)
    expect(() => made.beat({ memberId: 'a', memberEpoch: early.epoch, owned: [] })).toThrow(
      expect.objectContaining({ code: 'FENCED_MEMBER_EPOCH' }),
    )
    made.beat({ memberId: 'a', memberEpoch: late.epoch, owned: [] })
    expect(made.letsGoOf('a')).toHaveLength(1)
  })

  it('regains a revoked partition in a new epoch, and restarts there', () => {
    const made = group({ orders: 2 })
    made.beat({ memberId: 'a' })
    made.settle('a')
    made.beat({ memberId: 'b' })
    const key = made.topics.key('orders', 1)
    expect(made.letsGoOf('a')).toEqual(['orders-1'])
    const before = made.member('a').held.get(key)?.assigned
    made.beat({ memberId: 'b', memberEpoch: made.member('b').epoch, intent: 'leave' })
    expect(made.member('a').held.get(key)).toEqual({ assigned: made.member('a').epoch, revoked: 0 })
    expect(made.member('a').held.get(key)?.assigned).not.toBe(before)
  })

  it('may change its subscription', () => {
    const made = group({ orders: 2, payments: 2 })
    made.beat({ memberId: 'a' })
    made.settle('a', { topics: ['payments'] })
    expect(made.has('a')).toEqual(['payments-0', 'payments-1'])
    expect(made.letsGoOf('a')).toEqual(['orders-0', 'orders-1'])
    made.settle('a')
    expect(made.letsGoOf('a')).toEqual([])
  })

  it('chooses the assignor together with the other members', () => {
    const made = group({ orders: 4 })
    made.beat({ memberId: 'a', assignor: 'range' })
    made.beat({ memberId: 'b', assignor: 'range' })
    settleAll(made)
    made.settle('a', { assignor: 'range' })
    made.settle('b', { assignor: 'range' })
    settleAll(made)
    expect([made.has('a'), made.has('b')].map((names) => [...names].sort())).toEqual([
      ['orders-0', 'orders-1'],
      ['orders-2', 'orders-3'],
    ])
  })
})

describe('a member that leaves', () => {
  it('has its partitions reassigned immediately', () => {
    const made = group()
    made.beat({ memberId: 'a' })
    made.beat({ memberId: 'b' })
    settleAll(made)
    made.beat({ memberId: 'a', memberEpoch: made.member('a').epoch, intent: 'leave' })
    expect(made.has('b')).toHaveLength(4)
  })

  it('may repeat the request, but only with its latest epoch', () => {
    const made = group()
    made.beat({ memberId: 'a' })
    made.beat({ memberId: 'b' })
    settleAll(made)
    expect(() => made.beat({ memberId: 'a', memberEpoch: 1, intent: 'leave' })).toThrow(
      expect.objectContaining({ code: 'FENCED_MEMBER_EPOCH' }),
    )
    const { epoch } = made.member('a')
    expect(made.beat({ memberId: 'a', memberEpoch: epoch, intent: 'leave' })).toBeUndefined()
    expect(made.beat({ memberId: 'a', memberEpoch: epoch, intent: 'leave' })).toBeUndefined()
  })

  it('records the time if it was the last member', () => {
    const made = group()
    made.beat({ memberId: 'a' })
    made.nowMs += 500
    made.beat({ memberId: 'a', memberEpoch: 1, intent: 'leave' })
    expect(made.state.emptySinceMs).toBe(1_000_500)
    made.beat({ memberId: 'a' })
    expect(made.state.emptySinceMs).toBe(0)
    expect(made.member('a').epoch).toBeGreaterThan(2)
  })
})

describe('a static member', () => {
  it('keeps its partitions while it restarts, without affecting other members', () => {
    const made = group()
    made.beat({ memberId: 'a1', instanceId: 'a' })
    made.beat({ memberId: 'b1', instanceId: 'b' })
    settleAll(made)
    const had = made.has('a1')
    const other = made.member('b1')
    made.beat({ memberId: 'a1', instanceId: 'a', memberEpoch: made.member('a1').epoch, intent: 'leave-for-a-while' })
    expect(made.member('a1').away).toBe(true)
    expect(made.member('b1')).toEqual(other)
    const again = made.beat({ memberId: 'a2', instanceId: 'a' })
    expect(made.has('a2')).toEqual(had)
    expect(made.state.members.has('a1')).toBe(false)
    expect(made.member('b1')).toEqual(other)
    // The partitions are assigned in the new member's epoch, which fences commits from the previous process.
    expect([...(again?.held.values() ?? [])].map(({ assigned }) => assigned)).toEqual(had.map(() => again?.epoch))
  })

  it('keeps its membership against a second process with the same instance id, and is fenced after a takeover', () => {
    const made = group()
    made.beat({ memberId: 'a1', instanceId: 'a' })
    expect(() => made.beat({ memberId: 'a2', instanceId: 'a' })).toThrow(
      expect.objectContaining({ code: 'UNRELEASED_INSTANCE_ID', retriable: true }),
    )
    made.beat({ memberId: 'a1', instanceId: 'a', memberEpoch: 1, intent: 'leave-for-a-while' })
    made.beat({ memberId: 'a2', instanceId: 'a' })
    expect(() => made.beat({ memberId: 'a1', instanceId: 'a', memberEpoch: 1 })).toThrow(
      expect.objectContaining({ code: 'FENCED_INSTANCE_ID' }),
    )
  })

  it('may rejoin as the same member', () => {
    const made = group()
    made.beat({ memberId: 'a1', instanceId: 'a' })
    made.beat({ memberId: 'a1', instanceId: 'a', memberEpoch: 1, intent: 'leave-for-a-while' })
    const back = made.beat({ memberId: 'a1', instanceId: 'a' })
    expect(back).toMatchObject({ away: false, epoch: made.state.epoch })
    expect(made.has('a1')).toHaveLength(4)
  })

  it('releases all revoked partitions when it leaves', () => {
    const made = group({ orders: 2 })
    made.beat({ memberId: 'a1', instanceId: 'a' })
    made.settle('a1')
    made.beat({ memberId: 'b' })
    made.beat({ memberId: 'a1', instanceId: 'a', memberEpoch: made.member('a1').epoch, intent: 'leave-for-a-while' })
    expect(made.has('b')).toHaveLength(1)
  })

  it('immediately releases partitions that are reassigned while it is absent', () => {
    const made = group({ orders: 2 })
    made.beat({ memberId: 'a1', instanceId: 'a' })
    made.beat({ memberId: 'a1', instanceId: 'a', memberEpoch: 1, intent: 'leave-for-a-while' })
    made.beat({ memberId: 'b' })
    expect(made.has('b')).toHaveLength(1)
  })

  it('requires an instance id to leave temporarily', () => {
    const made = group()
    made.beat({ memberId: 'a' })
    expect(() => made.beat({ memberId: 'a', memberEpoch: 1, intent: 'leave-for-a-while' })).toThrow(
      expect.objectContaining({ code: 'INVALID_REQUEST' }),
    )
  })
})

describe('topics that change', () => {
  function follow(made: TestGroup): void {
    made.write(rebalanceForTopics(made.state, made.context()))
  }

  it('add their new partitions to the group when they grow', () => {
    const made = group({ orders: 2 })
    made.beat({ memberId: 'a' })
    made.beat({ memberId: 'b' })
    settleAll(made)
    made.topics.grow('orders', 6)
    follow(made)
    expect([made.has('a').length, made.has('b').length]).toEqual([3, 3])
  })

  it('have new partitions read from the start, also if the group was empty, except for new subscriptions', () => {
    const made = group({ orders: 1, payments: 1 })
    const begun = (): string[] => [...made.state.offsets].map(([key, { offset }]) => `${made.nameOf(key)} at ${offset}`)
    made.beat({ memberId: 'a' })
    made.topics.grow('orders', 2)
    // The member joins before the coordinator has refreshed its topics.
    made.beat({ memberId: 'b', topics: ['orders', 'payments'] })
    expect(begun()).toEqual(['orders-1 at 0'])
    made.write(removeMembers(made.state, ['a', 'b'], made.context()))
    made.topics.grow('orders', 3)
    made.beat({ memberId: 'c' })
    expect(begun()).toEqual(['orders-1 at 0', 'orders-2 at 0'])
  })

  it('are assigned when they are created, for subscriptions by name and by pattern', () => {
    const made = group({})
    made.beat({ memberId: 'a', topics: ['payments'], topicPattern: 'orders-.*' })
    expect(made.has('a')).toEqual([])
    made.topics.create('payments', 1)
    made.topics.create('orders-de', 2)
    made.topics.create('other', 2)
    follow(made)
    expect(made.has('a')).toEqual(['payments-0', 'orders-de-0', 'orders-de-1'])
  })

  it('are revoked when deleted, and a recreated topic counts as a different one', () => {
    const made = group({ orders: 1 })
    made.beat({ memberId: 'a' })
    made.settle('a')
    const old = made.topics.key('orders', 0)
    made.topics.remove('orders')
    made.topics.create('orders', 1)
    follow(made)
    expect(made.member('a').held.get(old)?.revoked).toBeGreaterThan(0)
    expect(made.has('a')).toEqual(['orders-0'])
    made.settle('a')
    expect([...made.member('a').held.keys()]).toEqual([made.topics.key('orders', 0)])
  })

  it('have no effect if the change is irrelevant to the group', () => {
    const made = group()
    made.beat({ memberId: 'a' })
    const count = made.written.length
    follow(made)
    expect(made.written).toHaveLength(count)
  })
})

describe('sessions', () => {
  it('expire for a silent member, and for one that does not release revoked partitions', () => {
    const made = group()
    made.beat({ memberId: 'a' })
    made.settle('a')
    made.nowMs += 29_999
    expect(made.sessions.expired(made.state.members, made.nowMs)).toEqual([])
    made.nowMs += 1
    expect(made.sessions.expired(made.state.members, made.nowMs)).toEqual([{ memberId: 'a', why: 'silent' }])
    made.settle('a')
    made.beat({ memberId: 'b' })
    // The timeout starts when the member acknowledges the revocation. Its report of the release may take one more session timeout.
    for (let at = 0; at < 10; at++) {
      expect(made.sessions.expired(made.state.members, made.nowMs)).toEqual([])
      made.nowMs += 10_000
      made.settle('b')
      const { epoch, held } = made.member('a')
      made.beat({ memberId: 'a', memberEpoch: epoch, owned: held.keys() })
    }
    expect(made.sessions.expired(made.state.members, made.nowMs)).toEqual([{ memberId: 'a', why: 'slow' }])
    made.write(removeMembers(made.state, ['a'], made.context()))
    expect(made.has('b')).toHaveLength(4)
  })

  it('do not start the revocation timeout before the member may have received the revocation', () => {
    const made = group()
    made.beat({ memberId: 'a' })
    const { epoch, held } = made.settle('a')
    made.beat({ memberId: 'b' })
    expect(made.letsGoOf('a')).not.toEqual([])
    for (let at = 0; at < 10; at++) {
      made.nowMs += 10_000
      made.settle('b')
      made.beat({ memberId: 'a', memberEpoch: epoch, owned: held.keys() })
    }
    expect(made.sessions.expired(made.state.members, made.nowMs)).toEqual([])
  })

  it('keep the membership of a dead static member for the process that tries to take over', () => {
    const made = group()
    made.beat({ memberId: 'a1', instanceId: 'a' })
    made.nowMs += 28_000
    made.sessions.recordTakeoverAttempt('a1', made.nowMs)
    made.nowMs += 2000
    expect(made.sessions.expired(made.state.members, made.nowMs)).toEqual([{ memberId: 'a1', why: 'succeeded' }])
  })

  it('restart under a new coordinator', () => {
    const made = group()
    made.beat({ memberId: 'a' })
    made.nowMs += 29_000
    const next = new TestGroup(made.topics)
    next.nowMs = made.nowMs
    next.written.push(...made.written)
    next.state = made.state
    next.rebuild()
    next.write([])
    next.nowMs += 29_000
    expect(next.sessions.expired(next.state.members, next.nowMs)).toEqual([])
  })
})

describe('the written records', () => {
  it('are sufficient for another coordinator to rebuild the same state', () => {
    const made = group({ orders: 5, payments: 3 })
    made.beat({ memberId: 'a', instanceId: 'a', topicPattern: 'pay.*', clientId: 'client' })
    made.beat({ memberId: 'b' })
    made.rebuild()
    settleAll(made)
    made.beat({ memberId: 'c' })
    made.rebuild()
    made.beat({ memberId: 'a', instanceId: 'a', memberEpoch: made.member('a').epoch, intent: 'leave-for-a-while' })
    made.rebuild()
    settleAll(made)
    made.rebuild()
  })
})
