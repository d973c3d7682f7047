/** Keeps the batches that a producer sends to a partition in order while one of them waits for the schema registry. */
import { BATCH_HEADER_BYTES, readProducerId } from '../../protocol/records/batch-header.ts'

interface AddressedBatch {
  readonly topic: string
  readonly partition: number
  readonly batch: Buffer
}

interface Turn {
  /** Resolves when all earlier batches have been appended or refused. Undefined if there are none. */
  readonly earlier: Promise<void> | undefined
  leave(): void
}

export class AppendOrder {
  readonly #last = new Map<string, Promise<void>>()

  get isEmpty(): boolean {
    return this.#last.size === 0
  }

  enter(peer: string, { topic, partition, batch }: AddressedBatch): Turn {
    // Unrelated producers share the connection of a node that forwards their batches.
    const key = `${peer} ${batch.length < BATCH_HEADER_BYTES ? -1 : readProducerId(batch)} ${partition} ${topic}`
    const earlier = this.#last.get(key)
    const { promise, resolve } = Promise.withResolvers<void>()
    this.#last.set(key, promise)
    const finish = (): void => {
      if (this.#last.get(key) === promise) this.#last.delete(key)
      resolve()
    }
    return { earlier, leave: earlier === undefined ? finish : () => void earlier.then(finish) }
  }
}
