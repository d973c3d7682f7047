/** The services that only nodes may call. Made by scripts/gen-proto.ts. */
import type { ArchiveReportsService } from './tidemark/v1/archive_reports.ts'
import type { ControllerService } from './tidemark/v1/controller.ts'
import type { ExchangeNodesService } from './tidemark/v1/exchange_nodes.ts'
import type { MirrorNodesService } from './tidemark/v1/mirror_nodes.ts'
import type { QueueCoordinatorService } from './tidemark/v1/queue_coordinator.ts'
import type { QuorumService } from './tidemark/v1/quorum.ts'
import type { RedriveService } from './tidemark/v1/redrive.ts'
import type { ReplicaService } from './tidemark/v1/replica.ts'
import type { RouteCoordinatorService } from './tidemark/v1/route_coordinator.ts'
import type { TransactionCoordinatorService } from './tidemark/v1/transaction_coordinator.ts'

export const NODE_SERVICES = {
  ArchiveReports: {
    calls: ['reportArchive', 'advancePoint', 'sealPartitions'],
    streams: [],
    load: async (): Promise<typeof ArchiveReportsService> => (await import('./tidemark/v1/archive_reports.ts')).ArchiveReportsService,
  },
  Controller: {
    calls: ['registerNode', 'heartbeat', 'alterPartitions', 'distrustReplicas', 'allocateProducerIds', 'readMetadataVersion', 'alterAccess', 'alterPush', 'alterRoute', 'alterMirror', 'alterTopology', 'commitArchives', 'restoreMetadata', 'raiseFeatureLevel', 'allocateSchemaId', 'fetchMetadata', 'probeNode'],
    streams: [],
    load: async (): Promise<typeof ControllerService> => (await import('./tidemark/v1/controller.ts')).ControllerService,
  },
  ExchangeNodes: {
    calls: ['awaitMetadata', 'callQueueHome', 'deliverReplies', 'countTemporaryQueues'],
    streams: [],
    load: async (): Promise<typeof ExchangeNodesService> => (await import('./tidemark/v1/exchange_nodes.ts')).ExchangeNodesService,
  },
  MirrorNodes: {
    calls: ['reportMirror', 'readMirrorEnds', 'syncMirrorGroups', 'compareMirrorPage'],
    streams: [],
    load: async (): Promise<typeof MirrorNodesService> => (await import('./tidemark/v1/mirror_nodes.ts')).MirrorNodesService,
  },
  QueueCoordinator: {
    calls: ['decide', 'list', 'peek', 'purge', 'reset', 'reportRetention', 'refresh', 'changeShared', 'verifyPermits', 'claimIds', 'holdResults', 'freeIds', 'reviveJobs', 'linkCopies', 'endBackoff', 'pinRecords', 'findDelayedJob', 'releaseHolds'],
    streams: [],
    load: async (): Promise<typeof QueueCoordinatorService> => (await import('./tidemark/v1/queue_coordinator.ts')).QueueCoordinatorService,
  },
  Quorum: {
    calls: [],
    streams: ['send'],
    load: async (): Promise<typeof QuorumService> => (await import('./tidemark/v1/quorum.ts')).QuorumService,
  },
  Redrive: {
    calls: ['inspectOriginals', 'appendRedriven', 'retryLetters', 'updateMoveTasks', 'moveMessages'],
    streams: [],
    load: async (): Promise<typeof RedriveService> => (await import('./tidemark/v1/redrive.ts')).RedriveService,
  },
  Replica: {
    calls: [],
    streams: ['fetch'],
    load: async (): Promise<typeof ReplicaService> => (await import('./tidemark/v1/replica.ts')).ReplicaService,
  },
  RouteCoordinator: {
    calls: ['commitRoutePositions', 'clearRoutePositions', 'reportRoutes'],
    streams: [],
    load: async (): Promise<typeof RouteCoordinatorService> => (await import('./tidemark/v1/route_coordinator.ts')).RouteCoordinatorService,
  },
  TransactionCoordinator: {
    calls: ['registerParticipants', 'resolveTransactions', 'writeMarkers'],
    streams: [],
    load: async (): Promise<typeof TransactionCoordinatorService> => (await import('./tidemark/v1/transaction_coordinator.ts')).TransactionCoordinatorService,
  },
} as const
