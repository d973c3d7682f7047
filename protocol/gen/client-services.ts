/** The services that clients may call. Made by scripts/gen-proto.ts. */
import type { AccessService } from './tidemark/v1/access.ts'
import type { AmqpService } from './tidemark/v1/amqp.ts'
import type { ArchiveService } from './tidemark/v1/archive.ts'
import type { BacklogsService } from './tidemark/v1/backlogs.ts'
import type { ClusterService } from './tidemark/v1/cluster.ts'
import type { DeadLettersService } from './tidemark/v1/dead_letters.ts'
import type { GroupsService } from './tidemark/v1/groups.ts'
import type { JobOutputService } from './tidemark/v1/workflows.ts'
import type { JobsService } from './tidemark/v1/jobs.ts'
import type { LogService } from './tidemark/v1/log.ts'
import type { MirrorsService } from './tidemark/v1/mirrors.ts'
import type { PreviewsService } from './tidemark/v1/previews.ts'
import type { PushService } from './tidemark/v1/push.ts'
import type { QueuesService } from './tidemark/v1/queues.ts'
import type { QuotasService } from './tidemark/v1/quotas.ts'
import type { RoutesService } from './tidemark/v1/routes.ts'
import type { SchedulesService } from './tidemark/v1/schedules.ts'
import type { SchemasService } from './tidemark/v1/schemas.ts'
import type { TransactionAdminService } from './tidemark/v1/transaction_admin.ts'
import type { TransactionsService } from './tidemark/v1/transactions.ts'
import type { WorkflowsService } from './tidemark/v1/workflows.ts'

export const CLIENT_SERVICES = {
  Access: {
    calls: ['authenticate', 'describeUsers', 'alterPasswords', 'removeUsers', 'createToken', 'createAccessKey', 'removeToken', 'listRules', 'addRules', 'removeRules', 'checkAccess'],
    streams: [],
    load: async (): Promise<typeof AccessService> => (await import('./tidemark/v1/access.ts')).AccessService,
  },
  Amqp: {
    calls: ['listAmqp', 'declareAmqp', 'deleteAmqp'],
    streams: [],
    load: async (): Promise<typeof AmqpService> => (await import('./tidemark/v1/amqp.ts')).AmqpService,
  },
  Archive: {
    calls: ['describeArchive', 'listArchive', 'verifyArchive', 'createRestorePoint', 'restoreTopic', 'restoreCluster'],
    streams: [],
    load: async (): Promise<typeof ArchiveService> => (await import('./tidemark/v1/archive.ts')).ArchiveService,
  },
  Backlogs: {
    calls: ['describeBacklog'],
    streams: [],
    load: async (): Promise<typeof BacklogsService> => (await import('./tidemark/v1/backlogs.ts')).BacklogsService,
  },
  Cluster: {
    calls: ['describeCluster', 'describeTopics', 'createTopics', 'deleteTopics', 'growTopics', 'describeConfigs', 'alterConfigs', 'initProducer', 'electLeaders', 'reassign', 'listReassignments', 'alterNodes', 'describeQuorum', 'alterQuorum'],
    streams: [],
    load: async (): Promise<typeof ClusterService> => (await import('./tidemark/v1/cluster.ts')).ClusterService,
  },
  DeadLetters: {
    calls: ['listDeadLetters', 'redriveDeadLetters', 'dropDeadLetters'],
    streams: [],
    load: async (): Promise<typeof DeadLettersService> => (await import('./tidemark/v1/dead_letters.ts')).DeadLettersService,
  },
  Groups: {
    calls: ['findCoordinators', 'heartbeat', 'commitOffsets', 'fetchOffsets', 'listGroups', 'describeGroups', 'resetOffsets', 'deleteGroups', 'deleteOffsets'],
    streams: [],
    load: async (): Promise<typeof GroupsService> => (await import('./tidemark/v1/groups.ts')).GroupsService,
  },
  JobOutput: {
    calls: ['writeJobOutput', 'readJobOutput'],
    streams: [],
    load: async (): Promise<typeof JobOutputService> => (await import('./tidemark/v1/workflows.ts')).JobOutputService,
  },
  Jobs: {
    calls: ['describeJobs', 'cancelJob', 'retryJob', 'runJobNow', 'prepareJobs', 'reserveJobIds'],
    streams: [],
    load: async (): Promise<typeof JobsService> => (await import('./tidemark/v1/jobs.ts')).JobsService,
  },
  Log: {
    calls: ['produce', 'fetch', 'listOffsets', 'deleteRecords', 'describeLogs'],
    streams: ['produceStream', 'fetchStream'],
    load: async (): Promise<typeof LogService> => (await import('./tidemark/v1/log.ts')).LogService,
  },
  Mirrors: {
    calls: ['createMirror', 'updateMirror', 'listMirrors', 'verifyMirror', 'pauseMirror', 'resumeMirror', 'promoteMirror', 'deleteMirror'],
    streams: [],
    load: async (): Promise<typeof MirrorsService> => (await import('./tidemark/v1/mirrors.ts')).MirrorsService,
  },
  Previews: {
    calls: ['deleteTopic', 'alterTopic', 'purgeQueue', 'deleteUser', 'deleteAmqpResource'],
    streams: [],
    load: async (): Promise<typeof PreviewsService> => (await import('./tidemark/v1/previews.ts')).PreviewsService,
  },
  Push: {
    calls: ['createSubscription', 'validateSubscription', 'updateSubscription', 'listSubscriptions', 'pauseSubscription', 'resumeSubscription', 'testSubscription', 'deleteSubscription'],
    streams: [],
    load: async (): Promise<typeof PushService> => (await import('./tidemark/v1/push.ts')).PushService,
  },
  Queues: {
    calls: ['work', 'describeQueues', 'peekJobs', 'findJobs', 'purgeQueues', 'resetQueue', 'deleteQueue'],
    streams: ['workStream'],
    load: async (): Promise<typeof QueuesService> => (await import('./tidemark/v1/queues.ts')).QueuesService,
  },
  Quotas: {
    calls: ['describeQuotas', 'alterQuotas'],
    streams: [],
    load: async (): Promise<typeof QuotasService> => (await import('./tidemark/v1/quotas.ts')).QuotasService,
  },
  Routes: {
    calls: ['createRoute', 'updateRoute', 'listRoutes', 'pauseRoute', 'resumeRoute', 'deleteRoute'],
    streams: [],
    load: async (): Promise<typeof RoutesService> => (await import('./tidemark/v1/routes.ts')).RoutesService,
  },
  Schedules: {
    calls: ['delayRecords', 'stageDelayedRecords', 'createSchedule', 'listSchedules', 'changeSchedule', 'previewSchedule', 'countDelayedRecords', 'listDelayedRecords', 'cancelDelayedRecords'],
    streams: [],
    load: async (): Promise<typeof SchedulesService> => (await import('./tidemark/v1/schedules.ts')).SchedulesService,
  },
  Schemas: {
    calls: ['callRegistry'],
    streams: [],
    load: async (): Promise<typeof SchemasService> => (await import('./tidemark/v1/schemas.ts')).SchemasService,
  },
  TransactionAdmin: {
    calls: ['listTransactions', 'listOpenTransactions', 'abortTransaction'],
    streams: [],
    load: async (): Promise<typeof TransactionAdminService> => (await import('./tidemark/v1/transaction_admin.ts')).TransactionAdminService,
  },
  Transactions: {
    calls: ['initTransactions', 'heartbeatTransaction', 'endTransaction'],
    streams: [],
    load: async (): Promise<typeof TransactionsService> => (await import('./tidemark/v1/transactions.ts')).TransactionsService,
  },
  Workflows: {
    calls: ['sendToRuns', 'describeRun', 'listRuns', 'describeWorkflows', 'readRuns', 'cancelRun', 'retryRun', 'leaseRuns', 'appendToRuns', 'startRecordRuns'],
    streams: [],
    load: async (): Promise<typeof WorkflowsService> => (await import('./tidemark/v1/workflows.ts')).WorkflowsService,
  },
} as const
