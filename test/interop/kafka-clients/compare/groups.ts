/** Comparison scenarios for classic consumer groups and their offsets. */
import { writeAssignment, writeSubscription } from '../../../../broker/groups/consumer-protocol.ts'
import type { Draft, Message } from '../../../../broker/transport/kafka/schema.ts'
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
} from '../../../../broker/transport/kafka/schemas/groups.ts'
import { type Sending, type Side, until, versionsOf } from './side.ts'

type Join = Draft<typeof JOIN_GROUP.request>
type Joined = Message<typeof JOIN_GROUP.response>

const TOPIC = 'grouped'
const RANGE = { name: 'range', metadata: writeSubscription([TOPIC]) }
const KNOWS_INSTANCES = 5

function joinOf(groupId: string, more: Partial<Join> = {}): Join {
  // Long enough that no member times out during the run.
  const timeouts = { sessionTimeoutMs: 1_800_000, rebalanceTimeoutMs: 1_800_000 }
  return { groupId, ...timeouts, memberId: '', protocolType: 'consumer', protocols: [RANGE], ...more }
}

/** Joins as a client does: after MEMBER_ID_REQUIRED, retries with the assigned id. */
async function join(side: Side, version: number, what: string, message: Join, sending: Sending = {}): Promise<Joined | undefined> {
  const first = await side.ask(JOIN_GROUP, version, what, message, sending)
  if (first?.errorCode !== 79) return first
  return side.ask(JOIN_GROUP, version, `${what}, with its id`, { ...message, memberId: first.memberId }, sending)
}

function syncOf(
  groupId: string,
  joined: Joined | undefined,
  more: Partial<Draft<typeof SYNC_GROUP.request>> = {},
): Draft<typeof SYNC_GROUP.request> {
  const { memberId = '', generationId = 0, members = [] } = joined ?? {}
  const assignment = writeAssignment([{ topic: TOPIC, partitions: [0, 1] }])
  const protocol = { protocolType: 'consumer', protocolName: joined?.protocolName ?? 'range' }
  return {
    groupId,
    generationId,
    memberId,
    ...protocol,
    assignments: members.map((one) => ({ memberId: one.memberId, assignment })),
    ...more,
  }
}

export async function joining(side: Side): Promise<void> {
  await side.createTopic(TOPIC, 2)
  for (const version of versionsOf(JOIN_GROUP)) {
    const group = `joined-${version}`
    const ask = (what: string, more: Partial<Join>, name = group) => side.ask(JOIN_GROUP, version, what, joinOf(name, more))
    await ask('no group', {}, '')
    await ask('an unknown member', { memberId: 'nobody' })
    await ask('a short session', { sessionTimeoutMs: 10 })
    await ask('a long session', { sessionTimeoutMs: 2_000_000_000 })
    await ask('no protocols', { protocols: [] })
    await ask('no protocol type', { protocolType: '' })
    const joined = await join(side, version, 'a member', joinOf(group))
    await ask('an unknown member of a group that is', { memberId: 'nobody' })
    await ask('another protocol', { memberId: joined?.memberId ?? '', protocols: [{ name: 'other', metadata: Buffer.alloc(0) }] })
    await ask('another protocol type', { protocolType: 'connect' })
    await ask('other protocols of another member', { protocols: [{ name: 'odd', metadata: Buffer.alloc(0) }] })
    await ask('the member again', { memberId: joined?.memberId ?? '' })
    if (version < KNOWS_INSTANCES) continue
    const fixed = joinOf(`static-${version}`, { groupInstanceId: 'one' })
    const first = await side.ask(JOIN_GROUP, version, 'a static member', fixed)
    await side.ask(SYNC_GROUP, 5, `the static member`, syncOf(fixed.groupId, first))
    const second = await side.ask(JOIN_GROUP, version, 'a static member that comes back', fixed)
    await side.ask(JOIN_GROUP, version, 'a static member under its old id', { ...fixed, memberId: first?.memberId ?? '' })
    await side.ask(JOIN_GROUP, version, 'a static member under an unknown id', { ...fixed, memberId: 'nobody' })
    await side.ask(SYNC_GROUP, 5, `the static member that came back`, syncOf(fixed.groupId, second))
    await side.ask(JOIN_GROUP, version, 'an instance without a name', joinOf(`nameless-${version}`, { groupInstanceId: '' }))
  }
}

export async function syncing(side: Side): Promise<void> {
  await side.createTopic(TOPIC, 2)
  for (const version of versionsOf(SYNC_GROUP)) {
    const group = `synced-${version}`
    const ask = (what: string, member: Joined | undefined, more: Partial<Draft<typeof SYNC_GROUP.request>> = {}) =>
      side.ask(SYNC_GROUP, version, what, syncOf(group, member, more))
    await ask('a group that is not', undefined, { memberId: 'nobody', generationId: 1 })
    await ask('no group', undefined, { groupId: '' })
    const joined = await join(side, 4, 'a member for SyncGroup', joinOf(group))
    await ask('an unknown member', joined, { memberId: 'nobody' })
    await ask('an old generation', joined, { generationId: 0 })
    await ask('a coming generation', joined, { generationId: 9 })
    await ask('another protocol type', joined, { protocolType: 'connect' })
    await ask('another protocol', joined, { protocolName: 'other' })
    await ask('no protocol', joined, { protocolType: null, protocolName: null })
    await ask('twice', joined)
    await ask('without assignments', joined, { assignments: [] })
    await ask('an instance that is not', joined, { groupInstanceId: 'one' })
  }
}

export async function living(side: Side): Promise<void> {
  await side.createTopic(TOPIC, 2)
  for (const version of versionsOf(HEARTBEAT)) {
    const group = `alive-${version}`
    const ask = (what: string, memberId: string, generationId: number, more: Partial<Draft<typeof HEARTBEAT.request>> = {}) =>
      side.ask(HEARTBEAT, version, what, { groupId: group, generationId, memberId, ...more })
    await ask('a group that is not', 'nobody', 1)
    await ask('no group', 'nobody', 1, { groupId: '' })
    const joined = await join(side, 5, `a member for Heartbeat`, joinOf(group))
    const memberId = joined?.memberId ?? ''
    await ask('before the group is synced', memberId, 1)
    await side.ask(SYNC_GROUP, 5, `for Heartbeat`, syncOf(group, joined))
    await ask('a member', memberId, 1)
    await ask('an unknown member', 'nobody', 1)
    await ask('no member', '', 1)
    for (const generation of [0, -1, 2]) await ask(`generation ${generation}`, memberId, generation)
    await ask('an instance that is not', memberId, 1, { groupInstanceId: 'one' })
    const other = join(side, 5, `another member for Heartbeat`, joinOf(group), { via: 'other' })
    await until('the group divides its work anew', async () => (await stateOf(side, group)) === 'PreparingRebalance')
    await ask('while the group divides its work anew', memberId, 1)
    await side.ask(SYNC_GROUP, 5, `while the group divides its work anew, for Heartbeat`, syncOf(group, joined))
    await commitOf(side, 9, `while the group divides its work anew, for Heartbeat`, group, { memberId, generationIdOrMemberEpoch: 1 })
    await side.ask(LEAVE_GROUP, 2, `for Heartbeat`, { groupId: group, memberId })
    await other
    await ask('a member that has left', memberId, 1)
  }
}

async function stateOf(side: Side, group: string): Promise<string | undefined> {
  const client = await side.connection('watcher')
  return (await client.ask(DESCRIBE_GROUPS, 5, { groups: [group] })).groups[0]?.groupState
}

export async function leaving(side: Side): Promise<void> {
  await side.createTopic(TOPIC, 2)
  for (const version of versionsOf(LEAVE_GROUP)) {
    const group = `left-${version}`
    const ask = (what: string, members: readonly (readonly [string, string | null])[], groupId = group) => {
      const named = members.map(([memberId, groupInstanceId]) => ({ memberId, groupInstanceId }))
      return side.ask(LEAVE_GROUP, version, what, { groupId, memberId: named[0]?.memberId ?? '', members: named })
    }
    await ask('a group that is not', [['nobody', null]])
    await ask('no group', [['nobody', null]], '')
    const joined = await join(side, 5, `a static member for LeaveGroup`, joinOf(group, { groupInstanceId: 'one' }))
    await ask('an unknown member', [['nobody', null]])
    await ask('no member', [])
    if (version >= 3) {
      await ask('an unknown instance', [['', 'two']])
      await ask('an instance under an unknown id', [['nobody', 'one']])
      await ask('an instance and an unknown member', [
        ['', 'one'],
        ['nobody', null],
      ])
    } else await ask('a member', [[joined?.memberId ?? '', null]])
    await ask('a member that has left', [[joined?.memberId ?? '', null]])
  }
}

type Commit = Draft<typeof OFFSET_COMMIT.request>
type CommitPart = Partial<Commit['topics'][number]['partitions'][number]>

function commitOf(
  side: Side,
  version: number,
  what: string,
  groupId: string,
  more: Partial<Commit> = {},
  part: CommitPart = {},
  name = TOPIC,
) {
  const partitions = [{ partitionIndex: 0, committedOffset: 5, committedMetadata: 'm', ...part }]
  return side.ask(OFFSET_COMMIT, version, what, { groupId, memberId: '', topics: [{ name, partitions }], ...more })
}

export async function committing(side: Side): Promise<void> {
  await side.createTopic(TOPIC, 2)
  for (const version of versionsOf(OFFSET_COMMIT)) {
    const group = `committed-${version}`
    const ask = (what: string, more: Partial<Commit> = {}, part: CommitPart = {}, name = TOPIC) =>
      commitOf(side, version, what, group, more, part, name)
    await ask('a member of a group that is not', { memberId: 'nobody', generationIdOrMemberEpoch: 1 })
    await ask('a generation of a group that is not', { generationIdOrMemberEpoch: 1 })
    await ask('no group', { groupId: '' })
    await ask('a group without members')
    await ask('an unknown member of a group without members', { memberId: 'nobody', generationIdOrMemberEpoch: -1 })
    await ask('an offset further back', {}, { committedOffset: 2 })
    for (const committedOffset of [-1, -2, 0]) await ask(`offset ${committedOffset}`, {}, { committedOffset })
    for (const committedLeaderEpoch of [3, -2]) await ask(`leader epoch ${committedLeaderEpoch}`, {}, { committedLeaderEpoch })
    await ask('null for metadata', {}, { committedMetadata: null })
    await ask('4096 bytes of metadata', {}, { committedMetadata: 'x'.repeat(4096) })
    await ask('4097 bytes of metadata', {}, { committedMetadata: 'x'.repeat(4097) })
    await ask('an unknown topic', {}, {}, 'unknown')
    await ask('a topic without a name', {}, {}, '')
    await ask('an unknown partition', {}, { partitionIndex: 9 })
    await ask('no topic', { topics: [] })
    await ask('a topic without partitions', { topics: [{ name: TOPIC, partitions: [] }] })
    const joined = await join(side, 5, `a member for OffsetCommit`, joinOf(group))
    const own = { memberId: joined?.memberId ?? '', generationIdOrMemberEpoch: joined?.generationId ?? 0 }
    await ask('before the group is synced', own)
    await side.ask(SYNC_GROUP, 5, `for OffsetCommit`, syncOf(group, joined))
    await ask('a member', own)
    await ask('no member of a group that has some')
    await ask('an unknown member', { ...own, memberId: 'nobody' })
    for (const generation of [0, -1, 2])
      await ask(`generation ${generation} of a member`, { ...own, generationIdOrMemberEpoch: generation })
    await ask('an instance that is not', { ...own, groupInstanceId: 'one' })
    await side.ask(OFFSET_FETCH, 8, `what OffsetCommit has written`, offsetsOf([group], null))
  }
}

type Offsets = Draft<typeof OFFSET_FETCH.request>

function offsetsOf(groups: readonly string[], topics: Offsets['topics'], more: Partial<Offsets> = {}): Offsets {
  return { groupId: groups[0] ?? '', topics, groups: groups.map((groupId) => ({ groupId, topics: topics ?? null })), ...more }
}

export async function offsets(side: Side): Promise<void> {
  await side.createTopic(TOPIC, 2)
  await commitOf(side, 9, 'for OffsetFetch', 'fetched', {}, { committedMetadata: null, committedLeaderEpoch: 2 })
  for (const version of versionsOf(OFFSET_FETCH)) {
    const ask = (what: string, topics: Offsets['topics'], groups: readonly string[] = ['fetched'], more: Partial<Offsets> = {}) =>
      side.ask(OFFSET_FETCH, version, what, offsetsOf(groups, topics, more))
    const part = (name: string, ...partitionIndexes: readonly number[]) => ({ name, partitionIndexes })
    await ask('two partitions', [part(TOPIC, 0, 1)])
    await ask('a partition twice', [part(TOPIC, 0, 0)])
    await ask('an unknown partition', [part(TOPIC, 9)])
    await ask('an unknown topic', [part('unknown', 0)])
    await ask('no topic', [])
    await ask('a topic without partitions', [part(TOPIC)])
    if (version >= 2) await ask('all', null)
    await ask('a group that is not', [part(TOPIC, 0)], ['nothing'])
    if (version >= 2) await ask('all of a group that is not', null, ['nothing'])
    await ask('no group', [part(TOPIC, 0)], [''])
    await ask('stable ones', [part(TOPIC, 0)], ['fetched'], { requireStable: true })
    if (version >= 8) await ask('several groups', null, ['fetched', 'nothing', 'fetched'])
    if (version < 9) continue
    for (const [memberId, memberEpoch] of [
      ['nobody', 1],
      ['', -1],
      [null, 3],
    ] as const)
      await ask(`member ${memberId} in epoch ${memberEpoch}`, null, [], {
        groups: [{ groupId: 'fetched', memberId, memberEpoch, topics: null }],
      })
  }
}

export async function groupAdmin(side: Side): Promise<void> {
  await side.createTopic('known', 2)
  await side.createTopic(TOPIC, 2)
  await commitOf(side, 9, 'a group without members, for tools', 'idle')
  const joined = await join(side, 5, 'a member for tools', joinOf('busy', { groupInstanceId: 'one' }))
  await side.ask(SYNC_GROUP, 5, 'for tools', syncOf('busy', joined))
  const member = { memberId: joined?.memberId ?? '', generationIdOrMemberEpoch: 1 }
  await commitOf(side, 9, 'for tools', 'busy', member)
  for (const version of versionsOf(DESCRIBE_GROUPS)) {
    const ask = (what: string, groups: readonly string[], includeAuthorizedOperations = false) =>
      side.ask(DESCRIBE_GROUPS, version, what, { groups, includeAuthorizedOperations })
    await ask('a group with a member', ['busy'])
    await ask('a group without members', ['idle'])
    await ask('a group that is not', ['nothing'])
    await ask('no group', [])
    await ask('a group without a name', [''])
    await ask('a group twice', ['busy', 'busy'])
    await ask('rights', ['busy'], true)
  }
  for (const version of versionsOf(LIST_GROUPS)) {
    const ask = (what: string, statesFilter: readonly string[], typesFilter: readonly string[] = []) =>
      side.ask(LIST_GROUPS, version, what, { statesFilter, typesFilter })
    await ask('all', [])
    await ask('a state', ['stable'])
    await ask('an unknown state', ['odd'])
    await ask('a kind', ['Stable'], ['Classic'])
    await ask('another kind', [], ['consumer'])
    await ask('an unknown kind', [], ['odd'])
  }
  for (const version of versionsOf(OFFSET_DELETE)) {
    const ask = (what: string, groupId: string, name: string, ...partitions: readonly number[]) =>
      side.ask(OFFSET_DELETE, version, what, {
        groupId,
        topics: [{ name, partitions: partitions.map((partitionIndex) => ({ partitionIndex })) }],
      })
    await ask('a topic that the group reads', 'busy', TOPIC, 0)
    await ask('a topic that it does not read', 'busy', 'known', 0)
    await ask('a group that is not', 'nothing', TOPIC, 0)
    await ask('no group', '', TOPIC, 0)
    await ask('an unknown topic', 'idle', 'unknown', 0)
    await ask('an unknown partition', 'idle', TOPIC, 0, 9)
    await ask('what was never committed', 'idle', TOPIC, 1)
    await ask('no partition', 'idle', TOPIC)
  }
  for (const version of versionsOf(DELETE_GROUPS)) {
    await commitOf(side, 9, `for DeleteGroups`, `gone-${version}`)
    const ask = (what: string, ...groupsNames: readonly string[]) => side.ask(DELETE_GROUPS, version, what, { groupsNames })
    await ask('a group with members', 'busy')
    await ask('a group that is not', 'nothing')
    await ask('a group without a name', '')
    await ask('a group', `gone-${version}`)
    await ask('no group')
  }
}
