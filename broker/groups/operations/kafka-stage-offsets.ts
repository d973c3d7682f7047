/** Stages a group's offsets in a Kafka producer's transaction: the operation behind TxnOffsetCommit. */
import { TidemarkError } from '../../../protocol/errors.ts'
import { onlyAllowed } from '../../access/only-allowed.ts'
import type { RequestContext } from '../../access/request-context.ts'
import type { ProducerEpoch } from '../../transactions/markers.ts'
import { authorizeTransactionalId } from '../../transactions/operations/kafka-transactions.ts'
import type { LiveGroup } from '../live-group.ts'
import type { CommitResult } from '../offsets.ts'
import type { Staging } from '../transactional-offsets.ts'
import { authorizeCommit, resolveOffsets, type UnresolvedCommit } from './groups.ts'
import { decideStaging, type StageOffsetsDeps } from './stage-offsets.ts'

export interface KafkaStageRequest extends ProducerEpoch {
  readonly transactionalId: string
  /** True in transaction protocol V2, in which the client does not add the group to the transaction itself. */
  readonly add: boolean
  /** A number that increases with every connection that this node accepts. */
  readonly connection: number
  readonly group: string
  readonly memberId: string | undefined
  readonly instanceId: string | undefined
  /** The consumer's generation or member epoch. Negative if the producer has not passed its consumer's group metadata. */
  readonly generation: number
  readonly partitions: readonly UnresolvedCommit[]
}

/** Returns one result per partition, in request order. The partitions without an error are staged. */
export async function stageKafkaOffsets(
  context: RequestContext,
  broker: StageOffsetsDeps,
  request: KafkaStageRequest,
): Promise<readonly CommitResult[]> {
  authorizeTransactionalId(context, broker, request.transactionalId)
  return onlyAllowed(
    request.partitions,
    await authorizeCommit(context, broker, request),
    (partitions) => stageAllowed(broker, { ...request, partitions }),
    ({ topic, partition }, error) => ({ topic, partition, error, offset: 0 }),
  )
}

async function stageAllowed(broker: StageOffsetsDeps, request: KafkaStageRequest): Promise<readonly CommitResult[]> {
  const { transactionalId: id, producerId, epoch, add, group } = request
  const partitions = await resolveOffsets(broker, request.partitions)
  const coordinators = broker.transactions
  const { transactions } = broker.groups
  const { fences } = transactions
  // Use one shard and one fence before and after the registration, so that a marker that arrives in between is noticed.
  const shard = await broker.groups.shardOf(group)
  shard.checkActive()
  const fence = fences.of(group, producerId)
  const number = await coordinators.register({ id, producerId, epoch, participants: [{ kind: 'group', group }], add })
  const transaction = { producerId, epoch, number }
  return shard.change(group, (live) => {
    if (fences.of(group, producerId) !== fence)
      throw new TidemarkError('COORDINATOR_NOT_AVAILABLE', 'too many transactional producers are active', { outcome: 'failed' })
    fence.checkOpen(transaction, live.state.pending.get(producerId))
    if (!add) fence.checkConnection(transaction, request.connection)
    // The coordinator has opened this transaction, so all markers of earlier ones have arrived. Their leftovers can be replaced.
    const staging = { ...senderOf(live, request), partitions, transaction, isAllOrNone: false }
    const { records, results } = decideStaging(broker, { transactions, shard, live }, staging)
    const stale = results.find(({ error }) => error?.code === 'STALE_MEMBER_EPOCH')?.error
    // Kafka producers do not know `STALE_MEMBER_EPOCH`.
    if (stale !== undefined) throw new TidemarkError('ILLEGAL_GENERATION', stale.message)
    return { records, respond: () => results, isProgress: true }
  })
}

/** Checks a classic member, and returns the fields with which the staging checks any other member. */
function senderOf(
  { state, classic }: LiveGroup,
  { memberId = '', instanceId = '', generation }: KafkaStageRequest,
): Pick<Staging, 'memberId' | 'instanceId' | 'memberEpoch' | 'isUnfenced'> {
  const isEmpty = state.members.size + classic.members.size === 0
  const isAnonymous = generation < 0 && (isEmpty || (memberId === '' && instanceId === ''))
  if (!isAnonymous && state.members.size > 0) return { memberId, instanceId, memberEpoch: generation }
  if (!isAnonymous) classic.checkTransactionalCommit({ memberId, instanceId, generation })
  // As in Kafka, a producer that names no member may commit at any time. Only its transactional id fences it.
  return { memberId: '', instanceId: '', isUnfenced: true }
}
