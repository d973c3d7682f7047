/** Passes on what operators change or ask about leaders, replicas, nodes and controllers. The active controller answers. */
import { TidemarkError } from '../../../protocol/errors.ts'
import type {
  AlterNodesRequest,
  AlterNodesResponse,
  AlterQuorumRequest,
  AlterQuorumResponse,
  DescribeQuorumResponse,
  ElectLeadersRequest,
  ElectLeadersResponse,
  Empty,
  ListReassignmentsResponse,
  ReassignRequest,
  ReassignResponse,
} from '../../../controller/requests.ts'
import { CLUSTER_NAME } from '../../access/access.ts'
import type { Broker } from '../../broker.ts'
import type { RequestContext } from '../../access/request-context.ts'

export async function electLeaders(context: RequestContext, broker: Broker, request: ElectLeadersRequest): Promise<ElectLeadersResponse> {
  broker.checkServing()
  context.access.check('alter', 'cluster', CLUSTER_NAME)
  return broker.controller.ask('electLeaders', request, context)
}

export async function reassign(context: RequestContext, broker: Broker, request: ReassignRequest): Promise<ReassignResponse> {
  broker.checkServing()
  context.access.check('alter', 'cluster', CLUSTER_NAME)
  return broker.controller.ask('reassign', request, context)
}

export async function listReassignments(context: RequestContext, broker: Broker, request: Empty): Promise<ListReassignmentsResponse> {
  broker.checkServing()
  context.access.check('describe', 'cluster', CLUSTER_NAME)
  const response = await broker.controller.ask('listReassignments', request, context)
  // A caller who may move any partition has to see every move, for example to know when a node is drained.
  if (context.access.allows('alter', 'cluster', CLUSTER_NAME)) return response
  return { ...response, partitions: response.partitions.filter(({ topic }) => context.access.allows('describe', 'topic', topic)) }
}

export async function alterNodes(context: RequestContext, broker: Broker, request: AlterNodesRequest): Promise<AlterNodesResponse> {
  broker.checkServing()
  context.access.check('alter', 'cluster', CLUSTER_NAME)
  return broker.controller.ask('alterNodes', request, context)
}

/** Works even while the node does not serve yet. Without a quorum it never will, and the operator has to find out why. */
export async function describeQuorum(context: RequestContext, broker: Broker, request: Empty): Promise<DescribeQuorumResponse> {
  context.access.check('describe', 'cluster', CLUSTER_NAME)
  return broker.controller.ask('describeQuorum', request, context)
}

/** Like `describeQuorum`, but rejects with `NOT_CONTROLLER` unless the leader answered. Only the leader knows the followers' progress. */
export async function describeQuorumAtLeader(context: RequestContext, broker: Broker): Promise<DescribeQuorumResponse> {
  const quorum = await describeQuorum(context, broker, {})
  if (quorum.members.some(({ nodeId, matchIndex }) => nodeId === quorum.leaderId && matchIndex > 0)) return quorum
  throw new TidemarkError('NOT_CONTROLLER', 'the controllers are electing a leader; try again', { outcome: 'failed', retryAfterMs: 100 })
}

/** Works while the node does not serve yet, like `describeQuorum`. */
export async function alterQuorum(context: RequestContext, broker: Broker, request: AlterQuorumRequest): Promise<AlterQuorumResponse> {
  context.access.check('alter', 'cluster', CLUSTER_NAME)
  return broker.controller.ask('alterQuorum', request, context)
}
