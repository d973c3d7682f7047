/**
 * The supported Kafka APIs and versions. The ApiVersions response and the table in docs/clients/kafka.md are generated from this list.
 *
 * Clients enable features when they see an API or a version, so list only what is fully implemented. The version ranges must match a single
 * Kafka release.
 */
import type { KafkaCall, PendingResponse } from './call.ts'
import { KAFKA_CODE } from './errors.ts'
import { featuresOf } from './features.ts'
import { handleCreateAcls, handleDeleteAcls, handleDescribeAcls } from './handlers/acls.ts'
import { handleAlterConfigs, handleDescribeConfigs, handleIncrementalAlterConfigs } from './handlers/configs.ts'
import { handleConsumerGroupDescribe, handleConsumerGroupHeartbeat } from './handlers/consumer-groups.ts'
import { handleFindCoordinator } from './handlers/coordinator.ts'
import { handleFetch } from './handlers/fetch.ts'
import { handleDeleteGroups, handleDescribeGroups, handleListGroups } from './handlers/group-admin.ts'
import { handleOffsetCommit, handleOffsetDelete, handleOffsetFetch } from './handlers/group-offsets.ts'
import { handleHeartbeat, handleJoinGroup, handleLeaveGroup, handleSyncGroup } from './handlers/groups.ts'
import { handleDeleteRecords, handleDescribeLogDirs } from './handlers/logs.ts'
import { handleDescribeCluster, handleMetadata } from './handlers/metadata.ts'
import { handleListOffsets, handleOffsetForLeaderEpoch } from './handlers/offsets.ts'
import { handleAlterUserScramCredentials, handleDescribeUserScramCredentials } from './handlers/passwords.ts'
import { handleProduce } from './handlers/produce.ts'
import { handleInitProducerId } from './handlers/producer-id.ts'
import { handleDescribeQuorum } from './handlers/quorum.ts'
import { handleAlterClientQuotas, handleDescribeClientQuotas } from './handlers/quotas.ts'
import { handleAlterPartitionReassignments, handleElectLeaders, handleListPartitionReassignments } from './handlers/reassignments.ts'
import { handleSaslAuthenticate, handleSaslHandshake } from './handlers/sasl.ts'
import {
  handleAlterShareGroupOffsets,
  handleDeleteShareGroupOffsets,
  handleDescribeShareGroupOffsets,
  handleShareGroupDescribe,
  handleShareGroupHeartbeat,
} from './handlers/share-groups.ts'
import { handleShareAcknowledge, handleShareFetch } from './handlers/share-records.ts'
import { handleCreatePartitions, handleCreateTopics, handleDeleteTopics } from './handlers/topics.ts'
import {
  handleDescribeProducers,
  handleDescribeTransactions,
  handleListTransactions,
  handleWriteTxnMarkers,
} from './handlers/transaction-admin.ts'
import { handleAddOffsetsToTxn, handleAddPartitionsToTxn, handleEndTxn, handleTxnOffsetCommit } from './handlers/transactions.ts'
import type { Draft, Message, Schema } from './schema.ts'
import { ALTER_USER_SCRAM_CREDENTIALS, CREATE_ACLS, DELETE_ACLS, DESCRIBE_ACLS, DESCRIBE_USER_SCRAM_CREDENTIALS } from './schemas/access.ts'
import {
  ALTER_CONFIGS,
  ALTER_PARTITION_REASSIGNMENTS,
  CREATE_PARTITIONS,
  CREATE_TOPICS,
  DELETE_RECORDS,
  DELETE_TOPICS,
  DESCRIBE_CONFIGS,
  DESCRIBE_LOG_DIRS,
  ELECT_LEADERS,
  INCREMENTAL_ALTER_CONFIGS,
  LIST_PARTITION_REASSIGNMENTS,
} from './schemas/admin.ts'
import { FETCH, INIT_PRODUCER_ID, LIST_OFFSETS, OFFSET_FOR_LEADER_EPOCH, PRODUCE } from './schemas/data.ts'
import {
  CONSUMER_GROUP_DESCRIBE,
  CONSUMER_GROUP_HEARTBEAT,
  DELETE_GROUPS,
  DESCRIBE_GROUPS,
  HEARTBEAT,
  JOIN_GROUP,
  LEAVE_GROUP,
  LIST_GROUPS,
  OFFSET_COMMIT,
  OFFSET_DELETE,
  OFFSET_FETCH,
  SYNC_GROUP,
} from './schemas/groups.ts'
import {
  API_VERSIONS,
  DESCRIBE_CLUSTER,
  DESCRIBE_QUORUM,
  FIND_COORDINATOR,
  METADATA,
  SASL_AUTHENTICATE,
  SASL_HANDSHAKE,
} from './schemas/metadata.ts'
import { ALTER_CLIENT_QUOTAS, DESCRIBE_CLIENT_QUOTAS } from './schemas/quotas.ts'
import {
  ALTER_SHARE_GROUP_OFFSETS,
  DELETE_SHARE_GROUP_OFFSETS,
  DESCRIBE_SHARE_GROUP_OFFSETS,
  SHARE_ACKNOWLEDGE,
  SHARE_FETCH,
  SHARE_GROUP_DESCRIBE,
  SHARE_GROUP_HEARTBEAT,
} from './schemas/share.ts'
import {
  ADD_OFFSETS_TO_TXN,
  ADD_PARTITIONS_TO_TXN,
  DESCRIBE_PRODUCERS,
  DESCRIBE_TRANSACTIONS,
  END_TXN,
  LIST_TRANSACTIONS,
  TXN_OFFSET_COMMIT,
  WRITE_TXN_MARKERS,
} from './schemas/transactions.ts'

export interface Api {
  readonly name: string
  readonly schema: Schema
  /** The minimum and maximum supported version. */
  readonly versions: readonly [number, number]
  /**
   * The minimum version advertised in ApiVersions. It can be below the minimum supported version, because older clients use the advertised
   * minimum to detect features, although they send a later version.
   */
  readonly listedFrom: number
  /** A request may start while earlier requests of the same API are still in flight on the connection. */
  readonly isPipelined: boolean
  handle(call: KafkaCall, request: unknown): PendingResponse<unknown>
}

type Handler<S extends Schema> = (
  call: KafkaCall,
  request: Message<S['request']>,
) => PendingResponse<Draft<S['response']>> | Promise<Draft<S['response']>>

function api<const S extends Schema>(
  name: string,
  schema: S,
  versions: readonly [number, number],
  handle: Handler<S>,
  { listedFrom = versions[0], isPipelined = false }: Partial<Pick<Api, 'listedFrom' | 'isPipelined'>> = {},
): Api {
  return {
    name,
    schema,
    versions,
    listedFrom,
    isPipelined,
    handle(call, request) {
      const pending = handle(call, request as Message<S['request']>)
      return 'response' in pending ? pending : { response: pending }
    },
  }
}

export const APIS: readonly Api[] = [
  api('Produce', PRODUCE, [3, 12], handleProduce, { listedFrom: 0, isPipelined: true }),
  api('Fetch', FETCH, [4, 17], handleFetch),
  api('ListOffsets', LIST_OFFSETS, [1, 10], handleListOffsets),
  api('Metadata', METADATA, [0, 12], handleMetadata),
  api('OffsetCommit', OFFSET_COMMIT, [2, 9], handleOffsetCommit),
  api('OffsetFetch', OFFSET_FETCH, [1, 9], handleOffsetFetch),
  api('FindCoordinator', FIND_COORDINATOR, [0, 5], handleFindCoordinator),
  api('JoinGroup', JOIN_GROUP, [0, 9], handleJoinGroup),
  api('Heartbeat', HEARTBEAT, [0, 4], handleHeartbeat),
  api('LeaveGroup', LEAVE_GROUP, [0, 5], handleLeaveGroup),
  api('SyncGroup', SYNC_GROUP, [0, 5], handleSyncGroup),
  api('DescribeGroups', DESCRIBE_GROUPS, [0, 5], handleDescribeGroups),
  api('ListGroups', LIST_GROUPS, [0, 5], handleListGroups),
  api('SaslHandshake', SASL_HANDSHAKE, [0, 1], handleSaslHandshake),
  api('ApiVersions', API_VERSIONS, [0, 4], handleApiVersions),
  api('CreateTopics', CREATE_TOPICS, [2, 7], handleCreateTopics),
  api('DeleteTopics', DELETE_TOPICS, [1, 6], handleDeleteTopics),
  api('DeleteRecords', DELETE_RECORDS, [0, 2], handleDeleteRecords),
  api('InitProducerId', INIT_PRODUCER_ID, [0, 5], handleInitProducerId),
  api('OffsetForLeaderEpoch', OFFSET_FOR_LEADER_EPOCH, [2, 4], handleOffsetForLeaderEpoch),
  api('AddPartitionsToTxn', ADD_PARTITIONS_TO_TXN, [0, 3], handleAddPartitionsToTxn),
  api('AddOffsetsToTxn', ADD_OFFSETS_TO_TXN, [0, 4], handleAddOffsetsToTxn),
  api('EndTxn', END_TXN, [0, 5], handleEndTxn),
  api('WriteTxnMarkers', WRITE_TXN_MARKERS, [1, 1], handleWriteTxnMarkers),
  api('TxnOffsetCommit', TXN_OFFSET_COMMIT, [0, 5], handleTxnOffsetCommit),
  api('DescribeAcls', DESCRIBE_ACLS, [1, 3], handleDescribeAcls),
  api('CreateAcls', CREATE_ACLS, [1, 3], handleCreateAcls),
  api('DeleteAcls', DELETE_ACLS, [1, 3], handleDeleteAcls),
  api('DescribeConfigs', DESCRIBE_CONFIGS, [1, 4], handleDescribeConfigs),
  api('AlterConfigs', ALTER_CONFIGS, [0, 2], handleAlterConfigs),
  api('DescribeLogDirs', DESCRIBE_LOG_DIRS, [1, 4], handleDescribeLogDirs),
  api('SaslAuthenticate', SASL_AUTHENTICATE, [0, 2], handleSaslAuthenticate),
  api('CreatePartitions', CREATE_PARTITIONS, [0, 3], handleCreatePartitions),
  api('DeleteGroups', DELETE_GROUPS, [0, 2], handleDeleteGroups),
  api('ElectLeaders', ELECT_LEADERS, [0, 2], handleElectLeaders),
  api('IncrementalAlterConfigs', INCREMENTAL_ALTER_CONFIGS, [0, 1], handleIncrementalAlterConfigs),
  api('AlterPartitionReassignments', ALTER_PARTITION_REASSIGNMENTS, [0, 0], handleAlterPartitionReassignments),
  api('ListPartitionReassignments', LIST_PARTITION_REASSIGNMENTS, [0, 0], handleListPartitionReassignments),
  api('OffsetDelete', OFFSET_DELETE, [0, 0], handleOffsetDelete),
  api('DescribeClientQuotas', DESCRIBE_CLIENT_QUOTAS, [0, 1], handleDescribeClientQuotas),
  api('AlterClientQuotas', ALTER_CLIENT_QUOTAS, [0, 1], handleAlterClientQuotas),
  api('DescribeUserScramCredentials', DESCRIBE_USER_SCRAM_CREDENTIALS, [0, 0], handleDescribeUserScramCredentials),
  api('AlterUserScramCredentials', ALTER_USER_SCRAM_CREDENTIALS, [0, 0], handleAlterUserScramCredentials),
  api('DescribeQuorum', DESCRIBE_QUORUM, [0, 2], handleDescribeQuorum),
  api('DescribeCluster', DESCRIBE_CLUSTER, [0, 1], handleDescribeCluster),
  api('DescribeProducers', DESCRIBE_PRODUCERS, [0, 0], handleDescribeProducers),
  api('DescribeTransactions', DESCRIBE_TRANSACTIONS, [0, 0], handleDescribeTransactions),
  api('ListTransactions', LIST_TRANSACTIONS, [0, 2], handleListTransactions),
  api('ConsumerGroupHeartbeat', CONSUMER_GROUP_HEARTBEAT, [0, 1], handleConsumerGroupHeartbeat),
  api('ConsumerGroupDescribe', CONSUMER_GROUP_DESCRIBE, [0, 1], handleConsumerGroupDescribe),
  api('ShareGroupHeartbeat', SHARE_GROUP_HEARTBEAT, [1, 1], handleShareGroupHeartbeat),
  api('ShareGroupDescribe', SHARE_GROUP_DESCRIBE, [1, 1], handleShareGroupDescribe),
  api('ShareFetch', SHARE_FETCH, [1, 2], handleShareFetch),
  api('ShareAcknowledge', SHARE_ACKNOWLEDGE, [1, 2], handleShareAcknowledge),
  api('DescribeShareGroupOffsets', DESCRIBE_SHARE_GROUP_OFFSETS, [0, 1], handleDescribeShareGroupOffsets),
  api('AlterShareGroupOffsets', ALTER_SHARE_GROUP_OFFSETS, [0, 0], handleAlterShareGroupOffsets),
  api('DeleteShareGroupOffsets', DELETE_SHARE_GROUP_OFFSETS, [0, 0], handleDeleteShareGroupOffsets),
]

export const APIS_BY_KEY: ReadonlyMap<number, Api> = new Map(APIS.map((one) => [one.schema.key, one]))

/** The version 0 response to an ApiVersions request with an unsupported version. */
export const UNSUPPORTED_VERSION_RESPONSE: Draft<typeof API_VERSIONS.response> = {
  errorCode: KAFKA_CODE.unsupportedVersion,
  apiKeys: APIS.filter(({ schema }) => schema === API_VERSIONS).map(rangeOf),
}

/** The first ApiVersions version in which the client sends its software name and version. */
const SOFTWARE_NAME_SINCE = 3
const SOFTWARE_PATTERN = /^[a-zA-Z0-9](?:[a-zA-Z0-9.-]*[a-zA-Z0-9])?$/

async function handleApiVersions(
  { broker, version, client }: KafkaCall,
  { clientSoftwareName, clientSoftwareVersion }: Message<typeof API_VERSIONS.request>,
): Promise<Draft<typeof API_VERSIONS.response>> {
  const isValid = SOFTWARE_PATTERN.test(clientSoftwareName) && SOFTWARE_PATTERN.test(clientSoftwareVersion)
  if (version >= SOFTWARE_NAME_SINCE && !isValid) return { errorCode: KAFKA_CODE.invalidRequest, apiKeys: [] }
  client.softwareName = version >= SOFTWARE_NAME_SINCE ? clientSoftwareName : ''
  return { errorCode: KAFKA_CODE.none, apiKeys: APIS.map(rangeOf), ...featuresOf(broker.view.image) }
}

export function supportsVersion({ versions: [first, last] }: Api, version: number): boolean {
  return version >= first && version <= last
}

function rangeOf({ schema, versions, listedFrom }: Api): { apiKey: number; minVersion: number; maxVersion: number } {
  return { apiKey: schema.key, minVersion: listedFrom, maxVersion: versions[1] }
}
