/** The `Cluster` service: which operation answers each call. */
import { CODECS } from '../../../controller/request-codec.ts'
import type { ControllerCall, RequestOf, ResponseOf } from '../../../controller/requests.ts'
import type { ClusterServer } from '../../../protocol/gen/tidemark/v1/cluster.ts'
import type { Broker } from '../../broker.ts'
import { alterConfigs, describeConfigs } from '../../topics/operations/configs.ts'
import {
  alterNodes,
  alterQuorum,
  describeQuorum,
  electLeaders,
  listReassignments,
  reassign,
} from '../../topics/operations/reassignments.ts'
import { initProducer } from '../../records/operations/produce.ts'
import { createTopics, deleteTopics, describeCluster, describeTopics, growTopics } from '../../topics/operations/topics.ts'
import { handlersFor, type Operation, same } from './calls.ts'
import { decodeDescribeConfigsRequest, encodeCluster, encodeConfigs, encodeTopics } from './cluster-codec.ts'

export function createClusterService(broker: Broker): ClusterServer {
  const handle = handlersFor(broker)
  /** For operations that pass their request on to the active controller. The codecs of its calls exist already. */
  const pass = <Call extends ControllerCall>(call: Call, operation: Operation<RequestOf<Call>, ResponseOf<Call>>, version?: () => number) =>
    handle(CODECS[call].decodeRequest, operation, CODECS[call].encodeResponse, version)
  const version = (): number => broker.view.image.version
  return {
    describeCluster: handle(same, describeCluster, encodeCluster),
    describeTopics: handle(same, describeTopics, encodeTopics),
    createTopics: pass('createTopics', createTopics, version),
    deleteTopics: pass('deleteTopics', deleteTopics, version),
    growTopics: pass('growTopics', growTopics, version),
    describeConfigs: handle(decodeDescribeConfigsRequest, describeConfigs, encodeConfigs),
    alterConfigs: pass('alterConfigs', alterConfigs, version),
    initProducer: handle(same, initProducer, same),
    electLeaders: pass('electLeaders', electLeaders, version),
    reassign: pass('reassign', reassign, version),
    listReassignments: pass('listReassignments', listReassignments, version),
    alterNodes: pass('alterNodes', alterNodes, version),
    describeQuorum: pass('describeQuorum', describeQuorum),
    alterQuorum: pass('alterQuorum', alterQuorum),
  }
}
