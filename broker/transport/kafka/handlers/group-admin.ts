/**
 * Groups as tools see them: ListGroups, DescribeGroups and DeleteGroups. Groups of tidemark consumers are shown as if they were Kafka's.
 */
import { TidemarkError } from '../../../../protocol/errors.ts'
import { CONSUMER_PROTOCOL, writeAssignment, writeSubscription } from '../../../groups/consumer-protocol.ts'
import { deleteGroupsOfAnyType } from '../../../queues/operations/delete-any-group.ts'
import { describeGroups, type GroupDescription, type MemberDescription } from '../../../groups/operations/describe-groups.ts'
import { type GroupStateName, listGroups } from '../../../groups/operations/groups.ts'
import { isLoadingQueues, listShareGroups } from '../../../queues/operations/list-share-groups.ts'
import { authorizedOperations } from '../access-numbers.ts'
import type { Call } from '../connection.ts'
import { KAFKA_CODE } from '../errors.ts'
import type { Draft, Message } from '../schema.ts'
import type { DELETE_GROUPS, DESCRIBE_GROUPS, LIST_GROUPS } from '../schemas/groups.ts'
import { groupCodeOf } from './groups.ts'

export const STATES: Readonly<Record<GroupStateName, string>> = {
  empty: 'Empty',
  stable: 'Stable',
  joining: 'PreparingRebalance',
  syncing: 'CompletingRebalance',
  reconciling: 'Reconciling',
}

/** Groups whose members take records as jobs of a queue. */
const SHARE = 'share'

/** Of a group that does not exist. */
const DEAD = 'Dead'

export async function handleListGroups(
  { broker, context }: Call,
  { statesFilter, typesFilter }: Message<typeof LIST_GROUPS.request>,
): Promise<Draft<typeof LIST_GROUPS.response>> {
  try {
    await broker.lazyGroups.load()
    const { groups, loadingPartitions } = await listGroups(context, broker, [])
    const found = groups.map(({ group, state, type, protocolType }) => ({
      groupId: group,
      groupState: STATES[state],
      protocolType: protocolType ?? CONSUMER_PROTOCOL,
      groupType: type,
    }))
    const shared = listShareGroups(context, broker).map(({ group, memberCount }) => ({
      groupId: group,
      groupState: STATES[memberCount === 0 ? 'empty' : 'stable'],
      protocolType: SHARE,
      groupType: SHARE,
    }))
    const isLoading = loadingPartitions.length > 0 || isLoadingQueues(broker)
    return {
      errorCode: isLoading ? groupCodeOf(new TidemarkError('COORDINATOR_LOAD_IN_PROGRESS')) : KAFKA_CODE.none,
      groups: [...found, ...shared].filter(
        ({ groupState, groupType }) => isWanted(groupState, statesFilter) && isWanted(groupType, typesFilter),
      ),
    }
  } catch (error) {
    return { errorCode: groupCodeOf(error), groups: [] }
  }
}

function isWanted(name: string, filter: readonly string[]): boolean {
  return filter.length === 0 || filter.some((wanted) => wanted.toLowerCase() === name.toLowerCase())
}

type Described = Draft<typeof DESCRIBE_GROUPS.response>['groups'][number]

export async function handleDescribeGroups(
  { broker, context }: Call,
  { groups, includeAuthorizedOperations }: Message<typeof DESCRIBE_GROUPS.request>,
): Promise<Draft<typeof DESCRIBE_GROUPS.response>> {
  try {
    await broker.lazyGroups.load()
    const described = await describeGroups(context, broker, { groups, withoutLag: true })
    const mayDo = (group: string) => (includeAuthorizedOperations ? authorizedOperations(context.access, 'group', group) : undefined)
    return { groups: described.map((one) => ({ ...describedAs(one), authorizedOperations: mayDo(one.group) })) }
  } catch (error) {
    return { groups: groups.map((groupId) => ({ ...nobody(groupId), errorCode: groupCodeOf(error) })) }
  }
}

function nobody(groupId: string): Described {
  return { errorCode: KAFKA_CODE.none, groupId, groupState: '', protocolType: '', protocolData: '', members: [] }
}

function describedAs({ group, error, state, protocolType, assignor, members }: GroupDescription): Described {
  if (error?.code === 'GROUP_ID_NOT_FOUND') return { ...nobody(group), groupState: DEAD }
  if (error !== undefined) return { ...nobody(group), errorCode: groupCodeOf(error) }
  return {
    errorCode: KAFKA_CODE.none,
    groupId: group,
    // Who asks in this way knows no other name for it.
    groupState: STATES[state === 'reconciling' ? 'joining' : state],
    protocolType: protocolType ?? CONSUMER_PROTOCOL,
    protocolData: assignor ?? '',
    members: members.map(memberAs),
  }
}

function memberAs(member: MemberDescription): Described['members'][number] {
  const { memberId, instanceId, clientId, topics, assignment, classic } = member
  return {
    memberId,
    groupInstanceId: instanceId ?? null,
    clientId,
    clientHost: clientHostOf(member),
    memberMetadata: classic?.metadata ?? writeSubscription(topics),
    memberAssignment: classic?.assignment ?? writeAssignment(assignment),
  }
}

export function clientHostOf({ peer = '' }: Pick<MemberDescription, 'peer'>): string {
  return `/${peer.slice(0, Math.max(0, peer.lastIndexOf(':')))}`
}

export async function handleDeleteGroups(
  { broker, context }: Call,
  { groupsNames }: Message<typeof DELETE_GROUPS.request>,
): Promise<Draft<typeof DELETE_GROUPS.response>> {
  try {
    await broker.lazyGroups.load()
    const results = await deleteGroupsOfAnyType(context, broker, groupsNames)
    return { results: results.map(({ group, error }) => ({ groupId: group, errorCode: error ? groupCodeOf(error) : KAFKA_CODE.none })) }
  } catch (error) {
    return { results: groupsNames.map((groupId) => ({ groupId, errorCode: groupCodeOf(error) })) }
  }
}
