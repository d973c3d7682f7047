/** The calls that the router forwards for the features. */
import type { RemoteSeals } from '../archive/operations/delete-topics.ts'
import type { RemoteArchive } from '../archive/operations/describe.ts'
import type { RemotePoints } from '../archive/points/steps.ts'
import type { RemoteExchanges } from '../exchanges/services.ts'
import type { RemoteMirrors } from '../mirrors/services.ts'
import type { RemoteRoutes } from '../routes/services.ts'
import type { RemoteSchedules } from '../schedules/schedules.ts'
import type { RemoteRegistry } from '../schemas/operations/registry.ts'
import type { RemoteWebhooks } from '../webhooks/operations/webhooks.ts'
import { decodeReport } from '../api/archive-codec.ts'
import { decodeChanged, decodeSchedules, encodeCreation, encodeDelayRequest, encodeScheduleChange } from '../api/schedules-codec.ts'
import { decodeWebhooks } from '../api/webhook-codec.ts'
import type { RemoteNode } from '../records/remote-node.ts'

type NodeCall = RemoteNode['call']

export type Remote = RemoteRoutes &
  RemoteMirrors &
  RemoteExchanges &
  RemoteArchive &
  RemotePoints &
  RemoteSeals &
  RemoteSchedules &
  RemoteRegistry &
  RemoteWebhooks

export function remoteCalls(call: NodeCall): Remote {
  return {
    commitRoutePositions: async (request) => {
      await call('RouteCoordinator/CommitRoutePositions', request)
    },
    clearRoutePositions: (name) => call('RouteCoordinator/ClearRoutePositions', { name }),
    reportRoutes: (request) => call('RouteCoordinator/ReportRoutes', request),
    reportMirror: (request) => call('MirrorNodes/ReportMirror', request),
    readMirrorEnds: (request) => call('MirrorNodes/ReadMirrorEnds', request),
    syncMirrorGroups: (request) => call('MirrorNodes/SyncMirrorGroups', request),
    compareMirrorPage: (request) => call('MirrorNodes/CompareMirrorPage', request),
    awaitMetadata: (request) => call('ExchangeNodes/AwaitMetadata', request),
    callQueueHome: (request) => call('ExchangeNodes/CallQueueHome', request),
    countTemporaryQueues: (request) => call('ExchangeNodes/CountTemporaryQueues', request),
    deliverReplies: (request) => call('ExchangeNodes/DeliverReplies', request),
    callRegistry: (request) => call('Schemas/CallRegistry', request),
    advancePoint: (request) => call('ArchiveReports/AdvancePoint', request),
    sealPartitions: (request) => call('ArchiveReports/SealPartitions', request),
    async reportArchive(request) {
      return decodeReport(await call('ArchiveReports/ReportArchive', request))
    },
    async listSubscriptions(name) {
      return decodeWebhooks(await call('Push/ListSubscriptions', { name }))
    },
    ...scheduleCalls(call),
  }
}

function scheduleCalls(call: NodeCall): RemoteSchedules {
  return {
    countDelayedRecords: (request) => call('Schedules/CountDelayedRecords', request),
    listDelayedRecords: (request) => call('Schedules/ListDelayedRecords', request),
    cancelDelayedRecords: (request) => call('Schedules/CancelDelayedRecords', request),
    findDelayedJob: (request) => call('QueueCoordinator/FindDelayedJob', request),
    async delayRecords(request) {
      return (await call('Schedules/DelayRecords', encodeDelayRequest(request))).dueMs
    },
    async changeSchedule(change) {
      return decodeChanged(
        change.kind === 'create'
          ? await call('Schedules/CreateSchedule', encodeCreation(change))
          : await call('Schedules/ChangeSchedule', encodeScheduleChange(change)),
      )
    },
    async listSchedules() {
      return decodeSchedules(await call('Schedules/ListSchedules', {}))
    },
  }
}
