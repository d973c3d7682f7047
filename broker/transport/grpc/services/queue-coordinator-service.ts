/** The `QueueCoordinator` service, which only other nodes call. */
import type {
  ChangeSharedQueueRequest,
  ClaimIdsRequest,
  HoldResultsRequest,
  ListQueueStatesRequest,
  PeekQueueStateRequest,
  PurgeQueueStateRequest,
  QueueCoordinatorServer,
  RefreshQueueRequest,
  ReleaseHoldsRequest,
  ReportRetentionRequest,
  ResetQueueStateRequest,
  VerifyPermitsRequest,
} from '../../../../protocol/gen/tidemark/v1/queue_coordinator.ts'
import type { Broker } from '../../../broker.ts'
import { changeShared, hasPolicies } from '../../../queues/coordinator/shared-calls.ts'
import { THIS_NODE } from '../../../records/router.ts'
import { handlersFor, same, unary } from '../calls.ts'
import { decodeDecideRequest, encodeDecided, encodeListing } from './queue-coordinator-codec.ts'

export function createQueueCoordinatorService(broker: Broker): QueueCoordinatorServer {
  const handle = handlersFor(broker)
  return {
    decide: handle(
      decodeDecideRequest,
      (_, { queues }, { topic, place, request }) => queues.coordinator.decide(topic, place, request),
      encodeDecided,
    ),
    list: handle(
      same,
      async (_, { queues }, { group, topicId, topicIds }: ListQueueStatesRequest) =>
        queues.coordinator.listCurrent({
          group: group || undefined,
          topicId: topicId || undefined,
          topicIds: topicIds.length > 0 ? topicIds : undefined,
        }),
      encodeListing,
    ),
    peek: handle(
      same,
      (_, { queues }, { maxJobs, fromOffset, state, ...place }: PeekQueueStateRequest) =>
        queues.coordinator.peek(place, maxJobs, { fromOffset, state }),
      (peeked) => ({ ...peeked, jobs: [...peeked.jobs] }),
    ),
    purge: handle(
      same,
      (_, { queues }, { topic, upTo, logStartOffset: from, gaps, includesLeased, ...place }: PurgeQueueStateRequest) =>
        queues.coordinator.purge(topic, place, { from, upTo, gaps, includesLeased }),
      (purged) => ({ purged }),
    ),
    reset: handle(
      same,
      (_, { queues }, { topic, offset, ...place }: ResetQueueStateRequest) => queues.coordinator.reset(topic, place, offset),
      () => ({}),
    ),
    reportRetention: handle(
      same,
      (_, { queues }, { group, topicId, partition, ...report }: ReportRetentionRequest) =>
        queues.coordinator.reportRetention({ group, topicId, partition }, report),
      () => ({}),
    ),
    changeShared: handle(
      same,
      (_, node, { initialFilter, filter, starts, permits, pauseMs, ...id }: ChangeSharedQueueRequest) =>
        changeShared(node, id, { initialFilter: initialFilter?.conditions, filter: filter?.conditions, starts, permits, pauseMs }),
      ({ filter, permits, ...response }) => ({ ...response, filter: [...filter], permits }),
    ),
    verifyPermits: handle(
      same,
      (_, { queues }, { token, pool, ...place }: VerifyPermitsRequest) => queues.coordinator.verifyPermits(place, token, pool),
      () => ({}),
    ),
    claimIds: handle(same, (_, { queues }, request: ClaimIdsRequest) => queues.deduplicator.claim(request), same),
    holdResults: handle(same, (_, { queues }, request: HoldResultsRequest) => queues.holds.change(request), same),
    ...jobCalls(broker),
    releaseHolds: handle(same, (_, { queues }, request: ReleaseHoldsRequest) => queues.holds.releaseInShard(request), same),
    refresh: handle(
      same,
      async (_, { queues }, { topic, keepsPosition, needsReport, ...place }: RefreshQueueRequest) => {
        // The caller may have just raised the feature level, below which the leader does not read the shared state.
        if (keepsPosition !== true && !hasPolicies(broker)) await broker.catchUp.sync()
        return queues.refresh(topic, place, keepsPosition, needsReport)
      },
      (waitingCount) => ({ waitingCount }),
    ),
  }
}

function jobCalls(
  broker: Broker,
): Pick<QueueCoordinatorServer, 'freeIds' | 'reviveJobs' | 'linkCopies' | 'endBackoff' | 'pinRecords' | 'findDelayedJob'> {
  const { deduplicator, retries } = broker.queues
  return {
    freeIds: unary((request) => deduplicator.free(request)),
    reviveJobs: unary(async (request) => ({ refusals: await retries.revive(request) })),
    linkCopies: unary((request) => retries.link(request).then(() => ({}))),
    pinRecords: unary((request) => broker.queues.retentionGuard.pin(request).then(() => ({}))),
    endBackoff: unary((request) => retries.endBackoff(request).then(() => ({}))),
    findDelayedJob: unary(async (request) => (await broker.lazySchedules.load()).findJob(request, { ...THIS_NODE, isForwarded: true })),
  }
}
