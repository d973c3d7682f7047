/** Kafka's classic consumer group protocol, tested with raw requests on a real node. */
import { afterEach, beforeEach, describe, expect, it } from 'vitest'
import { writeAssignment, writeSubscription } from '../../../broker/groups/consumer-protocol.ts'
import type { Draft, Message } from '../../../broker/transport/kafka/schema.ts'
import {
  DELETE_GROUPS,
  DESCRIBE_GROUPS,
  HEARTBEAT,
  JOIN_GROUP,
  LEAVE_GROUP,
  LIST_GROUPS,
  OFFSET_COMMIT,
  OFFSET_DELETE,
  OFFSET_FETCH,
  SYNC_GROUP,
} from '../../../broker/transport/kafka/schemas/groups.ts'
import type { Tidemark } from '../../../client/index.ts'
import { startTidemark, type TestTidemark } from '../../../testing/index.ts'
import { freePort } from '../../support/node-process.ts'
import { RawClient } from '../../support/raw-kafka-client.ts'

let node: TestTidemark
let tm: Tidemark
let client: RawClient

beforeEach(async () => {
  node = await startTidemark({ port: await freePort(), config: { groups: { joinDelayMs: 0, offsetsPartitions: 1 } } })
  tm = await node.connect()
  await tm.admin.createTopic('t', { partitions: 2 })
  client = await RawClient.connect(node.port)
})

afterEach(async () => {
  client.socket.destroy()
  await node.close()
})

type Join = Partial<Draft<typeof JOIN_GROUP.request>>

function join(more: Join = {}, version = 9): Promise<Message<typeof JOIN_GROUP.response>> {
  const protocols = [{ name: 'range', metadata: writeSubscription(['t']) }]
  const timeouts = { sessionTimeoutMs: 10_000, rebalanceTimeoutMs: 10_000 }
  return client.ask(JOIN_GROUP, version, { groupId: 'g', ...timeouts, memberId: '', protocolType: 'consumer', protocols, ...more })
}

function sync(
  memberId: string,
  generationId: number,
  partitions: readonly number[] = [0, 1],
): Promise<Message<typeof SYNC_GROUP.response>> {
  const assignment = writeAssignment([{ topic: 't', partitions }])
  const protocol = { protocolType: 'consumer', protocolName: 'range' }
  return client.ask(SYNC_GROUP, 5, { groupId: 'g', generationId, memberId, ...protocol, assignments: [{ memberId, assignment }] })
}

/** Forms a group whose only member has all partitions. Returns the member id. */
async function member(): Promise<string> {
  const { errorCode, memberId } = await join()
  expect(errorCode).toBe(79)
  expect(await join({ memberId })).toMatchObject({
    errorCode: 0,
    generationId: 1,
    leader: memberId,
    protocolName: 'range',
    members: [{ memberId }],
  })
  expect(await sync(memberId, 1)).toMatchObject({ errorCode: 0, protocolType: 'consumer', protocolName: 'range' })
  return memberId
}

interface Commit {
  readonly memberId?: string
  readonly generation?: number
  readonly offset?: number
  readonly metadata?: string
  readonly partition?: number
}

async function commit({ memberId = '', generation = -1, offset = 1, metadata = '', partition = 0 }: Commit): Promise<number | undefined> {
  const partitions = [{ partitionIndex: partition, committedOffset: offset, committedLeaderEpoch: 3, committedMetadata: metadata }]
  const topics = [{ name: 't', partitions }]
  const answer = await client.ask(OFFSET_COMMIT, 9, { groupId: 'g', generationIdOrMemberEpoch: generation, memberId, topics })
  return answer.topics[0]?.partitions[0]?.errorCode
}

async function committed(version = 9) {
  const topics = [{ name: 't', partitionIndexes: [0, 1] }]
  const answer = await client.ask(OFFSET_FETCH, version, { groupId: 'g', topics, groups: [{ groupId: 'g', topics }] })
  return (answer.groups[0] ?? answer).topics[0]?.partitions
}

async function heartbeat(memberId: string, generationId: number): Promise<number> {
  return (await client.ask(HEARTBEAT, 4, { groupId: 'g', generationId, memberId })).errorCode
}

describe('a member', () => {
  it('joins, sends heartbeats, commits and leaves', async () => {
    const memberId = await member()
    expect(await heartbeat(memberId, 1)).toBe(0)
    expect(await heartbeat(memberId, 2)).toBe(22)
    expect(await heartbeat('nobody', 1)).toBe(25)
    const unplaced = { groupId: 'g', generationId: 1, memberId, groupInstanceId: 'one' }
    expect((await client.ask(HEARTBEAT, 4, unplaced)).errorCode).toBe(25)
    expect(await client.ask(SYNC_GROUP, 5, { ...unplaced, groupInstanceId: null, assignments: [] })).toMatchObject({ errorCode: 23 })
    expect(await commit({ memberId, generation: 1 })).toBe(0)
    expect(await commit({ memberId, generation: 0 })).toBe(22)
    expect(await commit({})).toBe(25)
    const left = await client.ask(LEAVE_GROUP, 5, { groupId: 'g', members: [{ memberId }, { memberId: 'nobody' }] })
    expect(left.members.map(({ errorCode }) => errorCode)).toEqual([0, 25])
    expect(await heartbeat(memberId, 1)).toBe(25)
    expect(await commit({})).toBe(0)
  })

  it('joins in one request with older versions, which have no MEMBER_ID_REQUIRED step', async () => {
    expect(await join({}, 3)).toMatchObject({ errorCode: 0, generationId: 1 })
  })

  it('that is static is replaced by another process, which skips the assignment', async () => {
    const { memberId } = await join({ groupInstanceId: 'one' })
    await sync(memberId, 1)
    const replacing = await join({ groupInstanceId: 'one' })
    expect(replacing).toMatchObject({ errorCode: 0, generationId: 1, skipAssignment: true })
    expect(replacing.memberId).not.toBe(memberId)
    expect((await client.ask(HEARTBEAT, 4, { groupId: 'g', generationId: 1, memberId, groupInstanceId: 'one' })).errorCode).toBe(82)
    const old = await join({ groupInstanceId: 'one' }, 5)
    expect(old.leader).not.toBe(old.memberId)
    expect(old.members).toEqual([])
  })

  it('with a rebalance timeout of 0 waits a session timeout for the others to rejoin', async () => {
    const hasty = { rebalanceTimeoutMs: 0 }
    const first = await join(hasty, 3)
    await sync(first.memberId, 1)
    const other = await RawClient.connect(node.port)
    const protocols = [{ name: 'range', metadata: writeSubscription(['t']) }]
    const second = other.ask(JOIN_GROUP, 3, {
      groupId: 'g',
      memberId: '',
      sessionTimeoutMs: 10_000,
      ...hasty,
      protocolType: 'consumer',
      protocols,
    })
    await expect.poll(() => heartbeat(first.memberId, 1)).toBe(27)
    expect(await join({ memberId: first.memberId, ...hasty }, 3)).toMatchObject({ errorCode: 0, generationId: 2 })
    expect(await second).toMatchObject({ errorCode: 0, generationId: 2 })
    other.socket.destroy()
  })

  it.each<[string, Join, number]>([
    ['too short a session timeout', { sessionTimeoutMs: 10 }, 26],
    ['no protocol', { protocols: [] }, 23],
    ['oversized protocol metadata', { protocols: [{ name: 'range', metadata: Buffer.alloc(300_000) }] }, 42],
    ['an unknown member id', { memberId: 'mine' }, 25],
    ['an invalid group id', { groupId: '' }, 24],
  ])('is refused with %s', async (_, more, errorCode) => {
    expect(await join(more)).toMatchObject({ errorCode, protocolName: null })
  })

  it('continues in its generation after a node restart', async () => {
    const memberId = await member()
    await commit({ memberId, generation: 1, offset: 7 })
    await node.restart()
    client = await RawClient.connect(node.port)
    await expect.poll(() => heartbeat(memberId, 1)).toBe(0)
    expect(await commit({ memberId, generation: 1, offset: 8 })).toBe(0)
    expect((await sync(memberId, 1)).assignment).toEqual(writeAssignment([{ topic: 't', partitions: [0, 1] }]))
  })
})

describe('offsets', () => {
  it('are fetched as they were committed, even after a commit of a lower offset', async () => {
    expect(await commit({ offset: 9 })).toBe(0)
    expect(await commit({ offset: 5, metadata: 'ä' })).toBe(0)
    const nothing = { partitionIndex: 1, committedOffset: -1, committedLeaderEpoch: -1, metadata: '', errorCode: 0 }
    const found = { partitionIndex: 0, committedOffset: 5, committedLeaderEpoch: 3, metadata: 'ä', errorCode: 0 }
    for (const version of [5, 7, 8, 9]) expect(await committed(version)).toEqual([found, nothing])
    const all = await client.ask(OFFSET_FETCH, 9, {
      groups: [
        { groupId: 'g', topics: null },
        { groupId: 'other', topics: null },
      ],
    })
    expect(all.groups.map(({ topics }) => topics)).toEqual([[{ name: 't', partitions: [found] }], []])
  })

  it('are accepted under any member id without a generation, but only while the group is empty', async () => {
    const standalone = { memberId: 'invented-by-the-client', generation: -1 }
    expect(await commit({ ...standalone, offset: 4 })).toBe(0)
    expect(await commit({ ...standalone, generation: 0, offset: 5 })).toBe(25)
    const { memberId } = await join({}, 3)
    expect(await commit({ ...standalone, offset: 6 })).toBe(25)
    expect(await committed()).toMatchObject([{ committedOffset: 4 }, { committedOffset: -1 }])
    await client.ask(LEAVE_GROUP, 0, { groupId: 'g', memberId })
    expect(await commit({ ...standalone, offset: 2 })).toBe(0)
    expect(await committed()).toMatchObject([{ committedOffset: 2 }, { committedOffset: -1 }])
  })

  it('are rejected for oversized metadata, an unknown partition or an invalid offset', async () => {
    expect(await commit({ metadata: 'x'.repeat(4097) })).toBe(12)
    expect(await commit({ partition: 7 })).toBe(3)
    expect(await commit({ offset: -5 })).toBe(42)
  })

  it('of -1 and -2 resolve to the end and the start of the log', async () => {
    await tm.producer().send('t', { value: 'a', partition: 0 })
    expect(await commit({ offset: -1 })).toBe(0)
    expect(await committed()).toMatchObject([{ committedOffset: 1 }, { committedOffset: -1 }])
    expect(await commit({ offset: -2 })).toBe(0)
    expect(await committed()).toMatchObject([{ committedOffset: 0 }, { committedOffset: -1 }])
    expect(await commit({ offset: -1, partition: 7 })).toBe(3)
  })

  it('can be deleted, except while a member subscribes to their topic', async () => {
    const remove = async (): Promise<readonly number[]> => {
      const topics = [{ name: 't', partitions: [{ partitionIndex: 0 }, { partitionIndex: 1 }] }]
      const answer = await client.ask(OFFSET_DELETE, 0, { groupId: 'g', topics })
      return (answer.topics[0]?.partitions ?? []).map(({ errorCode }) => errorCode)
    }
    const memberId = await member()
    await commit({ memberId, generation: 1 })
    expect(await remove()).toEqual([86, 0])
    await client.ask(LEAVE_GROUP, 0, { groupId: 'g', memberId })
    expect(await remove()).toEqual([0, 0])
    expect(await committed()).toMatchObject([{ committedOffset: -1 }, { committedOffset: -1 }])
  })
})

describe('groups', () => {
  it('are listed, described and deleted', async () => {
    const memberId = await member()
    const listed = await client.ask(LIST_GROUPS, 5, { statesFilter: ['stable'], typesFilter: [] })
    expect(listed.groups).toEqual([{ groupId: 'g', protocolType: 'consumer', groupState: 'Stable', groupType: 'classic' }])
    expect((await client.ask(LIST_GROUPS, 5, { statesFilter: ['Empty'], typesFilter: [] })).groups).toEqual([])
    const { groups } = await client.ask(DESCRIBE_GROUPS, 5, { groups: ['g', 'missing'] })
    expect(groups).toMatchObject([
      {
        groupState: 'Stable',
        protocolData: 'range',
        members: [
          { memberId, clientId: 'raw', clientHost: '/127.0.0.1', memberAssignment: writeAssignment([{ topic: 't', partitions: [0, 1] }]) },
        ],
      },
      { errorCode: 0, groupState: 'Dead', members: [] },
    ])
    const remove = async () =>
      (await client.ask(DELETE_GROUPS, 2, { groupsNames: ['g', 'missing'] })).results.map(({ errorCode }) => errorCode)
    expect(await remove()).toEqual([68, 69])
    await client.ask(LEAVE_GROUP, 0, { groupId: 'g', memberId })
    expect(await remove()).toEqual([0, 69])
  })

  it('have either classic or tidemark members, and keep their offsets when the type changes', async () => {
    const memberId = await member()
    await commit({ memberId, generation: 1, offset: 1 })
    await tm.producer().send('t', { value: 'a', partition: 0 })
    await tm.producer().send('t', { value: 'b', partition: 0 })
    const options = { group: 'g', start: 'earliest' } as const
    await expect(Array.fromAsync(tm.consumer('t', options))).rejects.toThrow(
      expect.objectContaining({ code: 'INCONSISTENT_GROUP_PROTOCOL' }),
    )
    await expect(tm.admin.groups.resetOffsets('g', 'earliest')).rejects.toThrow(expect.objectContaining({ code: 'NON_EMPTY_GROUP' }))
    await client.ask(LEAVE_GROUP, 0, { groupId: 'g', memberId })
    const consumer = tm.consumer('t', options)
    const { value: record } = await consumer[Symbol.asyncIterator]().next()
    expect(String(record?.value)).toBe('b')
    expect(await join()).toMatchObject({ errorCode: 23 })
    const { groups } = await client.ask(DESCRIBE_GROUPS, 5, { groups: ['g'] })
    expect(groups[0]?.members).toMatchObject([{ memberAssignment: writeAssignment([{ topic: 't', partitions: [0, 1] }]) }])
    await consumer.close()
  })
})
