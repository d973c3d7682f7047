/**
 * Moves due records into one partition, one batch after the other, so that they keep the order of their times.
 *
 * ```
 * begin   which records go there is committed to `__scheduled`, with producer id and sequence
 * write   the batch is committed in its partition, wherever that is led. It is sent again until that is so; a repeated one is known there
 * end     the records and the move end in `__scheduled`
 * ```
 * Whoever leads the partition of `__scheduled` next repeats the moves that have begun and not ended.
 */
import type { TopicMetadata } from '../../controller/metadata/image.ts'
import { topicById } from '../../controller/metadata/lookup.ts'
import { BatchBuilder } from '../../protocol/batch-builder.ts'
import { BATCH_HEADER_BYTES, sequenceAfter } from '../../protocol/batch-header.ts'
import { type ErrorCode, TidemarkError } from '../../protocol/errors.ts'
import type { Broker } from '../broker.ts'
import { writeAsNode } from '../records/append.ts'
import type { Position } from './due-index.ts'
import { headersWhenMoved } from './reserved-headers.ts'
import type { Move, WaitingRecord } from './schedule-records.ts'

/** One move. */
const RECORDS_MAX = 500
const BATCH_BYTES_MAX = 1024 * 1024

/** Between two attempts to write a batch. */
const PAUSE_MIN_MS = 10
const PAUSE_MAX_MS = 1000

/** These refusals concern the producer and not the records, so a new producer id resolves them. */
const PRODUCER_REFUSALS: readonly ErrorCode[] = ['OUT_OF_ORDER_SEQUENCE', 'INVALID_PRODUCER_EPOCH']

/** With these a log refuses a batch that it does not have, and will refuse it again. */
const REFUSALS: ReadonlySet<ErrorCode> = new Set([
  'RECORD_TOO_LARGE',
  'INVALID_RECORD',
  'INVALID_TIMESTAMP',
  'CORRUPT_BATCH',
  ...PRODUCER_REFUSALS,
])

/** A record, read again when its turn has come. */
export interface DueRecord extends WaitingRecord, Position {}

export interface FirstRecords {
  readonly records: readonly DueRecord[]
  /** The number of offsets that were read. */
  readonly count: number
}

/** What a lane needs of the log in which its records wait. */
export interface LaneHost {
  readonly isClosed: boolean
  /** The records at these offsets, in this order. Omits cancelled records that compaction has removed. */
  read(offsets: readonly number[]): Promise<DueRecord[]>
  /** Like `read`, for as many of the first offsets as fit into a few MiB, and at least one. */
  readFirst(offsets: readonly number[]): Promise<FirstRecords>
  /** False once the record is cancelled or the host is closed. */
  isPending(record: Position): boolean
  /** Resolves with the offset of the move when it is committed. From the call on, its records cannot be cancelled. */
  begin(move: Move): Promise<number>
  /** Ends a move, and with it `records`. Resolves when that is written. */
  end(moveOffset: number, records: readonly DueRecord[]): Promise<void>
  pause(ms: number): Promise<void>
}

interface OpenMove {
  readonly offset: number
  readonly move: Move
}

export class Lane {
  readonly #broker: Broker
  readonly #host: LaneHost
  readonly #topicId: string
  readonly #partition: number
  readonly #onRefused: (offset: number) => void
  /** Those of a former leader. */
  readonly #begun: OpenMove[] = []
  #offsets: number[] = []
  #isAtWork = false
  #producer: { readonly id: number; readonly sequence: number } | undefined
  /** Less after a refusal, so that the record that is refused does not hold up the others. */
  #recordsMax = RECORDS_MAX

  /** `onRefused` takes over a record that the topic rejects. */
  constructor(
    broker: Broker,
    host: LaneHost,
    { topicId, partition }: Pick<Move, 'topicId' | 'partition'>,
    onRefused: (offset: number) => void,
  ) {
    this.#onRefused = onRefused
    this.#broker = broker
    this.#host = host
    this.#topicId = topicId
    this.#partition = partition
  }

  get isIdle(): boolean {
    return !this.#isAtWork
  }

  resume(offset: number, move: Move): void {
    this.#begun.push({ offset, move })
    this.#work()
  }

  add(offsets: readonly number[]): void {
    for (const offset of offsets) this.#offsets.push(offset)
    this.#work()
  }

  #work(): void {
    if (this.#isAtWork) return
    this.#isAtWork = true
    void this.#moveAll()
  }

  /** Never rejects. */
  async #moveAll(): Promise<void> {
    for (let attempt = 0; !this.#host.isClosed && this.#begun.length + this.#offsets.length > 0; attempt++) {
      try {
        const begun = this.#begun[0]
        if (begun === undefined) await this.#moveNext()
        else {
          await this.#carryOut(begun, await this.#host.read(begun.move.offsets))
          this.#begun.shift()
        }
        attempt = -1
      } catch (error) {
        this.#note(error)
        await this.#host.pause(Math.min(PAUSE_MAX_MS, PAUSE_MIN_MS * 2 ** attempt))
      }
    }
    this.#isAtWork = false
  }

  async #moveNext(): Promise<void> {
    const topic = await this.#topic()
    const producer = (this.#producer ??= { id: await this.#broker.producerIds.take(), sequence: 0 })
    const first = await this.#host.readFirst(this.#offsets.slice(0, this.#recordsMax))
    const candidates = this.#offsets.slice(0, first.count)
    // There must be no `await` between this check and `begin`: a record could be cancelled in between.
    const pending = first.records.filter((record) => this.#host.isPending(record))
    if (pending.length === 0) {
      this.#offsets = this.#offsets.slice(candidates.length)
      return
    }
    const records = fitting(pending, topic)
    const offsets = records.map(({ offset }) => offset)
    const move = { topicId: this.#topicId, partition: this.#partition, producerId: producer.id, baseSequence: producer.sequence, offsets }
    const offset = await this.#host.begin(move)
    this.#offsets = this.#offsets.slice(candidates.indexOf(offsets.at(-1) as number) + 1)
    this.#producer = { id: producer.id, sequence: sequenceAfter(producer.sequence, offsets.length) }
    // From here on it is repeated until it is done.
    this.#begun.push({ offset, move })
    await this.#carryOut({ offset, move }, records)
    this.#begun.shift()
  }

  async #carryOut({ offset, move }: OpenMove, records: readonly DueRecord[]): Promise<void> {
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
        if (!REFUSALS.has(error.code) || this.#host.isClosed) throw error
        await this.#giveBack(offset, records, error)
        return
      }
    }
    if (this.#host.isClosed) return
    await this.#host.end(offset, records)
    this.#recordsMax = Math.min(RECORDS_MAX, this.#recordsMax * 2)
  }

  /** The topic does not take the batch, whoever sends it. Its records are tried one by one. */
  async #giveBack(moveOffset: number, records: readonly DueRecord[], error: TidemarkError): Promise<void> {
    await this.#host.end(moveOffset, [])
    // The sequence of the refused batch will never come.
    this.#producer = undefined
    this.#recordsMax = 1
    const [first] = records
    if (records.length > 1 || first === undefined || PRODUCER_REFUSALS.includes(error.code)) {
      this.#offsets = [...records.map(({ offset }) => offset), ...this.#offsets]
      return
    }
    this.#onRefused(first.offset)
    const { code, message } = error
    this.#broker.runtime.log.warn('schedule.refused', { topicId: this.#topicId, partition: this.#partition, code, error: message })
  }

  /** Undefined: it was deleted. Rejects when this node cannot be sure of that. */
  async #topic(): Promise<TopicMetadata | undefined> {
    const { view, catchUp } = this.#broker
    const find = (): TopicMetadata | undefined => topicById(view.image, this.#topicId)
    const known = find()
    if (known !== undefined) return known
    if (!(await catchUp.present())) throw new TidemarkError('UNAVAILABLE', `nobody can say whether topic ${this.#topicId} still exists`)
    return find()
  }

  #note(caught: unknown): void {
    if (this.#host.isClosed) return
    const { code, message } = TidemarkError.from(caught)
    this.#broker.runtime.log.debug('schedule.delayed', { topicId: this.#topicId, partition: this.#partition, code, error: message })
  }
}

/** As many of the first records as one batch takes, and at least one. */
function fitting(records: readonly DueRecord[], topic: TopicMetadata | undefined): readonly DueRecord[] {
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
