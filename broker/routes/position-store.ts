/**
 * Loads and commits the positions of routes at the coordinators of their groups.
 *
 * Every commit is a compare-and-set, and a partition has at most one pending position. If several nodes copy the same records, such as
 * a former leader and its successor, only one of them can commit.
 */
import { TidemarkError } from '../../protocol/errors.ts'
import type { ClearRoutePositionsResponse, CommitRoutePositionsRequest } from '../../protocol/gen/tidemark/v1/route_coordinator.ts'
import { loadCommittedIn } from '../groups/committed-offsets.ts'
import { groupConfigOf } from '../groups/group-config.ts'
import type { GroupState } from '../groups/group-state.ts'
import type { LiveGroup } from '../groups/live-group.ts'
import { type CommitResult, commitOffsets, deleteGroup } from '../groups/offsets.ts'
import { type CommittedOffset, offsetsContext, waitForPendingOffsets } from '../groups/operations/groups.ts'
import { decideStaging } from '../groups/operations/stage-offsets.ts'
import { partitionKey } from '../groups/partition-keys.ts'
import { hasPendingOffset } from '../groups/pending-offsets.ts'
import { type Target, THIS_NODE } from '../records/router.ts'
import { isRouteMetadata } from './position.ts'
import type { RouteServices } from './services.ts'

const TIMEOUT_MS = 15_000

/** The name of the routes' produce budget. */
export const PURPOSE = 'routes'

/** Returns the committed offsets of a route in one topic, by partition. A result that is out of date makes the next commit fail. */
export async function loadOffsets(broker: RouteServices, name: string, topicId: string): Promise<Map<number, CommittedOffset>> {
  await broker.groups.topic.ensure()
  return loadCommittedIn(broker, name, topicId, TIMEOUT_MS)
}

/** Commits positions, or stages them in a transaction, in one attempt. */
export async function commitPositions(broker: RouteServices, request: CommitRoutePositionsRequest): Promise<void> {
  await broker.router.callLeader(THIS_NODE, await coordinatorOf(broker, request.name), 'RouteCoordinator/CommitRoutePositions', request)
}

/** Deletes the group that a deleted route has left behind, if any. */
export async function clearPositions(broker: RouteServices, name: string): Promise<ClearRoutePositionsResponse> {
  const { router } = broker
  const coordinator = await coordinatorOf(broker, name)
  return router.callLeader(THIS_NODE, coordinator, 'RouteCoordinator/ClearRoutePositions', { name }, { retryMs: router.failoverMs })
}

export async function commitAtCoordinator(broker: RouteServices, request: CommitRoutePositionsRequest): Promise<void> {
  const { name, topicId, transaction } = request
  broker.checkServing()
  const { transactions } = broker.groups
  const shard = await broker.groups.shardOf(name)
  // The producer's previous transaction may have committed, so its positions must not be replaced before its marker arrives.
  const isBlocked = ({ state }: LiveGroup): boolean =>
    (transaction !== undefined && (state.pending.get(transaction.producerId)?.epoch ?? transaction.epoch) < transaction.epoch) ||
    request.partitions.some(({ partition }) => hasPendingOffset(state, partitionKey(topicId, partition), transaction?.producerId))
  await waitForPendingOffsets(broker, shard.entities.get(name), isBlocked)
  await shard.change(name, (live) => {
    const { state } = live
    const { image } = broker.view
    const route = image.routes.get(name)
    if (route?.routeId !== request.routeId || groupConfigOf(image, name).paused) throw conflict(`route ${name} is paused or deleted`)
    if (isBlocked(live))
      throw new TidemarkError('CONCURRENT_TRANSACTIONS', `an earlier transaction of route ${name} is still open`, { outcome: 'failed' })
    checkExpectedOffsets(state, request)
    const partitions = request.partitions.map((change) => ({ ...change, topic: route.source, topicId, assignedEpoch: 0 }))
    const commit = { memberId: '', instanceId: '', isUnfenced: true, partitions }
    if (transaction === undefined) return decisionOf(commitOffsets(state, { ...commit, mayGoBack: true }, offsetsContext(broker, state)))
    const staged = { ...transaction, number: undefined }
    transactions.fences.of(name, transaction.producerId).checkOpen(staged, state.pending.get(transaction.producerId))
    return decisionOf(decideStaging(broker, { transactions, shard, live }, { ...commit, transaction: staged, isAllOrNone: true }))
  })
}

function checkExpectedOffsets({ offsets }: GroupState, { name, topicId, partitions }: CommitRoutePositionsRequest): void {
  for (const { partition, expectedOffset } of partitions)
    if (offsets.get(partitionKey(topicId, partition))?.offset !== expectedOffset)
      throw conflict(`the position of route ${name} in partition ${partition} has changed`)
}

function decisionOf<Records>({ records, results }: { readonly records: Records; readonly results: readonly CommitResult[] }) {
  for (const { error } of results) if (error !== undefined) throw error
  return { records, respond: () => undefined, isProgress: true }
}

export async function clearAtCoordinator(broker: RouteServices, name: string): Promise<ClearRoutePositionsResponse> {
  broker.checkServing()
  await broker.catchUp.requireSync()
  const shard = await broker.groups.shardOf(name)
  let isConsumerGroup = false
  await shard.changeInPieces(name, ({ state, classic, isGone }) => {
    if (isGone || broker.view.image.routes.has(name)) return []
    const hasConsumerOffsets = state.offsets.size > 0 && ![...state.offsets.values()].some(({ metadata }) => isRouteMetadata(metadata))
    isConsumerGroup = hasConsumerOffsets || state.members.size + classic.members.size > 0
    return isConsumerGroup ? [] : deleteGroup(state)
  })
  return { isConsumerGroup }
}

async function coordinatorOf({ groups: { topic } }: RouteServices, name: string): Promise<Target> {
  await topic.ensure()
  return { topic: topic.name, partition: topic.partitionOf(name)?.number ?? 0 }
}

function conflict(message: string): TidemarkError {
  return new TidemarkError('INVALID_UPDATE_VERSION', message, { outcome: 'failed' })
}
