/** The transaction calls of Kafka's admin clients, which send them to each coordinator and each partition themselves. */
import { TidemarkError } from '../../../protocol/errors.ts'
import type { TopicPartition } from '../../../protocol/naming/ids.ts'
import { TRANSACTION_STATE_TOPIC } from '../../../protocol/naming/internal-topics.ts'
import { CLUSTER_NAME } from '../../access/access.ts'
import type { RequestContext } from '../../access/request-context.ts'
import { checkCount, checkRange, invalidRequest } from '../../limits/request-checks.ts'
import type { ProducerEpoch } from '../markers.ts'
import { participantsOf } from '../participants.ts'
import type { TransactionalProducer } from '../producer-records.ts'
import { abortTransaction } from './admin.ts'

export type KafkaAdminDeps = Parameters<typeof abortTransaction>[1]

type Context = Pick<RequestContext, 'access'>

/** Maximum number of transactional ids or partitions in one request. */
export const ITEMS_PER_REQUEST_MAX = 10_000

/** Maximum number of producers in one response. Each takes 37 bytes. */
const PRODUCERS_PER_RESPONSE_MAX = 500_000

export interface PartitionProducer {
  readonly producerId: number
  readonly epoch: number
  /** -1 if the producer's sequence state has expired. */
  readonly lastSequence: number
  /** When this replica appended or recovered the producer's last batch, in milliseconds since the Unix epoch. */
  readonly lastSeenMs: number
  /** The first offset of the producer's open transaction, if it has one. */
  readonly transactionOffset: number | undefined
}

/** Returns the transactional producers that this node coordinates and that the caller may describe. */
export function listCoordinated({ access }: Context, broker: KafkaAdminDeps): TransactionalProducer[] {
  const { coordinator, topic } = broker.transactions
  broker.checkServing()
  const shards = coordinator.shards()
  const ledCount = topic.metadata?.partitions.filter(({ leader }) => leader === broker.config.nodeId).length ?? 0
  if (shards.length < ledCount)
    throw new TidemarkError('COORDINATOR_LOAD_IN_PROGRESS', `this node is still loading its partitions of ${TRANSACTION_STATE_TOPIC}`)
  return shards
    .flatMap(({ producers }) => [...producers.values()])
    .filter(({ id }) => access.allows('describe', 'transactional-id', id))
    .flatMap((producer) => coordinator.describeProducer(producer) ?? [])
}

/** Returns a producer that this node coordinates, with only the partitions that the caller may describe. */
export function describeCoordinated({ access }: Context, broker: KafkaAdminDeps, id: string): TransactionalProducer {
  const { coordinator, topic } = broker.transactions
  broker.checkServing()
  access.check('describe', 'transactional-id', id)
  const producer = topic.metadata && coordinator.describe(id)
  if (producer === undefined) throw invalidRequest(`no transactional id ${JSON.stringify(id.slice(0, 300))}`, 'TRANSACTIONAL_ID_NOT_FOUND')
  const visible = [...producer.participants.values()].filter(
    (one) => one.kind === 'partition' && access.allows('describe', 'topic', one.topic),
  )
  return { ...producer, participants: participantsOf(visible) }
}

/** Returns the idempotent and transactional producers that this node's replica of each partition knows, or the partition's error. */
export function describeProducers(
  { access }: Context,
  broker: KafkaAdminDeps,
  partitions: readonly TopicPartition[],
): (PartitionProducer[] | TidemarkError)[] {
  broker.checkServing()
  checkCount('partitions', partitions.length, ITEMS_PER_REQUEST_MAX)
  let producerCount = 0
  return partitions.map(({ topic, partition }) => {
    try {
      access.check('read', 'topic', topic)
      if (producerCount >= PRODUCERS_PER_RESPONSE_MAX)
        throw invalidRequest(`the response already has ${producerCount} producers; request fewer partitions`, 'LIMIT_EXCEEDED')
      const { log } = broker.partitions.find(topic, partition, undefined)
      const producers = new Map<number, Omit<PartitionProducer, 'transactionOffset'>>()
      for (const { producerId, epoch, startedMs } of log.transactions?.open.values() ?? [])
        producers.set(producerId, { producerId, epoch, lastSequence: -1, lastSeenMs: startedMs })
      for (const summary of log.producerSummaries()) producers.set(summary.producerId, summary)
      producerCount += producers.size
      return Array.from(producers, ([id, one]) => ({ ...one, transactionOffset: log.transactions?.open.get(id)?.firstOffset }))
    } catch (error) {
      return TidemarkError.from(error)
    }
  })
}

/**
 * Aborts the transaction that a producer has open in the given partitions, which this node must lead. The coordinator aborts it in all its
 * participants, because a marker in only some of them could tear a transaction that commits.
 */
export async function abortInPartitions(
  context: RequestContext,
  broker: KafkaAdminDeps,
  { producerId, epoch, commit }: ProducerEpoch & { readonly commit: boolean },
  partitions: readonly TopicPartition[],
): Promise<void> {
  broker.checkServing()
  context.access.check('alter', 'cluster', CLUSTER_NAME)
  if (commit) throw invalidRequest('only its producer can commit a transaction')
  checkRange('the number of partitions', partitions.length, 1, ITEMS_PER_REQUEST_MAX)
  for (const { topic, partition } of partitions) {
    const led = broker.partitions.find(topic, partition, undefined)
    led.checkLeadership(undefined)
    const open = led.log.transactions?.open.get(producerId)
    if (open === undefined) throw invalidRequest(`producer ${producerId} has no open transaction in ${led.name}`, 'INVALID_TXN_STATE')
    if (open.epoch !== epoch)
      throw invalidRequest(`the transaction of producer ${producerId} in ${led.name} has epoch ${open.epoch}`, 'INVALID_PRODUCER_EPOCH')
  }
  const { aborted } = await abortTransaction(context, broker, { producerId, epoch })
  if (!aborted) throw invalidRequest(`the coordinator has already ended the transaction of producer ${producerId}`, 'INVALID_TXN_STATE')
}
