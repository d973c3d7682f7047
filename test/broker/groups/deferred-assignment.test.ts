/** Which changes of a throttled group leave the assignment for later. */
import { describe, expect, it } from 'vitest'
import { offsetRecord } from '../../../broker/groups/group-state.ts'
import { heartbeat, rebalanceForTopics } from '../../../broker/groups/member-changes.ts'
import { type Beat, beatOf, TestGroup, TestTopics } from './support.ts'

function throttledGroup() {
  const group = new TestGroup(new TestTopics({ orders: 4, payments: 2 }))
  group.beat({ memberId: 'a' })
  /** Returns whether the assignment was deferred. */
  const beat = (request: Beat): boolean => {
    let isDeferred = false
    group.write(heartbeat(group.state, beatOf(request), { ...group.context(request.memberId), defer: () => (isDeferred = true) }))
    return isDeferred
  }
  const assign = (): void => group.write(rebalanceForTopics(group.state, group.context()))
  return { group, beat, assign }
}

describe('a throttled group', () => {
  it('assigns partitions to several new members at once', () => {
    const { group, beat, assign } = throttledGroup()
    expect(['b', 'c', 'd'].map((memberId) => beat({ memberId }))).toEqual([true, true, true])
    expect(group.has('a')).toHaveLength(4)
    assign()
    const { epoch } = group.member('a')
    expect(beat({ memberId: 'a', memberEpoch: epoch, owned: group.member('a').target })).toBe(false)
    expect(['a', 'b', 'c', 'd'].map((memberId) => group.has(memberId).length)).toEqual([1, 1, 1, 1])
    expect(group.state.offsets.size).toBe(0)
  })

  it.each([{ topics: ['orders', 'payments'] }, { topicPattern: 'pay.*' }])(
    'does not take the partitions of a newly subscribed topic for new ones (%j)',
    (subscription) => {
      const { group, beat, assign } = throttledGroup()
      expect([beat({ memberId: 'b', ...subscription }), beat({ memberId: 'c', ...subscription })]).toEqual([false, true])
      assign()
      expect(group.state.offsets.size).toBe(0)
    },
  )

  it.each([false, true])('defers a leave only if the partitions have committed offsets (%s)', (hasOffsets) => {
    const { group, beat, assign } = throttledGroup()
    const keys = hasOffsets ? [...group.member('a').target] : []
    group.write(keys.map((key) => offsetRecord('billing', key, { topic: 'orders', offset: 7 }, group.nowMs, 1)))
    beat({ memberId: 'b' })
    expect(beat({ memberId: 'a', memberEpoch: group.member('a').epoch, intent: 'leave' })).toBe(hasOffsets)
    assign()
    expect(group.has('b')).toHaveLength(4)
    expect([...group.state.offsets.values()].map(({ offset }) => offset)).toEqual(keys.map(() => 7))
  })
})
