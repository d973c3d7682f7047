/**
 * A partition's transaction state: the open transactions, each producer's last marker, and the aborted index. It is a function of the
 * batches in the log, and is the same on the leader and the followers. Only a log that has had a transactional batch has one.
 *
 * The last stable offset is the first offset of the oldest transaction that has no marker below the high watermark. The outcome of every
 * record below it is known, so read-committed consumers read up to it.
 */
import { isTransactional, readAttributes, readBaseOffset, readProducerEpoch, readProducerId } from '../../protocol/records/batch-header.ts'
import { readMarker, type StoredMarker } from '../../protocol/records/control-batch.ts'
import { TidemarkError } from '../../protocol/errors.ts'
import { AbortedIndex, indexOfMarker } from './aborted-index.ts'
import { encodeTable, TableReader } from './number-tables.ts'

/** Maximum number of open transactions per partition. A batch that would open another gets `BUSY`. */
export const OPEN_TRANSACTIONS_MAX = 10_000

/** Maximum number of producers whose last marker is kept. Beyond it, the oldest marker is forgotten. */
export const MARKERS_MAX = 100_000

/** Maximum length of `#ended`. Only recovery reaches it, because it replays the log without knowing the high watermark. */
export const ENDED_MAX = 100_000

export interface OpenTransaction {
  readonly producerId: number
  readonly epoch: number
  readonly firstOffset: number
  /** When this replica appended or recovered the first batch, in milliseconds since the Unix epoch. */
  readonly startedMs: number
}

export interface LastMarker extends Omit<StoredMarker, 'committed'> {
  readonly markerOffset: number
  /** When this replica appended or recovered the marker, in milliseconds since the Unix epoch. */
  readonly appendedMs: number
}

/** A marker that may not be committed yet. The last stable offset stays at `stableOffset` or below until it is. */
interface EndedTransaction {
  readonly markerOffset: number
  readonly stableOffset: number
  /** The transaction that a truncation of the marker would reopen. Snapshots do not store it. */
  readonly open?: OpenTransaction
}

/** A producer's state before the batch at `offset`, kept until that batch is durable. */
interface UndoEntry {
  readonly offset: number
  readonly producerId: number
  readonly open: OpenTransaction | undefined
  readonly marker: LastMarker | undefined
}

const OPEN_FIELDS = ['producerId', 'epoch', 'firstOffset', 'startedMs'] as const
const MARKER_FIELDS = ['producerId', 'epoch', 'number', 'markerOffset', 'appendedMs'] as const
const ENDED_FIELDS = ['markerOffset', 'stableOffset'] as const

export class TransactionState {
  readonly aborted: AbortedIndex = new AbortedIndex()
  /** By producer id, in the order of their first offsets. */
  #open = new Map<number, OpenTransaction>()
  /** By producer id, oldest first. */
  #markers = new Map<number, LastMarker>()
  #ended: EndedTransaction[] = []
  #undo: UndoEntry[] = []

  /** The transactions that have no marker in the log, by producer id, oldest first. */
  get open(): ReadonlyMap<number, OpenTransaction> {
    return this.#open
  }

  get oldestOpen(): OpenTransaction | undefined {
    return this.#open.values().next().value
  }

  lastMarkerOf(producerId: number): LastMarker | undefined {
    return this.#markers.get(producerId)
  }

  /** The last stable offset for the given high watermark. It is below the log start offset if retention has overtaken a transaction. */
  stableOffset(highWatermark: number): number {
    const nextMarker = this.#ended[indexOfMarker(this.#ended, highWatermark)]
    return Math.min(highWatermark, nextMarker?.stableOffset ?? this.oldestOpen?.firstOffset ?? highWatermark)
  }

  /** Forgets the markers that no longer affect the last stable offset. */
  committedBelow(highWatermark: number): void {
    this.#ended.splice(0, indexOfMarker(this.#ended, highWatermark))
  }

  /**
   * The initial state for a log that starts at `offset`: the transactions that were open there, and have no committed marker yet. Undefined
   * if there are none. A replica that forgot them would never end them as the leader, and they would stay open in all other copies.
   */
  openAt(offset: number): TransactionState | undefined {
    const ended = this.#ended.flatMap(({ markerOffset, open }) => (markerOffset >= offset && open !== undefined ? open : []))
    const earlier = [...ended, ...this.#open.values()].filter(({ firstOffset }) => firstOffset < offset)
    if (earlier.length === 0) return undefined
    const state = new TransactionState()
    state.#open = new Map(earlier.sort((a, b) => a.firstOffset - b.firstOffset).map((open) => [open.producerId, open]))
    return state
  }

  /** Throws if a produced batch is from a fenced producer, or does not belong to the producer's open transaction. */
  check(batch: Buffer): void {
    const [producerId, epoch] = [readProducerId(batch), readProducerEpoch(batch)]
    const open = this.#open.get(producerId)
    const currentEpoch = open?.epoch ?? this.#markers.get(producerId)?.epoch ?? 0
    const failed = { outcome: 'failed' } as const
    if (epoch < currentEpoch) {
      const message = `producer ${producerId} sent a batch with epoch ${epoch}, but its transactions of that epoch have ended`
      throw new TidemarkError('INVALID_PRODUCER_EPOCH', message, failed)
    }
    const isInTransaction = isTransactional(readAttributes(batch))
    if (open === undefined) {
      if (isInTransaction && this.#open.size >= OPEN_TRANSACTIONS_MAX)
        throw new TidemarkError('BUSY', `the partition has reached its limit of open transactions (${OPEN_TRANSACTIONS_MAX})`, failed)
    } else if (!isInTransaction) {
      throw new TidemarkError(
        'INVALID_TXN_STATE',
        `producer ${producerId} has an open transaction, but its batch is not part of one`,
        failed,
      )
    } else if (epoch > open.epoch) {
      throw new TidemarkError('CONCURRENT_TRANSACTIONS', `the previous transaction of producer ${producerId} has no marker yet`, failed)
    }
  }

  /** Applies a transactional batch or a marker. Batches at or above `durableOffset` may still be rolled back by `truncate`. */
  apply(batch: Buffer, nowMs: number, durableOffset: number): void {
    const [producerId, offset] = [readProducerId(batch), readBaseOffset(batch)]
    const open = this.#open.get(producerId)
    const marker = readMarker(batch)
    if (marker === undefined && open !== undefined) return
    this.#undo.push({ offset, producerId, open, marker: this.#markers.get(producerId) })
    const undoable = this.#undo.findIndex((entry) => entry.offset >= durableOffset)
    this.#undo.splice(0, undoable < 0 ? this.#undo.length : undoable)
    if (marker === undefined)
      this.#open.set(producerId, { producerId, epoch: readProducerEpoch(batch), firstOffset: offset, startedMs: nowMs })
    else this.#applyMarker(marker, offset, nowMs)
  }

  /** Rolls back the batches at or above `offset`. A transaction whose marker is rolled back is open again. */
  truncate(offset: number): void {
    this.#rollBack(this.#open, this.#markers, offset)
    this.#open = new Map([...this.#open].sort(([, a], [, b]) => a.firstOffset - b.firstOffset))
    this.#undo = this.#undo.filter((entry) => entry.offset < offset)
    this.#ended.length = indexOfMarker(this.#ended, offset)
    this.aborted.truncate(offset)
  }

  /** Forgets the markers that were appended before `beforeMs`, except those of producers with an open transaction. */
  expire(beforeMs: number): void {
    for (const [producerId, { appendedMs }] of this.#markers) {
      if (appendedMs >= beforeMs && this.#markers.size <= MARKERS_MAX) break
      if (!this.#open.has(producerId)) this.#markers.delete(producerId)
    }
  }

  /** Encodes the state as of `endOffset`, which must be at or above the durable offset. */
  serialize(endOffset: number): Buffer {
    const [open, markers] = [new Map(this.#open), new Map(this.#markers)]
    this.#rollBack(open, markers, endOffset)
    return Buffer.concat([
      encodeTable(
        OPEN_FIELDS,
        [...open.values()].sort((a, b) => a.firstOffset - b.firstOffset),
      ),
      encodeTable(MARKER_FIELDS, [...markers.values()]),
      encodeTable(ENDED_FIELDS, this.#ended.slice(0, indexOfMarker(this.#ended, endOffset))),
      ...this.aborted.serialize(endOffset),
    ])
  }

  /** The inverse of `serialize`. Returns undefined if the content is malformed. */
  static parse(content: Buffer): TransactionState | undefined {
    const tables = new TableReader(content)
    const state = new TransactionState()
    state.#open = new Map(tables.read(OPEN_FIELDS).map((open) => [open.producerId, open]))
    state.#markers = new Map(tables.read(MARKER_FIELDS).map((marker) => [marker.producerId, marker]))
    state.#ended = tables.read(ENDED_FIELDS)
    state.aborted.load(tables)
    return tables.isComplete ? state : undefined
  }

  #applyMarker({ committed, ...marker }: StoredMarker, markerOffset: number, appendedMs: number): void {
    const { producerId } = marker
    const open = this.#open.get(producerId)
    if (open !== undefined) {
      this.#ended.push({ markerOffset, stableOffset: (this.oldestOpen as OpenTransaction).firstOffset, open })
      if (this.#ended.length > ENDED_MAX) this.#mergeOldestEnded()
      if (!committed) this.aborted.add({ producerId, firstOffset: open.firstOffset, markerOffset })
      this.#open.delete(producerId)
    }
    this.#markers.delete(producerId)
    this.#markers.set(producerId, { ...marker, markerOffset, appendedMs })
    if (this.#markers.size > MARKERS_MAX) this.expire(0)
  }

  /** Replaces the older half of `#ended` with one entry. This can only lower the last stable offset, until all of them are committed. */
  #mergeOldestEnded(): void {
    const merged = this.#ended.splice(0, ENDED_MAX / 2)
    const [{ stableOffset }, { markerOffset }] = [merged[0] as EndedTransaction, merged.at(-1) as EndedTransaction]
    this.#ended.unshift({ markerOffset, stableOffset })
  }

  #rollBack(open: Map<number, OpenTransaction>, markers: Map<number, LastMarker>, offset: number): void {
    for (const entry of this.#undo.toReversed()) {
      if (entry.offset < offset) break
      setOrDelete(open, entry.producerId, entry.open)
      setOrDelete(markers, entry.producerId, entry.marker)
    }
  }
}

function setOrDelete<Value>(map: Map<number, Value>, key: number, value: Value | undefined): void {
  if (value === undefined) map.delete(key)
  else map.set(key, value)
}
