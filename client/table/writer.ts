/** The writes of a table. Each write resolves once the table has read its record back. Writes to one key run in call order. */
import { partitionForKey } from '../../protocol/records/partitioner.ts'
import { untilAborted } from '../../protocol/retry.ts'
import type { Clock } from '../../runtime/runtime.ts'
import type { Producer } from '../producer/producer.ts'
import type { OutgoingRecord } from '../types.ts'
import type { Version } from './contents.ts'
import type { Follower } from './follower.ts'
import { bytesOfId } from './format.ts'
import type { TableWriteOptions } from './types.ts'

export interface WriterParts {
  readonly topic: string
  readonly clock: Clock
  readonly follower: Follower
  readonly producer: () => Producer
  readonly versionsOf: (id: string) => readonly Version[]
}

export class TableWriter {
  readonly #parts: WriterParts
  /** For each key with pending writes, a promise that resolves when they have all settled. */
  readonly #pending = new Map<string, Promise<unknown>>()

  constructor(parts: WriterParts) {
    this.#parts = parts
  }

  set(id: string, value: Buffer | Promise<Buffer>, options: TableWriteOptions): Promise<void> {
    // Encoding may fail while the write still waits for its turn. Avoid an unhandled rejection.
    if (value instanceof Promise) value.catch(() => {})
    return this.#enqueue(id, options, async () => {
      // The new record must supersede the key's versions in other partitions, even if their writers' clocks were ahead.
      const home = this.#partitionOf(id)
      const rival = this.#parts.versionsOf(id).find(({ partition }) => partition !== home)
      const timestamp = Math.max(this.#parts.clock.now(), (rival?.timestampMs ?? 0) + 1)
      await this.#write(id, { value: await value, timestamp }, options)
    })
  }

  /** Writes a tombstone to the key's partition, and to every other partition that has a version of the key. */
  delete(id: string, options: TableWriteOptions): Promise<void> {
    return this.#enqueue(id, options, async () => {
      await this.#parts.follower.readFormerPartitions(options.signal)
      const home = this.#partitionOf(id)
      const partitions = this.#parts.versionsOf(id).map(({ partition }) => partition)
      if (!partitions.includes(home)) partitions.push(home)
      // Delete the winning version last, so that a failure in between cannot expose an older value.
      for (const partition of partitions.reverse())
        await this.#write(id, { value: null, ...(partition !== home && { partition }) }, options)
    })
  }

  /** Resolves when the writes that are pending now have settled. */
  settled(): Promise<unknown> {
    return Promise.all(this.#pending.values())
  }

  #enqueue(id: string, { signal }: TableWriteOptions, write: () => Promise<void>): Promise<void> {
    const previous = this.#pending.get(id)
    const result = this.#run(previous, write, signal)
    const settled = Promise.allSettled([previous, result]).then(() => {
      if (this.#pending.get(id) === settled) this.#pending.delete(id)
    })
    this.#pending.set(id, settled)
    return result
  }

  async #run(previous: Promise<unknown> | undefined, write: () => Promise<void>, signal: AbortSignal | undefined): Promise<void> {
    const { follower } = this.#parts
    if (previous !== undefined) await untilAborted(previous, signal)
    await follower.checkReadable(signal)
    // If the topic turns out to have grown, the write was based on an incomplete list of the key's versions, and is repeated.
    let partitionCount: number
    do {
      partitionCount = follower.info.partitions.length
      await write()
    } while (follower.info.partitions.length !== partitionCount)
  }

  async #write(id: string, record: OutgoingRecord<Buffer, Buffer>, { headers, signal }: TableWriteOptions): Promise<void> {
    const { topic, producer, follower } = this.#parts
    const keyed = { ...record, key: bytesOfId(id), ...(headers !== undefined && { headers }) }
    await follower.readBack(await producer().send(topic, keyed, signal && { signal }), signal)
  }

  #partitionOf(id: string): number {
    const { partitioner, partitions } = this.#parts.follower.info
    return partitionForKey(partitioner, bytesOfId(id), partitions.length)
  }
}
