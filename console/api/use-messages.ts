/**
 * The state of a topic's message list. Existing messages are read page by page, up to the end offsets at the time the list was opened. The
 * live view adds later messages.
 */
import { useEffect, useRef, useState } from 'preact/hooks'
import { numberOf } from '../parts/format.ts'
import { isDenied, type Retries, withRetries } from './failures.ts'
import { followRecords } from './live.ts'
import { countOffsets } from './offsets.ts'
import { type Range, Reading } from './reading.ts'
import { type Message, offsetsAt, readPage } from './records.ts'
import { type Partition, type Topic, topicNamed } from './topics.ts'

/** Number of messages added to the list at a time. */
const PAGE_MESSAGES = 50
/** Maximum length of the list while the live view adds messages. */
const KEPT_MAX = 500
/** A search pauses after scanning this many messages, until the user continues it. */
const SCANNED_MAX = 20_000
/** The same limit with a filter, which the node applies without sending the other messages. */
const FILTERED_MAX = 200_000
/** Number of bytes searched in each value. */
const SEARCHED_BYTES = 64 * 1024
/** The maximum number of partitions read together. To see another partition, the user selects it. */
export const PARTITIONS_MAX = 50
/** The maximum number of notices about skipped messages. Only the latest ones are shown. */
const SKIPS_MAX = 3

export interface MessageQuery {
  readonly partition: string
  readonly from: string
  readonly searchText: string
  readonly filter: readonly string[]
  readonly isLive: boolean
  /** Number of value bytes needed to display a row. */
  readonly lineBytes: number
  readonly isMatch: (message: Message) => boolean
}

interface ListState {
  readonly messages: readonly Message[]
  readonly scannedCount: number
  readonly undecodableCount: number
  readonly isReading: boolean
  readonly isDone: boolean
  /** The error that stopped the loading of existing messages, or the live view. */
  readonly error?: Error | undefined
  readonly retriedRead?: Error | undefined
  readonly retriedLive?: Error | undefined
  /** Why the live view has left messages out. */
  readonly skips: readonly string[]
  readonly snapshot?: Snapshot
}

/**
 * The state of the partitions at the time the list was opened. `reading` returns the messages that existed then, and the live view adds
 * later ones from `cursor`.
 */
interface Snapshot {
  readonly reading: Reading
  readonly cursor: Map<number, number>
  readonly followsGrowth: boolean
  /** Selected partitions that are not in the list, because their leader did not respond. */
  readonly unavailable: readonly number[]
  readonly signal: AbortSignal
}

export interface List extends ListState {
  readonly more: () => void
}

const EMPTY: ListState = { messages: [], scannedCount: 0, undecodableCount: 0, isReading: true, isDone: false, skips: [] }

export function useMessages(topic: Topic, query: MessageQuery): List {
  const { partition, from, searchText, filter, isLive, lineBytes } = query
  const { name, topicId } = topic.about
  const [list, setList] = useState(EMPTY)
  const [restarts, setRestarts] = useState(0)
  const isFirst = useRef(true)
  const { snapshot } = list
  const update = (signal: AbortSignal, change: (last: ListState) => Partial<ListState>): void => {
    if (!signal.aborted) setList((last) => ({ ...last, ...change(last) }))
  }
  const fail = (signal: AbortSignal) => (error: Error) =>
    update(signal, ({ messages }) => ({ messages: isDenied(error) ? [] : messages, isReading: false, isDone: true, error }))
  const read = async ({ reading, signal }: Snapshot): Promise<void> => {
    update(signal, () => ({ isReading: true }))
    await search(reading, query, signal, (found) =>
      update(signal, (last) => ({
        messages: [...last.messages, ...found],
        scannedCount: reading.scannedCount,
        undecodableCount: reading.undecodableCount,
      })),
    )
    update(signal, () => ({ isReading: false, isDone: reading.isDone }))
  }
  useEffect(() => {
    const abort = new AbortController()
    const { signal } = abort
    const retries: Retries = { signal, onRetry: (retriedRead) => update(signal, () => ({ retriedRead })) }
    const begin = async (isCurrent: boolean): Promise<void> => {
      const current = isCurrent ? topic : await withRetries(retries, (limited) => topicNamed(name, limited))
      const taken = await snapshotOf(current, query, retries)
      update(signal, () => ({ snapshot: taken }))
      await read(taken)
    }
    setList(EMPTY)
    begin(isFirst.current).catch(fail(signal))
    isFirst.current = false
    return () => abort.abort()
  }, [topicId, partition, from, searchText, JSON.stringify(filter), topic.partitions.length > PARTITIONS_MAX, restarts])
  // Reload the list when a partition that was unavailable has become available, because its messages belong between those already listed.
  useEffect(() => {
    if (snapshot?.unavailable.some((number) => topic.partitions[number]?.log !== undefined)) setRestarts((last) => last + 1)
  }, [topic])
  useEffect(() => {
    if (!isLive || snapshot === undefined || snapshot.cursor.size === 0) return undefined
    const abort = new AbortController()
    const signal = AbortSignal.any([abort.signal, snapshot.signal])
    followRecords(
      { topic: name, cursor: snapshot.cursor, followsGrowth: snapshot.followsGrowth, valueBytes: lineBytes, filter },
      {
        signal,
        onRetry: (retriedLive) => update(signal, () => ({ retriedLive })),
        onMessages: (added) => update(signal, ({ messages }) => ({ messages: [...added.toReversed(), ...messages].slice(0, KEPT_MAX) })),
        onSkip: (reason) => update(signal, ({ skips }) => ({ skips: [...new Set([...skips, reason])].slice(-SKIPS_MAX) })),
      },
    ).catch(fail(signal))
    return () => {
      update(signal, () => ({ retriedLive: undefined }))
      abort.abort()
    }
  }, [snapshot, isLive])
  return { ...list, more: () => void (snapshot && read(snapshot).catch(fail(snapshot.signal))) }
}

async function snapshotOf(topic: Topic, query: MessageQuery, retries: Retries): Promise<Snapshot> {
  const { partition, from, searchText, filter, lineBytes } = query
  const { name } = topic.about
  const selected = topic.partitions.filter(({ about }) => partition === '' || String(about.partition) === partition)
  const ranges = rangesIn(selected)
  const filled = ranges.filter((range) => range.from < range.to)
  const options = { isBackwards: from === '', valueBytes: searchText === '' ? lineBytes : SEARCHED_BYTES, filter, retries }
  // Let the node validate the filter, even if there are no messages to read.
  if (filter.length > 0 && ranges[0] !== undefined) {
    const probe = { partition: String(ranges[0].partition), from: 'latest', scan: '1', preview: '0' }
    await withRetries(retries, (signal) => readPage(name, probe, signal, filter))
  }
  return {
    reading: new Reading(name, await startingAt(name, filled, from, retries), options),
    cursor: new Map(ranges.map((range) => [range.partition, range.to])),
    followsGrowth: partition === '' && ranges.length === selected.length,
    unavailable: selected.filter(({ log }) => log === undefined).map(({ about }) => numberOf(about.partition)),
    signal: retries.signal,
  }
}

/**
 * Returns the offset ranges of the `PARTITIONS_MAX` partitions with the most records, the largest first. Partitions whose leader has not
 * responded are omitted.
 */
function rangesIn(partitions: readonly Partition[]): readonly Range[] {
  return partitions
    .flatMap(({ about, log }) =>
      log === undefined
        ? []
        : {
            partition: numberOf(about.partition),
            from: numberOf(log.logStartOffset),
            to: numberOf(log.lastStableOffset ?? log.highWatermark),
            gaps: log.gaps,
          },
    )
    .sort((a, b) => countOffsets(b.gaps, b.from, b.to) - countOffsets(a.gaps, a.from, a.to))
    .slice(0, PARTITIONS_MAX)
}

/** Narrows the offset ranges so that they start at `from`, which is an offset or a time. */
async function startingAt(topic: string, ranges: readonly Range[], from: string, retries: Retries): Promise<readonly Range[]> {
  if (from === '' || from === 'earliest') return ranges
  if (/^\d+$/.test(from)) return ranges.map((range) => ({ ...range, from: Math.max(range.from, Number(from)) }))
  const partitions = ranges.map(({ partition }) => partition)
  const offsets = await withRetries(retries, (signal) => offsetsAt(topic, partitions, new Date(from), signal))
  return ranges.map((range, at) => ({ ...range, from: offsets[at] ?? range.to }))
}

/** Calls `found` with the matching messages of each chunk, until a page is full or the scan limit is reached. */
async function search(
  reading: Reading,
  { isMatch, searchText, filter }: MessageQuery,
  signal: AbortSignal,
  found: (messages: readonly Message[]) => void,
): Promise<void> {
  const scanEnd = reading.scannedCount + (filter.length > 0 && searchText === '' ? FILTERED_MAX : SCANNED_MAX)
  for (let count = 0; count < PAGE_MESSAGES && reading.scannedCount < scanEnd && !reading.isDone;) {
    const messages = await reading.next(searchText === '' ? PAGE_MESSAGES - count : 10 * PAGE_MESSAGES)
    if (signal.aborted) return
    const matching = messages.filter(isMatch)
    found(matching)
    count += matching.length
  }
}
