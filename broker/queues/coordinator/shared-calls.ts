/** The calls to and from the coordinator of the state that the partitions of a queue share (`../limits/shared-state.ts`). */
import { TidemarkError } from '../../../protocol/errors.ts'
import type {
  ChangeSharedQueueRequest,
  PermitRequest,
  PermitResponse,
  RefreshQueueRequest,
} from '../../../protocol/gen/tidemark/v1/queue_coordinator.ts'
import type { RankedQueue } from '../../../protocol/gen/tidemark/v1/queue_records.ts'
import { waitAtMost } from '../../../protocol/retry.ts'
import type { NodeServices } from '../../membership/services.ts'
import type { Sent } from '../../records/method.ts'
import { THIS_NODE } from '../../records/router.ts'
import { type ListQueuesDeps, listQueues } from '../list-queues.ts'
import type { PermitHolding, QueueId, QueueState } from '../state/queue-state.ts'
import { PermitPool } from '../limits/concurrency/permit-pool.ts'
import type { SharedQueue } from '../leader/leader-policies.ts'
import { RateTurns } from '../limits/rate-turns.ts'
import {
  decideShared,
  SHARED_PARTITION,
  type SharedId,
  type SharedRequest,
  type SharedResponse,
  sharedOf,
  sharedRecord,
} from '../limits/shared-state.ts'
import { callCoordinator, type CoordinatorClientDeps, queueIdOf, TIMEOUT_MS } from './coordinator-client.ts'

/** How long a response waits until the next partitions know that it has freed permits. A worker's next request then finds a job. */
const WAKE_WAIT_MS = 100

export type SharedCallDeps = ListQueuesDeps & CoordinatorClientDeps & Pick<NodeServices, 'runtime'>

type QueueRef = Pick<SharedId, 'group' | 'topicId'>

const TURNS = new WeakMap<QueueState, RateTurns>()
const POOLS = new WeakMap<QueueState, PermitPool>()

/** Runs on the coordinator of the shared state. */
export function changeShared(broker: SharedCallDeps, request: Sent<ChangeSharedQueueRequest>): Promise<SharedResponse> {
  if (request.permits !== undefined) return changePermits(broker, request, request.permits)
  return broker.queues.coordinator.change(request.topic, queueIdOf(request, SHARED_PARTITION), (state, nowMs) => {
    const turns = TURNS.get(state) ?? new RateTurns()
    TURNS.set(state, turns)
    const { records, response } = decideShared(state, request, nowMs, turns)
    return { records, respond: () => response }
  })
}

async function changePermits(broker: SharedCallDeps, id: SharedId, request: PermitRequest): Promise<SharedResponse> {
  const { coordinator } = broker.queues
  const { response, turns, unverified } = await coordinator.change(id.topic, queueIdOf(id, SHARED_PARTITION), (state, nowMs) => {
    const pool = POOLS.get(state) ?? new PermitPool()
    POOLS.set(state, pool)
    const shared = sharedOf(state)
    const { holdings, response: permits } = pool.request(shared.holdings, request, nowMs)
    return {
      records: holdings === shared.holdings ? [] : [sharedRecord(state, { ...shared, holdings })],
      respond: () => ({
        response: { filter: shared.filter, waitMs: 0, permits },
        turns: pool.takeTurns(holdings),
        unverified: pool.takeUnverified(holdings, nowMs),
      }),
    }
  })
  // A failed verification is repeated for as long as partitions wait.
  for (const holding of unverified) verifyPermits(broker, id, holding).catch(() => {})
  const woken = turns.map(async ({ member, partition }) => {
    const queue = named(broker, member ?? id)
    if (queue !== undefined) await refreshLeader(broker, queue, partition, { keepsPosition: true })
  })
  if (woken.length > 0) await waitAtMost(broker.runtime.timers, WAKE_WAIT_MS, Promise.all(woken))
  return response
}

async function verifyPermits(broker: SharedCallDeps, id: SharedId, { member, partition, token }: PermitHolding): Promise<void> {
  if (member !== undefined && named(broker, member) === undefined) {
    await broker.catchUp.sync()
    // The leases of a deleted topic are gone.
    if (named(broker, member) === undefined) {
      await changePermits(broker, id, { member, partition, token, nextToken: 0, limit: 0, leasedCount: 0, wantedCount: 0 })
      return
    }
  }
  const queueId = queueIdOf(member ?? id, partition)
  await callCoordinator(broker, queueId, 'QueueCoordinator/VerifyPermits', { ...queueId, token, pool: linkTo(id, member) })
}

/** Adds the name of the topic. Undefined if the topic was deleted. */
function named({ view }: SharedCallDeps, { group, topicId }: QueueRef): SharedId | undefined {
  const topic = view.image.topicNamesById.get(topicId)
  return topic === undefined ? undefined : { group, topic, topicId }
}

/** Converts a member's reference to its pool into the pool's reference to the member, or the reverse. */
function linkTo({ group, topicId }: QueueRef, link: RankedQueue | undefined): RankedQueue | undefined {
  return link && { ...link, group, topicId }
}

async function callPool(broker: SharedCallDeps, queue: QueueRef, request: SharedRequest): Promise<SharedResponse> {
  const id = named(broker, queue)
  if (id === undefined) throw new TidemarkError('UNKNOWN_TOPIC_ID', `the topic with the id ${queue.topicId} was deleted`)
  return callShared(broker, id, request)
}

export async function requestPermits(
  broker: SharedCallDeps,
  queueId: QueueId,
  pool: RankedQueue | undefined,
  request: PermitRequest,
): Promise<PermitResponse> {
  const { permits } = await callPool(broker, pool ?? queueId, { permits: { ...request, member: linkTo(queueId, pool) } })
  return permits as PermitResponse
}

/** Calls `Queues.refresh` on the leader of a partition. Never rejects. */
export async function refreshLeader(
  { router }: SharedCallDeps,
  { group, topic, topicId }: SharedId,
  partition: number,
  { retryMs = 0, ...flags }: Pick<RefreshQueueRequest, 'keepsPosition' | 'needsReport'> & { readonly retryMs?: number },
): Promise<void> {
  const request = { group, topic, topicId, partition, ...flags }
  await router.callLeader(THIS_NODE, request, 'QueueCoordinator/Refresh', request, { timeoutMs: TIMEOUT_MS, retryMs }).catch(() => {})
}

/** Sends a request to the coordinator of the shared state. A repeated reservation only leaves a time slot unused. */
export function callShared(
  broker: SharedCallDeps,
  id: SharedId,
  { initialFilter, filter, starts, permits, pauseMs }: SharedRequest,
): Promise<SharedResponse> {
  const request = { group: id.group, topic: id.topic, topicId: id.topicId, initialFilter, filter, starts, permits, pauseMs }
  const retryMs = broker.router.failoverMs
  return callCoordinator(broker, queueIdOf(id, SHARED_PARTITION), 'QueueCoordinator/ChangeShared', request, { retryMs })
}

export function sharedQueue(broker: SharedCallDeps, id: SharedId, partition: number): SharedQueue {
  return {
    name: id,
    isNew: async () => (await listQueues(broker, id, broker.router.failoverMs)).every(({ isProvisional }) => isProvisional === true),
    call: (request) => callShared(broker, id, request),
    reserve: async (pool, starts) =>
      (await callPool(broker, pool ?? id, { starts: { ...starts, partition, member: linkTo(id, pool) } })).waitMs,
    exists: ({ topicId }) => broker.view.image.topicNamesById.has(topicId),
  }
}
