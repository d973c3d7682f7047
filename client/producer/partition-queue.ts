/** The batches of one partition, with their sequence numbers and in-flight limit. See `accumulator.ts` for the life cycle of a batch. */
import { codecOf, patchProducer, readAttributes, sequenceAfter } from '../../protocol/records/batch-header.ts'
import { BATCH_BYTES_INITIAL, BatchBuilder, NO_PRODUCER, type ProducerStamp } from '../../protocol/records/batch-builder.ts'
import { readPlainRecords } from '../../protocol/records/batch-reader.ts'
import type { CompressionName } from '../../protocol/compression/compression.ts'
import { TidemarkError } from '../../protocol/errors.ts'
import { offsetAsBigInt } from '../../protocol/records/offset-bigint.ts'
import type { BatchBuffers } from './batch-buffers.ts'
import { receiptOf, type SendGroup } from './send-group.ts'
import { type EncodedRecord } from './record-encoding.ts'

/** A record, the `send` that awaits it (if any), and its index within that send. */
export interface PlacedRecord {
  readonly record: EncodedRecord
  readonly group: SendGroup | undefined
  readonly index: number
}

/** The idempotence state of one partition: producer id, epoch and next sequence number. */
export interface SequenceState {
  readonly id: number
  readonly epoch: number
  readonly isTransactional?: boolean
  nextSequence: number
  /**
   * Whether the leader has appended a batch with this producer id. Until it has, the leader accepts any starting sequence number, so only
   * one batch may be in flight. With two in flight, the leader could reject the first and accept the second, which would reorder them.
   */
  isKnown: boolean
}

/**
 * The number of batches per partition that may be in flight regardless of their size. More are allowed only while the bytes in flight are
 * below `IN_FLIGHT_BYTES_MAX`, because large batches would just queue up on the node.
 */
const IN_FLIGHT_UNSIZED_MAX = 5
const IN_FLIGHT_BYTES_MAX = 2 * 1024 * 1024

/**
 * How much a partition's in-flight limit grows per acknowledgement, in batches. Growth is slow because a rejected batch costs more than a
 * limit that is too low.
 */
const WINDOW_GROWTH = 1 / 8

/** The batches of one partition, in the order of their records. */
export class PartitionQueue {
  readonly topic: string
  readonly partition: number
  open: ProducerBatch | undefined
  readonly waiting: ProducerBatch[] = []
  readonly inFlight: ProducerBatch[] = []
  /** The producer id and sequence state for this partition. An idempotent producer must obtain it before sending. */
  identity: SequenceState | undefined
  /** True after a failed attempt, until all in-flight batches have completed. Nothing is sent meanwhile. */
  isRecovering = false
  /** The number of pending waits (backoff, leader lookup, producer id request). Nothing is sent while it is positive. */
  pauseCount = 0
  /** The leader epoch of the last attempt that has failed. */
  failedEpoch = -1
  /** Ends the backoff after that attempt early. Undefined if there is none. */
  endBackoff: (() => void) | undefined
  /** Failures since the last acknowledgement or leader change. */
  failureCount = 0
  /** The longest retry-after delay that a node has requested during the current recovery. The next backoff honours it. */
  retryAfterMs = 0
  /** Failed batches that may have left a gap in the sequence. Later batches reuse the numbers of those that were definitely not written. */
  readonly gaps: ProducerBatch[] = []
  /** The partition needs a new producer id, because a batch failed with an unknown outcome or the leader's producer state has diverged. */
  needsRenewal = false
  /** The last `BACKLOG_FULL`, and the `order` of the first batch that was opened after it. */
  #refusal: { readonly error: TidemarkError; readonly nextOrder: number } | undefined
  readonly #inFlightMax: number
  /**
   * The current maximum number of batches in flight. It halves after a failure and grows slowly with acknowledgements (AIMD), to avoid
   * overloading a node.
   */
  #window: number
  readonly #buffers: BatchBuffers
  #nextOrder = 0
  /** The estimated size of the next batch, based on the previous one. */
  #expectedBytes = 0

  constructor(topic: string, partition: number, inFlightMax: number, buffers: BatchBuffers) {
    this.topic = topic
    this.partition = partition
    this.#inFlightMax = inFlightMax
    this.#window = inFlightMax
    this.#buffers = buffers
  }

  /** The `order` (position in this queue) that the next new batch will get. */
  get nextOrder(): number {
    return this.#nextOrder
  }

  /** The leader's `BACKLOG_FULL`, for as long as it delays batches of this queue. */
  get backlogError(): TidemarkError | undefined {
    return this.#refusal === undefined || this.isIdle ? undefined : this.#refusal.error
  }

  /** Records the error of a failed attempt. */
  failed(error: TidemarkError): void {
    if (error.code === 'BACKLOG_FULL') this.#refusal = { error, nextOrder: this.#nextOrder }
    // The batches in flight behind a refused one are out of order.
    else if (error.code !== 'OUT_OF_ORDER_SEQUENCE') this.#refusal = undefined
  }

  get isIdle(): boolean {
    return this.open === undefined && this.waiting.length === 0 && this.inFlight.length === 0
  }

  /** The oldest batch that has not been acknowledged or failed. A batch that was requeued for a retry can be older than those in flight. */
  get oldest(): ProducerBatch | undefined {
    const inFlight = this.inFlight.find((batch) => !batch.isSettled)
    const waiting = this.waiting.find((batch) => !batch.isSettled)
    if (inFlight === undefined || waiting === undefined) return inFlight ?? waiting ?? this.open
    return inFlight.order < waiting.order ? inFlight : waiting
  }

  /** The open batch, if `record` does not make it grow beyond `batchBytes`. */
  openBatchFor(record: EncodedRecord, batchBytes: number): ProducerBatch | undefined {
    const { open } = this
    return open !== undefined && open.builder.sizeBytes + record.sizeBytes <= batchBytes ? open : undefined
  }

  /** Closes the open batch, if any, and opens the next one. */
  openNext(batchBytes: number, createdMs: number): ProducerBatch {
    this.closeOpen()
    const buffer = this.#buffers.take(Math.max(BATCH_BYTES_INITIAL, Math.min(batchBytes, this.#expectedBytes)))
    this.open = new ProducerBatch(this.topic, this.partition, this.#nextOrder++, createdMs, buffer)
    return this.open
  }

  closeOpen(): void {
    if (this.open === undefined) return
    this.waiting.push(this.open)
    // Add 25% headroom, so that a slightly larger batch does not need a reallocation.
    this.#expectedBytes = Math.ceil(this.open.builder.sizeBytes * 1.25)
    this.open = undefined
  }

  /** Removes and returns all batches that are not in flight. */
  takeWaiting(): ProducerBatch[] {
    this.closeOpen()
    return this.waiting.splice(0)
  }

  /** Whether a batch may be sent now. A batch that is still open is sent only after `lingerMs`, and only if no other batch is in flight. */
  isSendable(nowMs: number, lingerMs: number): boolean {
    if (this.pauseCount > 0 || !this.#hasInFlightCapacity || (this.isRecovering && this.inFlight.length > 0)) return false
    if (this.waiting.length > 0) return true
    return this.open !== undefined && this.inFlight.length === 0 && nowMs - this.open.createdMs >= lingerMs
  }

  /** Marks the next batch as in flight and assigns its producer id and sequence. Requires `isSendable`. */
  take(compression: CompressionName): ProducerBatch {
    if (this.waiting.length === 0) this.closeOpen()
    const batch = this.waiting.shift() as ProducerBatch
    const stamp = this.#stamp(batch)
    if (batch.bytes === undefined) batch.bytes = build(batch.builder, compression, stamp)
    else if (batch.identity !== this.identity) {
      // Patch a copy, because an earlier attempt may still be queued for the socket.
      batch.bytes = Buffer.from(batch.bytes)
      patchProducer(batch.bytes, 0, stamp)
    }
    batch.identity = this.identity
    batch.attemptCount++
    this.inFlight.push(batch)
    return batch
  }

  /**
   * Removes an acknowledged batch and raises the in-flight limit. The batch's buffer is returned to the pool only if the batch was sent
   * once, because an earlier attempt may still be queued for the socket.
   */
  acknowledged(batch: ProducerBatch): void {
    this.finish(batch)
    this.failureCount = 0
    if (this.#refusal !== undefined && batch.order >= this.#refusal.nextOrder) this.#refusal = undefined
    this.#window = Math.min(this.#inFlightMax, this.#window + WINDOW_GROWTH)
    if (batch.attemptCount === 1) this.#buffers.giveBack(batch.builder.buffer)
  }

  /** Ends recovery and halves the in-flight limit. Called when all in-flight batches have completed after a failure. */
  recovered(): void {
    this.isRecovering = false
    this.#window = Math.max(1, this.#window / 2)
  }

  /** Removes a batch from `inFlight`. */
  finish(batch: ProducerBatch): void {
    const at = this.inFlight.indexOf(batch)
    if (at >= 0) this.inFlight.splice(at, 1)
  }

  /** Requeues a batch for a retry, ahead of all newer batches. */
  putBack(batch: ProducerBatch): void {
    this.finish(batch)
    const at = this.waiting.findIndex((other) => other.order > batch.order)
    this.waiting.splice(at < 0 ? this.waiting.length : at, 0, batch)
  }

  /**
   * Splits an unwritten batch, and requeues its valid part. Returns the parts that must fail, each with the index of its first invalid
   * record in its send. A send fails with all its records in the batch, because it may be a transaction.
   */
  retryValid(batch: ProducerBatch, bitmap: Buffer): Iterable<readonly [ProducerBatch, number]> {
    const records = batch.takeRecords()
    const valid = this.#partOf(batch)
    const failed = new Map<SendGroup | undefined, readonly [ProducerBatch, number]>()
    const parts = records.map(({ group, index }, at) => {
      if (!(((bitmap[at >> 3] ?? 0) >> (at % 8)) & 1)) return undefined
      if (!failed.has(group)) failed.set(group, [this.#partOf(batch), index])
      return failed.get(group)
    })
    records.forEach(({ record, group, index }, at) => {
      const part = (group ? failed.get(group) : parts[at])?.[0] ?? valid
      part.append(record, group, index)
    })
    if (valid.recordCount) this.putBack(valid)
    return failed.values()
  }

  /** Splits an unwritten batch that is not in flight. Returns the part with the records of aborted sends, and requeues the rest. */
  removeAborted(batch: ProducerBatch): ProducerBatch {
    const [kept, aborted] = [this.#partOf(batch), this.#partOf(batch)]
    for (const { record, group, index } of batch.takeRecords()) (group?.abortable?.isAborted ? aborted : kept).append(record, group, index)
    const rest = kept.recordCount > 0 ? [kept] : []
    if (batch === this.open) this.open = rest[0]
    else this.waiting.splice(this.waiting.indexOf(batch), 1, ...rest)
    if (batch.baseSequence >= 0) this.closeGap(batch)
    kept.lastError = batch.lastError
    return aborted
  }

  /** An empty batch with the position and the delivery timeout of `batch`. */
  #partOf(batch: ProducerBatch): ProducerBatch {
    const part = new ProducerBatch(this.topic, this.partition, batch.order, batch.createdMs, this.#buffers.take(BATCH_BYTES_INITIAL))
    part.isIndivisible = batch.isIndivisible
    return part
  }

  /** Whether an earlier batch is still to be acknowledged. */
  hasEarlierUnsettled(batch: ProducerBatch): boolean {
    return [...this.waiting, ...this.inFlight].some((other) => other.order < batch.order)
  }

  /** Reassigns the sequence numbers of a failed, unwritten batch to the batches after it. Requires that nothing is in flight. */
  closeGap(failed: ProducerBatch): void {
    if (this.identity === undefined || failed.identity !== this.identity) return
    // Nothing to do if `nextSequence` was already rewound to before this batch, for an earlier failed batch.
    if (((this.identity.nextSequence - failed.baseSequence) & 0x7fffffff) >= 0x40000000) return
    this.identity.nextSequence = failed.baseSequence
    for (const batch of this.waiting) {
      // A batch that is older than the failed one may already be written, so it keeps its sequence numbers.
      if (batch.order < failed.order) continue
      batch.baseSequence = -1
      batch.identity = undefined
    }
  }

  /** Whether one more batch may be in flight. */
  get #hasInFlightCapacity(): boolean {
    const { identity, inFlight } = this
    const isUnknown = identity !== undefined && identity.id >= 0 && !identity.isKnown
    if (inFlight.length >= (isUnknown || this.#refusal !== undefined ? 1 : Math.floor(this.#window))) return false
    return (
      inFlight.length < IN_FLIGHT_UNSIZED_MAX || inFlight.reduce((sum, { bytes }) => sum + (bytes?.length ?? 0), 0) < IN_FLIGHT_BYTES_MAX
    )
  }

  #stamp(batch: ProducerBatch): ProducerStamp {
    const { identity } = this
    if (identity === undefined || identity.id < 0) return NO_PRODUCER
    if (batch.baseSequence < 0 || batch.identity !== identity) {
      batch.baseSequence = identity.nextSequence
      identity.nextSequence = sequenceAfter(identity.nextSequence, batch.recordCount)
    }
    return { id: identity.id, epoch: identity.epoch, baseSequence: batch.baseSequence, isTransactional: identity.isTransactional === true }
  }
}

/** A batch of records for one partition, and the sends that await them. */
export class ProducerBatch {
  readonly topic: string
  readonly partition: number
  /** The position of the batch within its partition's queue. */
  readonly order: number
  /** Monotonic time at which the first record was added. */
  readonly createdMs: number
  readonly builder: BatchBuilder
  /**
   * Parallel arrays with an entry per record that a `send` awaits: that send, the record's index within the send, its position in this
   * batch, and its timestamp. Enqueued records have no entry.
   */
  readonly #groups: SendGroup[] = []
  readonly #indexes: number[] = []
  readonly #positions: number[] = []
  readonly #timestamps: number[] = []
  /** The indexes of records with an explicit partition. Allocated lazily, because they are rare. */
  #explicitlyPartitioned: Set<number> | undefined
  /** The space reserved in the producer's buffer. */
  bufferedBytes = 0
  /** The encoded batch. Undefined before the first attempt. */
  bytes: Buffer | undefined
  identity: SequenceState | undefined
  /** The sequence number of the first record, or -1 until one is assigned. */
  baseSequence = -1
  attemptCount = 0
  /** True if an attempt ended with an unknown outcome, so that the batch may be in the log. */
  mayBeWritten = false
  /** True if the batch contains records that must be written together, so that it cannot be repartitioned. */
  isIndivisible = false
  /** True once the batch's records have been reported as acknowledged or failed. */
  isSettled = false
  /** Why the last attempt failed. */
  lastError: TidemarkError | undefined

  constructor(topic: string, partition: number, order: number, createdMs: number, buffer: Buffer) {
    this.topic = topic
    this.partition = partition
    this.order = order
    this.createdMs = createdMs
    this.builder = new BatchBuilder(buffer)
  }

  get recordCount(): number {
    return this.builder.recordCount
  }

  /** True if every record has a `send` that awaits it. */
  get isAwaited(): boolean {
    return this.#groups.length === this.recordCount
  }

  append(record: EncodedRecord, group: SendGroup | undefined, index: number): void {
    const position = this.builder.recordCount
    this.builder.append(record.key, record.value, record.timestampMs, record.headers)
    if (record.partition !== undefined) (this.#explicitlyPartitioned ??= new Set()).add(position)
    this.bufferedBytes += record.sizeBytes
    if (group === undefined) return
    group.abortable?.batches.add(this)
    this.#groups.push(group)
    this.#indexes.push(index)
    this.#positions.push(position)
    this.#timestamps.push(record.timestampMs)
  }

  succeed(baseOffset: number, appendTimeMs: number): void {
    const { topic, partition } = this
    const groups = this.#groups
    for (let at = 0; at < groups.length; at++) {
      const timestamp = appendTimeMs > 0 ? appendTimeMs : (this.#timestamps[at] as number)
      const offset = offsetAsBigInt(baseOffset < 0 ? -1 : baseOffset + (this.#positions[at] as number))
      groups[at]?.succeed(this.#indexes[at] as number, receiptOf(topic, partition, offset, timestamp))
    }
  }

  /**
   * Extracts the records so that they can be repartitioned, and marks this batch as settled. The batch must already have been removed from
   * its queue.
   */
  takeRecords(): PlacedRecord[] {
    this.isSettled = true
    for (const group of this.#groups) group.abortable?.batches.delete(this)
    // An earlier attempt may still be queued for the socket, so read the sent bytes instead of rebuilding in the same buffer.
    const isPlain = this.bytes !== undefined && codecOf(readAttributes(this.bytes)) === 0
    const records = readPlainRecords(isPlain ? (this.bytes as Buffer) : this.builder.buildSync())
    let entry = 0
    return records.map(({ key, value, headers, timestampMs }, at) => {
      const partition = this.#explicitlyPartitioned?.has(at) ? this.partition : undefined
      const record = { key, value, headers, timestampMs, partition, sizeBytes: BatchBuilder.sizeBoundBytes(key, value, headers) }
      if (this.#positions[entry] !== at) return { record, group: undefined, index: 0 }
      return { record, group: this.#groups[entry], index: this.#indexes[entry++] as number }
    })
  }

  /**
   * Fails the `send` calls that await this batch. Returns the number of records that were added with `enqueue` instead, whose failure the
   * caller must report.
   */
  fail(error: TidemarkError): number {
    for (const group of this.#groups) group.fail(error)
    return this.recordCount - this.#groups.length
  }
}

/**
 * Encodes the batch. Leaves it uncompressed if compression does not shrink it, because a batch that grew could exceed the topic's size
 * limit.
 */
function build(builder: BatchBuilder, compression: CompressionName, stamp: ProducerStamp): Buffer {
  const bytes = builder.buildSync(compression, stamp)
  return compression !== 'none' && bytes.length >= builder.sizeBytes ? builder.buildSync('none', stamp) : bytes
}
