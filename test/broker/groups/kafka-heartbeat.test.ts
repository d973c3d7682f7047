import { describe, expect, it } from 'vitest'
import type { Member } from '../../../broker/groups/group-state.ts'
import { completeHeartbeat, type KafkaHeartbeat } from '../../../broker/groups/kafka-heartbeat.ts'
import { TestGroup, TestTopics } from './support.ts'

const SESSION_MS = 45_000

const UNSAID = {
  intent: 'stay',
  clientId: 'java',
  instanceId: undefined,
  rackId: undefined,
  topics: undefined,
  topicPattern: undefined,
  assignor: undefined,
  rebalanceTimeoutMs: undefined,
  owned: undefined,
} as const

const JOINS = { memberEpoch: 0, topics: ['orders'], rebalanceTimeoutMs: 60_000, owned: new Set<string>() } as const

class KafkaGroup extends TestGroup {
  constructor() {
    super(new TestTopics({ orders: 4, other: 1 }))
  }

  say(said: Partial<KafkaHeartbeat> & { readonly memberId: string }): Member | undefined {
    const memberEpoch = this.state.members.get(said.memberId)?.epoch ?? 0
    return this.beat(completeHeartbeat(this.state, { ...UNSAID, memberEpoch, ...said }, SESSION_MS))
  }
}

describe('a heartbeat with only the changed fields', () => {
  it('leaves the other fields unchanged', () => {
    const group = new KafkaGroup()
    const joined = group.say({ ...JOINS, memberId: 'a', rackId: 'r1', assignor: 'range', instanceId: 'one' })
    expect(joined).toMatchObject({ kafka: true, rackId: 'r1', assignor: 'range', instanceId: 'one', sessionTimeoutMs: SESSION_MS })
    expect(group.say({ memberId: 'a' })).toEqual(joined)
    expect(group.say({ memberId: 'a', topics: [], topicPattern: 'oth.*' })).toMatchObject({ topicPattern: 'oth.*', rackId: 'r1' })
    expect(group.has('a')).toEqual(['other-0'])
  })

  it('releases no partitions unless it lists the owned ones', () => {
    const group = new KafkaGroup()
    group.say({ ...JOINS, memberId: 'a' })
    group.say({ ...JOINS, memberId: 'b' })
    const kept = group.has('a')
    group.say({ memberId: 'a' })
    expect([group.letsGoOf('a').length, group.has('b')]).toEqual([2, []])
    group.say({ memberId: 'a', owned: new Set(kept.map((name) => group.topics.key('orders', Number(name.at(-1))))) })
    expect([group.has('a'), group.letsGoOf('a'), group.has('b').length]).toEqual([kept, [], 2])
  })

  it('releases revoked partitions when the member rejoins with none', () => {
    const group = new KafkaGroup()
    group.say({ ...JOINS, memberId: 'a' })
    group.say({ ...JOINS, memberId: 'b' })
    group.say({ ...JOINS, memberId: 'a' })
    expect(group.has('b')).toEqual([])
    group.say({ memberId: 'a' })
    expect([group.has('a').length, group.has('b').length]).toEqual([2, 2])
  })
})

describe('a member that leaves', () => {
  it('does not need its current epoch', () => {
    const group = new KafkaGroup()
    group.say({ ...JOINS, memberId: 'a' })
    expect(group.say({ memberId: 'a', memberEpoch: 0, intent: 'leave' })).toBeUndefined()
  })

  it('receives an error if it is not a member', () => {
    const group = new KafkaGroup()
    group.say({ ...JOINS, memberId: 'a', instanceId: 'one' })
    const leave = { memberId: 'b', intent: 'leave' } as const
    expect(() => group.say(leave)).toThrow(expect.objectContaining({ code: 'UNKNOWN_MEMBER_ID' }))
    expect(() => group.say({ ...leave, instanceId: 'one' })).toThrow(expect.objectContaining({ code: 'FENCED_INSTANCE_ID' }))
  })
})
