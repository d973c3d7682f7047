/** Stages a group's offsets in a transaction. They stay pending until the transaction ends. */
import { TidemarkError } from '../../../protocol/errors.ts'
import { TRANSACTION_EPOCH_MAX } from '../../../protocol/transactions/limits.ts'
import type { RequestContext } from '../../access/request-context.ts'
import { invalidRequest } from '../../limits/request-checks.ts'
import type { ProducerEpoch } from '../../transactions/markers.ts'
import type { Transactions } from '../../transactions/transactions.ts'
import type { GroupShard } from '../coordinator.ts'
import type { GroupTransactions } from '../group-transactions.ts'
import type { LiveGroup } from '../live-group.ts'
import type { CommitResult, Committed, NamedPartition } from '../offsets.ts'
import { type PartitionKey, partitionKey } from '../partition-keys.ts'
import { hasPendingOffset } from '../pending-offsets.ts'
import type { TopicView } from '../topic-view.ts'
import { type Staging, stageOffsets } from '../transactional-offsets.ts'
import { checkGroupGrowth, checkGroupLimit, nodeOffsetLimit } from './group-limit.ts'
import {
  authorizeCommit,
  type CommitOffsetsRequest,
  type GroupsDeps,
  offsetsContext,
  resolveOffsets,
  waitForPendingOffsets,
} from './groups.ts'

export type StageOffsetsDeps = GroupsDeps & { readonly transactions: Transactions }

/**
 * Stages offsets in a transaction of the client library. They are fenced like a plain commit. Returns one result per partition, in request
 * order. If any has an error, nothing was staged.
 */
export async function stageLibraryOffsets(
  context: RequestContext,
  broker: StageOffsetsDeps,
  request: CommitOffsetsRequest & { readonly transaction: ProducerEpoch & { readonly requireStable: boolean } },
): Promise<readonly CommitResult[]> {
  const { group, memberId = '', instanceId = '', transaction } = request
  const { producerId, epoch, requireStable } = transaction
  const refusals = request.partitions.map(await authorizeCommit(context, broker, request))
  if (request.mayGoBack) throw invalidRequest('an offset in a transaction cannot move backwards (rewind)')
  if (epoch < 0 || epoch > TRANSACTION_EPOCH_MAX)
    throw invalidRequest(`the producer epoch is ${epoch}, but must be from 0 to ${TRANSACTION_EPOCH_MAX}`)
  if (refusals.some((refusal) => refusal !== undefined))
    return request.partitions.map(({ topic, partition }, at) => ({ topic, partition, error: refusals[at], offset: 0 }))
  await broker.transactions.enable()
  const partitions = await resolveOffsets(broker, request.partitions)
  const { transactions } = broker.groups
  const shard = await broker.groups.shardOf(group)
  const mustBeStable = requireStable ? keysOf(partitions, broker.groups.topics) : []
  // The producer's previous transaction may have committed, so its offsets must not be replaced before its marker arrives.
  const isBlocked = ({ state }: LiveGroup): boolean =>
    (state.pending.get(producerId)?.epoch ?? epoch) < epoch || mustBeStable.some((key) => hasPendingOffset(state, key, producerId))
  await waitForPendingOffsets(broker, shard.entities.get(group), isBlocked)
  return shard.change(group, (live) => {
    transactions.fences.of(group, producerId).checkOpen(transaction, live.state.pending.get(producerId))
    if (isBlocked(live)) {
      const message = `an earlier transaction still has pending offsets in group ${group}`
      throw new TidemarkError('CONCURRENT_TRANSACTIONS', message, { outcome: 'failed' })
    }
    if (live.waitingResetCount > 0 && !live.state.pending.has(producerId))
      throw new TidemarkError('CONCURRENT_TRANSACTIONS', `the offsets of group ${group} are being reset`, { outcome: 'failed' })
    if (memberId === '') live.classic.checkCommit(undefined, broker.runtime.clock.monotonic())
    const staging = { memberId, instanceId, partitions, transaction, principal: context.access.principal, isAllOrNone: true }
    const { records, results } = decideStaging(broker, { transactions, shard, live }, staging)
    return { records, respond: () => results, isProgress: true }
  })
}

function keysOf(partitions: readonly NamedPartition[], topics: TopicView): PartitionKey[] {
  return partitions.map(({ topic, topicId, partition }) => partitionKey(topicId ?? topics.byName(topic)?.topicId ?? '', partition))
}

/** Computes the staging of offsets within this node's limits. */
export function decideStaging(
  broker: GroupsDeps,
  { transactions, shard, live }: { readonly transactions: GroupTransactions; readonly shard: GroupShard; readonly live: LiveGroup },
  staging: Staging,
): Committed {
  const { state } = live
  if (state.epoch === 0) checkGroupLimit(broker, state.group)
  const max = nodeOffsetLimit(broker, state.group)
  if (transactions.pendingCount() + staging.partitions.length > max) {
    const message = `this node would have more than ${max} offsets in open transactions (limits.group_offsets)`
    throw new TidemarkError('LIMIT_EXCEEDED', message, { outcome: 'failed' })
  }
  transactions.watch(shard, live)
  const staged = stageOffsets(state, staging, offsetsContext(broker, state))
  checkGroupGrowth(broker, state, staged.records)
  return staged
}
