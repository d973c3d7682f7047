/** The `Groups` service: maps each RPC to its operation. */
import type { GroupsServer } from '../../../protocol/gen/tidemark/v1/groups.ts'
import { audited } from '../../access/audit/audited.ts'
import type { Broker } from '../../broker.ts'
import { OFFSET_RESET } from '../../groups/audit-changes.ts'
import { describeGroups } from '../../groups/operations/describe-groups.ts'
import { commitOffsets, deleteGroups, deleteOffsets, fetchOffsets, findCoordinators, listGroups } from '../../groups/operations/groups.ts'
import { heartbeat } from '../../groups/operations/heartbeat.ts'
import { resetOffsets } from '../../groups/operations/reset-offsets.ts'
import { handlersFor, same } from './calls.ts'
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

export function createGroupsService(broker: Broker): GroupsServer {
  const handle = handlersFor(broker)
  return {
    findCoordinators: handle(({ groups }) => groups, findCoordinators, encodeCoordinators),
    heartbeat: handle(decodeHeartbeatRequest, heartbeat, encodeHeartbeatResult),
    commitOffsets: handle(decodeCommitOffsetsRequest, commitOffsets, encodeCommitResults),
    fetchOffsets: handle(decodeFetchOffsetsRequest, fetchOffsets, encodeCommittedOffsets),
    listGroups: handle(decodeListGroupsRequest, listGroups, encodeGroupList),
    describeGroups: handle(same, describeGroups, encodeGroupDescriptions),
    resetOffsets: handle(decodeResetOffsetsRequest, audited(resetOffsets, OFFSET_RESET), encodeResetResults),
    deleteGroups: handle(decodeDeleteGroupsRequest, deleteGroups, encodeGroupResults),
    deleteOffsets: handle(same, deleteOffsets, encodeDeletedOffsets),
  }
}
