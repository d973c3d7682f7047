/** The `Cluster` service: maps each RPC to its operation. */
import { CODECS } from '../../../../controller/requests/request-codec.ts'
import type { ControllerCall, RequestOf, ResponseOf } from '../../../../controller/requests/requests.ts'
import type { ClusterServer } from '../../../../protocol/gen/tidemark/v1/cluster.ts'
import type { Broker } from '../../../broker.ts'
import { initProducer } from '../../../records/operations/produce.ts'
import { alterConfigs, describeConfigs } from '../../../topics/operations/configs.ts'
import {
  alterNodes,
  alterQuorum,
  describeQuorum,
  electLeaders,
  listReassignments,
  reassign,
} from '../../../topics/operations/reassignments.ts'
import { growUnlessTable } from '../../../records/operations/grow-tables.ts'
import { createTopics, deleteTopics, describeCluster, describeTopics } from '../../../topics/operations/topics.ts'
import { handlersFor, type Operation, same } from '../calls.ts'
import { decodeDescribeConfigsRequest, encodeCluster, encodeConfigs, encodeTopics } from './cluster-codec.ts'

export function createClusterService(broker: Broker): ClusterServer {
  const handle = handlersFor(broker)
  /** Creates the handler of an operation that forwards its request to the active controller. The handler reuses the controller's codecs. */
  const forwarded = <Call extends ControllerCall>(
    call: Call,
    operation: Operation<RequestOf<Call>, ResponseOf<Call>>,
    version?: () => number,
  ) => handle(CODECS[call].decodeRequest, operation, CODECS[call].encodeResponse, version)
  const version = (): number => broker.view.image.version
  return {
    describeCluster: handle(same, describeCluster, encodeCluster),
    describeTopics: handle(same, describeTopics, encodeTopics),
    createTopics: forwarded('createTopics', createTopics, version),
    deleteTopics: forwarded('deleteTopics', deleteTopics, version),
    growTopics: forwarded('growTopics', growUnlessTable, version),
    describeConfigs: handle(decodeDescribeConfigsRequest, describeConfigs, encodeConfigs),
    alterConfigs: forwarded('alterConfigs', alterConfigs, version),
    initProducer: handle(same, initProducer, same),
    electLeaders: forwarded('electLeaders', electLeaders, version),
    reassign: forwarded('reassign', reassign, version),
    listReassignments: forwarded('listReassignments', listReassignments, version),
    alterNodes: forwarded('alterNodes', alterNodes, version),
    describeQuorum: forwarded('describeQuorum', describeQuorum),
    alterQuorum: forwarded('alterQuorum', alterQuorum),
  }
}
