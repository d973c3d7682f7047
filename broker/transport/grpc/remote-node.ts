/**
 * The gRPC client with which the router (`broker/records/router.ts`) forwards calls to another node. A feature's messages and codecs are
 * loaded on its first call.
 */
import type { MethodDefinition, ServiceDefinition } from '@grpc/grpc-js'
import type { PeerAddress, PeerChannels } from '../../../controller/peers/peer-channels.ts'
import { fromErrorDetail } from '../../../protocol/grpc/error-wire.ts'
import { TidemarkError } from '../../../protocol/errors.ts'
import { logService } from '../../../protocol/grpc/log-codec.ts'
import type { RemoteBroker } from '../../broker.ts'
import type { TrackedJob } from '../../queues/coordinator/coordinator.ts'
import type { Inspection, RemoteOriginals } from '../../queues/dead-letters/originals.ts'
import type { RemoteMoveTasks } from '../../queues/move-tasks/tasks.ts'
import type { RemotePeek } from '../../queues/operations/at-leader.ts'
import type { RemoteDeadLetters } from '../../queues/operations/dead-letters.ts'
import type { RemoteJobOptions } from '../../queues/coordinator/option-services.ts'
import type { RemoteJobStatus } from '../../queues/status/job-queries.ts'
import type { RemoteJobs } from '../../queues/operations/jobs.ts'
import type { RemoteQueues } from '../../queues/coordinator/remote-queues.ts'
import type { RemoteJobRetries } from '../../queues/retries/job-retries.ts'
import type { Hop, RemoteNode } from '../../records/remote-node.ts'
import type { RemoteSchedules } from '../../schedules/schedules.ts'
import type { RemoteTransactionAdmin } from '../../transactions/operations/admin.ts'
import type { RemoteTransactions } from '../../transactions/remote-transactions.ts'
import { decodeListOffsetsResults, encodeFetchRequest, encodeListOffsetsRequest, encodeProduceRequest } from './services/log-codec.ts'
import type { NodeCallStreams } from './node-call-streams.ts'
import { type NodeCall, SERVICES } from './service-table.ts'

type Send = <Request, Response>(method: MethodDefinition<Request, Response>, request: Request) => Promise<Response>

const STREAMED_METHODS: ReadonlySet<string> = new Set(['decide', 'describeJobs'])

export function remoteNode(
  hop: Hop,
  address: PeerAddress | undefined,
  channels: () => Promise<PeerChannels>,
  streams?: { load(): Promise<NodeCallStreams> },
): RemoteBroker {
  const { nodeId, ...options } = hop
  const send: Send = async (method, request) => {
    if (address === undefined) throw new TidemarkError('UNAVAILABLE', `node ${nodeId} has no known address`, { outcome: 'failed' })
    return (await (await channels()).call(address, method, request, { ...options, isForwarded: true })).response
  }
  const call: NodeCall = async (service, name, request) => {
    const definition: ServiceDefinition = await SERVICES[service].load()
    const method = definition[name] as ServiceDefinition[string]
    const isStreamable = streams !== undefined && address !== undefined && STREAMED_METHODS.has(name)
    return (isStreamable ? (await streams.load()).call(address, method, request, hop) : undefined) ?? send(method, request)
  }
  return {
    commitRoutePositions: async (request) => {
      await call('RouteCoordinator', 'commitRoutePositions', request)
    },
    clearRoutePositions: (name) => call('RouteCoordinator', 'clearRoutePositions', { name }),
    reportRoutes: (request) => call('RouteCoordinator', 'reportRoutes', request),
    reportMirror: (request) => call('MirrorNodes', 'reportMirror', request),
    readMirrorEnds: (request) => call('MirrorNodes', 'readMirrorEnds', request),
    syncMirrorGroups: (request) => call('MirrorNodes', 'syncMirrorGroups', request),
    compareMirrorPage: (request) => call('MirrorNodes', 'compareMirrorPage', request),
    describeBacklog: async (topic) => (await call('Backlogs', 'describeBacklog', { topic })).partitions,
    describeLogs: async (topic) => (await call('Log', 'describeLogs', { topics: [topic] })).partitions,
    awaitMetadata: (request) => call('ExchangeNodes', 'awaitMetadata', request),
    callQueueHome: (request) => call('ExchangeNodes', 'callQueueHome', request),
    countTemporaryQueues: (request) => call('ExchangeNodes', 'countTemporaryQueues', request),
    deliverReplies: (request) => call('ExchangeNodes', 'deliverReplies', request),
    callRegistry: (request) => call('Schemas', 'callRegistry', request),
    advancePoint: (request) => call('ArchiveReports', 'advancePoint', request),
    sealPartitions: (request) => call('ArchiveReports', 'sealPartitions', request),
    async reportArchive(request) {
      const { decodeReport } = await import('./services/archive-codec.ts')
      return decodeReport(await call('ArchiveReports', 'reportArchive', request))
    },
    async listSubscriptions(name) {
      const { decodeWebhooks } = await import('./services/webhook-codec.ts')
      return decodeWebhooks(await call('Push', 'listSubscriptions', { name }))
    },
    async fetchOffsets(request) {
      const { decodeCommittedOffsets, encodeFetchOffsetsRequest } = await import('./services/groups-codec.ts')
      return decodeCommittedOffsets(await call('Groups', 'fetchOffsets', encodeFetchOffsetsRequest(request)))
    },
    listGroups: () => call('Groups', 'listGroups', { states: [] }),
    ...recordCalls(send, nodeId),
    ...scheduleCalls(call),
    ...queueCalls(call),
    ...jobCalls(call, nodeId),
    ...deadLetterCalls(call),
    ...transactionCalls(call),
  }
}

/** These calls use the zero-copy codecs of `logService` instead of the generated ones. */
function recordCalls(send: Send, nodeId: number): RemoteNode {
  return {
    listOffsets: async (partitions) => decodeListOffsetsResults(await send(logService.listOffsets, encodeListOffsetsRequest(partitions))),
    async fetch(request) {
      const { partitions } = await send(logService.fetch, encodeFetchRequest(request))
      return partitions.map((result) => ({ ...result, error: fromErrorDetail(result.error) }))
    },
    async produce(request) {
      const { partitions } = await send(logService.produce, encodeProduceRequest(request))
      const [result] = partitions
      if (result === undefined) throw new TidemarkError('INTERNAL', `node ${nodeId} returned no result`)
      const { error, notWritten, baseOffset } = result
      if (error !== undefined) throw fromErrorDetail(error, notWritten ? 'failed' : 'indeterminate')
      return baseOffset
    },
  }
}

function scheduleCalls(call: NodeCall): RemoteSchedules {
  return {
    countDelayedRecords: (request) => call('Schedules', 'countDelayedRecords', request),
    listDelayedRecords: (request) => call('Schedules', 'listDelayedRecords', request),
    cancelDelayedRecords: (request) => call('Schedules', 'cancelDelayedRecords', request),
    findDelayedJob: (request) => call('QueueCoordinator', 'findDelayedJob', request),
    async delayRecords(request) {
      const { encodeDelayRequest } = await import('./services/schedules-codec.ts')
      return (await call('Schedules', 'delayRecords', encodeDelayRequest(request))).dueMs
    },
    async changeSchedule(change) {
      const { decodeChanged, encodeCreation, encodeScheduleChange } = await import('./services/schedules-codec.ts')
      return decodeChanged(
        change.kind === 'create'
          ? await call('Schedules', 'createSchedule', encodeCreation(change))
          : await call('Schedules', 'changeSchedule', encodeScheduleChange(change)),
      )
    },
    async listSchedules() {
      const { decodeSchedules } = await import('./services/schedules-codec.ts')
      return decodeSchedules(await call('Schedules', 'listSchedules', {}))
    },
  }
}

function queueCalls(call: NodeCall): RemoteQueues & RemoteJobOptions {
  return {
    async decideJobs(topic, queueId, request) {
      const { decodeDecided, encodeDecideRequest } = await import('./services/queue-coordinator-codec.ts')
      return decodeDecided(await call('QueueCoordinator', 'decide', encodeDecideRequest(topic, queueId, request)))
    },
    async listQueues({ group = '', topicId = '', topicIds = [] }) {
      const { decodeListing } = await import('./services/queue-coordinator-codec.ts')
      return decodeListing(await call('QueueCoordinator', 'list', { group, topicId, topicIds: [...topicIds] }))
    },
    resetQueue: async (topic, queueId, offset) => {
      await call('QueueCoordinator', 'reset', { ...queueId, topic, offset })
    },
    reportRetention: async (queueId, report) => {
      await call('QueueCoordinator', 'reportRetention', { ...queueId, ...report })
    },
    async refreshQueue(topic, queueId, keepsPosition, needsReport) {
      return (await call('QueueCoordinator', 'refresh', { ...queueId, topic, keepsPosition, needsReport })).waitingCount
    },
    changeSharedQueue({ group, topic, topicId }, request) {
      const [initialFilter, filter] = [request.initialFilter, request.filter].map((given) => given && { conditions: [...given] })
      const { starts, permits, pauseMs } = request
      return call('QueueCoordinator', 'changeShared', { group, topic, topicId, initialFilter, filter, starts, permits, pauseMs })
    },
    verifyPermits: async (queueId, token, pool) => {
      await call('QueueCoordinator', 'verifyPermits', { ...queueId, token, pool })
    },
    claimIds: (request) => call('QueueCoordinator', 'claimIds', request),
    freeIds: (request) => call('QueueCoordinator', 'freeIds', request),
    holdResults: (request) => call('QueueCoordinator', 'holdResults', request),
    releaseHolds: (request) => call('QueueCoordinator', 'releaseHolds', request),
    async peekQueue(queueId, maxJobs, filter) {
      const { jobs, ...progress } = await call('QueueCoordinator', 'peek', { ...queueId, ...filter, maxJobs })
      return { jobs: jobs as readonly TrackedJob[], ...progress, nextOffset: progress.nextOffset }
    },
    async purgeQueue(topic, queueId, { from, ...range }) {
      return (await call('QueueCoordinator', 'purge', { ...queueId, topic, ...range, logStartOffset: from })).purged
    },
  }
}

function jobCalls(call: NodeCall, nodeId: number): RemoteJobs & RemotePeek & RemoteJobStatus {
  return {
    async work(request) {
      const { decodeWorkResponse, encodeWorkRequest } = await import('./services/queue-codec.ts')
      return decodeWorkResponse(request, await call('Queues', 'work', encodeWorkRequest(request)))
    },
    async peekJobs(request) {
      const { decodePeekedJobs } = await import('./services/queue-codec.ts')
      return decodePeekedJobs(await call('Queues', 'peekJobs', request))
    },
    async describeJobs(request) {
      const { decodeJobStatus } = await import('./services/jobs-codec.ts')
      return (await call('Jobs', 'describeJobs', { ...request, offsets: [...request.offsets], byId: request.byId })).jobs.map(
        decodeJobStatus,
      )
    },
    async cancelJob(request) {
      const { decodeJobStatus } = await import('./services/jobs-codec.ts')
      const { job } = await call('Jobs', 'cancelJob', request)
      if (job === undefined) throw new TidemarkError('INTERNAL', `node ${nodeId} returned no result`)
      return decodeJobStatus(job)
    },
  }
}

function deadLetterCalls(call: NodeCall): RemoteDeadLetters & RemoteOriginals & RemoteJobRetries & RemoteMoveTasks {
  return {
    retryLetters: async (request) => (await call('Redrive', 'retryLetters', request)).refusals,
    reviveJobs: async (request) => (await call('QueueCoordinator', 'reviveJobs', request)).refusals,
    linkCopies: async (request) => {
      await call('QueueCoordinator', 'linkCopies', request)
    },
    pinRecords: async (request) => {
      await call('QueueCoordinator', 'pinRecords', request)
    },
    endBackoff: async (request) => {
      await call('QueueCoordinator', 'endBackoff', request)
    },
    updateMoveTasks: (request) => call('Redrive', 'updateMoveTasks', request),
    moveMessages: (request) => call('Redrive', 'moveMessages', request),
    async deadLetterPage(request) {
      const { decodePage, encodePageRequest } = await import('./services/dead-letters-codec.ts')
      return decodePage(await call('DeadLetters', `${request.action}DeadLetters`, encodePageRequest(request)))
    },
    async inspectOriginals(request) {
      return (await call('Redrive', 'inspectOriginals', { ...request, claims: [...request.claims] })) as Inspection
    },
    async appendRedriven(request) {
      const { error, notWritten, baseOffset } = await call('Redrive', 'appendRedriven', {
        ...request,
        originOffsets: [...request.originOffsets],
      })
      if (error !== undefined) throw fromErrorDetail(error, notWritten ? 'failed' : 'indeterminate')
      return baseOffset
    },
  }
}

function transactionCalls(call: NodeCall): RemoteTransactions & RemoteTransactionAdmin {
  const transactions = async (): Promise<RemoteTransactions> => (await import('./remote-transactions.ts')).remoteTransactions(call)
  const admin = async (): Promise<RemoteTransactionAdmin> =>
    (await import('./services/transaction-admin-codec.ts')).remoteTransactionAdmin(call)
  return {
    initTransactions: async (request) => (await transactions()).initTransactions(request),
    heartbeatTransaction: async (client) => (await transactions()).heartbeatTransaction(client),
    endTransaction: async (request) => (await transactions()).endTransaction(request),
    registerParticipants: async (request) => (await transactions()).registerParticipants(request),
    resolveTransactions: async (inquiries) => (await transactions()).resolveTransactions(inquiries),
    writeMarkers: async (marker, participants) => (await transactions()).writeMarkers(marker, participants),
    listTransactions: async (request) => (await admin()).listTransactions(request),
    listOpenTransactions: async (request) => (await admin()).listOpenTransactions(request),
    abortTransaction: async (request) => (await admin()).abortTransaction(request),
  }
}
