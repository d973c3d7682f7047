/**
 * The requests of a transactional producer.
 *
 * In the classic protocol, the producer adds each partition and group to the transaction before it writes, and keeps its epoch. In protocol
 * V2 (KIP-890), the node that receives a write adds the participant, and EndTxn returns a new epoch. The request version selects between
 * them.
 */
import { ERRORS, TidemarkError } from '../../../../protocol/errors.ts'
import { stageKafkaOffsets } from '../../../groups/operations/kafka-stage-offsets.ts'
import type { ProducePartition } from '../../../records/operations/produce.ts'
import {
  addParticipants,
  endKafkaTransaction,
  initKafkaProducer,
  registerBatches,
} from '../../../transactions/operations/kafka-transactions.ts'
import { StaleConnectionError } from '../../../transactions/stale-connection.ts'
import type { KafkaCall } from '../call.ts'
import { KAFKA_CODE, kafkaCodeOf } from '../errors.ts'
import type { Draft, Message } from '../schema.ts'
import type { INIT_PRODUCER_ID } from '../schemas/data.ts'
import type { ADD_OFFSETS_TO_TXN, ADD_PARTITIONS_TO_TXN, END_TXN, TXN_OFFSET_COMMIT } from '../schemas/transactions.ts'
import { coordinatorCodeOf, logRefusal, registrationCodeOf } from '../transaction-errors.ts'
import { commitResponseOf, commitsOf } from './group-offsets.ts'

/** The first version of each API that belongs to protocol V2. */
const V2_SINCE = { produce: 12, txnOffsetCommit: 5, endTxn: 5 } as const

/** The first version of each API whose clients know PRODUCER_FENCED. */
const FENCED_SINCE = { initProducerId: 4, addPartitions: 2, addOffsets: 2, endTxn: 2 } as const

/** The first version of each API whose clients know TRANSACTION_ABORTABLE. */
const ABORTABLE_SINCE = { produce: 11, addOffsets: 4, txnOffsetCommit: 4, endTxn: 4 } as const

/** InitProducerId with a transactional id. */
export async function initTransactionalProducer(
  call: KafkaCall,
  id: string,
  { transactionTimeoutMs: timeoutMs, producerId, producerEpoch }: Message<typeof INIT_PRODUCER_ID.request>,
): Promise<Draft<typeof INIT_PRODUCER_ID.response>> {
  try {
    const expected = producerId < 0 ? undefined : { producerId, epoch: producerEpoch }
    const producer = await initKafkaProducer(call.context, call.broker, { id, timeoutMs, expected })
    return { errorCode: KAFKA_CODE.none, producerId: producer.producerId, producerEpoch: producer.epoch }
  } catch (caught) {
    const error = logRefusal(call, id, caught)
    // Clients answer INVALID_PRODUCER_ID_MAPPING with another InitProducerId, which would fail in the same way.
    const reported = error.code === 'INVALID_PRODUCER_ID_MAPPING' ? new TidemarkError('PRODUCER_FENCED') : error
    return { errorCode: coordinatorCodeOf(reported, call.version, FENCED_SINCE.initProducerId) }
  }
}

export async function handleAddPartitionsToTxn(
  call: KafkaCall,
  { transactionalId: id, producerId, producerEpoch: epoch, topics }: Message<typeof ADD_PARTITIONS_TO_TXN.request>,
): Promise<Draft<typeof ADD_PARTITIONS_TO_TXN.response>> {
  const participants = topics.flatMap(({ name: topic, partitions }) =>
    partitions.map((partition) => ({ kind: 'partition', topic, topicId: '', partition }) as const),
  )
  const codes = (await add()).values()
  return {
    results: topics.map(({ name, partitions }) => ({
      name,
      partitions: partitions.map((partitionIndex) => ({ partitionIndex, errorCode: codes.next().value as number })),
    })),
  }

  async function add(): Promise<number[]> {
    try {
      const refusals = await addParticipants(call.context, call.broker, { id, producerId, epoch, participants })
      const codeOfOthers = refusals.some((refusal) => refusal !== undefined) ? KAFKA_CODE.operationNotAttempted : KAFKA_CODE.none
      return refusals.map((refusal) => (refusal === undefined ? codeOfOthers : kafkaCodeOf(refusal)))
    } catch (error) {
      const code = coordinatorCodeOf(logRefusal(call, id, error), call.version, FENCED_SINCE.addPartitions)
      return participants.map(() => code)
    }
  }
}

export async function handleAddOffsetsToTxn(
  call: KafkaCall,
  { transactionalId: id, producerId, producerEpoch: epoch, groupId: group }: Message<typeof ADD_OFFSETS_TO_TXN.request>,
): Promise<Draft<typeof ADD_OFFSETS_TO_TXN.response>> {
  try {
    const [refusal] = await addParticipants(call.context, call.broker, { id, producerId, epoch, participants: [{ kind: 'group', group }] })
    if (refusal !== undefined) throw refusal
    return { errorCode: KAFKA_CODE.none }
  } catch (caught) {
    const error = logRefusal(call, id, caught)
    if (error.code === 'LIMIT_EXCEEDED' && call.version >= ABORTABLE_SINCE.addOffsets) return { errorCode: KAFKA_CODE.transactionAbortable }
    return { errorCode: coordinatorCodeOf(error, call.version, FENCED_SINCE.addOffsets) }
  }
}

export async function handleTxnOffsetCommit(
  call: KafkaCall,
  request: Message<typeof TXN_OFFSET_COMMIT.request>,
): Promise<Draft<typeof TXN_OFFSET_COMMIT.response>> {
  const { broker, context, version, connection } = call
  const { transactionalId, producerId, producerEpoch, groupId, generationId, memberId, groupInstanceId, topics } = request
  const codeOf = (error: TidemarkError | undefined): number => {
    if (error === undefined) return KAFKA_CODE.none
    // The error may come from either coordinator. Clients retry the codes of the group's coordinator, but not CONCURRENT_TRANSACTIONS.
    const isConcurrent = error.code === 'CONCURRENT_TRANSACTIONS'
    const retryCode = isConcurrent ? ERRORS.COORDINATOR_LOAD_IN_PROGRESS.number : coordinatorCodeOf(error, version, 0)
    return registrationCodeOf(error, version, ABORTABLE_SINCE.txnOffsetCommit, retryCode)
  }
  try {
    const results = await stageKafkaOffsets(context, broker, {
      transactionalId,
      producerId,
      epoch: producerEpoch,
      add: version >= V2_SINCE.txnOffsetCommit,
      connection,
      group: groupId,
      memberId: memberId || undefined,
      instanceId: groupInstanceId ?? undefined,
      generation: generationId,
      partitions: commitsOf(topics),
    })
    return commitResponseOf(topics, (at) => codeOf(results[at]?.error))
  } catch (error) {
    if (error instanceof StaleConnectionError) throw error
    const errorCode = codeOf(logRefusal(call, transactionalId, error))
    return commitResponseOf(topics, () => errorCode)
  }
}

export async function handleEndTxn(
  call: KafkaCall,
  { transactionalId: id, producerId, producerEpoch: epoch, committed: commit }: Message<typeof END_TXN.request>,
): Promise<Draft<typeof END_TXN.response>> {
  const { broker, context, version, connection } = call
  try {
    const next = await endKafkaTransaction(
      context,
      broker,
      { id, producerId, epoch, commit, bumpsEpoch: version >= V2_SINCE.endTxn },
      connection,
    )
    return { errorCode: KAFKA_CODE.none, producerId: next.producerId, producerEpoch: next.epoch }
  } catch (caught) {
    if (caught instanceof StaleConnectionError) throw caught
    const error = logRefusal(call, id, caught)
    if (error.code !== 'TRANSACTION_ABORTED') return { errorCode: coordinatorCodeOf(error, version, FENCED_SINCE.endTxn) }
    // Java treats an authorization error from this API as fatal. After UNKNOWN_PRODUCER_ID, older clients abort and request a new epoch.
    return { errorCode: version >= ABORTABLE_SINCE.endTxn ? KAFKA_CODE.transactionAbortable : KAFKA_CODE.unknownProducerId }
  }
}

export interface RefusedBatches {
  readonly error: TidemarkError
  readonly errorCode: number
}

/** Registers the transactional batches of a Produce request with the coordinator. Returns the entries to append, or the refusal. */
export async function registerProduce(
  call: KafkaCall,
  id: string,
  entries: readonly ProducePartition[],
): Promise<readonly ProducePartition[] | RefusedBatches> {
  const { broker, context, version } = call
  try {
    return await registerBatches(context, broker, { id, add: version >= V2_SINCE.produce }, entries)
  } catch (caught) {
    const { code, message, retriable } = TidemarkError.from(caught)
    // Drop the leader hint, which would send the producer to the coordinator.
    const error = new TidemarkError(code, `cannot write in the transaction: ${message}`, { retriable, outcome: 'failed' })
    // Every producer retries NOT_ENOUGH_REPLICAS, and does so without a Metadata request.
    return { error, errorCode: registrationCodeOf(error, version, ABORTABLE_SINCE.produce, ERRORS.NOT_ENOUGH_REPLICAS.number) }
  }
}
