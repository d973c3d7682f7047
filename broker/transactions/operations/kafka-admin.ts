/** The read-only views of transactions that Kafka's admin clients request from each coordinator and each partition. */
import { TidemarkError } from '../../../protocol/errors.ts'
import type { TopicPartition } from '../../../protocol/ids.ts'
import { TRANSACTION_STATE_TOPIC } from '../../../protocol/internal-topics.ts'
import type { RequestContext } from '../../access/request-context.ts'
import { checkCount, invalidRequest } from '../../limits/request-checks.ts'
import type { PartitionServices } from '../../partitions/services.ts'
import type { TransactionalProducer } from '../producer-records.ts'
import type { Transactions } from '../transactions.ts'

export type KafkaAdminDeps = Pick<PartitionServices, 'checkServing' | 'config' | 'partitions'> & { readonly transactions: Transactions }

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
  const visible = [...producer.participants].filter(([, one]) => one.kind === 'partition' && access.allows('describe', 'topic', one.topic))
  return { ...producer, participants: new Map(visible) }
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
