/** The `Groups` service: maps each RPC to its operation. */
import type { GroupsServer } from '../../../../protocol/gen/tidemark/v1/groups.ts'
import { Lazy } from '../../../../runtime/lazy.ts'
import { audited } from '../../../access/audit/audited.ts'
import type { RequestContext } from '../../../access/request-context.ts'
import type { Broker } from '../../../broker.ts'
import { OFFSET_RESET } from '../../../groups/audit-changes.ts'
import type { CommitResult } from '../../../groups/offsets.ts'
import { describeGroups } from '../../../groups/operations/describe-groups.ts'
import {
  commitOffsets,
  deleteGroups,
  deleteOffsets,
  fetchOffsets,
  findCoordinators,
  listGroups,
} from '../../../groups/operations/groups.ts'
import { heartbeat } from '../../../groups/operations/heartbeat.ts'
import { resetOffsets } from '../../../groups/operations/reset-offsets.ts'
import { handlersFor, same } from '../calls.ts'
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

const staging = new Lazy(() => import('../../../groups/operations/stage-offsets.ts'))

async function commitOrStageOffsets(
  context: RequestContext,
  broker: Broker,
  { transaction, ...request }: ReturnType<typeof decodeCommitOffsetsRequest>,
): Promise<readonly CommitResult[]> {
  if (transaction === undefined) return commitOffsets(context, broker, request)
  return (await staging.load()).stageLibraryOffsets(context, broker, { ...request, transaction })
}

export function createGroupsService(broker: Broker): GroupsServer {
  const handle = handlersFor(broker)
  return {
    findCoordinators: handle(({ groups }) => groups, findCoordinators, encodeCoordinators),
    heartbeat: handle(decodeHeartbeatRequest, heartbeat, encodeHeartbeatResult),
    commitOffsets: handle(decodeCommitOffsetsRequest, commitOrStageOffsets, encodeCommitResults),
    fetchOffsets: handle(decodeFetchOffsetsRequest, fetchOffsets, encodeCommittedOffsets),
    listGroups: handle(decodeListGroupsRequest, listGroups, encodeGroupList),
    describeGroups: handle(same, describeGroups, encodeGroupDescriptions),
    resetOffsets: handle(decodeResetOffsetsRequest, audited(resetOffsets, OFFSET_RESET), encodeResetResults),
    deleteGroups: handle(decodeDeleteGroupsRequest, deleteGroups, encodeGroupResults),
    deleteOffsets: handle(same, deleteOffsets, encodeDeletedOffsets),
  }
}
