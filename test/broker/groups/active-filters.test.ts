import { expect, it } from 'vitest'
import { filterMismatchTopics } from '../../../broker/groups/active-filters.ts'
import { heartbeat } from '../../../broker/groups/member-changes.ts'
import { type Beat, beatOf, TestGroup, TestTopics } from './support.ts'

function groupOf(counts: Readonly<Record<string, number>>, ...joins: Beat[]) {
  const group = new TestGroup(new TestTopics(counts))
  /** Completes all rebalances, and returns the partition count of each member. */
  const settle = (): Record<string, number> => {
    for (let round = 0; round < 3; round++)
      for (const { memberId, filterHash, kafka } of group.state.members.values().toArray()) group.settle(memberId, { filterHash, kafka })
    return Object.fromEntries(group.state.members.keys().map((memberId) => [memberId, group.has(memberId).length]))
  }
  const leave = (memberId: string, intent: Beat['intent'] = 'leave') => void group.settle(memberId, { intent })
  for (const join of joins) group.beat(join)
  return { group, settle, leave }
}

it('gives a topic to the longest-waiting filter once all members with the active one have left', () => {
  const joins = Object.entries({ a1: 1, b: 2, c: 3, a2: 1 }).map(([memberId, filterHash]) => ({ memberId, filterHash }))
  const { group, settle, leave } = groupOf({ orders: 1 }, ...joins)
  expect(settle()).toEqual({ a1: 1, b: 0, c: 0, a2: 0 })
  expect(filterMismatchTopics(group.state.members, group.topics)).toEqual(['orders'])
  leave('a1')
  expect(settle()).toEqual({ b: 0, c: 0, a2: 1 })
  leave('a2')
  expect(settle()).toEqual({ b: 1, c: 0 })
})

it('decides per topic, and counts a Kafka consumer as unfiltered', () => {
  const { settle } = groupOf(
    { orders: 4, refunds: 2 },
    { memberId: 'a', filterHash: 1 },
    { memberId: 'k', kafka: true, topics: ['orders', 'refunds'] },
  )
  expect(settle()).toEqual({ a: 4, k: 2 })
})

it('takes the partitions of a static member that returns with another filter, even while the group is throttled', () => {
  const joins = ['a', 'b'].map((memberId) => ({ memberId, instanceId: memberId, filterHash: 1 }))
  const { group, settle, leave } = groupOf({ orders: 4 }, ...joins)
  settle()
  leave('a', 'leave-for-a-while')
  group.write(heartbeat(group.state, beatOf({ memberId: 'a2', instanceId: 'a', filterHash: 2 }), { ...group.context(), defer() {} }))
  expect(group.has('a2')).toEqual([])
  expect(settle()).toEqual({ a2: 0, b: 4 })
})

it('separates members that were stored without their filters as soon as they report them', () => {
  const { group, settle } = groupOf({ orders: 4 }, { memberId: 'a' }, { memberId: 'b' })
  expect(settle()).toEqual({ a: 2, b: 2 })
  group.settle('a', { filterHash: 1 })
  expect(settle()).toEqual({ a: 2, b: 2 })
  group.settle('b', { filterHash: 2 })
  expect(settle()).toEqual({ a: 4, b: 0 })
})
