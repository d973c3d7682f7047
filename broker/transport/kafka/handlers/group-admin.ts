/** ListGroups, DescribeGroups and DeleteGroups. Groups of tidemark consumers are reported as if they were Kafka groups. */
import { TidemarkError } from '../../../../protocol/errors.ts'
import { fromErrorDetail } from '../../../../protocol/grpc/error-wire.ts'
import { CONSUMER_PROTOCOL, writeAssignment, writeSubscription } from '../../../groups/consumer-protocol.ts'
import { describeGroups, type GroupDescription, type MemberDescription } from '../../../groups/operations/describe-groups.ts'
import { type GroupPhase, listGroups } from '../../../groups/operations/groups.ts'
import { deleteGroupsOfAnyType } from '../../../queues/operations/delete-any-group.ts'
import { isLoadingQueues, listShareGroups } from '../../../queues/operations/list-share-groups.ts'
import { authorizedOperations } from '../access-numbers.ts'
import type { KafkaCall } from '../call.ts'
import { KAFKA_CODE } from '../errors.ts'
import type { Draft, Message } from '../schema.ts'
import type { DELETE_GROUPS, DESCRIBE_GROUPS, LIST_GROUPS } from '../schemas/groups.ts'
import { groupCodeOf } from './groups.ts'

export const STATES: Readonly<Record<GroupPhase, string>> = {
  empty: 'Empty',
  stable: 'Stable',
  joining: 'PreparingRebalance',
  syncing: 'CompletingRebalance',
  reconciling: 'Reconciling',
}

/** The group type and protocol type of share groups. */
const SHARE = 'share'

/** The state reported for a group that does not exist. */
const DEAD = 'Dead'

export async function handleListGroups(
  { broker, context }: KafkaCall,
  { statesFilter, typesFilter }: Message<typeof LIST_GROUPS.request>,
): Promise<Draft<typeof LIST_GROUPS.response>> {
  try {
    const { groups, loadingPartitions } = await listGroups(context, broker, { states: [] })
    const found = groups.map(({ group, phase, type, protocolType }) => ({
      groupId: group,
      groupState: STATES[phase],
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
        ({ groupState, groupType }) => matchesFilter(groupState, statesFilter) && matchesFilter(groupType, typesFilter),
      ),
    }
  } catch (error) {
    return { errorCode: groupCodeOf(error), groups: [] }
  }
}

function matchesFilter(name: string, filter: readonly string[]): boolean {
  return filter.length === 0 || filter.some((entry) => entry.toLowerCase() === name.toLowerCase())
}

type Described = Draft<typeof DESCRIBE_GROUPS.response>['groups'][number]

export async function handleDescribeGroups(
  { broker, context }: KafkaCall,
  { groups, includeAuthorizedOperations }: Message<typeof DESCRIBE_GROUPS.request>,
): Promise<Draft<typeof DESCRIBE_GROUPS.response>> {
  try {
    const { groups: described } = await describeGroups(context, broker, { groups, withoutLag: true })
    const operationsOn = (group: string) => (includeAuthorizedOperations ? authorizedOperations(context.access, 'group', group) : undefined)
    return { groups: described.map((one) => ({ ...toDescribedGroup(one), authorizedOperations: operationsOn(one.group) })) }
  } catch (error) {
    return { groups: groups.map((groupId) => ({ ...emptyGroup(groupId), errorCode: groupCodeOf(error) })) }
  }
}

function emptyGroup(groupId: string): Described {
  return { errorCode: KAFKA_CODE.none, groupId, groupState: '', protocolType: '', protocolData: '', members: [] }
}

function toDescribedGroup({ group, error, phase, protocolType, assignor, members }: GroupDescription): Described {
  if (error?.code === 'GROUP_ID_NOT_FOUND') return { ...emptyGroup(group), groupState: DEAD }
  if (error !== undefined) return { ...emptyGroup(group), errorCode: groupCodeOf(fromErrorDetail(error)) }
  return {
    errorCode: KAFKA_CODE.none,
    groupId: group,
    // Reconciling is reported as PreparingRebalance, because clients that use DescribeGroups do not understand the Reconciling state.
    groupState: STATES[phase === 'reconciling' ? 'joining' : phase],
    protocolType: protocolType ?? CONSUMER_PROTOCOL,
    protocolData: assignor,
    members: members.map(toDescribedMember),
  }
}

function toDescribedMember(member: MemberDescription): Described['members'][number] {
  const { memberId, instanceId, clientId, topics, assignment, classic } = member
  return {
    memberId,
    groupInstanceId: instanceId || null,
    clientId,
    clientHost: clientHostOf(member),
    memberMetadata: classic?.metadata ?? writeSubscription(topics),
    memberAssignment: classic?.assignment ?? writeAssignment(assignment),
  }
}

export function clientHostOf({ peer }: Pick<MemberDescription, 'peer'>): string {
  return `/${peer.slice(0, Math.max(0, peer.lastIndexOf(':')))}`
}

export async function handleDeleteGroups(
  { broker, context }: KafkaCall,
  { groupsNames }: Message<typeof DELETE_GROUPS.request>,
): Promise<Draft<typeof DELETE_GROUPS.response>> {
  try {
    const results = await deleteGroupsOfAnyType(context, broker, groupsNames)
    return { results: results.map(({ group, error }) => ({ groupId: group, errorCode: error ? groupCodeOf(error) : KAFKA_CODE.none })) }
  } catch (error) {
    return { results: groupsNames.map((groupId) => ({ groupId, errorCode: groupCodeOf(error) })) }
  }
}
