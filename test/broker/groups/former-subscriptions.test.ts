/** Topics that are created while no member subscribes to them. */
import { beforeEach, expect, it } from 'vitest'
import { heartbeat, removeMembers } from '../../../broker/groups/member-changes.ts'
import { expireOffsets } from '../../../broker/groups/offsets.ts'
import { type Beat, beatOf, TestGroup, TestTopics } from './support.ts'

const TENANTS = { memberId: 'a', topics: [], topicPattern: 'tenant.*' }

let group: TestGroup
beforeEach(() => void (group = new TestGroup(new TestTopics({ orders: 1 }))))

const remove = (memberId: string): void => group.write(removeMembers(group.state, [memberId], group.context()))

/** Joins after a failover, and returns the partitions that are read from their beginning. */
function rejoin(beat: Beat): string[] {
  group.rebuild()
  group.beat(beat)
  return Array.from(group.state.offsets.keys(), (key) => group.nameOf(key))
}

it('treats a topic as new only if it is newer than a former subscription that includes it', () => {
  group.topics.create('tenant.old', 1)
  group.beat(TENANTS)
  remove('a')
  for (const name of ['tenant.new', 'other']) group.topics.create(name, 1)
  expect(rejoin({ ...TENANTS, topicPattern: '.*' })).toEqual(['tenant.new-0'])
})

it.each([false, true])('treats a recreated topic as new, except for a Kafka consumer (%s)', (kafka) => {
  group.beat({ memberId: 'a', kafka })
  remove('a')
  group.topics.create('orders', 1)
  expect(rejoin({ memberId: 'a', kafka })).toEqual(kafka ? [] : ['orders-0'])
})

it('treats a topic as new that the member had not been assigned yet', () => {
  group.beat(TENANTS)
  group.topics.create('tenant.new', 1)
  remove('a')
  expect(rejoin(TENANTS)).toEqual(['tenant.new-0'])
  expect(group.state.former).toBeUndefined()
})

it.each([999, 1000])('keeps a subscription beside other members for the offset retention time (%i ms)', (elapsedMs) => {
  group.beat(TENANTS)
  group.beat({ memberId: 'b' })
  const leave = beatOf({ ...TENANTS, memberEpoch: group.member('a').epoch, intent: 'leave' })
  group.write(heartbeat(group.state, leave, { ...group.context(), defer() {} }))
  group.topics.create('tenant.new', 1)
  group.beat({ memberId: 'c' })
  group.nowMs += elapsedMs
  group.write(expireOffsets(group.state, 1000, group.context()))
  expect(rejoin(TENANTS)).toEqual(elapsedMs < 1000 ? ['tenant.new-0'] : [])
})
