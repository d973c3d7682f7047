/** The APIs of `kafka-transactions.sh`: ListTransactions, DescribeTransactions, DescribeProducers and WriteTxnMarkers. */
import { TidemarkError } from '../../../../protocol/errors.ts'
import { mapInTurns } from '../../../../runtime/turns.ts'
import { TopicPatterns } from '../../../groups/topic-patterns.ts'
import { checkCount } from '../../../limits/request-checks.ts'
import {
  abortInPartitions,
  describeCoordinated,
  describeProducers,
  ITEMS_PER_REQUEST_MAX,
  listCoordinated,
  type PartitionProducer,
} from '../../../transactions/operations/kafka-admin.ts'
import { toParticipantSets } from '../../../transactions/participants.ts'
import type { TransactionalProducer } from '../../../transactions/producer-records.ts'
import type { KafkaCall } from '../call.ts'
import { errorFieldsOf, KAFKA_CODE, kafkaCodeOf } from '../errors.ts'
import type { Draft, Message } from '../schema.ts'
import type { DESCRIBE_PRODUCERS, DESCRIBE_TRANSACTIONS, LIST_TRANSACTIONS, WRITE_TXN_MARKERS } from '../schemas/transactions.ts'
import { coordinatorCodeOf, isTemporary, logRefusal } from '../transaction-errors.ts'

/** Kafka's transaction states. The last two are valid filters, but never occur here. */
const STATES = [
  'Empty',
  'Ongoing',
  'PrepareCommit',
  'PrepareAbort',
  'CompleteCommit',
  'CompleteAbort',
  'Dead',
  'PrepareEpochFence',
] as const

/** How many ids are matched against a pattern before other requests get a turn. */
const MATCHES_PER_TURN = 50

function stateOf({ state, outcome }: TransactionalProducer): (typeof STATES)[number] {
  if (state === 'empty') return 'Empty'
  if (state === 'open') return 'Ongoing'
  return `${state === 'ending' ? 'Prepare' : 'Complete'}${outcome?.marker.committed ? 'Commit' : 'Abort'}`
}

function isUnfinished({ state }: TransactionalProducer): boolean {
  return state === 'open' || state === 'ending'
}

export async function handleListTransactions(
  call: KafkaCall,
  { stateFilters, producerIdFilters, durationFilter, transactionalIdPattern }: Message<typeof LIST_TRANSACTIONS.request>,
): Promise<Draft<typeof LIST_TRANSACTIONS.response>> {
  const [states, producerIds] = [new Set(stateFilters), new Set(producerIdFilters)]
  const unknownStateFilters = [...states.difference(new Set(STATES))]
  const startedBeforeMs = call.broker.time.atMost() - durationFilter
  try {
    const listed = listCoordinated(call.context, call.broker).filter(
      (producer) =>
        (states.size === 0 || states.has(stateOf(producer))) &&
        (producerIds.size === 0 || producerIds.has(producer.producerId)) &&
        (durationFilter < 0 || (isUnfinished(producer) && producer.startedMs <= startedBeforeMs)),
    )
    const transactionStates = (transactionalIdPattern ? await matching(call, transactionalIdPattern, listed) : listed).map((producer) => ({
      transactionalId: producer.id,
      producerId: producer.producerId,
      transactionState: stateOf(producer),
    }))
    return { errorCode: KAFKA_CODE.none, unknownStateFilters, transactionStates }
  } catch (error) {
    return { errorCode: coordinatorCodeOf(TidemarkError.from(error), call.version, 0), unknownStateFilters, transactionStates: [] }
  }
}

async function matching(
  { broker }: KafkaCall,
  pattern: string,
  producers: readonly TransactionalProducer[],
): Promise<TransactionalProducer[]> {
  const patterns = new TopicPatterns()
  patterns.check(pattern)
  const matches = await mapInTurns(broker.runtime.timers, producers, ({ id }) => patterns.matches(pattern, id), MATCHES_PER_TURN)
  return producers.filter((_, at) => matches[at])
}

export async function handleDescribeTransactions(
  { broker, context, version }: KafkaCall,
  { transactionalIds }: Message<typeof DESCRIBE_TRANSACTIONS.request>,
): Promise<Draft<typeof DESCRIBE_TRANSACTIONS.response>> {
  return {
    transactionStates: [...new Set(transactionalIds)].map((transactionalId) => {
      try {
        checkCount('transactional ids', transactionalIds.length, ITEMS_PER_REQUEST_MAX)
        const producer = describeCoordinated(context, broker, transactionalId)
        return {
          errorCode: KAFKA_CODE.none,
          transactionalId,
          transactionState: stateOf(producer),
          transactionTimeoutMs: producer.timeoutMs,
          transactionStartTimeMs: producer.state === 'empty' ? -1 : producer.startedMs,
          producerId: producer.producerId,
          producerEpoch: producer.epoch,
          topics: isUnfinished(producer) ? toParticipantSets(producer.participants.values()) : [],
        }
      } catch (error) {
        return { errorCode: coordinatorCodeOf(TidemarkError.from(error), version, 0), transactionalId, topics: [] }
      }
    }),
  }
}

export async function handleDescribeProducers(
  { broker, context }: KafkaCall,
  { topics }: Message<typeof DESCRIBE_PRODUCERS.request>,
): Promise<Draft<typeof DESCRIBE_PRODUCERS.response>> {
  const requested = topics.flatMap(({ name: topic, partitionIndexes }) => partitionIndexes.map((partition) => ({ topic, partition })))
  const results = describe().values()
  return {
    topics: topics.map(({ name, partitionIndexes }) => ({
      name,
      partitions: partitionIndexes.map((partitionIndex) => {
        const result = results.next().value as PartitionProducer[] | TidemarkError
        if (TidemarkError.is(result)) return { partitionIndex, ...errorFieldsOf(result, 'data'), activeProducers: [] }
        const activeProducers = result.map(({ producerId, epoch, lastSequence, lastSeenMs, transactionOffset }) => ({
          producerId,
          producerEpoch: epoch,
          lastSequence,
          lastTimestamp: Math.floor(lastSeenMs),
          currentTxnStartOffset: transactionOffset,
        }))
        return { partitionIndex, errorCode: KAFKA_CODE.none, activeProducers }
      }),
    })),
  }

  function describe(): (PartitionProducer[] | TidemarkError)[] {
    try {
      return describeProducers(context, broker, requested)
    } catch (error) {
      return requested.map(() => TidemarkError.from(error))
    }
  }
}

/** An operator's abort. Nodes write the markers of their own coordinators through gRPC. */
export async function handleWriteTxnMarkers(
  call: KafkaCall,
  request: Message<typeof WRITE_TXN_MARKERS.request>,
): Promise<Draft<typeof WRITE_TXN_MARKERS.response>> {
  const markers = []
  for (const { producerId, producerEpoch: epoch, transactionResult: commit, topics } of request.markers) {
    const partitions = topics.flatMap(({ name: topic, partitionIndexes }) => partitionIndexes.map((partition) => ({ topic, partition })))
    const errorCode = await abortInPartitions(call.context, call.broker, { producerId, epoch, commit }, partitions).then(
      () => KAFKA_CODE.none,
      (caught: unknown) => {
        const error = logRefusal(call, `producer ${producerId}`, caught)
        // The admin client retries only the errors that make it look up the leader again.
        return isTemporary(error) ? KAFKA_CODE.notLeaderOrFollower : kafkaCodeOf(error)
      },
    )
    markers.push({
      producerId,
      topics: topics.map(({ name, partitionIndexes }) => ({
        name,
        partitions: partitionIndexes.map((partitionIndex) => ({ partitionIndex, errorCode })),
      })),
    })
  }
  return { markers }
}
