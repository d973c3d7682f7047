/** Loads the handlers of the gRPC services that a node does not need at startup, together with the features that they use. */
import type * as grpc from '@grpc/grpc-js'
import type { Broker } from '../../broker.ts'
import type { StreamCall } from '../stream-call.ts'
import { SERVICES, type ServiceName } from './service-table.ts'

/** `services.ts` registers the other services directly. */
export type LazyServiceName = Exclude<ServiceName, 'Cluster' | 'Controller' | 'Log' | 'Quorum' | 'Replica'>

export interface LoadedService {
  readonly definition: grpc.ServiceDefinition
  readonly implementation: grpc.UntypedServiceImplementation
  /** Handlers of the bidirectional streaming methods, by method name in lowerCamelCase. */
  readonly streams?: Readonly<Record<string, (call: StreamCall<never, never>) => void>> | undefined
}

type Loader<Handlers> = (broker: Broker) => Promise<Handlers>

const UNARY_HANDLERS: Readonly<Record<LazyServiceName, Loader<LoadedService['implementation']>>> = {
  Access: async (broker) => (await import('./services/access-service.ts')).createAccessService(broker),
  Amqp: async (broker) => (await import('./services/amqp-service.ts')).createAmqpService(broker),
  Archive: async (broker) => (await import('./services/archive-services.ts')).createArchiveService(broker),
  ArchiveReports: async (broker) => (await import('./services/archive-services.ts')).createArchiveReportsService(broker),
  Backlogs: async (broker) => (await import('./services/backlogs-service.ts')).createBacklogsService(broker),
  DeadLetters: async (broker) =>
    (await loadWith(broker.lazyQueues, import('./services/dead-letters-service.ts'))).createDeadLettersService(broker),
  ExchangeNodes: async (broker) => (await import('./services/exchange-nodes-service.ts')).createExchangeNodesService(broker),
  Groups: async (broker) => (await loadWith(broker.lazyGroups, import('./services/groups-service.ts'))).createGroupsService(broker),
  Jobs: async (broker) => (await loadWith(broker.lazyQueues, import('./services/jobs-service.ts'))).createJobsService(broker),
  MirrorNodes: async (broker) => (await import('./services/mirror-services.ts')).createMirrorNodesService(broker),
  Mirrors: async (broker) => (await import('./services/mirror-services.ts')).createMirrorsService(broker),
  Previews: async (broker) => (await loadWith(broker.lazyQueues, import('./services/previews-service.ts'))).createPreviewsService(broker),
  Push: async (broker) => (await loadWith(broker.lazyQueues, import('./services/webhook-service.ts'))).createWebhookService(broker),
  QueueCoordinator: async (broker) =>
    (await loadWith(broker.lazyQueues, import('./services/queue-coordinator-service.ts'))).createQueueCoordinatorService(broker),
  Queues: async (broker) => (await loadWith(broker.lazyQueues, import('./services/queue-service.ts'))).createQueuesService(broker),
  Quotas: async (broker) => (await import('./services/quotas-service.ts')).createQuotasService(broker),
  Redrive: async (broker) => (await import('./services/dead-letters-service.ts')).createRedriveService(broker),
  RouteCoordinator: async (broker) =>
    (await loadWith(broker.lazyGroups, import('./services/route-services.ts'))).createRouteCoordinatorService(broker),
  Routes: async (broker) => (await loadWith(broker.lazyGroups, import('./services/route-services.ts'))).createRoutesService(broker),
  Schedules: async (broker) =>
    (await loadWith(broker.lazySchedules, import('./services/schedules-service.ts'))).createSchedulesService(broker),
  Schemas: async (broker) => (await import('./services/schemas-service.ts')).createSchemasService(broker),
  TransactionAdmin: async (broker) => (await import('./services/transaction-admin-service.ts')).createTransactionAdminService(broker),
  TransactionCoordinator: async (broker) =>
    (await loadWith(broker.lazyTransactions, import('./services/transaction-services.ts'))).createTransactionCoordinatorService(broker),
  Transactions: async (broker) =>
    (await loadWith(broker.lazyTransactions, import('./services/transaction-services.ts'))).createTransactionsService(broker),
}

const STREAM_HANDLERS: Readonly<Partial<Record<LazyServiceName, Loader<LoadedService['streams']>>>> = {
  Queues: async (broker) => (await loadWith(broker.lazyQueues, import('./services/queue-service.ts'))).createQueueStreams(broker),
}

export const LAZY_SERVICES = Object.keys(UNARY_HANDLERS) as readonly LazyServiceName[]

export async function loadLazyService(broker: Broker, name: LazyServiceName): Promise<LoadedService> {
  const [definition, implementation, streams] = await Promise.all([
    SERVICES[name].load(),
    UNARY_HANDLERS[name](broker),
    STREAM_HANDLERS[name]?.(broker),
  ])
  return { definition, implementation, streams }
}

/** Resolves with the module when the feature has loaded too. */
async function loadWith<Module>(feature: { load(): Promise<unknown> }, module: Promise<Module>): Promise<Module> {
  return (await Promise.all([module, feature.load()]))[0]
}
