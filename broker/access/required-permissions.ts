/**
 * The permissions that each Kafka API and SQS action requires. Those of a gRPC method or an HTTP route are in its row. Tests verify these
 * tables against a running node, and docs/reference/permissions.md is generated from them.
 *
 * The checks themselves are in the operations, which all transports share. A single check before dispatch would not be enough: results are
 * authorized per topic or partition, lists are filtered, and parked requests are authorized again after a revocation.
 */
import type { AclOperation, ResourceType } from './access.ts'

export interface RequiredPermission {
  readonly operation: AclOperation
  readonly type: ResourceType
  /** Marks alternatives: among permissions that have the same `or` value, any one is sufficient. */
  readonly or?: string
}

export const topic = (operation: AclOperation): RequiredPermission => ({ operation, type: 'topic' })
export const group = (operation: AclOperation): RequiredPermission => ({ operation, type: 'group' })
export const cluster = (operation: AclOperation): RequiredPermission => ({ operation, type: 'cluster' })
export const transactionalId = (operation: AclOperation): RequiredPermission => ({ operation, type: 'transactional-id' })
export const either = (...permissions: readonly RequiredPermission[]): readonly RequiredPermission[] =>
  permissions.map((permission) => ({ ...permission, or: 'either' }))

/** No permission is required. Used for requests that reveal nothing about other users' resources. */
export const NONE: readonly RequiredPermission[] = []

export const CREATE = either(topic('create'), cluster('create'))
export const INIT_PRODUCER = either(topic('write'), cluster('idempotent-write'))
/** The permission for describing a topic's settings. Node settings require the same operation on the cluster resource. */
export const DESCRIBE_CONFIGS = [topic('describe-configs')]
export const ALTER_CONFIGS = [topic('alter-configs')]
export const COMMIT = [group('read'), topic('read')]

/** The permissions for each Kafka API, keyed by its name. */
export const KAFKA_PERMISSIONS: Readonly<Record<string, readonly RequiredPermission[]>> = {
  Produce: [topic('write')],
  Fetch: [topic('read')],
  ListOffsets: [topic('describe')],
  Metadata: [topic('describe')],
  OffsetCommit: COMMIT,
  OffsetFetch: [group('describe'), topic('describe')],
  FindCoordinator: [group('describe')],
  JoinGroup: [group('read')],
  Heartbeat: [group('read')],
  LeaveGroup: [group('read')],
  SyncGroup: [group('read')],
  DescribeGroups: [group('describe')],
  ListGroups: [group('describe')],
  SaslHandshake: NONE,
  SaslAuthenticate: NONE,
  ApiVersions: NONE,
  CreateTopics: CREATE,
  DeleteTopics: [topic('delete')],
  DeleteRecords: [topic('delete')],
  InitProducerId: INIT_PRODUCER,
  OffsetForLeaderEpoch: [topic('describe')],
  AddPartitionsToTxn: [transactionalId('write'), topic('write')],
  AddOffsetsToTxn: [transactionalId('write'), group('read')],
  EndTxn: [transactionalId('write')],
  WriteTxnMarkers: [cluster('alter')],
  TxnOffsetCommit: [transactionalId('write'), ...COMMIT],
  DescribeProducers: [topic('read')],
  DescribeTransactions: [transactionalId('describe')],
  ListTransactions: [transactionalId('describe')],
  DescribeAcls: [cluster('describe')],
  CreateAcls: [cluster('alter')],
  DeleteAcls: [cluster('alter')],
  DescribeUserScramCredentials: [cluster('describe')],
  AlterUserScramCredentials: [cluster('alter')],
  DescribeConfigs: DESCRIBE_CONFIGS,
  AlterConfigs: ALTER_CONFIGS,
  DescribeLogDirs: [cluster('describe')],
  CreatePartitions: [topic('alter')],
  DeleteGroups: [group('delete')],
  ElectLeaders: [cluster('alter')],
  IncrementalAlterConfigs: ALTER_CONFIGS,
  AlterPartitionReassignments: [cluster('alter')],
  ListPartitionReassignments: [cluster('describe')],
  OffsetDelete: [group('delete'), topic('read')],
  DescribeClientQuotas: [cluster('describe-configs')],
  AlterClientQuotas: [cluster('alter-configs')],
  DescribeQuorum: [cluster('describe')],
  DescribeCluster: NONE,
  ConsumerGroupHeartbeat: [group('read'), topic('describe')],
  ConsumerGroupDescribe: [group('describe')],
  ShareGroupHeartbeat: [group('read'), topic('describe')],
  ShareGroupDescribe: [group('describe')],
  ShareFetch: [group('read'), topic('read')],
  ShareAcknowledge: [group('read'), topic('read')],
  DescribeShareGroupOffsets: [group('describe'), topic('describe')],
  AlterShareGroupOffsets: [group('read'), topic('read')],
  DeleteShareGroupOffsets: [group('delete'), topic('read')],
}

const WORK = [group('read'), topic('read')]

/** The permissions for each SQS action. They refer to the topic `NAME` and the group `sqs.NAME` of the queue. */
export const SQS_PERMISSIONS = {
  CancelMessageMoveTask: WORK,
  ChangeMessageVisibility: WORK,
  ChangeMessageVisibilityBatch: WORK,
  CreateQueue: CREATE,
  DeleteMessage: WORK,
  DeleteMessageBatch: WORK,
  DeleteQueue: [topic('delete')],
  GetQueueAttributes: [topic('describe')],
  GetQueueUrl: [topic('describe')],
  ListDeadLetterSourceQueues: [topic('describe')],
  ListMessageMoveTasks: [topic('read')],
  ListQueues: [topic('describe')],
  ListQueueTags: DESCRIBE_CONFIGS,
  PurgeQueue: [group('delete'), topic('read')],
  ReceiveMessage: WORK,
  SendMessage: [topic('write')],
  SendMessageBatch: [topic('write')],
  SetQueueAttributes: ALTER_CONFIGS,
  StartMessageMoveTask: WORK,
  TagQueue: ALTER_CONFIGS,
  UntagQueue: ALTER_CONFIGS,
} satisfies Record<string, readonly RequiredPermission[]>
