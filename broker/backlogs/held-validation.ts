/** Applies `schema.required` to all batches of a held request before any of them is appended. See `operations/backlog-hold.ts`. */
import { producerOf } from '../../log/append-checks.ts'
import { TidemarkError } from '../../protocol/errors.ts'
import type { ProduceDeps, ProducePartition } from '../records/operations/produce.ts'
import { BatchCheck, requiresSchema } from '../records/schema-check.ts'

export class HeldValidation {
  readonly #broker: ProduceDeps
  #refusal: TidemarkError | undefined
  #isDue = true

  constructor(broker: ProduceDeps) {
    this.#broker = broker
  }

  /** Returns `INVALID_RECORD`, a retriable error while the result is unknown, or undefined if the batches are valid. */
  poll(entries: readonly ProducePartition[]): TidemarkError | undefined {
    if (this.#isDue) void this.#validate(entries)
    return this.#refusal
  }

  /** Finishes synchronously unless it needs a lookup. */
  async #validate(entries: readonly ProducePartition[]): Promise<void> {
    this.#isDue = false
    for (const entry of entries) {
      if (!requiresSchema(this.#broker.view.image.topics.get(entry.topic))) continue
      const check = new BatchCheck(this.#broker, entry.topic)
      let error = this.#attempt(entry, check)
      while (check.needsLookup) {
        this.#refusal ??= new TidemarkError('REGISTRY_UNAVAILABLE')
        await check.takeLookup()
        error = this.#attempt(entry, check)
      }
      this.#isDue = error?.code === 'REGISTRY_UNAVAILABLE'
      // `produce` reports the errors that do not concern schemas.
      if (!this.#isDue && check.invalid === undefined) continue
      this.#refusal = error
      return
    }
    this.#refusal = undefined
  }

  #attempt({ topic, partition, batch }: ProducePartition, check: BatchCheck): TidemarkError | undefined {
    try {
      const { log } = this.#broker.partitions.find(topic, partition, undefined)
      const [records, producer] = [log.checkBatch(batch), producerOf(batch)]
      if (producer === undefined || !log.isDuplicate(producer)) check.inspect(batch, records)
      return undefined
    } catch (error) {
      return TidemarkError.from(error)
    }
  }
}
