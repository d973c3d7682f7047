/** The calls between the leaders of partitions and the coordinators of their queues. */
import type { Broker } from '../broker.ts'
import { decodeRound, encodeDecided } from '../queues/coordinator/round-codec.ts'
import { changeShared } from '../queues/coordinator/shared-calls.ts'
import type { MethodTable } from '../records/method.ts'
import { THIS_NODE } from '../records/router.ts'

export const QUEUE_COORDINATOR_METHODS: MethodTable<Broker, 'QueueCoordinator'> = {
  'QueueCoordinator/Decide': {
    run: async (_, { queues }, request) => {
      const { topic, group, topicId, partition } = request
      return encodeDecided(await queues.coordinator.decide(topic, { group, topicId, partition }, decodeRound(request)))
    },
  },
  'QueueCoordinator/List': { kind: 'read', run: (_, { queues }, request) => queues.coordinator.listCurrent(request) },
  'QueueCoordinator/Peek': { kind: 'read', run: (_, { queues }, request) => queues.coordinator.peek(request) },
  'QueueCoordinator/Purge': { kind: 'idempotent', run: (_, { queues }, request) => queues.coordinator.purge(request) },
  'QueueCoordinator/Reset': { kind: 'idempotent', run: (_, { queues }, request) => queues.coordinator.reset(request) },
  'QueueCoordinator/ReportRetention': { kind: 'idempotent', run: (_, { queues }, request) => queues.coordinator.reportRetention(request) },
  'QueueCoordinator/ChangeShared': { kind: 'idempotent', run: (_, broker, request) => changeShared(broker, request) },
  'QueueCoordinator/VerifyPermits': { kind: 'idempotent', run: (_, { queues }, request) => queues.coordinator.verifyPermits(request) },
  'QueueCoordinator/ClaimIds': { kind: 'idempotent', run: (_, { queues }, request) => queues.deduplicator.claim(request) },
  'QueueCoordinator/FreeIds': { kind: 'idempotent', run: (_, { queues }, request) => queues.deduplicator.free(request) },
  'QueueCoordinator/ChangeIds': { kind: 'idempotent', run: (_, { queues }, request) => queues.ids.change(request) },
  'QueueCoordinator/HoldResults': { kind: 'idempotent', run: (_, { queues }, request) => queues.holds.change(request) },
  'QueueCoordinator/ReleaseHolds': { kind: 'idempotent', run: (_, { queues }, request) => queues.holds.releaseInShard(request) },
  'QueueCoordinator/Refresh': { kind: 'idempotent', run: (_, { queues }, request) => queues.refresh(request) },
  'QueueCoordinator/ReviveJobs': {
    kind: 'idempotent',
    run: async (_, { queues }, request) => ({ refusals: await queues.retries.revive(request) }),
  },
  'QueueCoordinator/LinkCopies': { kind: 'idempotent', run: (_, { queues }, request) => queues.retries.link(request) },
  'QueueCoordinator/PinRecords': { kind: 'idempotent', run: (_, { queues }, request) => queues.retentionGuard.pin(request) },
  'QueueCoordinator/EndBackoff': { kind: 'idempotent', run: (_, { queues }, request) => queues.retries.endBackoff(request) },
  'QueueCoordinator/FindDelayedJob': {
    kind: 'idempotent',
    run: (_, broker, request) => broker.schedules.findJob(request, { ...THIS_NODE, isForwarded: true }),
  },
}
