/** Calls the coordinator of the state that the partitions of a queue share (`shared-state.ts`). */
import { enableFeature } from '../../../controller/enable-feature.ts'
import { levelOf } from '../../../controller/metadata/feature-levels.ts'
import type { TopicPartition } from '../../../protocol/ids.ts'
import type { NodeServices } from '../../membership/services.ts'
import { THIS_NODE } from '../../records/router.ts'
import type { QueueCoordinator } from '../coordinator.ts'
import { type ListQueuesDeps, listQueues } from '../list-queues.ts'
import type { QueueId, QueueState } from '../queue-state.ts'
import type { SharedQueue } from './leader-policies.ts'
import { RateTurns } from './rate-turns.ts'
import { decideShared, SHARED_PARTITION, type SharedId, type SharedRequest, type SharedResponse } from './shared-state.ts'

const TIMEOUT_MS = 5000

export type SharedCallDeps = ListQueuesDeps &
  Pick<NodeServices, 'view'> & { readonly queues: { coordinatorOf(queueId: QueueId): Promise<TopicPartition> } }

const TURNS = new WeakMap<QueueState, RateTurns>()

/** Runs on the coordinator of the shared state. */
export function changeShared(coordinator: QueueCoordinator, { group, topic, topicId }: SharedId, request: SharedRequest) {
  return coordinator.change(topic, { group, topicId, partition: SHARED_PARTITION }, (state, nowMs) => {
    const turns = TURNS.get(state) ?? new RateTurns()
    TURNS.set(state, turns)
    const { records, response } = decideShared(state, request, nowMs, turns)
    return { records, respond: () => response }
  })
}

/** Sends a request to the coordinator of the shared state. A repeated reservation only leaves a time slot unused. */
export async function callShared({ router, queues }: SharedCallDeps, id: SharedId, request: SharedRequest): Promise<SharedResponse> {
  return router.toLeader(THIS_NODE, await queues.coordinatorOf({ ...id, partition: SHARED_PARTITION }), {
    kind: 'idempotent',
    timeoutMs: TIMEOUT_MS,
    retryMs: router.failoverMs,
    local: () => changeShared(queues.coordinator, id, request),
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
