/** The calls between the leaders of partitions and the coordinators of their queues. */
import type {
  ChangeSharedQueueRequest,
  ClaimIdsRequest,
  HoldResultsRequest,
  ListQueueStatesRequest,
  PeekQueueStateRequest,
  PurgeQueueStateRequest,
  ReleaseHoldsRequest,
  ReportRetentionRequest,
  ResetQueueStateRequest,
  VerifyPermitsRequest,
} from '../../protocol/gen/tidemark/v1/queue_coordinator.ts'
import type { Broker } from '../broker.ts'
import { changeShared } from '../queues/coordinator/shared-calls.ts'
import type { MethodTable } from '../records/method.ts'
import { THIS_NODE } from '../records/router.ts'
import { coded, same } from './coded.ts'
import { decodeDecideRequest, encodeDecided, encodeListing } from './queue-coordinator-codec.ts'

export const QUEUE_COORDINATOR_METHODS: MethodTable<Broker, 'QueueCoordinator'> = {
  'QueueCoordinator/Decide': {
    run: coded(
      decodeDecideRequest,
      (_, { queues }, { topic, place, request }) => queues.coordinator.decide(topic, place, request),
      encodeDecided,
    ),
  },
  'QueueCoordinator/List': {
    run: coded(
      same,
      async (_, { queues }, { group, topicId, topicIds }: ListQueueStatesRequest) =>
        queues.coordinator.listCurrent({
          group: group || undefined,
          topicId: topicId || undefined,
          topicIds: topicIds.length > 0 ? topicIds : undefined,
        }),
      encodeListing,
    ),
  },
  'QueueCoordinator/Peek': {
    run: coded(
      same,
      (_, { queues }, { maxJobs, fromOffset, state, ...place }: PeekQueueStateRequest) =>
        queues.coordinator.peek(place, maxJobs, { fromOffset, state }),
      (peeked) => ({ ...peeked, jobs: [...peeked.jobs] }),
    ),
  },
  'QueueCoordinator/Purge': {
    run: coded(
      same,
      (_, { queues }, { topic, upTo, logStartOffset: from, gaps, includesLeased, ...place }: PurgeQueueStateRequest) =>
        queues.coordinator.purge(topic, place, { from, upTo, gaps, includesLeased }),
      (purged) => ({ purged }),
    ),
  },
  'QueueCoordinator/Reset': {
    run: (_, { queues }, { topic, offset, ...place }: ResetQueueStateRequest) => queues.coordinator.reset(topic, place, offset),
  },
  'QueueCoordinator/ReportRetention': {
    run: (_, { queues }, { group, topicId, partition, ...report }: ReportRetentionRequest) =>
      queues.coordinator.reportRetention({ group, topicId, partition }, report),
  },
  'QueueCoordinator/ChangeShared': {
    run: coded(
      same,
      (_, node, { initialFilter, filter, starts, permits, pauseMs, ...id }: ChangeSharedQueueRequest) =>
        changeShared(node, id, { initialFilter: initialFilter?.conditions, filter: filter?.conditions, starts, permits, pauseMs }),
      ({ filter, permits, ...response }) => ({ ...response, filter: [...filter], permits }),
    ),
  },
  'QueueCoordinator/VerifyPermits': {
    run: (_, { queues }, { token, pool, ...place }: VerifyPermitsRequest) => queues.coordinator.verifyPermits(place, token, pool),
  },
  'QueueCoordinator/ClaimIds': { run: (_, { queues }, request: ClaimIdsRequest) => queues.deduplicator.claim(request) },
  'QueueCoordinator/HoldResults': { run: (_, { queues }, request: HoldResultsRequest) => queues.holds.change(request) },
  'QueueCoordinator/ReleaseHolds': { run: (_, { queues }, request: ReleaseHoldsRequest) => queues.holds.releaseInShard(request) },
  'QueueCoordinator/Refresh': {
    run: async (_, broker, { topic, keepsPosition, needsReport, ...place }) => {
      return { waitingCount: broker.queues.refresh(topic, place, keepsPosition, needsReport) }
    },
  },
  'QueueCoordinator/FreeIds': { run: (_, broker, request) => broker.queues.deduplicator.free(request) },
  'QueueCoordinator/ReviveJobs': { run: async (_, { queues }, request) => ({ refusals: await queues.retries.revive(request) }) },
  'QueueCoordinator/LinkCopies': { run: (_, broker, request) => broker.queues.retries.link(request) },
  'QueueCoordinator/PinRecords': { run: (_, broker, request) => broker.queues.retentionGuard.pin(request) },
  'QueueCoordinator/EndBackoff': { run: (_, broker, request) => broker.queues.retries.endBackoff(request) },
  'QueueCoordinator/FindDelayedJob': {
    run: (_, broker, request) => broker.schedules.findJob(request, { ...THIS_NODE, isForwarded: true }),
  },
}
