/**
 * Keeps the first batches of a Kafka producer in order.
 *
 * A partition accepts any sequence from a producer that it does not know, because the producer's state may have expired. Kafka's clients
 * pipeline batches before the first is acknowledged. If the first is refused (the partition is still opening, for example) and the second
 * is accepted, every retry of the first is out of order, and its records are lost. tidemark's own producer waits for the first
 * acknowledgement, so it needs none of this.
 */
import type { MetadataImage } from '../../controller/metadata/image.ts'
import { producerOf } from '../../log/append-checks.ts'
import type { ProducerBatch } from '../../log/producer-state.ts'
import { hasClientProducerId } from '../../protocol/records/batch-header.ts'
import { TidemarkError } from '../../protocol/errors.ts'
import { TOPIC_NAME_MAX_LENGTH } from '../../protocol/naming/names.ts'
import type { Clock } from '../../runtime/runtime.ts'
import type { Partition } from '../partitions/partition.ts'

/**
 * How long later batches of a producer are rejected after an earlier one was refused. It is long enough to cover the batches in flight
 * behind the refused one. It is limited because the producer may send its retry to another node.
 */
export const HOLD_MS = 30_000

/** Maximum number of refused batches that are remembered per connection. Above it, the oldest is evicted. */
const REFUSALS_MAX = 10_000

interface AddressedBatch {
  readonly topic: string
  readonly partition: number
  readonly batch: Buffer
}

interface Refusal extends ProducerBatch {
  readonly expiresMs: number
}

/**
 * Tracks refused batches, so that later batches of the same producer cannot overtake them. There is one instance per connection, because a
 * producer pipelines batches within a connection.
 */
export class FirstBatches {
  readonly #clock: Pick<Clock, 'monotonic'>
  /** The earliest refused batch, by partition and producer. */
  readonly #refusals = new Map<string, Refusal>()

  constructor(clock: Pick<Clock, 'monotonic'>) {
    this.#clock = clock
  }

  /** Throws if appending the batch could overtake an earlier batch of its producer. */
  check(
    entry: AddressedBatch,
    { log, name }: Pick<Partition, 'log' | 'name'>,
    { removedTopics }: Pick<MetadataImage, 'removedTopics'>,
  ): void {
    if (this.#refusals.size === 0 && log.logEndOffset > 0) return
    const producer = stampOf(entry.batch)
    if (producer === undefined) return
    const key = keyOf(entry, producer)
    const { producerId, baseSequence } = producer
    const isUnverifiable = baseSequence !== 0 && !log.knowsProducer(producerId)
    if (isUnverifiable && this.#followsRefusal(key, producer))
      throw new TidemarkError('BUSY', `an earlier batch of producer ${producerId} to ${name} has to be retried first`, {
        outcome: 'failed',
      })
    // As in Kafka (KAFKA-15591), an unknown producer must start an empty partition at sequence 0. A recreated topic is exempt, because its
    // producers continue their old sequences, and librdkafka would abort on this error.
    if (isUnverifiable && log.logEndOffset === 0 && !removedTopics.versions.has(entry.topic))
      throw new TidemarkError('OUT_OF_ORDER_SEQUENCE', `${name} has no records yet, so producer ${producerId} must start at sequence 0`, {
        outcome: 'failed',
      })
    this.#refusals.delete(key)
  }

  /** Records that the batch was rejected without being written. */
  refused(entry: AddressedBatch): void {
    const producer = stampOf(entry.batch)
    if (producer === undefined) return
    const key = keyOf(entry, producer)
    if (this.#followsRefusal(key, producer)) return
    this.#refusals.set(key, { ...producer, expiresMs: this.#clock.monotonic() + HOLD_MS })
    if (this.#refusals.size > REFUSALS_MAX) this.#refusals.delete(this.#refusals.keys().next().value as string)
  }

  #followsRefusal(key: string, { epoch, baseSequence }: ProducerBatch): boolean {
    const refusal = this.#refusals.get(key)
    return refusal?.epoch === epoch && refusal.baseSequence < baseSequence && this.#clock.monotonic() < refusal.expiresMs
  }
}

/**
 * Reads the producer id, epoch and sequence from a batch, which need not be validated yet. Returns undefined if the producer is not
 * idempotent.
 */
function stampOf(batch: Buffer): ProducerBatch | undefined {
  return hasClientProducerId(batch) ? producerOf(batch) : undefined
}

function keyOf({ topic, partition }: AddressedBatch, { producerId }: ProducerBatch): string {
  return `${producerId} ${partition} ${topic.slice(0, TOPIC_NAME_MAX_LENGTH)}`
}
