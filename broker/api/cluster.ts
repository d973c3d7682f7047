/** Topics, settings, nodes and the quorum. */
import { CODECS } from '../../controller/requests/request-codec.ts'
import { ALTER_CONFIGS, CREATE, DESCRIBE_CONFIGS, INIT_PRODUCER, NONE, cluster, topic } from '../access/required-permissions.ts'
import type { Broker } from '../broker.ts'
import type { MethodTable } from '../records/method.ts'
import { initProducer } from '../records/operations/produce.ts'
import { alterConfigs, describeConfigs } from '../topics/operations/configs.ts'
import { alterNodes, alterQuorum, describeQuorum, electLeaders, listReassignments, reassign } from '../topics/operations/reassignments.ts'
import { growUnlessTable } from '../records/operations/grow-tables.ts'
import { createTopics, deleteTopics, describeCluster, describeTopics } from '../topics/operations/topics.ts'
import { decodeDescribeConfigsRequest, encodeCluster, encodeConfigs, encodeTopics } from './cluster-codec.ts'
import { coded, same } from './coded.ts'

export const CLUSTER_METHODS: MethodTable<Broker, 'Cluster'> = {
  'Cluster/DescribeCluster': { permissions: NONE, run: coded(same, describeCluster, encodeCluster) },
  'Cluster/DescribeTopics': { permissions: [topic('describe')], run: coded(same, describeTopics, encodeTopics) },
  'Cluster/CreateTopics': {
    permissions: CREATE,
    reportsVersion: true,
    run: coded(CODECS.createTopics.decodeRequest, createTopics, CODECS.createTopics.encodeResponse),
  },
  'Cluster/DeleteTopics': {
    permissions: [topic('delete')],
    reportsVersion: true,
    run: coded(CODECS.deleteTopics.decodeRequest, deleteTopics, CODECS.deleteTopics.encodeResponse),
  },
  'Cluster/GrowTopics': {
    permissions: [topic('alter')],
    reportsVersion: true,
    run: coded(CODECS.growTopics.decodeRequest, growUnlessTable, CODECS.growTopics.encodeResponse),
  },
  'Cluster/DescribeConfigs': { permissions: DESCRIBE_CONFIGS, run: coded(decodeDescribeConfigsRequest, describeConfigs, encodeConfigs) },
  'Cluster/AlterConfigs': {
    permissions: ALTER_CONFIGS,
    reportsVersion: true,
    run: coded(CODECS.alterConfigs.decodeRequest, alterConfigs, CODECS.alterConfigs.encodeResponse),
  },
  'Cluster/InitProducer': { permissions: INIT_PRODUCER, run: initProducer },
  'Cluster/ElectLeaders': {
    permissions: [cluster('alter')],
    reportsVersion: true,
    run: coded(CODECS.electLeaders.decodeRequest, electLeaders, CODECS.electLeaders.encodeResponse),
  },
  'Cluster/Reassign': {
    permissions: [cluster('alter')],
    reportsVersion: true,
    run: coded(CODECS.reassign.decodeRequest, reassign, CODECS.reassign.encodeResponse),
  },
  'Cluster/ListReassignments': {
    permissions: [cluster('describe')],
    reportsVersion: true,
    run: coded(CODECS.listReassignments.decodeRequest, listReassignments, CODECS.listReassignments.encodeResponse),
  },
  'Cluster/AlterNodes': {
    permissions: [cluster('alter')],
    reportsVersion: true,
    run: coded(CODECS.alterNodes.decodeRequest, alterNodes, CODECS.alterNodes.encodeResponse),
  },
  'Cluster/DescribeQuorum': {
    permissions: [cluster('describe')],
    run: coded(CODECS.describeQuorum.decodeRequest, describeQuorum, CODECS.describeQuorum.encodeResponse),
  },
  'Cluster/AlterQuorum': {
    permissions: [cluster('alter')],
    run: coded(CODECS.alterQuorum.decodeRequest, alterQuorum, CODECS.alterQuorum.encodeResponse),
  },
}
