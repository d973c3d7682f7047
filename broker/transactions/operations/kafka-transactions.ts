/**
 * The transaction calls of Kafka producers. A client needs `write` on its transactional id. It sends these calls to the coordinator itself,
 * so they are not forwarded.
 */
import type { NodeMetadata } from '../../../controller/metadata/image.ts'
import { hasClientProducerId, isTransactionalBatch, readProducerEpoch, readProducerId } from '../../../protocol/records/batch-header.ts'
import { TidemarkError } from '../../../protocol/errors.ts'
import { isInternalTopic } from '../../../protocol/naming/internal-topics.ts'
import type { RequestContext } from '../../access/request-context.ts'
import { checkCount, invalidRequest } from '../../limits/request-checks.ts'
import type { PartitionServices } from '../../partitions/services.ts'
import type { ProducePartition } from '../../records/operations/produce.ts'
import { addressedFor } from '../../topics/operations/topics.ts'
import { checkParticipantCount, type EndRequest, type InitRequest, type Registration } from '../decisions.ts'
import type { ProducerEpoch } from '../markers.ts'
import type { Participant, PartitionParticipant } from '../participants.ts'
import { checkTransactionalId } from '../transactional-ids.ts'
import { checkedTimeout, type LibraryTransactionsDeps } from './library-transactions.ts'
import { checkParticipants, missingPermission } from './participant-checks.ts'

export type KafkaTransactionsDeps = LibraryTransactionsDeps & Pick<PartitionServices, 'partitions'>

type Context = Pick<RequestContext, 'access'>

/** Maximum number of transactional ids in one coordinator lookup. */
const IDS_PER_LOOKUP_MAX = 10_000

/**
 * Returns the coordinator of each transactional id, or the reason why there is none. Enables transactions in the cluster if the caller may
 * describe one of the ids.
 */
export async function findTransactionCoordinators(
  context: RequestContext,
  broker: KafkaTransactionsDeps,
  ids: readonly string[],
): Promise<(NodeMetadata | TidemarkError)[]> {
  broker.checkServing()
  checkCount('transactional ids', ids.length, IDS_PER_LOOKUP_MAX)
  const refusals = ids.map((id) => context.access.refusal('describe', 'transactional-id', id))
  if (refusals.includes(undefined)) await broker.transactions.enable()
  const addressed = addressedFor(broker, context)
  return ids.map((id, at) => {
    if (refusals[at] !== undefined) return refusals[at]
    const { topic, partition } = broker.transactions.coordinatorOfId(id)
    const node = broker.view.image.nodes.get(broker.transactions.topic.metadata?.partitions[partition]?.leader ?? -1)
    return node === undefined ? new TidemarkError('COORDINATOR_NOT_AVAILABLE', `${topic}-${partition} has no leader`) : addressed(node)
  })
}

/** Throws unless the caller may run transactions with this id. */
export function authorizeTransactionalId({ access }: Context, broker: Pick<KafkaTransactionsDeps, 'checkServing'>, id: string): void {
  broker.checkServing()
  access.check('write', 'transactional-id', id)
  checkTransactionalId(id)
}

export async function initKafkaProducer(
  context: Context,
  broker: KafkaTransactionsDeps,
  { id, timeoutMs, expected }: Omit<InitRequest, 'owner'>,
): Promise<ProducerEpoch> {
  authorizeTransactionalId(context, broker, id)
  checkedTimeout(broker.config, timeoutMs)
  await broker.transactions.enable()
  return broker.transactions.coordinator.init({ id, timeoutMs, expected })
}

/**
 * Adds participants to the open transaction; their `topicId` may be empty. Returns one entry per participant: the reason why it cannot be
 * added, or undefined. If any has a reason, none is added.
 */
export async function addParticipants(
  context: Context,
  broker: KafkaTransactionsDeps,
  request: Omit<Registration, 'add'>,
): Promise<(TidemarkError | undefined)[]> {
  authorizeTransactionalId(context, broker, request.id)
  checkParticipantCount(request.participants.length)
  const checked = await checkParticipants(context.access, broker, request.participants)
  const refusals = checked.map((one) => (TidemarkError.is(one) ? one : undefined))
  if (refusals.every((refusal) => refusal === undefined))
    await broker.transactions.coordinator.register({ ...request, participants: checked as Participant[], add: true })
  return refusals
}

/**
 * Ends the open transaction, and returns the id and epoch for the next one. If a participant is no longer authorized, a commit becomes an
 * abort and rejects with `TRANSACTION_ABORTED`. A deleted topic does not prevent the commit, because a client such as Flink would not write
 * the records of the other topics again. See `TransactionCoordinator.end` for `connection`.
 */
export async function endKafkaTransaction(
  context: Context,
  broker: KafkaTransactionsDeps,
  request: Omit<EndRequest, 'refusal'>,
  connection: number,
): Promise<ProducerEpoch> {
  authorizeTransactionalId(context, broker, request.id)
  return broker.transactions.coordinator.end(request, connection, (participants) =>
    missingPermission(context.access, participants.values()),
  )
}

/**
 * Asks the coordinator about the batches of a produce request that would open a transaction in their partition, and returns the entries
 * with `transactionNumber` set. Returns them synchronously if there are no such batches. `add` is true in Kafka's transaction protocol V2,
 * in which the client does not add partitions itself.
 */
export function registerBatches(
  context: Context,
  broker: KafkaTransactionsDeps,
  { id, add }: Pick<Registration, 'id' | 'add'>,
  entries: readonly ProducePartition[],
): readonly ProducePartition[] | Promise<readonly ProducePartition[]> {
  authorizeTransactionalId(context, broker, id)
  const opening = new Map(
    entries.flatMap((entry) => openedPartition(context, broker, entry).map((partition) => [entry, partition] as const)),
  )
  const [first, ...others] = Array.from(opening.keys(), ({ batch }) => producerEpochOf(batch))
  if (first === undefined) return entries
  if (others.some(({ producerId, epoch }) => producerId !== first.producerId || epoch !== first.epoch))
    throw invalidRequest('the transactional batches of one request must have the same producer id and epoch')
  return broker.transactions
    .register({ id, ...first, participants: [...opening.values()], add })
    .then((transactionNumber) => entries.map((entry) => (opening.has(entry) ? { ...entry, transactionNumber } : entry)))
}

/** The partition in which the batch would open a transaction. Empty if it would not, or if the produce operation is going to reject it. */
function openedPartition({ access }: Context, broker: KafkaTransactionsDeps, entry: ProducePartition): PartitionParticipant[] {
  const { topic, partition, batch } = entry
  if (!isTransactionalBatch(batch) || !hasClientProducerId(batch) || isInternalTopic(topic) || !access.allows('write', 'topic', topic))
    return []
  try {
    const { log, topicId, isLeader } = broker.partitions.find(topic, partition, entry.topicId)
    const { producerId, epoch } = producerEpochOf(batch)
    return isLeader && log.transactions?.open.get(producerId)?.epoch !== epoch ? [{ kind: 'partition', topic, topicId, partition }] : []
  } catch {
    return []
  }
}

function producerEpochOf(batch: Buffer): ProducerEpoch {
  return { producerId: readProducerId(batch), epoch: readProducerEpoch(batch) }
}
