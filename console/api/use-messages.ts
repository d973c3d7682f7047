/**
 * The state of a topic's message list. Existing messages are read page by page, up to the end offsets at the time the list was opened. The
 * live view adds later messages.
 */
import { useEffect, useRef, useState } from 'preact/hooks'
import { numberOf } from '../parts/format.ts'
import { isDenied, type Retries, withRetries } from './failures.ts'
import { followRecords } from './live.ts'
import { countOffsets } from './offsets.ts'
import type { Range } from './reading.ts'
import { type Message, offsetsAt, readPage } from './records.ts'
import { PARTITIONS_MAX, Scan } from './scan.ts'
import { loadSession } from './session.ts'
import { type Partition, type Topic, topicNamed } from './topics.ts'
import { useLoaded } from './use-loaded.ts'

/** From this length of the list on, each message that the live view adds removes the oldest one. */
const KEPT_MAX = 500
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
  /** Finds the messages that follow `messages`. Undefined before the first read, and after the live view has removed the oldest. */
  readonly scan?: Scan | undefined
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

/** The state of the partitions at the time the list was opened. The live view adds later messages from `cursor`. */
interface Snapshot {
  /** The offsets that the list covers. */
  readonly ranges: readonly Range[]
  /** The number of partitions that have messages for the list, but exceed `PARTITIONS_MAX`. A search omits none. */
  readonly omittedCount: number
  readonly cursor: Map<number, number>
  readonly followsGrowth: boolean
  /** Selected partitions that are not in the list, because their leader did not respond. */
  readonly unavailable: readonly number[]
  readonly retries: Retries
}

export interface List extends ListState {
  readonly more: () => void
  readonly stop: () => void
}

const EMPTY: ListState = { messages: [], undecodableCount: 0, isReading: true, isDone: false, skips: [] }

export function useMessages(topic: Topic, query: MessageQuery): List {
  const { partition, from, searchText, filter, isLive, lineBytes } = query
  const { name, topicId } = topic.about
  const [list, setList] = useState(EMPTY)
  const [restarts, setRestarts] = useState(0)
  const isFirst = useRef(true)
  const isRevoked = useRevoked(name, isLive)
  const { snapshot } = list
  const { update, fail, read } = changesOf(setList)
  useEffect(() => {
    const abort = new AbortController()
    const { signal } = abort
    const retries: Retries = { signal, onRetry: (retriedRead) => update(signal, () => ({ retriedRead })) }
    const begin = async (isCurrent: boolean): Promise<void> => {
      const current = isCurrent ? topic : await withRetries(retries, (limited) => topicNamed(name, limited))
      const taken = await snapshotOf(current, query, retries)
      update(signal, () => ({ snapshot: taken }))
      await read(scanOf(name, taken.ranges, query, retries), signal)
    }
    setList(EMPTY)
    begin(isFirst.current).catch(fail(signal))
    isFirst.current = false
    return () => abort.abort()
  }, [
    topicId,
    partition,
    from,
    searchText,
    JSON.stringify(filter),
    topic.partitions.length > PARTITIONS_MAX,
    hasPartition(topic, partition),
    isRevoked,
    restarts,
  ])
  // Reload the list when a partition that was unavailable has become available, because its messages belong between those already listed.
  useEffect(() => {
    if (snapshot?.unavailable.some((number) => topic.partitions[number]?.log !== undefined)) setRestarts((last) => last + 1)
  }, [topic])
  useEffect(() => {
    if (!isLive || snapshot === undefined || snapshot.cursor.size === 0) return undefined
    const abort = new AbortController()
    const signal = AbortSignal.any([abort.signal, snapshot.retries.signal])
    followRecords(
      { topic: name, cursor: snapshot.cursor, followsGrowth: snapshot.followsGrowth, valueBytes: lineBytes, filter },
      {
        signal,
        onRetry: (retriedLive) => update(signal, () => ({ retriedLive })),
        onMessages: (added) => update(signal, (last) => withLive(last, added)),
        onSkip: (reason) => update(signal, ({ skips }) => ({ skips: [...new Set([...skips, reason])].slice(-SKIPS_MAX) })),
      },
    ).catch(fail(signal))
    return () => {
      update(signal, () => ({ retriedLive: undefined }))
      abort.abort()
    }
  }, [snapshot, isLive])
  const more = (): void => {
    if (snapshot === undefined) return
    const { retries } = snapshot
    const scan = list.scan ?? scanOf(name, rangesBelow(list.messages, snapshot), query, retries)
    read(scan, retries.signal).catch(fail(retries.signal))
  }
  const stop = (): void => {
    list.scan?.stop()
    setList((last) => ({ ...last, isReading: false }))
  }
  return { ...list, more, stop }
}

/** The changes of a list's state. Each has no effect once its signal has aborted. */
function changesOf(setList: (change: (last: ListState) => ListState) => void) {
  const update = (signal: AbortSignal, change: (last: ListState) => Partial<ListState>): void => {
    if (!signal.aborted) setList((last) => ({ ...last, ...change(last) }))
  }
  const fail = (signal: AbortSignal) => (error: Error) =>
    update(signal, ({ messages }) => ({ messages: isDenied(error) ? [] : messages, isReading: false, isDone: true, error }))
  const read = async (scan: Scan, signal: AbortSignal): Promise<void> => {
    const advance = (change: (last: ListState) => Partial<ListState>): void =>
      update(signal, (last) => (last.scan === scan ? change(last) : {}))
    update(signal, () => ({ scan, isReading: true }))
    await scan.page((found) => advance(({ messages }) => ({ messages: [...messages, ...found], undecodableCount: scan.undecodableCount })))
    advance(() => ({ isReading: false, isDone: scan.isDone }))
  }
  return { update, fail, read }
}

/** Whether the user may no longer read the topic. The live view learns that from its own requests, but any other list makes none. */
function useRevoked(topic: string, isLive: boolean): boolean {
  const { value } = useLoaded(async () => (isLive ? undefined : loadSession({ topic })), [topic, isLive])
  return value?.allowed.topic.includes('read') === false
}

/** Whether the topic has the selected partition. An empty `partition` selects all. */
export function hasPartition({ partitions }: Topic, partition: string): boolean {
  return partition === '' || partitions.some(({ about }) => String(about.partition) === partition)
}

/** Classifies the start position of a list. It is empty for the newest message. Undefined if it is invalid. */
export function startKindOf(from: string): '' | 'earliest' | 'offset' | 'time' | undefined {
  if (from === '' || from === 'earliest') return from
  if (/^\d+$/.test(from)) return 'offset'
  return /^\d{4}-/.test(from) && !Number.isNaN(Date.parse(from)) ? 'time' : undefined
}

/** Adds new messages at the top. The end of the list stays while a page is read, because that page continues from there. */
function withLive({ messages, isReading }: ListState, added: readonly Message[]): Partial<ListState> {
  const all = [...added.toReversed(), ...messages]
  const keptCount = Math.max(KEPT_MAX, messages.length)
  return isReading || all.length <= keptCount ? { messages: all } : { messages: all.slice(0, keptCount), scan: undefined, isDone: false }
}

/** The offsets that are older than the listed messages, including those that the live view has added and removed again. */
function rangesBelow(messages: readonly Message[], { ranges, cursor }: Snapshot): readonly Range[] {
  const below = new Map(ranges.map((range) => [range.partition, range]))
  const endAt = (partition: number, to: number): unknown => below.set(partition, { partition, from: 0, ...below.get(partition), to })
  for (const [partition, offset] of cursor) endAt(partition, offset)
  for (const { partition, offset } of messages) endAt(partition, offset)
  return [...below.values()]
}

function scanOf(topic: string, ranges: readonly Range[], query: MessageQuery, retries: Retries): Scan {
  const { from, searchText, filter, lineBytes } = query
  const isMatch = searchText === '' ? undefined : query.isMatch
  return new Scan(topic, ranges.filter(isFilled), { isBackwards: from === '', valueBytes: lineBytes, filter, retries, isMatch })
}

function isFilled({ from, to }: Range): boolean {
  return from < to
}

async function snapshotOf(topic: Topic, { partition, from, searchText, filter }: MessageQuery, retries: Retries): Promise<Snapshot> {
  const { name } = topic.about
  const selected = topic.partitions.filter(({ about }) => partition === '' || String(about.partition) === partition)
  const available = rangesIn(selected)
  // Let the node validate the filter, even if there are no messages to read.
  if (filter.length > 0 && available[0] !== undefined) {
    const probe = { partition: String(available[0].partition), from: 'latest', scan: '1', preview: '0' }
    await withRetries(retries, (signal) => readPage(name, probe, signal, filter))
  }
  const ranges = (await startingAt(name, available, from, retries)).toSorted(
    (a, b) => countOffsets(b.gaps, b.from, b.to) - countOffsets(a.gaps, a.from, a.to),
  )
  const largest = ranges.slice(0, PARTITIONS_MAX)
  const listed = searchText === '' && filter.length === 0 ? largest : ranges
  return {
    ranges: listed,
    omittedCount: ranges.slice(listed.length).filter(isFilled).length,
    cursor: new Map(largest.map((range) => [range.partition, range.to])),
    followsGrowth: partition === '' && largest.length === selected.length,
    unavailable: selected.filter(({ log }) => log === undefined).map(({ about }) => numberOf(about.partition)),
    retries,
  }
}

/** Returns the offset ranges of the partitions whose leader has responded. */
function rangesIn(partitions: readonly Partition[]): readonly Range[] {
  return partitions.flatMap(({ about, log }) =>
    log === undefined
      ? []
      : {
          partition: numberOf(about.partition),
          from: numberOf(log.logStartOffset),
          to: numberOf(log.lastStableOffset ?? log.highWatermark),
          gaps: log.gaps,
        },
  )
}

/** Narrows the offset ranges so that they start at `from`, which is an offset or a time. */
async function startingAt(topic: string, ranges: readonly Range[], from: string, retries: Retries): Promise<readonly Range[]> {
  const kind = startKindOf(from)
  if (kind === undefined) return []
  if (kind === 'offset') return ranges.map((range) => ({ ...range, from: Math.max(range.from, Number(from)) }))
  if (kind !== 'time') return ranges
  const filled = ranges.filter(isFilled)
  const partitions = filled.map(({ partition }) => partition)
  const offsets = await withRetries(retries, (signal) => offsetsAt(topic, partitions, new Date(from), signal))
  return filled.map((range, at) => ({ ...range, from: offsets[at] ?? range.to }))
}
