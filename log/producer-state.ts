/**
 * A partition's producer state, used to deduplicate batches from idempotent producers.
 *
 * For each producer it stores the sequence ranges of the last `DUPLICATE_WINDOW` written batches and of all batches not yet written. A
 * batch that repeats one of the last `DUPLICATE_WINDOW` is a duplicate and gets the original offsets. The next batch in sequence is
 * accepted, and any other is rejected. Sequence numbers wrap at 2^31. An unknown producer (new, expired, or with its records deleted) may
 * start at any sequence number.
 *
 * ```
 * <offset>.snapshot = int16 version (2 to 4), uint32 CRC-32C of the rest, int32 count, producers, spans (version 4 only), transactions
 * producer          = int64 id, int64 lastSeenMs, int32 count, batches
 * batch             = int16 epoch, int32 baseSequence, int32 lastSequence, int64 baseOffset, int64 lastOffset
 * ```
 *
 * All fields are big-endian. Version 1 is Kafka's format, which stores only the last batch. Version 3 is written only for a log that has
 * had a transaction, and ends with the state from `transactions/transaction-state.ts`. Version 4 is written only for a log with job
 * priorities (`priority-spans.ts`), and has that state too if there is one.
 */
import {
  isTransactional,
  readAttributes,
  readBaseOffset,
  readLastOffset,
  readPriority,
  sequenceAfter,
} from '../protocol/records/batch-header.ts'
import { crc32c } from '../protocol/records/crc32c.ts'
import { TidemarkError } from '../protocol/errors.ts'
import { DUPLICATE_WINDOW } from '../protocol/naming/ids.ts'
import { PrioritySpans } from './priority-spans.ts'
import { TransactionState } from './transactions/transaction-state.ts'

/** A producer's state expires after this long without an append, unless it has an open transaction. */
export const PRODUCER_EXPIRY_MS: number = 24 * 3_600_000

/** Maximum number of producers tracked per partition. Beyond it, the least recently active one is evicted. */
export const PRODUCERS_MAX = 100_000

/** Maximum number of producers in the result of `serializeBelow`. Only those that may still retry a batch matter. */
const EARLIER_PRODUCERS_MAX = 10_000

export interface ProducerBatch {
  readonly producerId: number
  readonly epoch: number
  readonly baseSequence: number
  readonly recordCount: number
}

/** The epoch and last sequence number of a producer's latest batch, and when this replica appended or recovered it. */
export interface ProducerSummary {
  readonly producerId: number
  readonly epoch: number
  readonly lastSequence: number
  readonly lastSeenMs: number
}

interface BatchMetadata {
  readonly epoch: number
  readonly baseSequence: number
  readonly lastSequence: number
  readonly baseOffset: number
  readonly lastOffset: number
}

interface Producer {
  lastSeenMs: number
  /** The producer's most recent batches, oldest first. Never empty. */
  batches: BatchMetadata[]
}

export class ProducerState {
  readonly priorities = new PrioritySpans()
  /** The state of each producer, by producer id, least recently active first. */
  readonly #producers = new Map<number, Producer>()
  #transactions: TransactionState | undefined

  /** Undefined until the first transactional batch. */
  get transactions(): TransactionState | undefined {
    return this.#transactions
  }

  get producerCount(): number {
    return this.#producers.size
  }

  knows(producerId: number): boolean {
    return this.#producers.has(producerId)
  }

  /** Describes every tracked producer, least recently active first. */
  summaries(): ProducerSummary[] {
    return Array.from(this.#producers, ([producerId, { lastSeenMs, batches }]) => {
      const { epoch, lastSequence } = batches.at(-1) as BatchMetadata
      return { producerId, epoch, lastSequence, lastSeenMs }
    })
  }

  /**
   * Returns the original offsets if the batch is a duplicate, or undefined if it may be appended. Throws for an invalid epoch or sequence
   * number.
   */
  check(batch: ProducerBatch): { readonly baseOffset: number; readonly lastOffset: number } | undefined {
    const producer = this.#producers.get(batch.producerId)
    const last = producer?.batches.at(-1)
    if (producer === undefined || last === undefined) return undefined
    if (batch.epoch < last.epoch) {
      throw producerError(
        'INVALID_PRODUCER_EPOCH',
        `producer ${batch.producerId} sent a batch with epoch ${batch.epoch}, but its current epoch is ${last.epoch}`,
      )
    }
    if (batch.epoch > last.epoch) {
      if (batch.baseSequence === 0) return undefined
      throw producerError(
        'OUT_OF_ORDER_SEQUENCE',
        `producer ${batch.producerId} starts epoch ${batch.epoch} with sequence ${batch.baseSequence}, expected 0`,
      )
    }
    const expected = sequenceAfter(last.lastSequence, 1)
    if (batch.baseSequence === expected) return undefined
    const metadata = this.originalOf(batch)
    if (metadata !== undefined) return metadata
    throw producerError('OUT_OF_ORDER_SEQUENCE', `producer ${batch.producerId} sent sequence ${batch.baseSequence}, expected ${expected}`)
  }

  /** The offsets of the recent batch that `batch` repeats, if there is one. */
  originalOf(batch: ProducerBatch): { readonly baseOffset: number; readonly lastOffset: number } | undefined {
    const lastSequence = sequenceAfter(batch.baseSequence, batch.recordCount - 1)
    const isSame = (one: BatchMetadata): boolean =>
      one.epoch === batch.epoch && one.baseSequence === batch.baseSequence && one.lastSequence === lastSequence
    return this.#producers.get(batch.producerId)?.batches.slice(-DUPLICATE_WINDOW).find(isSame)
  }

  /** Whether a retry of the batch at `baseOffset` would be recognised as a duplicate. */
  tracksBatch(producerId: number, baseOffset: number): boolean {
    return this.#producers.get(producerId)?.batches.some((batch) => batch.baseOffset === baseOffset) === true
  }

  /**
   * Records a batch appended at `baseOffset`, and drops the producer's batches beyond the last `DUPLICATE_WINDOW`. Batches at or above
   * `writtenOffset` may still be rolled back by `truncate`, so they do not count toward that limit.
   */
  update(batch: ProducerBatch, baseOffset: number, nowMs: number, writtenOffset: number): void {
    const metadata: BatchMetadata = {
      epoch: batch.epoch,
      baseSequence: batch.baseSequence,
      lastSequence: sequenceAfter(batch.baseSequence, batch.recordCount - 1),
      baseOffset,
      lastOffset: baseOffset + batch.recordCount - 1,
    }
    const producer = this.#producers.get(batch.producerId)
    if (producer === undefined) {
      this.#producers.set(batch.producerId, { lastSeenMs: nowMs, batches: [metadata] })
      if (this.#producers.size > PRODUCERS_MAX) this.#evictOldest()
      return
    }
    producer.lastSeenMs = nowMs
    producer.batches.push(metadata)
    while (producer.batches.length > DUPLICATE_WINDOW && (producer.batches[DUPLICATE_WINDOW] as BatchMetadata).lastOffset < writtenOffset)
      producer.batches.shift()
    // Reinsert the producer, which keeps the map ordered by last activity.
    this.#producers.delete(batch.producerId)
    this.#producers.set(batch.producerId, producer)
  }

  /** Updates the transaction state if the batch is transactional. See `TransactionState.apply`. */
  updateTransactions(batch: Buffer, nowMs: number, durableOffset: number): void {
    if (!isTransactional(readAttributes(batch))) return
    this.#transactions ??= new TransactionState()
    this.#transactions.apply(batch, nowMs, durableOffset)
  }

  updatePriorities(batch: Buffer): void {
    const priority = readPriority(batch)
    if (priority > 0) this.priorities.add({ baseOffset: readBaseOffset(batch), endOffset: readLastOffset(batch) + 1, priority })
  }

  /** Rolls back the batches at or above `offset`. */
  truncate(offset: number): void {
    this.#transactions?.truncate(offset)
    this.priorities.keep(0, offset)
    for (const [id, producer] of this.#producers) {
      producer.batches = producer.batches.filter((batch) => batch.baseOffset < offset)
      if (producer.batches.length === 0) this.#producers.delete(id)
    }
  }

  /** Removes producers that have been idle for longer than `PRODUCER_EXPIRY_MS`. */
  expire(nowMs: number): void {
    for (const [id, producer] of this.#producers) {
      if (nowMs - producer.lastSeenMs <= PRODUCER_EXPIRY_MS) break
      if (!this.#hasOpenTransaction(id)) this.#producers.delete(id)
    }
    this.#transactions?.expire(nowMs - PRODUCER_EXPIRY_MS)
  }

  /**
   * Serializes the batches below `offset` of the most recently active producers, and the transactions that are open there. It is the initial
   * state for a log that starts at `offset`, which cannot rebuild it from its records.
   */
  serializeBelow(offset: number): Buffer {
    const earlier = new ProducerState()
    const recent = [...this.#producers].filter(([, { batches }]) => (batches[0] as BatchMetadata).lastOffset < offset)
    for (const [id, producer] of recent.slice(-EARLIER_PRODUCERS_MAX)) earlier.#producers.set(id, producer)
    earlier.#transactions = this.#transactions?.openAt(offset)
    return earlier.serialize(offset)
  }

  /** Serializes a snapshot at `endOffset`. Batches at or above it are excluded, because a crash may lose them. */
  serialize(endOffset: number): Buffer {
    const kept = [...this.#producers].flatMap(([id, { lastSeenMs, batches }]) => {
      const durable = batches.filter((batch) => batch.lastOffset < endOffset).slice(-DUPLICATE_WINDOW)
      return durable.length === 0 ? [] : [{ id, lastSeenMs, batches: durable }]
    })
    const [spans, transactions] = [this.priorities.serialize(endOffset), this.#transactions?.serialize(endOffset)]
    const producersBytes = kept.reduce((sum, producer) => sum + PRODUCER_BYTES + producer.batches.length * BATCH_BYTES, 0)
    const out = Buffer.alloc(HEADER_BYTES + producersBytes + (spans?.length ?? 0) + (transactions?.length ?? 0))
    out.writeInt16BE(spans !== undefined ? VERSION_WITH_PRIORITIES : transactions === undefined ? VERSION : VERSION_WITH_TRANSACTIONS, 0)
    out.writeInt32BE(kept.length, 6)
    let at = HEADER_BYTES
    for (const producer of kept) {
      out.writeBigInt64BE(BigInt(producer.id), at)
      out.writeBigInt64BE(BigInt(Math.floor(producer.lastSeenMs)), at + 8)
      out.writeInt32BE(producer.batches.length, at + 16)
      at += PRODUCER_BYTES
      for (const batch of producer.batches) {
        writeBatchMetadata(out, batch, at)
        at += BATCH_BYTES
      }
    }
    at += spans?.copy(out, at) ?? 0
    transactions?.copy(out, at)
    out.writeUInt32BE(crc32c(out, 6), 2)
    return out
  }

  /** Parses a producer snapshot. Returns undefined if it is invalid, and the caller then rebuilds the state from the log. */
  static parse(content: Buffer): ProducerState | undefined {
    if (content.length < HEADER_BYTES || content.readUInt32BE(2) !== crc32c(content, 6)) return undefined
    const state = new ProducerState()
    const producerCount = content.readInt32BE(6)
    let at = HEADER_BYTES
    for (let index = 0; index < producerCount; index++) {
      if (content.length - at < PRODUCER_BYTES) return undefined
      const id = Number(content.readBigInt64BE(at))
      const lastSeenMs = Number(content.readBigInt64BE(at + 8))
      const batchCount = content.readInt32BE(at + 16)
      at += PRODUCER_BYTES
      if (batchCount <= 0 || batchCount > (content.length - at) / BATCH_BYTES) return undefined
      const batches = Array.from({ length: batchCount }, (_, batch) => readBatchMetadata(content, at + batch * BATCH_BYTES))
      at += batchCount * BATCH_BYTES
      // Reject values that are not safe integers. `serialize` never writes them, and could fail when writing them back.
      const numbers = [id, lastSeenMs, ...batches.flatMap(({ baseOffset, lastOffset }) => [baseOffset, lastOffset])]
      if (!numbers.every(Number.isSafeInteger)) return undefined
      state.#producers.set(id, { lastSeenMs, batches })
    }
    const version = content.readInt16BE(0)
    if (version === VERSION_WITH_PRIORITIES) {
      const end = state.priorities.read(content, at)
      if (end === undefined || end === content.length) return end === undefined ? undefined : state
      at = end
    } else if (version !== VERSION_WITH_TRANSACTIONS) return version === VERSION && at === content.length ? state : undefined
    state.#transactions = TransactionState.parse(content.subarray(at))
    return state.#transactions && state
  }

  #evictOldest(): void {
    const oldest = this.#producers.keys().find((id) => !this.#hasOpenTransaction(id))
    if (oldest !== undefined) this.#producers.delete(oldest)
  }

  #hasOpenTransaction(producerId: number): boolean {
    return this.#transactions?.open.has(producerId) === true
  }
}

const VERSION = 2
const VERSION_WITH_TRANSACTIONS = 3
const VERSION_WITH_PRIORITIES = 4
const HEADER_BYTES = 10
const PRODUCER_BYTES = 20
const BATCH_BYTES = 26

function writeBatchMetadata(out: Buffer, batch: BatchMetadata, at: number): void {
  out.writeInt16BE(batch.epoch, at)
  out.writeInt32BE(batch.baseSequence, at + 2)
  out.writeInt32BE(batch.lastSequence, at + 6)
  out.writeBigInt64BE(BigInt(batch.baseOffset), at + 10)
  out.writeBigInt64BE(BigInt(batch.lastOffset), at + 18)
}

function readBatchMetadata(content: Buffer, at: number): BatchMetadata {
  return {
    epoch: content.readInt16BE(at),
    baseSequence: content.readInt32BE(at + 2),
    lastSequence: content.readInt32BE(at + 6),
    baseOffset: Number(content.readBigInt64BE(at + 10)),
    lastOffset: Number(content.readBigInt64BE(at + 18)),
  }
}

function producerError(code: 'INVALID_PRODUCER_EPOCH' | 'OUT_OF_ORDER_SEQUENCE', detail: string): TidemarkError {
  return new TidemarkError(code, detail, { outcome: 'failed' })
}
