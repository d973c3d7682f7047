/**
 * Offset lookups in partitions that have had transactions. Markers and aborted records occupy offsets and have timestamps, so neither
 * offset arithmetic nor the time index gives the result. These lookups read the batches instead.
 */
import { LRUCache } from 'lru-cache'
import { abortedLookup, readWithAborted } from '../../log/transactions/committed-reads.ts'
import { freeRead } from '../../log/read-memory.ts'
import type { TimedOffset } from '../../log/segments/time-lookup.ts'
import {
  codecOf,
  isControl,
  readAttributes,
  readBaseOffset,
  readLastOffset,
  readMaxTimestamp,
  readRecordCount,
} from '../../protocol/records/batch-header.ts'
import { splitBatches } from '../../protocol/records/batch-reader.ts'
import { totalBytes } from '../../protocol/bytes/buffers.ts'
import { TidemarkError } from '../../protocol/errors.ts'
import { countOffsets, stepBack } from '../../protocol/records/offset-gaps.ts'
import { scanBatch } from '../../protocol/records/record-scanner.ts'
import { isCompacted } from '../../protocol/settings/topic-config.ts'
import type { ReadMemory } from '../limits/read-memory.ts'
import { isColdRead, READ_STEP_BYTES } from '../partitions/log-reads.ts'
import type { Partition } from '../partitions/partition.ts'

/** `recordsFrom` counts exactly for about this many bytes after the first record. Beyond them, each offset counts as a record. */
const COUNTED_BYTES = READ_STEP_BYTES

/** `startOfLast` counts exactly for about this many bytes of records. Beyond them, each offset counts as a record. */
const LAST_BYTES = 64 * 1024 * 1024

/** A backward scan reads windows of offsets. A window doubles as long as it fits into one read. */
const WINDOW_OFFSETS_MIN = 64
const WINDOW_OFFSETS_MAX = 65_536

const TALLIES_MAX = 10_000

/** The part of a partition that a reader can see. */
export interface LogView {
  readonly partition: Partition
  /** The last stable offset, or the high watermark if `isUncommitted`. */
  readonly endOffset: number
  readonly isUncommitted: boolean
}

export interface RecordsFrom {
  readonly found: TimedOffset | undefined
  readonly recordCount: number
}

/** The progress of a count. It stays valid as the log grows, so a later lookup continues at `nextOffset`. */
interface Tally extends RecordsFrom {
  readonly nextOffset: number
  readonly countedBytes: number
}

/** The result of one read. The batches are valid only until the next read. */
interface Step {
  /** The batches that have records for the reader. */
  readonly batches: readonly Buffer[]
  readonly nextOffset: number
  readonly readBytes: number
}

/** The offsets of a batch, `[from, upTo)`, and its size. */
interface BatchSpan {
  readonly from: number
  readonly upTo: number
  readonly recordCount: number
  readonly bytes: number
}

type RunLimited = <Result>(lookUp: () => Promise<Result>) => Promise<Result>

export class TransactionalLookups {
  readonly #memory: ReadMemory
  readonly #runLimited: RunLimited
  /** The counts by start offset. With them, repeated lag lookups read a long aborted range only once. */
  readonly #tallies = new LRUCache<string, Promise<Tally>>({ max: TALLIES_MAX })

  constructor(memory: ReadMemory, runLimited: RunLimited) {
    this.#memory = memory
    this.#runLimited = runLimited
  }

  /** Finds the first record at or after `offset`, and counts the records from there to the end. */
  async recordsFrom(view: LogView, offset: number): Promise<RecordsFrom> {
    const { partition, endOffset, isUncommitted } = view
    const from = Math.max(offset, partition.records.logStartOffset)
    if (from >= endOffset) return { found: undefined, recordCount: 0 }
    const key = `${partition.topicId}/${partition.partition}/${partition.leaderEpoch}/${from}/${isUncommitted}`
    const known = this.#tallies.get(key)?.catch(() => tallyAt(from)) ?? Promise.resolve(tallyAt(from))
    const tally = known.then((last) => {
      // Compaction may have removed records that were counted, but offsets without records stay empty.
      const valid = isCompacted(partition.config) ? tallyAt(last.found?.offset ?? last.nextOffset) : last
      return isComplete(valid, endOffset) ? valid : this.#runLimited(() => this.#continueTally(view, valid))
    })
    this.#tallies.set(key, tally)
    const { found, recordCount, nextOffset } = await tally
    return { found, recordCount: recordCount + countOffsets(partition.gaps, nextOffset, endOffset) }
  }

  /** The first record whose timestamp is `timestampMs` or later. */
  atTimestamp(view: LogView, timestampMs: number): Promise<TimedOffset | undefined> {
    return this.#runLimited(async () => {
      const candidate = await view.partition.records.offsetForTimestamp(timestampMs, view.endOffset)
      if (candidate === undefined) return undefined
      for await (const { batches } of stepsOf(view, candidate.offset)) {
        const recent = batches.filter((batch) => readMaxTimestamp(batch) >= timestampMs)
        const found = await this.#find(recent, candidate.offset, (record) => record.timestampMs >= timestampMs)
        if (found !== undefined) return found
      }
      return undefined
    })
  }

  /** The first record that has the largest timestamp. */
  async atMaxTimestamp(view: LogView): Promise<TimedOffset | undefined> {
    // The timestamp of one of the last records is a lower bound, with which the time index skips most of the log.
    const { found: late } = await this.recordsFrom(view, await this.startOfLast(view, 1, view.endOffset))
    const first = await this.atTimestamp(view, late?.timestampMs ?? 0)
    if (first === undefined) return undefined
    return this.#runLimited(async () => {
      let best = first
      for await (const { batches } of stepsOf(view, first.offset)) {
        const newer = batches.filter((batch) => readMaxTimestamp(batch) > best.timestampMs)
        await this.#find(newer, first.offset, (record) => {
          if (record.timestampMs > best.timestampMs) best = record
          return false
        })
      }
      return best
    })
  }

  /** The offset at which the last `count` records before `beforeOffset` start, or the log start offset if there are fewer. */
  startOfLast(view: LogView, count: number, beforeOffset: number): Promise<number> {
    const { records: log, gaps } = view.partition
    return this.#runLimited(async () => {
      let [upTo, missingCount, countedBytes] = [Math.min(beforeOffset, view.endOffset), count, 0]
      let windowOffsets = WINDOW_OFFSETS_MIN
      while (missingCount > 0 && missingCount < countOffsets(gaps, log.logStartOffset, upTo) && countedBytes < LAST_BYTES) {
        const from = stepBack(gaps, upTo, windowOffsets)
        const { spans, stepCount } = await spansOf(view, from, upTo)
        for (const span of spans.toReversed()) {
          if (span.recordCount >= missingCount) return Math.max(log.logStartOffset, span.upTo - missingCount)
          missingCount -= span.recordCount
          countedBytes += span.bytes
        }
        upTo = Math.min(from, spans[0]?.from ?? from)
        if (spans.length === 0 && windowOffsets === WINDOW_OFFSETS_MAX) upTo = await skipEmptyBelow(view, upTo)
        if (stepCount <= 1) windowOffsets = Math.min(2 * windowOffsets, WINDOW_OFFSETS_MAX)
      }
      return Math.max(log.logStartOffset, stepBack(gaps, upTo, missingCount))
    })
  }

  async #continueTally(view: LogView, start: Tally): Promise<Tally> {
    let tally = start
    for await (const { batches, nextOffset, readBytes } of stepsOf(view, start.nextOffset)) {
      const found = tally.found ?? (await this.#find(batches, tally.nextOffset, () => true))
      let { recordCount } = tally
      for (const batch of batches) recordCount += found === undefined ? 0 : spanOf(batch, found.offset, nextOffset).recordCount
      tally = { found, recordCount, nextOffset, countedBytes: tally.countedBytes + (tally.found === undefined ? 0 : readBytes) }
      if (isComplete(tally, view.endOffset)) break
    }
    return tally
  }

  /** Returns the first matching record at or after `from`, without decoding keys or values. */
  async #find(batches: readonly Buffer[], from: number, matches: (record: TimedOffset) => boolean): Promise<TimedOffset | undefined> {
    let found: TimedOffset | undefined
    const select = (offset: number, timestampMs: number): 'skip' | 'stop' => {
      const record = { offset, timestampMs }
      if (offset >= from && matches(record)) found = record
      return found === undefined ? 'skip' : 'stop'
    }
    for (const batch of batches) if (!(await scanBatch(batch, { select }, this.#memory.scannerOptions))) break
    return found
  }
}

function tallyAt(nextOffset: number): Tally {
  return { found: undefined, recordCount: 0, nextOffset, countedBytes: 0 }
}

function isComplete({ nextOffset, countedBytes }: Tally, endOffset: number): boolean {
  return nextOffset >= endOffset || countedBytes >= COUNTED_BYTES
}

/** The part of a batch that lies in `[from, upTo)`. If compaction has thinned out the batch, the record count is an upper bound. */
function spanOf(batch: Buffer, from: number, upTo: number): BatchSpan {
  const span = { from: Math.max(from, readBaseOffset(batch)), upTo: Math.min(upTo, readLastOffset(batch) + 1) }
  return { ...span, recordCount: Math.max(0, Math.min(readRecordCount(batch), span.upTo - span.from)), bytes: batch.length }
}

/** The batches that overlap `[from, upTo)`, cut off at `upTo`. */
async function spansOf(view: LogView, from: number, upTo: number): Promise<{ spans: BatchSpan[]; stepCount: number }> {
  const spans: BatchSpan[] = []
  let stepCount = 0
  for await (const { batches, nextOffset } of stepsOf(view, from)) {
    stepCount++
    for (const batch of batches) if (readBaseOffset(batch) < upTo) spans.push(spanOf(batch, 0, upTo))
    if (nextOffset >= upTo) break
  }
  return { spans, stepCount }
}

/** Returns an offset from which there is no record up to `upTo`. It crosses a gap in a logarithmic number of reads. */
async function skipEmptyBelow(view: LogView, upTo: number): Promise<number> {
  let [low, high] = [view.partition.records.logStartOffset, upTo]
  for (let stride = WINDOW_OFFSETS_MAX; high - low > WINDOW_OFFSETS_MAX; stride *= 2) {
    const probe = Math.max(high - stride, low + Math.floor((high - low) / 2))
    let isEmpty = true
    for await (const { batches, nextOffset } of stepsOf(view, probe)) {
      isEmpty = nextOffset >= high && batches.every((batch) => readBaseOffset(batch) >= high)
      break
    }
    if (isEmpty) high = probe
    else low = probe
  }
  return high
}

/** Reads from `from` to the end of the view. Skips the offsets that retention deletes meanwhile. */
async function* stepsOf({ partition: { records: log }, endOffset, isUncommitted }: LogView, from: number): AsyncGenerator<Step> {
  for (let nextOffset = from; nextOffset < endOffset;) {
    const offset = Math.max(nextOffset, log.logStartOffset)
    const isCold = isColdRead(log, offset, endOffset)
    const read = await readWithAborted(log, offset, READ_STEP_BYTES, endOffset, isCold).catch((error: unknown) => {
      if (TidemarkError.from(error).code !== 'OFFSET_OUT_OF_RANGE' || offset >= log.logStartOffset) throw error
    })
    if (read === undefined) continue
    const stored = read.batches.flatMap(splitBatches)
    const abortedOf = abortedLookup(isUncommitted ? [] : read.aborted)
    const batches = stored.filter((batch) => readRecordCount(batch) > 0 && !isControl(readAttributes(batch)) && !abortedOf(batch))
    const last = stored.at(-1)
    nextOffset = last === undefined ? endOffset : readLastOffset(last) + 1
    try {
      yield { batches, nextOffset, readBytes: totalBytes(read.batches) }
    } finally {
      // A decompressor on the thread pool may still be reading a compressed batch.
      if (batches.every((batch) => codecOf(readAttributes(batch)) === 0)) for (const buffer of read.batches) freeRead(buffer)
    }
  }
}
