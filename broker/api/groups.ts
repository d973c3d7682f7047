/** Consumer groups and their offsets. */
import { audited } from '../access/audit/audited.ts'
import type { RequestContext } from '../access/request-context.ts'
import { COMMIT, group, topic } from '../access/required-permissions.ts'
import type { Broker } from '../broker.ts'
import { OFFSET_RESET } from '../groups/audit-changes.ts'
import type { CommitResult } from '../groups/offsets.ts'
import { describeGroups } from '../groups/operations/describe-groups.ts'
import { commitOffsets, deleteGroups, deleteOffsets, fetchOffsets, findCoordinators, listGroups } from '../groups/operations/groups.ts'
import { heartbeat } from '../groups/operations/heartbeat.ts'
import { resetOffsets } from '../groups/operations/reset-offsets.ts'
import { stageLibraryOffsets } from '../groups/operations/stage-offsets.ts'
import type { MethodTable } from '../records/method.ts'
import { coded, same } from './coded.ts'
import {
  decodeCommitOffsetsRequest,
  decodeDeleteGroupsRequest,
  decodeFetchOffsetsRequest,
  decodeHeartbeatRequest,
  decodeListGroupsRequest,
  decodeResetOffsetsRequest,
  encodeCommitResults,
  encodeCommittedOffsets,
  encodeCoordinators,
  encodeDeletedOffsets,
  encodeGroupDescriptions,
  encodeGroupList,
  encodeGroupResults,
  encodeHeartbeatResult,
  encodeResetResults,
} from './groups-codec.ts'

export const GROUP_METHODS: MethodTable<Broker, 'Groups'> = {
  'Groups/FindCoordinators': { permissions: [group('describe')], run: coded(({ groups }) => groups, findCoordinators, encodeCoordinators) },
  'Groups/Heartbeat': {
    permissions: [group('read'), topic('describe')],
    run: coded(decodeHeartbeatRequest, heartbeat, encodeHeartbeatResult),
  },
  'Groups/CommitOffsets': { permissions: COMMIT, run: coded(decodeCommitOffsetsRequest, commitOrStageOffsets, encodeCommitResults) },
  'Groups/FetchOffsets': {
    permissions: [group('describe'), topic('describe')],
    kind: 'read',
    run: coded(decodeFetchOffsetsRequest, fetchOffsets, encodeCommittedOffsets),
  },
  'Groups/ListGroups': { permissions: [group('describe')], kind: 'read', run: coded(decodeListGroupsRequest, listGroups, encodeGroupList) },
  'Groups/DescribeGroups': { permissions: [group('describe')], run: coded(same, describeGroups, encodeGroupDescriptions) },
  'Groups/ResetOffsets': {
    permissions: COMMIT,
    run: coded(decodeResetOffsetsRequest, audited(resetOffsets, OFFSET_RESET), encodeResetResults),
  },
  'Groups/DeleteGroups': { permissions: [group('delete')], run: coded(decodeDeleteGroupsRequest, deleteGroups, encodeGroupResults) },
  'Groups/DeleteOffsets': { permissions: [group('delete'), topic('read')], run: coded(same, deleteOffsets, encodeDeletedOffsets) },
}

async function commitOrStageOffsets(
  context: RequestContext,
  broker: Broker,
  { transaction, ...request }: ReturnType<typeof decodeCommitOffsetsRequest>,
): Promise<readonly CommitResult[]> {
  if (transaction === undefined) return commitOffsets(context, broker, request)
  return stageLibraryOffsets(context, broker, { ...request, transaction })
}
