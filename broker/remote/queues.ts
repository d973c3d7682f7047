/** The calls that the router forwards for the queues. */
import type { RemoteLogSizes } from '../previews/settings-effects.ts'
import type { RemoteBacklogs } from '../backlogs/operations/describe-backlog.ts'
import type { RemoteOriginals } from '../queues/dead-letters/originals.ts'
import type { RemoteMoveTasks } from '../queues/move-tasks/tasks.ts'
import type { RemotePeek } from '../queues/operations/at-leader.ts'
import type { RemoteDeadLetters } from '../queues/operations/dead-letters.ts'
import type { RemoteJobs } from '../queues/operations/jobs.ts'
import type { RemoteJobOptions } from '../queues/coordinator/option-services.ts'
import type { RemoteJobStatus } from '../queues/status/job-queries.ts'
import type { RemoteQueues } from '../queues/coordinator/remote-queues.ts'
import type { RemoteJobRetries } from '../queues/retries/job-retries.ts'
import { fromErrorDetail } from '../../protocol/grpc/error-wire.ts'
import { TidemarkError } from '../../protocol/errors.ts'
import type { TrackedJob } from '../queues/coordinator/coordinator.ts'
import type { Inspection } from '../queues/dead-letters/originals.ts'
import { decodePage, encodePageRequest } from '../api/dead-letters-codec.ts'
import { decodeJobStatus } from '../api/jobs-codec.ts'
import { decodePeekedJobs, decodeWorkResponse, encodeWorkRequest } from '../api/queue-codec.ts'
import { decodeDecided, decodeListing, encodeDecideRequest } from '../api/queue-coordinator-codec.ts'
import type { RemoteNode } from '../records/remote-node.ts'

type NodeCall = RemoteNode['call']

export type Remote = RemoteQueues &
  RemoteJobOptions &
  RemoteJobRetries &
  RemoteJobStatus &
  RemoteJobs &
  RemotePeek &
  RemoteOriginals &
  RemoteDeadLetters &
  RemoteMoveTasks &
  RemoteBacklogs &
  RemoteLogSizes

export function remoteCalls(call: NodeCall, nodeId: number): Remote {
  return {
    describeBacklog: async (topic) => (await call('Backlogs/DescribeBacklog', { topic })).partitions,
    describeLogs: async (topic) => (await call('Log/DescribeLogs', { topics: [topic] })).partitions,
    ...queueCalls(call),
    ...jobCalls(call, nodeId),
    ...deadLetterCalls(call),
  }
}

function queueCalls(call: NodeCall): RemoteQueues & RemoteJobOptions {
  return {
    async decideJobs(topic, queueId, request) {
      return decodeDecided(await call('QueueCoordinator/Decide', encodeDecideRequest(topic, queueId, request)))
    },
    async listQueues({ group = '', topicId = '', topicIds = [] }) {
      return decodeListing(await call('QueueCoordinator/List', { group, topicId, topicIds: [...topicIds] }))
    },
    resetQueue: async (topic, queueId, offset) => {
      await call('QueueCoordinator/Reset', { ...queueId, topic, offset })
    },
    reportRetention: async (queueId, report) => {
      await call('QueueCoordinator/ReportRetention', { ...queueId, ...report })
    },
    async refreshQueue(topic, queueId, keepsPosition, needsReport) {
      return (await call('QueueCoordinator/Refresh', { ...queueId, topic, keepsPosition, needsReport })).waitingCount
    },
    changeSharedQueue({ group, topic, topicId }, request) {
      const [initialFilter, filter] = [request.initialFilter, request.filter].map((given) => given && { conditions: [...given] })
      const { starts, permits, pauseMs } = request
      return call('QueueCoordinator/ChangeShared', { group, topic, topicId, initialFilter, filter, starts, permits, pauseMs })
    },
    verifyPermits: async (queueId, token, pool) => {
      await call('QueueCoordinator/VerifyPermits', { ...queueId, token, pool })
    },
    claimIds: (request) => call('QueueCoordinator/ClaimIds', request),
    freeIds: (request) => call('QueueCoordinator/FreeIds', request),
    holdResults: (request) => call('QueueCoordinator/HoldResults', request),
    releaseHolds: (request) => call('QueueCoordinator/ReleaseHolds', request),
    async peekQueue(queueId, maxJobs, filter) {
      const { jobs, ...progress } = await call('QueueCoordinator/Peek', { ...queueId, ...filter, maxJobs })
      return { jobs: jobs as readonly TrackedJob[], ...progress, nextOffset: progress.nextOffset }
    },
    async purgeQueue(topic, queueId, { from, ...range }) {
      return (await call('QueueCoordinator/Purge', { ...queueId, topic, ...range, logStartOffset: from })).purged
    },
  }
}

function jobCalls(call: NodeCall, nodeId: number): RemoteJobs & RemotePeek & RemoteJobStatus {
  return {
    async work(request) {
      return decodeWorkResponse(request, await call('Queues/Work', encodeWorkRequest(request)))
    },
    async peekJobs(request) {
      return decodePeekedJobs(await call('Queues/PeekJobs', request))
    },
    async describeJobs(request) {
      return (await call('Jobs/DescribeJobs', { ...request, offsets: [...request.offsets], byId: request.byId })).jobs.map(decodeJobStatus)
    },
    async cancelJob(request) {
      const { job } = await call('Jobs/CancelJob', request)
      if (job === undefined) throw new TidemarkError('INTERNAL', `node ${nodeId} returned no result`)
      return decodeJobStatus(job)
    },
  }
}

function deadLetterCalls(call: NodeCall): RemoteDeadLetters & RemoteOriginals & RemoteJobRetries & RemoteMoveTasks {
  return {
    retryLetters: async (request) => (await call('Redrive/RetryLetters', request)).refusals,
    reviveJobs: async (request) => (await call('QueueCoordinator/ReviveJobs', request)).refusals,
    linkCopies: async (request) => {
      await call('QueueCoordinator/LinkCopies', request)
    },
    pinRecords: async (request) => {
      await call('QueueCoordinator/PinRecords', request)
    },
    endBackoff: async (request) => {
      await call('QueueCoordinator/EndBackoff', request)
    },
    updateMoveTasks: (request) => call('Redrive/UpdateMoveTasks', request),
    moveMessages: (request) => call('Redrive/MoveMessages', request),
    async deadLetterPage(request) {
      return decodePage(
        await call(
          (
            { list: 'DeadLetters/ListDeadLetters', redrive: 'DeadLetters/RedriveDeadLetters', drop: 'DeadLetters/DropDeadLetters' } as const
          )[request.action],
          encodePageRequest(request),
        ),
      )
    },
    async inspectOriginals(request) {
      return (await call('Redrive/InspectOriginals', { ...request, claims: [...request.claims] })) as Inspection
    },
    async appendRedriven(request) {
      const { error, notWritten, baseOffset } = await call('Redrive/AppendRedriven', {
        ...request,
        originOffsets: [...request.originOffsets],
      })
      if (error !== undefined) throw fromErrorDetail(error, notWritten ? 'failed' : 'indeterminate')
      return baseOffset
    },
  }
}
