/** The calls to and from the coordinator of the state that the partitions of a queue share (`shared-state.ts`). */
import { enableFeature } from '../../../controller/enable-feature.ts'
import { levelOf } from '../../../controller/metadata/feature-levels.ts'
import { TidemarkError } from '../../../protocol/errors.ts'
import type { TopicPartition } from '../../../protocol/ids.ts'
import { waitAtMost } from '../../../protocol/retry.ts'
import type { NodeServices } from '../../membership/services.ts'
import { THIS_NODE } from '../../records/router.ts'
import { type ListQueuesDeps, listQueues } from '../list-queues.ts'
import type { QueueId, QueueState } from '../queue-state.ts'
import { PermitPool, type PermitRequest, type PermitResponse } from './concurrency/permit-pool.ts'
import type { SharedQueue } from './leader-policies.ts'
import { RateTurns } from './rate-turns.ts'
import {
  decideShared,
  SHARED_PARTITION,
  type SharedId,
  type SharedRequest,
  type SharedResponse,
  sharedOf,
  sharedRecord,
} from './shared-state.ts'

const TIMEOUT_MS = 5000

/** How long a response waits until the next partitions know that it has freed permits. A worker's next request then finds a job. */
const WAKE_WAIT_MS = 100

export type SharedCallDeps = ListQueuesDeps &
  Pick<NodeServices, 'view' | 'runtime'> & {
    readonly queues: {
      coordinatorOf(queueId: QueueId): Promise<TopicPartition>
      refresh(topic: string, queueId: QueueId, keepsPosition: boolean): number
    }
  }

const TURNS = new WeakMap<QueueState, RateTurns>()
const POOLS = new WeakMap<QueueState, PermitPool>()

/** Runs on the coordinator of the shared state. */
export function changeShared(broker: SharedCallDeps, id: SharedId, request: SharedRequest): Promise<SharedResponse> {
  if (request.permits !== undefined) return changePermits(broker, id, request.permits)
  return broker.queues.coordinator.change(id.topic, queueIdOf(id, SHARED_PARTITION), (state, nowMs) => {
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
  for (const { partition, token } of unverified) verifyPermits(broker, queueIdOf(id, partition), token).catch(() => {})
  const woken = turns.map((partition) => refreshLeader(broker, id, partition, { keepsPosition: true }))
  if (woken.length > 0) await waitAtMost(broker.runtime.timers, WAKE_WAIT_MS, Promise.all(woken))
  return response
}

async function verifyPermits({ router, queues }: SharedCallDeps, queueId: QueueId, token: number): Promise<void> {
  await router.toLeader(THIS_NODE, await queues.coordinatorOf(queueId), {
    kind: 'idempotent',
    timeoutMs: TIMEOUT_MS,
    local: () => queues.coordinator.verifyPermits(queueId, token),
    remote: (node) => node.verifyPermits(queueId, token),
  })
}

export async function requestPermits(broker: SharedCallDeps, queueId: QueueId, request: PermitRequest): Promise<PermitResponse> {
  const topic = broker.view.image.topicNamesById.get(queueId.topicId)
  if (topic === undefined) throw new TidemarkError('UNKNOWN_TOPIC_ID', `the topic with the id ${queueId.topicId} was deleted`)
  const { permits } = await callShared(broker, { ...queueId, topic }, { permits: request })
  if (permits === undefined) throw new TidemarkError('UPGRADE_REQUIRED', 'cannot use limits.concurrency until every node is upgraded')
  return permits
}

/** Calls `Queues.refresh` on the leader of a partition. Never rejects. */
export async function refreshLeader(
  { router, queues }: SharedCallDeps,
  id: SharedId,
  partition: number,
  { keepsPosition, retryMs = 0 }: { readonly keepsPosition: boolean; readonly retryMs?: number },
): Promise<void> {
  const queueId = queueIdOf(id, partition)
  const target = { ...id, partition }
  const refreshed = router.toLeader(THIS_NODE, target, {
    kind: 'idempotent',
    timeoutMs: TIMEOUT_MS,
    retryMs,
    local: () => queues.refresh(id.topic, queueId, keepsPosition),
    remote: (node) => node.refreshQueue(id.topic, queueId, keepsPosition),
  })
  await refreshed.catch(() => {})
}

function queueIdOf({ group, topicId }: SharedId, partition: number): QueueId {
  return { group, topicId, partition }
}

/** Sends a request to the coordinator of the shared state. A repeated reservation only leaves a time slot unused. */
export async function callShared(broker: SharedCallDeps, id: SharedId, request: SharedRequest): Promise<SharedResponse> {
  const { router, queues } = broker
  return router.toLeader(THIS_NODE, await queues.coordinatorOf({ ...id, partition: SHARED_PARTITION }), {
    kind: 'idempotent',
    timeoutMs: TIMEOUT_MS,
    retryMs: router.failoverMs,
    local: () => changeShared(broker, id, request),
    remote: (node) => node.changeSharedQueue(id, request),
  })
}

/** Whether any queue of the cluster can have shared state. */
export function hasPolicies({ view }: Pick<NodeServices, 'view'>): boolean {
  return view.image.featureLevel >= levelOf('queue-policies')
}

export function sharedQueue(broker: SharedCallDeps & Pick<NodeServices, 'controller'>, id: SharedId, partition: number): SharedQueue {
  return {
    name: id,
    isEnabled: () => hasPolicies(broker),
    enable: () => enableFeature(broker, 'queue-policies'),
    isNew: async () => (await listQueues(broker, id, broker.router.failoverMs)).every(({ isProvisional }) => isProvisional === true),
    call: ({ starts, ...request }) => callShared(broker, id, { ...request, starts: starts && { ...starts, partition } }),
  }
}
