/**
 * The interface between client logic and the network. `grpc-transport.ts` is the production implementation; simulations and tests provide
 * their own.
 */
import type { MessageStream, StreamEvents } from '../../protocol/message-stream.ts'
import type * as access from '../../protocol/gen/tidemark/v1/access.ts'
import type * as archive from '../../protocol/gen/tidemark/v1/archive.ts'
import type * as cluster from '../../protocol/gen/tidemark/v1/cluster.ts'
import type * as letters from '../../protocol/gen/tidemark/v1/dead_letters.ts'
import type * as groups from '../../protocol/gen/tidemark/v1/groups.ts'
import type * as jobs from '../../protocol/gen/tidemark/v1/jobs.ts'
import type * as log from '../../protocol/gen/tidemark/v1/log.ts'
import type * as quotas from '../../protocol/gen/tidemark/v1/quotas.ts'
import type * as push from '../../protocol/gen/tidemark/v1/push.ts'
import type * as queues from '../../protocol/gen/tidemark/v1/queues.ts'
import type * as routes from '../../protocol/gen/tidemark/v1/routes.ts'
import type * as schedules from '../../protocol/gen/tidemark/v1/schedules.ts'
import type * as transactionAdmin from '../../protocol/gen/tidemark/v1/transaction_admin.ts'
import type * as transactions from '../../protocol/gen/tidemark/v1/transactions.ts'
import type { FetchRequestMessage, FetchResponseMessage, ProduceRequestMessage, ProduceResponseMessage } from '../../protocol/log-codec.ts'

/** The request and response types of all unary calls. */
export interface UnaryCalls {
  describeCluster: [cluster.DescribeClusterRequest, cluster.DescribeClusterResponse]
  describeTopics: [cluster.DescribeTopicsRequest, cluster.DescribeTopicsResponse]
  createTopics: [cluster.CreateTopicsRequest, cluster.CreateTopicsResponse]
  deleteTopics: [cluster.DeleteTopicsRequest, cluster.DeleteTopicsResponse]
  growTopics: [cluster.GrowTopicsRequest, cluster.GrowTopicsResponse]
  describeConfigs: [cluster.DescribeConfigsRequest, cluster.DescribeConfigsResponse]
  alterConfigs: [cluster.AlterConfigsRequest, cluster.AlterConfigsResponse]
  electLeaders: [cluster.ElectLeadersRequest, cluster.ElectLeadersResponse]
  reassign: [cluster.ReassignRequest, cluster.ReassignResponse]
  listReassignments: [cluster.ListReassignmentsRequest, cluster.ListReassignmentsResponse]
  alterNodes: [cluster.AlterNodesRequest, cluster.AlterNodesResponse]
  describeQuorum: [cluster.DescribeQuorumRequest, cluster.DescribeQuorumResponse]
  alterQuorum: [cluster.AlterQuorumRequest, cluster.AlterQuorumResponse]
  initProducer: [cluster.InitProducerRequest, cluster.InitProducerResponse]
  findCoordinators: [groups.FindCoordinatorsRequest, groups.FindCoordinatorsResponse]
  heartbeat: [groups.HeartbeatRequest, groups.HeartbeatResponse]
  commitOffsets: [groups.CommitOffsetsRequest, groups.CommitOffsetsResponse]
  fetchOffsets: [groups.FetchOffsetsRequest, groups.FetchOffsetsResponse]
  listGroups: [groups.ListGroupsRequest, groups.ListGroupsResponse]
  describeGroups: [groups.DescribeGroupsRequest, groups.DescribeGroupsResponse]
  resetOffsets: [groups.ResetOffsetsRequest, groups.ResetOffsetsResponse]
  deleteGroups: [groups.DeleteGroupsRequest, groups.DeleteGroupsResponse]
  deleteOffsets: [groups.DeleteOffsetsRequest, groups.DeleteOffsetsResponse]
  describeQuotas: [quotas.DescribeQuotasRequest, quotas.DescribeQuotasResponse]
  alterQuotas: [quotas.AlterQuotasRequest, quotas.AlterQuotasResponse]
  listOffsets: [log.ListOffsetsRequest, log.ListOffsetsResponse]
  deleteRecords: [log.DeleteRecordsRequest, log.DeleteRecordsResponse]
  describeLogs: [log.DescribeLogsRequest, log.DescribeLogsResponse]
  authenticate: [access.AuthenticateRequest, access.AuthenticateResponse]
  describeUsers: [access.DescribeUsersRequest, access.DescribeUsersResponse]
  alterPasswords: [access.AlterPasswordsRequest, access.AlterPasswordsResponse]
  removeUsers: [access.RemoveUsersRequest, access.RemoveUsersResponse]
  createToken: [access.CreateTokenRequest, access.CreateTokenResponse]
  removeToken: [access.RemoveTokenRequest, access.RemoveTokenResponse]
  listRules: [access.ListRulesRequest, access.ListRulesResponse]
  addRules: [access.AddRulesRequest, access.AddRulesResponse]
  removeRules: [access.RemoveRulesRequest, access.RemoveRulesResponse]
  checkAccess: [access.CheckAccessRequest, access.CheckAccessResponse]
  work: [queues.WorkRequest, queues.WorkResponse]
  describeQueues: [queues.DescribeQueuesRequest, queues.DescribeQueuesResponse]
  resetQueue: [queues.ResetQueueRequest, queues.ResetQueueResponse]
  deleteQueue: [queues.DeleteQueueRequest, queues.DeleteQueueResponse]
  peekJobs: [queues.PeekJobsRequest, queues.PeekJobsResponse]
  purgeQueues: [queues.PurgeQueuesRequest, queues.PurgeQueuesResponse]
  describeJobs: [jobs.DescribeJobsRequest, jobs.DescribeJobsResponse]
  cancelJob: [jobs.CancelJobRequest, jobs.CancelJobResponse]
  listDeadLetters: [letters.ListDeadLettersRequest, letters.ListDeadLettersResponse]
  redriveDeadLetters: [letters.RedriveDeadLettersRequest, letters.RedriveDeadLettersResponse]
  dropDeadLetters: [letters.DropDeadLettersRequest, letters.DropDeadLettersResponse]
  createSubscription: [push.CreateSubscriptionRequest, push.CreateSubscriptionResponse]
  validateSubscription: [push.ValidateSubscriptionRequest, push.ValidateSubscriptionResponse]
  updateSubscription: [push.UpdateSubscriptionRequest, push.UpdateSubscriptionResponse]
  listSubscriptions: [push.ListSubscriptionsRequest, push.ListSubscriptionsResponse]
  pauseSubscription: [push.PauseSubscriptionRequest, push.PauseSubscriptionResponse]
  resumeSubscription: [push.ResumeSubscriptionRequest, push.ResumeSubscriptionResponse]
  testSubscription: [push.TestSubscriptionRequest, push.TestSubscriptionResponse]
  deleteSubscription: [push.DeleteSubscriptionRequest, push.DeleteSubscriptionResponse]
  createRoute: [routes.CreateRouteRequest, routes.CreateRouteResponse]
  updateRoute: [routes.UpdateRouteRequest, routes.UpdateRouteResponse]
  listRoutes: [routes.ListRoutesRequest, routes.ListRoutesResponse]
  pauseRoute: [routes.PauseRouteRequest, routes.PauseRouteResponse]
  resumeRoute: [routes.ResumeRouteRequest, routes.ResumeRouteResponse]
  deleteRoute: [routes.DeleteRouteRequest, routes.DeleteRouteResponse]
  delayRecords: [schedules.DelayRecordsRequest, schedules.DelayRecordsResponse]
  createSchedule: [schedules.CreateScheduleRequest, schedules.CreateScheduleResponse]
  previewSchedule: [schedules.PreviewScheduleRequest, schedules.PreviewScheduleResponse]
  listSchedules: [schedules.ListSchedulesRequest, schedules.ListSchedulesResponse]
  changeSchedule: [schedules.ChangeScheduleRequest, schedules.ChangeScheduleResponse]
  listDelayedRecords: [schedules.ListDelayedRecordsRequest, schedules.ListDelayedRecordsResponse]
  countDelayedRecords: [schedules.CountDelayedRecordsRequest, schedules.CountDelayedRecordsResponse]
  cancelDelayedRecords: [schedules.CancelDelayedRecordsRequest, schedules.CancelDelayedRecordsResponse]
  describeArchive: [archive.DescribeArchiveRequest, archive.DescribeArchiveResponse]
  listArchive: [archive.ListArchiveRequest, archive.ListArchiveResponse]
  verifyArchive: [archive.VerifyArchiveRequest, archive.VerifyArchiveResponse]
  createRestorePoint: [archive.CreateRestorePointRequest, archive.CreateRestorePointResponse]
  restoreTopic: [archive.RestoreTopicRequest, archive.RestoreTopicResponse]
  restoreCluster: [archive.RestoreClusterRequest, archive.RestoreClusterResponse]
  initTransactions: [transactions.InitTransactionsRequest, transactions.InitTransactionsResponse]
  heartbeatTransaction: [transactions.HeartbeatTransactionRequest, transactions.HeartbeatTransactionResponse]
  endTransaction: [transactions.EndTransactionRequest, transactions.EndTransactionResponse]
  listTransactions: [transactionAdmin.ListTransactionsRequest, transactionAdmin.ListTransactionsResponse]
  listOpenTransactions: [transactionAdmin.ListOpenTransactionsRequest, transactionAdmin.ListOpenTransactionsResponse]
  abortTransaction: [transactionAdmin.AbortTransactionRequest, transactionAdmin.AbortTransactionResponse]
}

/** The maximum number of partitions that a node accepts in one request. */
export const PARTITIONS_PER_REQUEST_MAX = 10_000

/** Splits a list into parts that fit into one request each. */
export function inRequests<T>(items: readonly T[], max: number = PARTITIONS_PER_REQUEST_MAX): readonly T[][] {
  return Array.from({ length: Math.ceil(items.length / max) }, (_, at) => items.slice(at * max, (at + 1) * max))
}

export interface CallOptions {
  readonly timeoutMs: number
  readonly signal?: AbortSignal | undefined
  /** The value of the `authorization` header: `Bearer` and a token. */
  readonly authorization?: string | undefined
  /** Marks an admin change. Its error has the outcome `indeterminate` if the node reports that it may have applied a part of the change. */
  readonly isChange?: boolean | undefined
}

export type { MessageStream, StreamEvents }

/** The connection to one node. Connects on first use and reconnects as needed. */
export interface Connection {
  call<Name extends keyof UnaryCalls>(name: Name, request: UnaryCalls[Name][0], options: CallOptions): Promise<UnaryCalls[Name][1]>
  openProduce(events: StreamEvents<ProduceResponseMessage>, authorization?: string): MessageStream<ProduceRequestMessage>
  openFetch(events: StreamEvents<FetchResponseMessage>, authorization?: string): MessageStream<FetchRequestMessage>
  openWork(events: StreamEvents<queues.WorkResponse>, authorization?: string): MessageStream<queues.WorkRequest>
}

export interface Transport {
  /** Returns the cached connection to `host:port`, or creates it. Throws `CLOSED` after `close`. */
  connection(address: string): Connection
  close(): void
}
