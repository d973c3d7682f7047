/**
 * The index of the delayed records in one partition of `__scheduled` that are neither delivered nor cancelled. The records themselves stay
 * in the log. Pure.
 *
 * ```
 * staged ──release──> waiting ──takeDue──> due ──beginMove──> in a move ──endMove──> delivered, or due again if the topic rejected it
 *                        └──────────────────┴──remove──> cancelled
 * ```
 */
import { crc32c } from '../../protocol/records/crc32c.ts'
import { DedupeIndex, dedupeTagOf } from './dedupe-index.ts'
import { comparePositions, DueIndex, type IndexEntry, type IndexRange, type Position, WHOLE_INDEX } from './due-index.ts'
import { KeyIndex } from './key-index.ts'
import type { Move } from './schedule-records.ts'
import type { WaitingRecord } from './waiting-record.ts'
import type { WaitingSummary } from './waiting-summary.ts'

/**
 * The number of possible key hashes. The tag of an index entry is `slot * KEY_HASHES + hash`, where `slot` identifies the record's topic
 * and `hash` is the hash of its key.
 */
const KEY_HASHES = 2 ** 32

/**
 * The maximum clock skew that `inSendOrder` compensates for. If a record's delay starts further in the future than this, its time came from
 * a wrong clock, and later records are not postponed to stay behind it.
 */
const CLOCK_SKEW_MAX_MS = 60_000

/** The records of a key that has more than this many are found by a scan in due order, which ends as soon as it has enough. */
const KEY_RECORDS_MAX = 10_000

export interface PendingCounts {
  /** The number of records that are not due yet. */
  readonly waiting: number
  /** The number of records that are due, but have not been written to the topic yet. */
  readonly due: number
}

export interface PendingEntry extends IndexEntry {
  readonly dedupeTag?: number | undefined
}

interface TopicState {
  readonly topicId: string
  readonly slot: number
  staged: number
  waiting: number
  due: number
  /** When the delay of the topic's most recently appended record began. */
  delayStartMs: number
}

export class PendingRecords {
  /** The waiting and due records that have a deduplication value, of all topics. */
  readonly deduplicated: DedupeIndex = new DedupeIndex()
  readonly #waiting = new DueIndex()
  readonly #due = new DueIndex()
  /** The waiting and due records whose key hash is not 0. */
  readonly #byKey = new KeyIndex()
  /** The state of each topic that has pending records, by topic id. */
  readonly #topics = new Map<string, TopicState>()
  readonly #slots: (TopicState | undefined)[] = []
  /** The batches that are being delivered (moves), by the offset of their log entry. `#moving` holds the offsets of their records. */
  readonly #moves = new Map<number, Move>()
  readonly #moving = new Set<number>()
  #stagedCount = 0

  /** The number of records of open transactions. No lookup finds them. */
  get stagedCount(): number {
    return this.#stagedCount
  }

  get waitingCount(): number {
    return this.#waiting.size
  }

  get dueCount(): number {
    return this.#due.size
  }

  /** When the next waiting record is due. */
  get nextDueMs(): number | undefined {
    return this.#waiting.firstMs
  }

  /** The earliest due time of the pending records, except the due records of deleted topics. Infinity if there is none. */
  earliestDueMs(isDeleted: (topicId: string) => boolean): number {
    const slots = new Set(this.#topics.values().flatMap(({ topicId, slot, due }) => (due > 0 && !isDeleted(topicId) ? [slot] : [])))
    const [due] = slots.size === 0 ? [] : this.#due.find(WHOLE_INDEX, 1, (tag) => slots.has(Math.floor(tag / KEY_HASHES)))
    return Math.min(due?.dueMs ?? Number.POSITIVE_INFINITY, this.#waiting.firstMs ?? Number.POSITIVE_INFINITY)
  }

  /** The number of pending records of each topic, by topic id. */
  get counts(): ReadonlyMap<string, PendingCounts> {
    return this.#topics
  }

  /**
   * Adjusts the due times of one topic's records so that records with the same delay become due in log order, regardless of network latency
   * and clock skew between nodes. A record is postponed if its delay would otherwise start before that of a record appended earlier.
   */
  inSendOrder<Sent extends WaitingRecord & { readonly dueMs: number }>(records: readonly Sent[], nowMs: number): Sent[] {
    let latestMs = this.#topics.get(records[0]?.topicId ?? '')?.delayStartMs ?? 0
    return records.map((record) => {
      const { delayStartMs, dueMs } = record
      if (delayStartMs === undefined) return record
      if (delayStartMs < latestMs && latestMs <= nowMs + CLOCK_SKEW_MAX_MS)
        return { ...record, delayStartMs: latestMs, dueMs: dueMs + latestMs - delayStartMs }
      latestMs = delayStartMs
      return record
    })
  }

  /** Counts a record that was appended to the log, and returns its index entry. Pass the entry to `add` once the record is committed. */
  register({ topicId, key, delayStartMs, headers }: WaitingSummary, dueMs: number, offset: number): PendingEntry {
    const topic = this.#topics.get(topicId) ?? this.#addTopic(topicId)
    topic.waiting++
    topic.delayStartMs = delayStartMs ?? topic.delayStartMs
    return { dueMs, offset, tag: topic.slot * KEY_HASHES + hashOf(key), dedupeTag: headers && dedupeTagOf(headers) }
  }

  /** Like `register`, for a record of an open transaction. Pass the entry to `release` when that ends. */
  stage(record: WaitingSummary, dueMs: number, offset: number): PendingEntry {
    const entry = this.register(record, dueMs, offset)
    this.#countStaged(entry, 1)
    return entry
  }

  release(entry: PendingEntry): void {
    this.#countStaged(entry, -1)
    this.add(entry)
  }

  add(entry: PendingEntry): void {
    this.#waiting.add(entry)
    if (entry.dedupeTag !== undefined) this.deduplicated.add({ ...entry, tag: entry.dedupeTag })
    if (isKeyed(entry.tag)) this.#byKey.add(entry)
  }

  /** Whether the record at `position` is pending. If `topicId` is given, the record must also belong to that topic. */
  has(position: Position, topicId?: string): boolean {
    const entry = this.#due.get(position) ?? this.#waiting.get(position)
    return entry !== undefined && (topicId === undefined || this.#topicOf(entry).topicId === topicId)
  }

  isMoving({ offset }: Position): boolean {
    return this.#moving.has(offset)
  }

  /** Removes a delivered or cancelled record from the index. Does nothing if the record is not pending. */
  remove(position: Position): void {
    const due = this.#due.remove(position)
    const entry = due ?? this.#waiting.remove(position)
    if (entry === undefined) return
    if (isKeyed(entry.tag)) this.#byKey.remove(entry)
    this.deduplicated.remove(entry)
    const topic = this.#topicOf(entry)
    topic[due === undefined ? 'waiting' : 'due']--
    if (topic.staged + topic.waiting + topic.due > 0) return
    this.#topics.delete(topic.topicId)
    this.#slots[topic.slot] = undefined
  }

  /** Marks up to `countMax` waiting records as due, and returns their offsets in the order of delivery. */
  takeDue(nowMs: number, countMax: number): number[] {
    const entries = this.#waiting.take(nowMs, countMax)
    for (const entry of entries) this.#markDue(entry)
    return entries.map(({ offset }) => offset)
  }

  /** Marks a record as due before its time. Returns false unless it was waiting. */
  takeEarly(position: Position): boolean {
    const entry = this.#waiting.remove(position)
    if (entry !== undefined) this.#markDue(entry)
    return entry !== undefined
  }

  beginMove(moveOffset: number, move: Move): void {
    this.#moves.set(moveOffset, move)
    for (const offset of move.offsets) this.#moving.add(offset)
  }

  endMove(moveOffset: number, delivered: readonly Position[]): void {
    for (const offset of this.#moves.get(moveOffset)?.offsets ?? []) this.#moving.delete(offset)
    this.#moves.delete(moveOffset)
    for (const position of delivered) this.remove(position)
  }

  /**
   * Takes over the batches that the previous leader was delivering, and marks their records as due. Call it after the log has been
   * replayed.
   */
  resumeMoves(moves: ReadonlyMap<number, Move>): void {
    for (const [offset, move] of moves) this.beginMove(offset, move)
    for (const entry of this.#waiting.find(WHOLE_INDEX, this.#moving.size, (_, offset) => this.#moving.has(offset))) {
      this.#waiting.remove(entry)
      this.#markDue(entry)
    }
  }

  /**
   * Returns the positions of a topic's first `countMax` records in the range. `key` is matched only by its hash, so the caller must also
   * compare the stored keys.
   */
  find(topicId: string, range: IndexRange, key: Buffer | undefined, countMax: number): Position[] {
    const topic = this.#topics.get(topicId)
    if (topic === undefined) return []
    const from = topic.slot * KEY_HASHES + (key === undefined ? 0 : hashOf(key))
    const to = from + (key === undefined ? KEY_HASHES : 1)
    const ofKey = isKeyed(from) ? this.#byKey.find(from, KEY_RECORDS_MAX + 1) : undefined
    const found =
      ofKey !== undefined && ofKey.length <= KEY_RECORDS_MAX
        ? ofKey.filter((position) => comparePositions(position, range.after) > 0 && position.dueMs < range.beforeMs)
        : [this.#due, this.#waiting].flatMap((index) => index.find(range, countMax, (tag) => tag >= from && tag < to))
    return found.sort(comparePositions).slice(0, countMax)
  }

  #countStaged(entry: IndexEntry, change: number): void {
    const topic = this.#topicOf(entry)
    topic.waiting -= change
    topic.staged += change
    this.#stagedCount += change
  }

  #markDue(entry: IndexEntry): void {
    const topic = this.#topicOf(entry)
    topic.waiting--
    topic.due++
    this.#due.add(entry)
  }

  #topicOf({ tag }: IndexEntry): TopicState {
    return this.#slots[Math.floor(tag / KEY_HASHES)] as TopicState
  }

  #addTopic(topicId: string): TopicState {
    const slot = this.#topics.size === this.#slots.length ? this.#slots.length : this.#slots.indexOf(undefined)
    const topic = { topicId, slot, staged: 0, waiting: 0, due: 0, delayStartMs: 0 }
    this.#slots[slot] = topic
    this.#topics.set(topicId, topic)
    return topic
  }
}

function isKeyed(tag: number): boolean {
  return tag % KEY_HASHES !== 0
}

function hashOf(key: Buffer | null): number {
  return key === null ? 0 : crc32c(key) >>> 0
}
