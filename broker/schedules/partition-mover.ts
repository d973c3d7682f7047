/**
 * Moves due records from `__scheduled` to one target partition, exactly once. It handles one batch (a "move") at a time, which preserves
 * the due order:
 *
 * ```
 * begin   commit the move to `__scheduled`: the offsets of its records, a producer id and a sequence
 * write   produce the batch to the target partition's leader, retrying until it is committed; the leader deduplicates retries
 * end     append tombstones for the records and the move to `__scheduled`
 * ```
 * After a failover, the new leader of the `__scheduled` partition repeats the moves that have begun but not ended.
 */
import type { TopicMetadata } from '../../controller/metadata/image.ts'
import { topicById } from '../../controller/metadata/lookup.ts'
import { isRestorable } from '../../controller/metadata/removed-topics.ts'
import { batchRecordsMax } from '../../protocol/jobs/backlog.ts'
import { BatchBuilder } from '../../protocol/records/batch-builder.ts'
import { BATCH_HEADER_BYTES, sequenceAfter } from '../../protocol/records/batch-header.ts'
import { type ErrorCode, TidemarkError } from '../../protocol/errors.ts'
import { doubledMs } from '../../protocol/retry.ts'
import { LastingError } from '../limits/lasting-error.ts'
import type { NodeServices } from '../membership/services.ts'
import type { AppendDeps } from '../records/append.ts'
import { writeAsNode } from '../records/append.ts'
import type { Position } from './due-index.ts'
import { headersWhenMoved } from '../records/reserved-headers.ts'
import type { Move } from './schedule-records.ts'
import type { WaitingRecord } from './waiting-record.ts'

export type PartitionMoverDeps = Pick<NodeServices, 'catchUp' | 'readMemory' | 'time'> & AppendDeps

/** The maximum record count and size of one batch that is written to the target partition. */
const RECORDS_MAX = 500
const BATCH_BYTES_MAX = 1024 * 1024

/** Backoff between attempts to write a batch. */
const BACKOFF_MIN_MS = 10
const BACKOFF_MAX_MS = 1000

/** Errors that are caused by the producer state and not by the records. Retrying with a new producer id resolves them. */
const PRODUCER_ERRORS: readonly ErrorCode[] = ['OUT_OF_ORDER_SEQUENCE', 'INVALID_PRODUCER_EPOCH']

/** After these errors the batch was not appended, and retrying the same batch would fail again. */
const BATCH_REJECTIONS: ReadonlySet<ErrorCode> = new Set([
  'RECORD_TOO_LARGE',
  'INVALID_RECORD',
  'INVALID_TIMESTAMP',
  'CORRUPT_BATCH',
  ...PRODUCER_ERRORS,
])

/** A delayed record that was read from the log for delivery. */
export interface DueRecord extends WaitingRecord, Position {}

export interface FirstRecords {
  readonly records: readonly DueRecord[]
  /** How many of the requested offsets were read. It can exceed the length of `records`, which omits deleted records. */
  readonly count: number
}

/** The part of `ScheduleShard` that a `PartitionMover` uses. */
export interface MoverHost {
  readonly isClosed: boolean
  /** Like `readAll`, but reads only as many of the leading offsets as fit into a few MiB, and at least one. */
  readFirst(offsets: readonly number[]): Promise<FirstRecords>
  /** Whether the record still has to be delivered. False once it is cancelled or the shard is closed. */
  isPending(record: Position): boolean
  /**
   * Records the start of a move (one batch for the target partition) in `__scheduled`. Resolves with the entry's offset once it is
   * committed. The move's records cannot be cancelled after this call.
   */
  begin(move: Move): Promise<number>
  /**
   * Ends a move by appending tombstones for its entry and for the delivered `records`. Resolves when they are appended, without waiting for
   * the commit.
   */
  end(moveOffset: number, records: readonly DueRecord[]): Promise<void>
  pause(ms: number): Promise<void>
}

export interface DeliveryFailure {
  readonly topicId: string
  readonly message: string
}

interface OpenMove {
  readonly offset: number
  readonly move: Move
}

/** The part of `Dispatcher` that a `PartitionMover` uses. */
interface MoverSource {
  readonly cache: Pick<MoverHost, 'readFirst'> & { delete(offsets: readonly number[]): void }
  /** Called with a record that the topic rejects. The dispatcher is then responsible for retrying that record. */
  readonly onRejected: (record: DueRecord, error: TidemarkError) => void
}

export class PartitionMover {
  readonly #broker: PartitionMoverDeps
  readonly #host: MoverHost
  readonly #topicId: string
  readonly #partition: number
  readonly #source: MoverSource
  readonly #error: LastingError
  /** Batches whose delivery has begun but not ended, including those of a previous leader. */
  readonly #openMoves: OpenMove[] = []
  /** The records to deliver, in order, from the index `#next` on. */
  #offsets: number[] = []
  #next = 0
  #isRunning = false
  #isRepeating = false
  #producer: { readonly id: number; readonly sequence: number } | undefined
  /**
   * The current record limit per batch. It drops to 1 after a batch is rejected, to isolate the offending record so that it does not block
   * the others.
   */
  #recordsMax = RECORDS_MAX

  constructor(
    broker: PartitionMoverDeps,
    host: MoverHost,
    { topicId, partition }: Pick<Move, 'topicId' | 'partition'>,
    source: MoverSource,
  ) {
    this.#source = source
    this.#broker = broker
    this.#error = new LastingError(broker.runtime.clock, broker.router.failoverMs)
    this.#host = host
    this.#topicId = topicId
    this.#partition = partition
  }

  get isIdle(): boolean {
    return !this.#isRunning
  }

  /** The error that keeps the partition from being written, unless it may be part of a failover. */
  get failure(): DeliveryFailure | undefined {
    const error = this.#error.blocking
    return error && { topicId: this.#topicId, message: error.message }
  }

  /** The offsets of the next `count` records to read. Those of an open move are read again if it is repeated. */
  upcoming(count: number): number[] {
    return [...(this.#isRepeating ? this.#openMoves.flatMap(({ move }) => move.offsets) : []), ...this.#queued(count)].slice(0, count)
  }

  #queued(count: number): number[] {
    return this.#offsets.slice(this.#next, this.#next + count)
  }

  resume(offset: number, move: Move): void {
    this.#openMoves.push({ offset, move })
    this.#start()
  }

  add(offsets: readonly number[]): void {
    for (const offset of offsets) this.#offsets.push(offset)
    this.#start()
  }

  #start(): void {
    if (this.#isRunning) return
    this.#isRunning = true
    void this.#moveAll()
  }

  /** Delivers batches until no records are left, retrying failures with backoff. Never rejects. */
  async #moveAll(): Promise<void> {
    for (let attempt = 0; !this.#host.isClosed && this.#openMoves.length + this.#offsets.length > 0; attempt++) {
      try {
        const openMove = this.#openMoves[0]
        this.#isRepeating = openMove !== undefined
        await (openMove === undefined ? this.#moveNext() : this.#repeat(openMove))
        attempt = -1
        this.#error.clear()
      } catch (error) {
        this.#isRepeating = true
        this.#error.failed(TidemarkError.from(error))
        this.#logFailure(error)
        await this.#host.pause(doubledMs(BACKOFF_MIN_MS, attempt, BACKOFF_MAX_MS))
      }
    }
    this.#isRunning = false
  }

  async #repeat(openMove: OpenMove): Promise<void> {
    const { offsets } = openMove.move
    const { cache } = this.#source
    await this.#completeMove(openMove, await readAll(cache, offsets))
    cache.delete(offsets)
    this.#openMoves.shift()
  }

  async #moveNext(): Promise<void> {
    const topic = await this.#topic()
    const producer = (this.#producer ??= { id: await this.#broker.producerIds.take(), sequence: 0 })
    const recordsMax = Math.min(this.#recordsMax, batchRecordsMax(topic?.config.backlogMaxRecords ?? Number.POSITIVE_INFINITY))
    const first = await this.#source.cache.readFirst(this.#queued(recordsMax))
    const candidates = this.#queued(first.count)
    // There must be no `await` between this check and `begin`: a record could be cancelled in between.
    const pending = first.records.filter((record) => this.#host.isPending(record))
    if (pending.length === 0) {
      this.#advance(candidates.length)
      return
    }
    const records = firstBatch(pending, topic)
    const offsets = records.map(({ offset }) => offset)
    const move = { topicId: this.#topicId, partition: this.#partition, producerId: producer.id, baseSequence: producer.sequence, offsets }
    const offset = await this.#host.begin(move)
    this.#advance(candidates.indexOf(offsets.at(-1) as number) + 1, new Set(offsets))
    this.#producer = { id: producer.id, sequence: sequenceAfter(producer.sequence, offsets.length) }
    // Once the batch is in `#openMoves`, `#moveAll` retries it after any failure until it has ended.
    this.#openMoves.push({ offset, move })
    await this.#completeMove({ offset, move }, records)
    this.#source.cache.delete(offsets)
    this.#openMoves.shift()
  }

  /**
   * Copies the list only when half of it is done, because it can have millions of offsets. It is empty when all are done. The `moving`
   * records stay cached, because a failed write would otherwise cost a pass over the log.
   */
  #advance(count: number, moving?: ReadonlySet<number>): void {
    this.#source.cache.delete(this.#queued(count).filter((offset) => moving?.has(offset) !== true))
    this.#next += count
    if (this.#next * 2 < this.#offsets.length) return
    this.#offsets = this.#offsets.slice(this.#next)
    this.#next = 0
  }

  async #completeMove({ offset, move }: OpenMove, records: readonly DueRecord[]): Promise<void> {
    const topic = await this.#topic()
    if (topic !== undefined) {
      try {
        await writeAsNode(this.#broker, 'delayed records', {
          topic: topic.name,
          partition: this.#partition,
          batch: batchOf(records, move, this.#broker.time.atMost()),
        })
      } catch (caught) {
        const error = TidemarkError.from(caught)
        if (!BATCH_REJECTIONS.has(error.code) || this.#host.isClosed) throw error
        await this.#abortMove(offset, records, error)
        return
      }
    }
    if (this.#host.isClosed) return
    await this.#host.end(offset, records)
    this.#recordsMax = Math.min(RECORDS_MAX, this.#recordsMax * 2)
  }

  /**
   * Handles a batch that the target partition rejected: ends the move, and requeues its records to be tried one at a time. If the batch had
   * a single record and the topic rejected that record, it is passed to `onRejected` instead.
   */
  async #abortMove(moveOffset: number, records: readonly DueRecord[], error: TidemarkError): Promise<void> {
    await this.#host.end(moveOffset, [])
    // The rejected batch leaves a gap in the sequence, so the producer id cannot be reused.
    this.#producer = undefined
    this.#recordsMax = 1
    const [first] = records
    if (records.length > 1 || first === undefined || PRODUCER_ERRORS.includes(error.code)) {
      this.#offsets = records.map(({ offset }) => offset).concat(this.#offsets.slice(this.#next))
      this.#next = 0
      return
    }
    this.#source.onRejected(first, error)
    const { code, message } = error
    this.#broker.runtime.log.warn('schedule.refused', { topicId: this.#topicId, partition: this.#partition, code, error: message })
  }

  /** Returns the target topic, or undefined if it was deleted. Rejects unless the controller confirms that the deletion is final. */
  async #topic(): Promise<TopicMetadata | undefined> {
    const { view, catchUp, time } = this.#broker
    const find = (): TopicMetadata | undefined => topicById(view.image, this.#topicId)
    const known = find()
    if (known !== undefined) return known
    if (!(await catchUp.sync()))
      throw new TidemarkError('UNAVAILABLE', `cannot reach the controller to check whether topic ${this.#topicId} still exists`)
    if (isRestorable(view.image, this.#topicId, time.atLeast()))
      throw new TidemarkError('UNAVAILABLE', `topic ${this.#topicId} is deleted, but may be undeleted`)
    return find()
  }

  #logFailure(caught: unknown): void {
    if (this.#host.isClosed) return
    const { code, message } = TidemarkError.from(caught)
    this.#broker.runtime.log.debug('schedule.delayed', { topicId: this.#topicId, partition: this.#partition, code, error: message })
  }
}

/** The records at these offsets, in this order. Omits cancelled records that compaction has removed. */
export async function readAll(source: Pick<MoverHost, 'readFirst'>, offsets: readonly number[]): Promise<DueRecord[]> {
  const records: DueRecord[] = []
  for (let done = 0; done < offsets.length;) {
    const first = await source.readFirst(offsets.slice(done))
    records.push(...first.records)
    done += first.count
  }
  return records
}

/** The longest prefix of `records` that fits into one batch, and at least one record. */
function firstBatch(records: readonly DueRecord[], topic: TopicMetadata | undefined): readonly DueRecord[] {
  const bytesMax = Math.min(BATCH_BYTES_MAX, topic?.config.maxMessageBytes ?? BATCH_BYTES_MAX)
  let bytes = BATCH_HEADER_BYTES
  const count = records.findIndex(
    (record) => (bytes += BatchBuilder.sizeBoundBytes(record.key, record.value, headersWhenMoved(record))) > bytesMax,
  )
  return count < 0 ? records : records.slice(0, Math.max(1, count))
}

function batchOf(records: readonly DueRecord[], { producerId, baseSequence }: Move, nowMs: number): Buffer {
  const builder = new BatchBuilder()
  for (const record of records) builder.append(record.key, record.value, nowMs, headersWhenMoved(record))
  return builder.buildSync('none', { id: producerId, epoch: 0, baseSequence })
}
