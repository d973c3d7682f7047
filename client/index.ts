/** The public API of the `tidemark` package. */
export type { CompressionName } from '../protocol/compression/compression.ts'
export { type ErrorCode, ERRORS, type Outcome, type RecordPlace, TidemarkError } from '../protocol/errors.ts'
export type { Durability, PartitionerName } from '../protocol/settings/topic-config.ts'
export type { Time } from '../protocol/text/times.ts'
export type { Duration, Size } from '../protocol/text/units.ts'
export { VERSION } from '../protocol/version.ts'
export type {
  Admin,
  ClusterDescription,
  ConfigEntry,
  CreateTopicOptions,
  FailedPartition,
  NodeInfo,
  PartitionDescription,
  PartitionOffsets,
  PartitionBacklog,
  PartitionsCall,
  TopicDescription,
  TopicName,
} from './admin/admin.ts'
export { connect, Tidemark } from './connect.ts'
export type { Consumer, Handler, MessageBatch } from './consumer/consumer.ts'
export type { GroupEvents, GroupListener } from './group/events.ts'
export type { GroupConsumer, TransactionalConsumer } from './group/group-consumer.ts'
export type {
  AssignedPartition,
  CommitStyle,
  Delivery,
  GroupBatch,
  GroupConsumerOptions,
  GroupHandler,
  GroupMessage,
  GroupPartitionLag,
  OffsetStore,
  RunOptions,
  TransactionalConsumerOptions,
  TransactionalHandler,
} from './group/types.ts'
export type { GroupAdmin } from './admin/group-admin.ts'
export type {
  CommittedOffset,
  GroupDescription,
  GroupPartition,
  GroupState,
  GroupSummary,
  MemberDescription,
  ResetOptions,
  ResetResult,
  ResetTarget,
} from './admin/group-descriptions.ts'
export { JsonNumber } from './lossless-json.ts'
export {
  type PostgresClient,
  type PostgresOffsetStore,
  postgresOffsets,
  type PostgresOffsetsOptions,
  type PostgresPool,
} from './offset-stores/postgres.ts'
export { type SqliteDatabase, type SqliteOffsetStore, sqliteOffsets, type SqliteOffsetsOptions } from './offset-stores/sqlite.ts'
export type { DatabaseOffsetStore } from './offset-stores/table.ts'
export { type PostgresOutboxOptions, type PostgresTransaction, postgresOutbox } from './outbox/postgres.ts'
export { sqliteOutbox } from './outbox/sqlite.ts'
export type { Outbox, OutboxOptions, OutboxQueue, OutboxStatus, RefusedRow, RelayOptions } from './outbox/types.ts'
export type {
  FiredTimer,
  KeyState,
  KeyTimers,
  Processor,
  ProcessorContext,
  ProcessorHandlers,
  ProcessorMessage,
  ProcessorOptions,
  ProcessorPartition,
} from './processor/types.ts'
export type { Producer } from './producer/producer.ts'
export type { CreatePushOptions, PushAdmin, PushAttempt, PushDescription, PushSettings, UpdatePushOptions } from './admin/webhook-admin.ts'
export type {
  DelayedAdmin,
  DelayedCancelOptions,
  DelayedCancelResult,
  DelayedCount,
  DelayedFilter,
  DelayedListOptions,
  DelayedRecord,
} from './admin/delayed-admin.ts'
export { ApplyError, ConfigurationError } from './admin/declarative/errors.ts'
export type { ExportedConfiguration, ExportedMirror, ExportedWebhook, ExportOptions } from './admin/declarative/export-types.ts'
export type {
  AclSpec,
  AppliedChange,
  ApplyOptions,
  Configuration,
  ConfigurationExtra,
  ConfigurationPlan,
  ConfigurationProblem,
  DiffOptions,
  MirrorSpec,
  PlannedChange,
  QuotaSpec,
  RouteSpec,
  ScheduleSpec,
  TopicSpec,
  WebhookSpec,
} from './admin/declarative/types.ts'
export type { ArchiveAdmin } from './admin/archive-admin.ts'
export type {
  ArchiveContents,
  ArchivedCluster,
  ArchivedTopic,
  ArchiveProblem,
  ArchiveProgress,
  ArchiveSourceOptions,
  ArchiveStatus,
  ArchiveStatusOptions,
  ArchiveVerification,
  PartitionArchiveStatus,
  RestoreClusterOptions,
  RestoredCluster,
  RestoredPartition,
  RestoredTopic,
  RestorePoint,
  RestorePointStatus,
  RestoreTopicOptions,
  RestoreTopicResult,
  TopicArchiveStatus,
  VerifyArchiveOptions,
} from './admin/archive-types.ts'
export type { OffsetGap } from './admin/offset-gaps.ts'
export type {
  CreateRouteOptions,
  RouteAdmin,
  RouteDescription,
  RoutePartition,
  RouteProgress,
  UpdateRouteOptions,
} from './admin/route-admin.ts'
export type { PreviewAdmin, PreviewedChange } from './admin/preview-admin.ts'
export type { AmqpAdmin } from './admin/amqp-admin.ts'
export type {
  AmqpBindingSpec,
  AmqpConfiguration,
  AmqpExchangeSpec,
  AmqpQueueDescription,
  AmqpQueueSpec,
  AmqpResource,
  AmqpSpec,
  AmqpTopology,
  DeleteAmqpOptions,
  ListAmqpOptions,
} from './admin/amqp-types.ts'
export type { MirrorAdmin } from './admin/mirror-admin.ts'
export type {
  CreateMirrorOptions,
  MirrorDescription,
  MirrorPartition,
  MirrorPlan,
  MirrorSource,
  MirrorVerification,
  PromoteMirrorOptions,
  PromotedPartition,
  ResumeMirrorOptions,
  UpdateMirrorOptions,
  VerifyMirrorOptions,
} from './admin/mirror-types.ts'
export type { ScheduleAdmin, ScheduleDescription, ScheduleOptions } from './admin/schedule-admin.ts'
export type { QuotaAdmin, QuotaDescription, QuotaLimits, QuotaSubject } from './admin/quota-admin.ts'
export type { Rule, RuleAdmin, RuleFilter, RuleOperation, RuleResource, Verdict } from './admin/acl-admin.ts'
export type {
  DeadLetter,
  DeadLetterAdmin,
  DeadLetterOptions,
  DeadLetterResult,
  DeadLetterSkipReason,
  RedriveOptions,
  SkippedDeadLetter,
} from './queue/dead-letter-admin.ts'
export type { Addable, AddOptions, JobTarget } from './queue/add-types.ts'
export type { CancelJobOptions, FailedAttempt, JobId, JobStatus, ResultOptions } from './queue/job-client.ts'
export type { Queue } from './queue/queue.ts'
export type { PeekedJob, QueueAdmin, QueueDescription, QueueResetOptions, QueueResetTarget } from './queue/queue-admin.ts'
export type { FindJobsOptions, FoundJob, KeyBacklog } from './queue/job-finder.ts'
export { RateLimited } from './queue/rate-limited.ts'
export { Reject } from './queue/reject.ts'
export type {
  BatchHandler,
  BatchJob,
  BatchOptions,
  Job,
  JobHandler,
  PriorityOptions,
  PauseOptions,
  QueueLimits,
  QueueName,
  QueueOptions,
  ReceivedJob,
  ReceiveOptions,
  RunningJob,
  ThreadJob,
  TransactionalBatchHandler,
  TransactionalJobHandler,
  WorkOptions,
} from './queue/types.ts'
export type { RetryOptions } from './queue/retry-options.ts'
export type { Table } from './table/table.ts'
export type { TableChange, TableEvents, TableListener, TableOptions, TableWriteOptions } from './table/types.ts'
export {
  type AnyTopic,
  bytesCodec,
  type Codec,
  type CodecContext,
  type ContextCodec,
  json,
  type JsonOptions,
  type KeyOf,
  type ReadTopic,
  type StandardSchema,
  stringCodec,
  type TopicLike,
  type TopicRef,
  topic,
  type ValueOf,
  type WrittenTopic,
} from './topic.ts'
export type { ProcessEvent, SendEvent } from './tracing/events.ts'
export type { TraceContext } from './tracing/opentelemetry.ts'
export { traceContextOf } from './tracing/tracing.ts'
export type {
  AbortedTransaction,
  AbortTransactionOptions,
  ListTransactionsOptions,
  OpenPartition,
  TransactionAdmin,
  TransactionDescription,
  TransactionList,
  TransactionParticipant,
  TransactionRef,
  UnavailablePartition,
} from './admin/transaction-admin.ts'
export type { TransactionState } from '../protocol/transactions/states.ts'
export type { Transaction, TransactionOptions, TransactionRecord } from './transactions/types.ts'
export type {
  Acks,
  AuthOptions,
  ConnectOptions,
  ConsumerOptions,
  EndPosition,
  HeaderValue,
  Message,
  MessageJson,
  OffsetLike,
  OnDecodeError,
  OutgoingHeaders,
  OutgoingRecord,
  PartitionLag,
  PartitionPosition,
  PositionLike,
  ProducerOptions,
  ReadingOptions,
  Receipt,
  StartPosition,
  TlsOptions,
  TokenCallback,
} from './types.ts'
export type { AccessKey, TokenInfo, UserAdmin, UserInfo } from './admin/user-admin.ts'
export type { OutputItem, OutputOptions } from './journals/output-items.ts'
export type { RunState } from '../protocol/workflows/runs.ts'
export type { RunDetails, RunStep, RunSummary, RunWait } from '../protocol/workflows/views.ts'
export type { WorkflowAdmin, WorkflowDescription } from './admin/workflow-admin.ts'
export { type EventCodecs, type Workflow, type WorkflowOptions, workflow } from './workflow/definition.ts'
export { StepFailed } from './workflow/step-failed.ts'
export type {
  ListRunsOptions,
  RaceResult,
  Run,
  RunStatus,
  SignalOptions,
  StartOptions,
  StepContext,
  StepOptions,
  Stored,
  UndoOptions,
  WaitOptions,
  WaitResult,
  WorkflowFunction,
  WorkflowTarget,
  WorkflowWorkOptions,
} from './workflow/types.ts'
export type { WorkflowClient } from './workflow/workflow-client.ts'
