/** Consumer groups and their offsets. */
import type {
  CommitOffsetsRequest,
  CommitOffsetsResponse,
  DeleteGroupsRequest,
  DeleteGroupsResponse,
} from '../../protocol/gen/tidemark/v1/groups.ts'
import { toErrorDetail } from '../../protocol/grpc/error-wire.ts'
import type { RequestContext } from '../access/request-context.ts'
import { COMMIT, group, topic } from '../access/required-permissions.ts'
import type { Broker } from '../broker.ts'
import { OFFSET_RESET } from '../groups/audit-changes.ts'
import { describeGroups } from '../groups/operations/describe-groups.ts'
import { commitOffsets, deleteGroups, deleteOffsets, fetchOffsets, findCoordinators, listGroups } from '../groups/operations/groups.ts'
import { heartbeat } from '../groups/operations/heartbeat.ts'
import { resetOffsets } from '../groups/operations/reset-offsets.ts'
import { stageLibraryOffsets } from '../groups/operations/stage-offsets.ts'
import { decodeOptionalTopicId } from '../groups/partition-keys.ts'
import { findSlowestGroup } from '../groups/slowest-group.ts'
import type { MethodTable } from '../records/method.ts'

export const GROUP_METHODS: MethodTable<Broker, 'Groups' | 'GroupNodes'> = {
  'Groups/FindCoordinators': { permissions: [group('describe')], run: findCoordinators },
  'Groups/Heartbeat': { permissions: [group('read'), topic('describe')], run: heartbeat },
  'Groups/CommitOffsets': { permissions: COMMIT, run: commitOrStageOffsets },
  'Groups/FetchOffsets': { permissions: [group('describe'), topic('describe')], kind: 'read', run: fetchOffsets },
  'Groups/ListGroups': { permissions: [group('describe')], kind: 'read', run: listGroups },
  'Groups/DescribeGroups': { permissions: [group('describe')], kind: 'read', run: describeGroups },
  'Groups/ResetOffsets': { permissions: COMMIT, audit: OFFSET_RESET, run: resetOffsets },
  'Groups/DeleteGroups': { permissions: [group('delete')], run: deleteListedGroups },
  'Groups/DeleteOffsets': { permissions: [group('delete'), topic('read')], run: deleteOffsets },
  'GroupNodes/FindSlowestGroup': { kind: 'read', run: (_, broker, request) => findSlowestGroup(broker, request) },
}

/** Commits have the types of the pure state machine, which Kafka clients, routes and mirrors also use. */
async function commitOrStageOffsets(
  context: RequestContext,
  broker: Broker,
  message: CommitOffsetsRequest,
): Promise<CommitOffsetsResponse> {
  const { transaction, rewind, ...sender } = message
  const partitions = message.partitions.map(({ topicId, leaderEpochPlusOne, ...partition }) => ({
    ...partition,
    topicId: decodeOptionalTopicId(topicId),
    leaderEpoch: leaderEpochPlusOne - 1,
  }))
  const request = { ...sender, partitions, mayGoBack: rewind }
  const results = await (transaction
    ? stageLibraryOffsets(context, broker, { ...request, transaction })
    : commitOffsets(context, broker, request))
  return { partitions: results.map((result) => ({ ...result, error: toErrorDetail(result.error) })) }
}

async function deleteListedGroups(context: RequestContext, broker: Broker, request: DeleteGroupsRequest): Promise<DeleteGroupsResponse> {
  const deletions = request.groups.map((group, at) => ({ group, asOfVersion: request.asOfVersions[at] }))
  const results = await deleteGroups(context, broker, deletions)
  return { groups: results.map(({ group, error }) => ({ group, error: toErrorDetail(error) })) }
}
