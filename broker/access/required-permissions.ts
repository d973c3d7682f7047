/**
 * The permissions that each gRPC method, Kafka API and HTTP route requires. Tests verify these tables against a running node, and the table
 * in docs/reference/permissions.md is generated from them. When ACLs are enforced, a gRPC method that is not listed here is denied.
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

const topic = (operation: AclOperation): RequiredPermission => ({ operation, type: 'topic' })
const group = (operation: AclOperation): RequiredPermission => ({ operation, type: 'group' })
const cluster = (operation: AclOperation): RequiredPermission => ({ operation, type: 'cluster' })
const transactionalId = (operation: AclOperation): RequiredPermission => ({ operation, type: 'transactional-id' })
const either = (...permissions: readonly RequiredPermission[]): readonly RequiredPermission[] =>
  permissions.map((permission) => ({ ...permission, or: 'either' }))

/** No permission is required. Used for requests that reveal nothing about other users' resources. */
const NONE: readonly RequiredPermission[] = []

const CREATE = either(topic('create'), cluster('create'))
const INIT_PRODUCER = either(topic('write'), cluster('idempotent-write'))
/** The permission for describing a topic's settings. Node settings require the same operation on the cluster resource. */
const DESCRIBE_CONFIGS = [topic('describe-configs')]
const ALTER_CONFIGS = [topic('alter-configs')]
const COMMIT = [group('read'), topic('read')]

/**
 * The permissions for each gRPC method, keyed by its path without `/tidemark.v1.`. `Access/Authenticate` is not listed, because it needs no
 * credentials.
 */
export const GRPC_PERMISSIONS: Readonly<Record<string, readonly RequiredPermission[]>> = {
  'Cluster/DescribeCluster': NONE,
  'Cluster/DescribeTopics': [topic('describe')],
  'Cluster/CreateTopics': CREATE,
  'Cluster/DeleteTopics': [topic('delete')],
  'Cluster/GrowTopics': [topic('alter')],
  'Cluster/DescribeConfigs': DESCRIBE_CONFIGS,
  'Cluster/AlterConfigs': ALTER_CONFIGS,
  'Cluster/InitProducer': INIT_PRODUCER,
  'Cluster/ElectLeaders': [cluster('alter')],
  'Cluster/Reassign': [cluster('alter')],
  'Cluster/ListReassignments': [cluster('describe')],
  'Cluster/AlterNodes': [cluster('alter')],
  'Cluster/DescribeQuorum': [cluster('describe')],
  'Cluster/AlterQuorum': [cluster('alter')],
  'Previews/DeleteTopic': [topic('delete')],
  'Previews/AlterTopic': ALTER_CONFIGS,
  'Previews/PurgeQueue': [group('delete'), topic('read')],
  'Log/Produce': [topic('write')],
  'Log/ProduceStream': [topic('write')],
  'Log/Fetch': [topic('read')],
  'Log/FetchStream': [topic('read')],
  'Backlogs/DescribeBacklog': [topic('describe')],
  'Log/ListOffsets': [topic('describe')],
  'Log/DeleteRecords': [topic('delete')],
  'Log/DescribeLogs': [topic('describe')],
  'Groups/FindCoordinators': [group('describe')],
  'Groups/Heartbeat': [group('read'), topic('describe')],
  'Groups/CommitOffsets': COMMIT,
  'Groups/FetchOffsets': [group('describe'), topic('describe')],
  'Groups/ListGroups': [group('describe')],
  'Groups/DescribeGroups': [group('describe')],
  'Groups/ResetOffsets': COMMIT,
  'Groups/DeleteGroups': [group('delete')],
  'Groups/DeleteOffsets': [group('delete'), topic('read')],
  'Quotas/DescribeQuotas': [cluster('describe-configs')],
  'Quotas/AlterQuotas': [cluster('alter-configs')],
  'Access/DescribeUsers': [cluster('describe')],
  'Access/AlterPasswords': [cluster('alter')],
  'Access/RemoveUsers': [cluster('alter')],
  'Access/CreateToken': [cluster('alter')],
  'Access/CreateAccessKey': [cluster('alter')],
  'Access/RemoveToken': [cluster('alter')],
  'Access/ListRules': [cluster('describe')],
  'Access/AddRules': [cluster('alter')],
  'Access/RemoveRules': [cluster('alter')],
  'Access/CheckAccess': [cluster('describe')],
  'Queues/Work': [group('read'), topic('read')],
  'Queues/WorkStream': [group('read'), topic('read')],
  'Queues/DescribeQueues': [group('describe'), topic('describe')],
  'Queues/DeleteQueue': [group('delete'), topic('read')],
  'Queues/ResetQueue': [group('delete'), topic('read')],
  'Queues/PeekJobs': [group('describe'), topic('read')],
  'Queues/PurgeQueues': [group('delete'), topic('read')],
  'Jobs/DescribeJobs': [group('describe'), topic('read')],
  'Jobs/PrepareJobs': [topic('write')],
  'Jobs/CancelJob': [group('read'), topic('read')],
  'Jobs/RetryJob': [group('read'), topic('read')],
  'Jobs/RunJobNow': [group('read'), topic('read')],
  // In the `DeadLetters` methods, the topic permission `read` refers to the dead-letter topic, and `write` to the queue's own topic.
  'DeadLetters/ListDeadLetters': [group('describe'), topic('read')],
  'DeadLetters/RedriveDeadLetters': [group('read'), topic('read'), topic('write')],
  'DeadLetters/DropDeadLetters': [group('read'), topic('read')],
  'Push/CreateSubscription': [group('read'), topic('read')],
  'Push/ValidateSubscription': [group('read'), topic('read')],
  'Push/UpdateSubscription': [group('read'), topic('read')],
  'Push/ListSubscriptions': [group('describe'), topic('describe')],
  'Push/PauseSubscription': [group('read'), topic('read')],
  'Push/ResumeSubscription': [group('read'), topic('read')],
  'Push/TestSubscription': [group('read'), topic('read')],
  'Push/DeleteSubscription': [group('read'), topic('read')],
  // In the `Routes` methods, the topic permission `read` refers to the source, and `write` to the target.
  'Routes/CreateRoute': [group('read'), topic('read'), topic('write')],
  'Routes/UpdateRoute': [group('read'), topic('read'), topic('write')],
  'Routes/ListRoutes': [group('describe'), topic('describe')],
  'Routes/PauseRoute': [group('read'), topic('read')],
  'Routes/ResumeRoute': [group('read'), topic('read'), topic('write')],
  'Routes/DeleteRoute': [group('read'), topic('read')],
  // A binding instead needs `read` on its source and `write` on its destination.
  'Amqp/DeclareAmqp': [topic('describe'), ...CREATE],
  'Amqp/DeleteAmqp': [topic('delete')],
  'Amqp/ListAmqp': [topic('describe')],
  'Mirrors/ListMirrors': [cluster('describe')],
  'Mirrors/CreateMirror': [cluster('alter')],
  'Mirrors/UpdateMirror': [cluster('alter')],
  'Mirrors/VerifyMirror': [cluster('alter')],
  'Mirrors/PauseMirror': [cluster('alter')],
  'Mirrors/ResumeMirror': [cluster('alter')],
  'Mirrors/PromoteMirror': [cluster('alter')],
  'Mirrors/DeleteMirror': [cluster('alter')],
  'Schedules/DelayRecords': [topic('write')],
  'Schedules/CreateSchedule': [topic('write')],
  'Schedules/ListSchedules': [topic('describe')],
  'Schedules/ChangeSchedule': [topic('write')],
  'Schedules/PreviewSchedule': [topic('write')],
  'Schedules/CountDelayedRecords': [topic('describe')],
  'Schedules/ListDelayedRecords': [topic('read')],
  'Schedules/CancelDelayedRecords': [topic('delete')],
  'Transactions/InitTransactions': either(topic('write'), group('read'), cluster('idempotent-write')),
  // Only the principal that allocated a producer may use it. A commit needs the permissions of the transaction's writes.
  'Transactions/HeartbeatTransaction': NONE,
  'Transactions/EndTransaction': [topic('write')],
  // A principal also sees the producers that it has allocated.
  'TransactionAdmin/ListTransactions': either(transactionalId('describe'), cluster('describe')),
  'TransactionAdmin/ListOpenTransactions': [topic('describe')],
  'TransactionAdmin/AbortTransaction': [cluster('alter')],
  // The permission depends on the request: see `broker/schemas/endpoints.ts`.
  'Schemas/CallRegistry': [{ operation: 'read', type: 'subject' }],
  'Archive/DescribeArchive': [topic('describe')],
  'Archive/ListArchive': [cluster('alter')],
  'Archive/VerifyArchive': [cluster('alter'), topic('describe')],
  'Archive/CreateRestorePoint': [cluster('alter')],
  // `read` refers to the archived topic, and `create` to the new one.
  'Archive/RestoreTopic': [cluster('alter'), topic('read'), topic('create')],
  'Archive/RestoreCluster': [cluster('alter')],
}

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

/**
 * The permissions for each HTTP route, keyed by method and path. A gRPC method that is called over HTTP requires the permissions in
 * `GRPC_PERMISSIONS`.
 */
export const HTTP_PERMISSIONS: Readonly<Record<string, readonly RequiredPermission[]>> = {
  'GET /topics/{topic}/records': [topic('read')],
  'POST /topics/{topic}/records': [topic('write')],
  'POST /transactions': [topic('write')],
  'POST /queues/{topic}/add': [topic('write')],
  'POST /queues/{topic}/receive': WORK,
  'POST /queues/{topic}/ack': WORK,
  'POST /queues/{topic}/retry': WORK,
  'POST /queues/{topic}/reject': WORK,
  'POST /queues/{topic}/extend': WORK,
  'POST /queues/{topic}/progress': WORK,
  'POST /queues/{topic}/cancel': WORK,
  'POST /queues/{topic}/retry-job': WORK,
  'POST /queues/{topic}/run-now': WORK,
  'GET /queues/{topic}/status': [group('describe'), topic('read')],
  'GET /queues/{topic}/result': [group('describe'), topic('read')],
}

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
