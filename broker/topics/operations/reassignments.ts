/** Authorizes admin requests for leader elections, reassignments, nodes and the quorum, and forwards them to the active controller. */
import type { RequestOf, ResponseOf } from '../../../controller/requests/requests.ts'
import { TidemarkError } from '../../../protocol/errors.ts'
import { CLUSTER_NAME } from '../../access/access.ts'
import type { RequestContext } from '../../access/request-context.ts'
import type { NodeServices } from '../../membership/services.ts'

export type ReassignmentsDeps = Pick<NodeServices, 'checkServing' | 'controller'>

export const electLeaders = clusterChange('electLeaders')
export const reassign = clusterChange('reassign')
export const alterNodes = clusterChange('alterNodes')

function clusterChange<Call extends 'electLeaders' | 'reassign' | 'alterNodes'>(call: Call) {
  return async (context: RequestContext, broker: ReassignmentsDeps, request: RequestOf<Call>): Promise<ResponseOf<Call>> => {
    broker.checkServing()
    context.access.check('alter', 'cluster', CLUSTER_NAME)
    return broker.controller.send(call, request, context)
  }
}

export async function listReassignments(context: RequestContext, broker: ReassignmentsDeps): Promise<ResponseOf<'listReassignments'>> {
  broker.checkServing()
  context.access.check('describe', 'cluster', CLUSTER_NAME)
  const response = await broker.controller.send('listReassignments', {}, context)
  // A caller with `alter` on the cluster must see all reassignments, for example to know when a drain is complete.
  if (context.access.allows('alter', 'cluster', CLUSTER_NAME)) return response
  return { partitions: response.partitions.filter(({ topic }) => context.access.allows('describe', 'topic', topic)) }
}

/**
 * Describes the controller quorum. This works before the node is serving, because without a quorum the node never starts serving, and the
 * operator needs this call to find out why.
 */
export async function describeQuorum(context: RequestContext, broker: ReassignmentsDeps): Promise<ResponseOf<'describeQuorum'>> {
  context.access.check('describe', 'cluster', CLUSTER_NAME)
  return broker.controller.send('describeQuorum', {}, context)
}

/** Like `describeQuorum`, but rejects with `NOT_CONTROLLER` unless the leader responded. Only the leader knows the followers' progress. */
export async function describeQuorumAtLeader(context: RequestContext, broker: ReassignmentsDeps): Promise<ResponseOf<'describeQuorum'>> {
  const quorum = await describeQuorum(context, broker)
  if (quorum.members.some(({ nodeId, matchIndex }) => nodeId === quorum.leaderId && matchIndex > 0)) return quorum
  throw new TidemarkError('NOT_CONTROLLER', 'the controllers are electing a leader; try again', { outcome: 'failed', retryAfterMs: 100 })
}

/** Adds a controller to the quorum or removes one. Like `describeQuorum`, this works before the node is serving. */
export async function alterQuorum(
  context: RequestContext,
  broker: ReassignmentsDeps,
  request: RequestOf<'alterQuorum'>,
): Promise<ResponseOf<'alterQuorum'>> {
  context.access.check('alter', 'cluster', CLUSTER_NAME)
  return broker.controller.send('alterQuorum', request, context)
}
