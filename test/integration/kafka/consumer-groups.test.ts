/** Kafka's newer consumer group protocol (KIP-848) on a real node. These groups can also contain tidemark consumers. */
import { Consumer, GroupProtocols, stringDeserializers } from '@platformatic/kafka'
import { afterEach, beforeEach, describe, expect, it } from 'vitest'
import { writeSubscription } from '../../../broker/groups/consumer-protocol.ts'
import type { Draft, Message } from '../../../broker/transport/kafka/schema.ts'
import { INCREMENTAL_ALTER_CONFIGS } from '../../../broker/transport/kafka/schemas/admin.ts'
import {
  CONSUMER_GROUP_DESCRIBE,
  CONSUMER_GROUP_HEARTBEAT,
  DELETE_GROUPS,
  JOIN_GROUP,
  LEAVE_GROUP,
  LIST_GROUPS,
  OFFSET_COMMIT,
  OFFSET_FETCH,
  SYNC_GROUP,
} from '../../../broker/transport/kafka/schemas/groups.ts'
import type { Tidemark } from '../../../client/index.ts'
import { startTidemark, type TestTidemark } from '../../../testing/index.ts'
import { RawClient } from '../../support/raw-kafka-client.ts'
import { NEVER_MS } from '../../support/timeouts.ts'

let node: TestTidemark
let tm: Tidemark
let client: RawClient

beforeEach(async () => {
  const groups = { joinDelayMs: 0, offsetsPartitions: 1, heartbeatIntervalMs: 100, sessionTimeoutMs: NEVER_MS }
  node = await startTidemark({ config: { groups, limits: { groupMembersMax: 2 } } })
  tm = await node.connect()
  await tm.admin.createTopic('t', { partitions: 2 })
  client = await RawClient.connect(node.port)
})

afterEach(async () => {
  client.socket.destroy()
  await node.close()
})

type Beat = Partial<Draft<typeof CONSUMER_GROUP_HEARTBEAT.request>>
type HeartbeatResponse = Message<typeof CONSUMER_GROUP_HEARTBEAT.response>

const JOINS = { memberEpoch: 0, rebalanceTimeoutMs: 60_000, subscribedTopicNames: ['t'], topicPartitions: [] } as const

function beat(more: Beat, version = 1): Promise<HeartbeatResponse> {
  return client.ask(CONSUMER_GROUP_HEARTBEAT, version, { groupId: 'g', memberId: 'a', memberEpoch: 0, ...more })
}

function partitionsOf({ assignment }: HeartbeatResponse): readonly number[] | undefined {
  return (assignment as HeartbeatResponse['assignment'] | null)?.topicPartitions.flatMap(({ partitions }) => partitions)
}

async function commit(memberId: string, epoch: number, partitionIndex = 0): Promise<number | undefined> {
  const topics = [{ name: 't', partitions: [{ partitionIndex, committedOffset: 0 }] }]
  const answer = await client.ask(OFFSET_COMMIT, 9, { groupId: 'g', generationIdOrMemberEpoch: epoch, memberId, topics })
  return answer.topics[0]?.partitions[0]?.errorCode
}

async function fetchCode(memberId: string | null, memberEpoch: number): Promise<number | undefined> {
  const topics = [{ name: 't', partitionIndexes: [0] }]
  const answer = await client.ask(OFFSET_FETCH, 9, { groups: [{ groupId: 'g', memberId, memberEpoch, topics }] })
  return answer.groups[0]?.errorCode
}

async function described(groupId = 'g') {
  return (await client.ask(CONSUMER_GROUP_DESCRIBE, 1, { groupIds: [groupId], includeAuthorizedOperations: false })).groups[0]
}

describe('a member', () => {
  it('receives its assignment when it changes, and is assigned partitions that another member has released', async () => {
    const joined = await beat(JOINS)
    expect([joined.errorCode, joined.heartbeatIntervalMs, partitionsOf(joined)]).toEqual([0, 100, [0, 1]])
    const { memberEpoch } = joined
    expect(partitionsOf(await beat({ memberEpoch }))).toBeUndefined()
    expect(partitionsOf(await beat({ ...JOINS, memberEpoch, topicPartitions: joined.assignment.topicPartitions }))).toEqual([0, 1])

    const other = await beat({ ...JOINS, memberId: 'b' })
    expect(partitionsOf(other)).toEqual([])
    const told = await beat({ memberEpoch })
    expect(partitionsOf(told)).toEqual([0])
    expect(partitionsOf(await beat({ memberId: 'b', memberEpoch: other.memberEpoch }))).toBeUndefined()
    expect(await described()).toMatchObject({
      groupState: 'Reconciling',
      assignorName: 'uniform',
      members: [
        { memberId: 'a', memberType: 1, assignment: { topicPartitions: [{ topicName: 't', partitions: [0] }] } },
        { memberId: 'b', assignment: { topicPartitions: [] }, targetAssignment: { topicPartitions: [{ partitions: [1] }] } },
      ],
    })
    await beat({ memberEpoch: told.memberEpoch, topicPartitions: told.assignment.topicPartitions })
    expect(partitionsOf(await beat({ memberId: 'b', memberEpoch: other.memberEpoch }))).toEqual([1])
    expect(await commit('a', memberEpoch, 0)).toBe(0)
    expect(await commit('a', memberEpoch, 1)).toBe(113)
    expect(await beat({ ...JOINS, memberId: 'c' })).toMatchObject({ errorCode: 81 })
  })

  it('need not acknowledge the revocation of a partition that it was never sent', async () => {
    const a = await beat(JOINS)
    const b = await beat({ ...JOINS, memberId: 'b' })
    const revoked = await beat({ memberEpoch: a.memberEpoch })
    await beat({ memberEpoch: revoked.memberEpoch, topicPartitions: revoked.assignment.topicPartitions })
    // Partition 1 now belongs to member b, which unsubscribes before it receives that assignment. Member b sees no change in its
    // assignment, so it never reports its owned partitions.
    const unsubscribed = await beat({ memberId: 'b', memberEpoch: b.memberEpoch, subscribedTopicNames: [] })
    expect(partitionsOf(unsubscribed)).toEqual([])
    await beat({ memberId: 'b', memberEpoch: unsubscribed.memberEpoch })
    expect(partitionsOf(await beat({ memberEpoch: revoked.memberEpoch }))).toEqual([0, 1])
  })

  it.each([
    ['keeps a revoked partition that it was sent, until it reports its partitions', undefined, []],
    ['releases a revoked partition that it was sent, if it has since reported that it did not start it', [], [0, 1]],
  ])('%s', async (_, topicPartitions, expected) => {
    const a = await beat(JOINS)
    const b = await beat({ ...JOINS, memberId: 'b', subscribedTopicNames: [] })
    const unsubscribed = await beat({ memberEpoch: a.memberEpoch, subscribedTopicNames: [], topicPartitions })
    await beat({ memberEpoch: unsubscribed.memberEpoch })
    const subscribed = await beat({ ...JOINS, memberId: 'b', memberEpoch: b.memberEpoch })
    expect(partitionsOf(subscribed)).toEqual(expected)
  })

  it('keeps its assignment while its group is paused, and is described as a Kafka member', async () => {
    await tm.admin.groups.pause('g')
    expect(partitionsOf(await beat(JOINS))).toEqual([0, 1])
    expect(await tm.admin.groups.describe('g')).toMatchObject({ paused: true, members: [{ memberId: 'a', isKafka: true }] })
  })

  it('commits and fetches offsets only with its current member epoch', async () => {
    const { memberEpoch } = await beat(JOINS)
    expect(await Promise.all([commit('a', memberEpoch), commit('a', memberEpoch + 1), commit('b', 1), commit('', -1)])).toEqual([
      0, 113, 25, 25,
    ])
    expect(await Promise.all([fetchCode('a', memberEpoch), fetchCode('a', 0), fetchCode('b', 1), fetchCode(null, -1)])).toEqual([
      0, 113, 25, 0,
    ])
  })

  it('that assigns its own partitions commits under its own id, but only while the group is empty', async () => {
    expect(await commit('standalone', -1)).toBe(0)
    await beat(JOINS)
    expect(await commit('standalone', -1)).toBe(25)
    await beat({ memberEpoch: -1 })
    expect(await commit('standalone', -1)).toBe(0)
  })

  it('follows the heartbeat interval and session timeout of its group, also when they change', async () => {
    const configure = async (name: string, value: string): Promise<number | undefined> => {
      const resources = [{ resourceType: 32, resourceName: 'g', configs: [{ name, configOperation: 0, value }] }]
      return (await client.ask(INCREMENTAL_ALTER_CONFIGS, 1, { resources, validateOnly: false })).responses[0]?.errorCode
    }
    const { memberEpoch } = await beat(JOINS)
    expect(await configure('consumer.heartbeat.interval.ms', '2000')).toBe(0)
    expect(await beat({ memberEpoch })).toMatchObject({ errorCode: 0, heartbeatIntervalMs: 2000 })
    expect(await configure('consumer.session.timeout.ms', '999')).toBe(40)
    expect(await configure('consumer.session.timeout.ms', '1000')).toBe(0)
    expect(await beat({ memberEpoch })).toMatchObject({ errorCode: 0, heartbeatIntervalMs: 250 })
    await expect.poll(async () => (await tm.admin.groups.describe('g')).members).toEqual([])
  })

  it('that is static keeps its assignment while it is down, and gets it back when it rejoins', async () => {
    const instance = { instanceId: 'one' }
    const { memberEpoch } = await beat({ ...JOINS, ...instance })
    expect(await beat({ ...JOINS, ...instance, memberId: 'b' })).toMatchObject({ errorCode: 111 })
    expect(await beat({ ...instance, memberEpoch: -2 })).toMatchObject({ errorCode: 0, memberEpoch: -2 })
    expect(partitionsOf(await beat({ ...JOINS, memberId: 'c' }))).toEqual([1])
    expect(partitionsOf(await beat({ ...JOINS, ...instance, memberId: 'b' }))).toEqual([0])
    expect(await beat({ ...instance, memberEpoch })).toMatchObject({ errorCode: 82 })
  })

  it('is assigned a member id if it does not generate one', async () => {
    const { memberId, memberEpoch } = await beat({ ...JOINS, memberId: '' }, 0)
    expect(memberId).toHaveLength(22)
    expect(await beat({ memberId: memberId ?? '', memberEpoch }, 0)).toMatchObject({ errorCode: 0, memberEpoch })
  })

  it('subscribes by regular expression, or to no topics', async () => {
    expect(partitionsOf(await beat({ ...JOINS, subscribedTopicNames: null, subscribedTopicRegex: 't|x.*' }))).toEqual([0, 1])
    expect(partitionsOf(await beat({ ...JOINS, memberId: 'b', subscribedTopicNames: [] }))).toEqual([])
  })

  it('receives its named topics when it joins, and the topics that match its pattern with the next heartbeat', async () => {
    await tm.admin.createTopic('matched', { partitions: 3 })
    const joined = await beat({ ...JOINS, subscribedTopicRegex: 'match.*' })
    expect(partitionsOf(joined)).toEqual([0, 1])
    const { memberEpoch } = joined
    for (const topicPartitions of [null, joined.assignment.topicPartitions])
      expect(partitionsOf(await beat({ memberEpoch, topicPartitions }))?.toSorted()).toEqual([0, 0, 1, 1, 2])

    const onlyMatches = { ...JOINS, groupId: 'other', subscribedTopicNames: ['missing'], subscribedTopicRegex: 'match.*' }
    expect(partitionsOf(await beat(onlyMatches))).toEqual([0, 1, 2])
  })

  it('is rejected if its heartbeat is invalid', async () => {
    const wrong: Readonly<Record<string, readonly [Beat, number]>> = {
      'no timeout': [{ ...JOINS, rebalanceTimeoutMs: -1 }, 42],
      'no subscription': [{ ...JOINS, subscribedTopicNames: null }, 42],
      'partitions that it may have': [{ ...JOINS, topicPartitions: null }, 42],
      'no id': [{ ...JOINS, memberId: '' }, 42],
      'no group': [{ ...JOINS, groupId: '' }, 42],
      'an epoch that cannot be': [{ memberEpoch: -3 }, 42],
      'no name to come back by': [{ memberEpoch: -2 }, 42],
      'an assignor that there is not': [{ ...JOINS, serverAssignor: 'sticky' }, 112],
      'an expression that is none': [{ ...JOINS, subscribedTopicRegex: '(' }, 128],
      'the epoch of a group that does not exist': [{ memberEpoch: 1 }, 69],
    }
    for (const [what, [said, errorCode]] of Object.entries(wrong)) expect((await beat(said)).errorCode, what).toBe(errorCode)
  })

  it('is rejected if its epoch is too high or its id is unknown', async () => {
    const { memberEpoch } = await beat(JOINS)
    expect(await beat({ memberEpoch: memberEpoch + 1 })).toMatchObject({ errorCode: 110 })
    expect(await beat({ memberId: 'b', memberEpoch })).toMatchObject({ errorCode: 25 })
  })
})

describe('a group', () => {
  it('has members of either the classic or the consumer protocol, and keeps its offsets when the protocol changes', async () => {
    const protocols = [{ name: 'range', metadata: writeSubscription(['t']) }]
    const join = { groupId: 'g', sessionTimeoutMs: 10_000, rebalanceTimeoutMs: 10_000, memberId: '', protocolType: 'consumer', protocols }
    expect(await commit('', -1)).toBe(0)
    await beat(JOINS)
    expect(await client.ask(JOIN_GROUP, 3, join)).toMatchObject({ errorCode: 23 })
    const listed = await client.ask(LIST_GROUPS, 5, { statesFilter: [], typesFilter: ['consumer'] })
    expect(listed.groups).toMatchObject([{ groupId: 'g', groupState: 'Stable', groupType: 'consumer' }])
    expect(await client.ask(DELETE_GROUPS, 2, { groupsNames: ['g'] })).toMatchObject({ results: [{ errorCode: 68 }] })
    await expect(tm.admin.groups.resetOffsets('g', 'earliest')).rejects.toThrow(expect.objectContaining({ code: 'NON_EMPTY_GROUP' }))
    await beat({ memberEpoch: -1 })
    expect(await client.ask(JOIN_GROUP, 3, join)).toMatchObject({ errorCode: 0 })
    expect(await beat(JOINS)).toMatchObject({ errorCode: 69 })
    expect(await described()).toMatchObject({ errorCode: 69 })
    expect((await tm.admin.groups.offsets('g')).map(({ offset }) => offset)).toEqual([0n])
  })

  it('keeps the type of its last members while it is empty', async () => {
    const types = async () =>
      (await client.ask(LIST_GROUPS, 5, { statesFilter: ['Empty'], typesFilter: [] })).groups.map((g) => g.groupType)
    expect(await commit('', -1)).toBe(0)
    expect(await types()).toEqual(['classic'])

    await beat(JOINS)
    await beat({ memberEpoch: -1 })
    expect(await commit('', -1, 1)).toBe(0)
    expect(await types()).toEqual(['consumer'])
    expect(await described()).toMatchObject({ errorCode: 0, groupState: 'Empty', assignorName: 'uniform', members: [] })

    const protocols = [{ name: 'range', metadata: writeSubscription(['t']) }]
    const join = { groupId: 'g', sessionTimeoutMs: 10_000, rebalanceTimeoutMs: 10_000, memberId: '', protocolType: 'consumer', protocols }
    const { memberId, generationId } = await client.ask(JOIN_GROUP, 3, join)
    expect(await client.ask(SYNC_GROUP, 3, { groupId: 'g', generationId, memberId, assignments: [] })).toMatchObject({ errorCode: 0 })
    await client.ask(LEAVE_GROUP, 1, { groupId: 'g', memberId })
    expect(await types()).toEqual(['classic'])
    expect(await described()).toMatchObject({ errorCode: 69 })
  })

  it('of one Kafka consumer and one tidemark consumer reads each record once', async () => {
    const seen: string[] = []
    const write = async (...values: string[]): Promise<void> => {
      const producer = tm.producer()
      await Promise.all(values.map((value, partition) => producer.send('t', { value, partition })))
    }
    const shares = async (): Promise<number[]> => (await tm.admin.groups.describe('g')).members.map(({ assigned }) => assigned.length)
    const theirs = new Consumer({
      clientId: 'test',
      groupId: 'g',
      bootstrapBrokers: [node.address],
      deserializers: stringDeserializers,
      groupProtocol: GroupProtocols.CONSUMER,
    })
    const stream = await theirs.consume({ topics: ['t'], mode: 'committed', fallbackMode: 'earliest', autocommit: false, maxWaitTime: 50 })
    const reading = (async () => {
      for await (const message of stream) {
        seen.push(message.value)
        await message.commit()
      }
    })()
    await write('a', 'b')
    await expect.poll(() => seen.toSorted()).toEqual(['a', 'b'])
    const ours = tm.consumer('t', { group: 'g', start: 'earliest' })
    const running = ours.run(async (message) => void seen.push(String(message.value)))
    await expect.poll(shares).toEqual([1, 1])
    await write('c', 'd')
    await expect.poll(() => seen.toSorted()).toEqual(['a', 'b', 'c', 'd'])
    await theirs.close(true)
    await reading
    await expect.poll(shares).toEqual([2])
    await write('e', 'f')
    await expect.poll(() => seen.toSorted()).toEqual(['a', 'b', 'c', 'd', 'e', 'f'])
    await ours.close()
    await running
  })
})
