/**
 * InitProducerId: allocates the producer id by which retried batches are deduplicated. Any node can handle it, unless it has a transactional
 * id.
 */
import { ERRORS, TidemarkError } from '../../../../protocol/errors.ts'
import { initProducer } from '../../../records/operations/produce.ts'
import type { KafkaCall } from '../call.ts'
import { KAFKA_CODE, kafkaCodeOf } from '../errors.ts'
import type { Draft, Message } from '../schema.ts'
import type { INIT_PRODUCER_ID } from '../schemas/data.ts'
import { initTransactionalProducer } from './transactions.ts'

export async function handleInitProducerId(
  call: KafkaCall,
  request: Message<typeof INIT_PRODUCER_ID.request>,
): Promise<Draft<typeof INIT_PRODUCER_ID.response>> {
  const { broker, context } = call
  const { transactionalId, producerId, producerEpoch } = request
  // A producer that already had an id must send both its id and its epoch. Without a transactional id, it gets a new id regardless.
  if (producerId < 0 !== producerEpoch < 0) return { errorCode: KAFKA_CODE.invalidRequest }
  if (transactionalId !== null) return initTransactionalProducer(call, transactionalId, request)
  try {
    return { errorCode: KAFKA_CODE.none, ...(await initProducer(context, broker)) }
  } catch (error) {
    const failure = TidemarkError.from(error)
    // As in Kafka, every temporary failure is reported as COORDINATOR_LOAD_IN_PROGRESS. Clients do not expect NOT_CONTROLLER here.
    // COORDINATOR_NOT_AVAILABLE makes Java's idempotent producer look up a transaction coordinator, which throws a NullPointerException.
    if (ERRORS[failure.code].retriable) return { errorCode: ERRORS.COORDINATOR_LOAD_IN_PROGRESS.number }
    return { errorCode: kafkaCodeOf(failure) }
  }
}
