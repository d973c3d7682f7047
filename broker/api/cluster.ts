/** Topics, settings, nodes and the quorum. */
import { decodeRequest, encodeResponse } from '../../controller/requests/request-codec.ts'
import type { ControllerCall, RequestOf, ResponseOf, WireRequestOf, WireResponseOf } from '../../controller/requests/requests.ts'
import type { RequestContext } from '../access/request-context.ts'
import { ALTER_CONFIGS, CREATE, DESCRIBE_CONFIGS, INIT_PRODUCER, NONE, cluster, topic } from '../access/required-permissions.ts'
import type { Broker } from '../broker.ts'
import type { MethodTable } from '../records/method.ts'
import { initProducer } from '../records/operations/produce.ts'
import { alterConfigs } from '../topics/operations/configs.ts'
import { alterNodes, alterQuorum, describeQuorum, electLeaders, listReassignments, reassign } from '../topics/operations/reassignments.ts'
import { growUnlessTable } from '../records/operations/grow-tables.ts'
import { createTopics, deleteTopics } from '../topics/operations/topics.ts'
import { clusterDescription, configDescriptions, topicDescriptions } from './cluster-descriptions.ts'

export const CLUSTER_METHODS: MethodTable<Broker, 'Cluster'> = {
  'Cluster/DescribeCluster': { permissions: NONE, run: clusterDescription },
  'Cluster/DescribeTopics': { permissions: [topic('describe')], run: topicDescriptions },
  'Cluster/CreateTopics': { permissions: CREATE, reportsVersion: true, run: controllerCall('createTopics', createTopics) },
  'Cluster/DeleteTopics': { permissions: [topic('delete')], reportsVersion: true, run: controllerCall('deleteTopics', deleteTopics) },
  'Cluster/GrowTopics': { permissions: [topic('alter')], reportsVersion: true, run: controllerCall('growTopics', growUnlessTable) },
  'Cluster/DescribeConfigs': { permissions: DESCRIBE_CONFIGS, run: configDescriptions },
  'Cluster/AlterConfigs': { permissions: ALTER_CONFIGS, reportsVersion: true, run: controllerCall('alterConfigs', alterConfigs) },
  'Cluster/InitProducer': { permissions: INIT_PRODUCER, run: initProducer },
  'Cluster/ElectLeaders': { permissions: [cluster('alter')], reportsVersion: true, run: controllerCall('electLeaders', electLeaders) },
  'Cluster/Reassign': { permissions: [cluster('alter')], reportsVersion: true, run: controllerCall('reassign', reassign) },
  'Cluster/ListReassignments': { permissions: [cluster('describe')], reportsVersion: true, run: listReassignments },
  'Cluster/AlterNodes': { permissions: [cluster('alter')], reportsVersion: true, run: controllerCall('alterNodes', alterNodes) },
  'Cluster/DescribeQuorum': { permissions: [cluster('describe')], run: describeQuorum },
  'Cluster/AlterQuorum': { permissions: [cluster('alter')], run: controllerCall('alterQuorum', alterQuorum) },
}

/** Serves an operation that takes and returns the controller's types. */
function controllerCall<Call extends ControllerCall>(
  call: Call,
  operation: (context: RequestContext, broker: Broker, request: RequestOf<Call>) => Promise<ResponseOf<Call>>,
): (context: RequestContext, broker: Broker, message: WireRequestOf<Call>) => Promise<WireResponseOf<Call>> {
  return async (context, broker, message) => encodeResponse(call, await operation(context, broker, decodeRequest(call, message)))
}
