/**
 * Lists the jobs of a queue by state, one page at a time. `PeekJobs` selects the jobs that the queue tracks. The others have no index by
 * state, so they are searched with `DescribeJobs`, from the newest offset backwards.
 */
import { count, numberOf } from '../parts/format.ts'
import { call, CallError, checked } from './call.ts'
import { type WithContent, withContent } from './decoding.ts'
import { isDenied } from './failures.ts'
import { DESCRIBED_MAX, idOfDelayed, isFinal, type Status, stateOf, statesOf } from './jobs.ts'
import type { PartitionLog } from './nodes.ts'
import { usedSpans } from './offsets.ts'
import { delayedCountsOf, type QueueName, queuePartitionsOf } from './queues.ts'
import { LINE_BYTES, readRecords } from './records.ts'
import { topicNamed } from './topics.ts'

export type JobRow = WithContent<{
  /** `PARTITION:OFFSET`, or the id of a delayed record. */
  readonly name: string
  /** The query of the job's page. Undefined for a delayed record without a job id. */
  readonly link: { readonly id: string } | { readonly partition: number; readonly offset: number | string } | undefined
  readonly state: string
  /** The timestamp of the record, or its due time. */
  readonly timeMs: number
  readonly status?: Status | undefined
  readonly worker?: string
}>

export type JobLister = (queue: QueueName, cursor: string, signal: AbortSignal) => Promise<{ rows: JobRow[]; next: string }>

/** The part of a page that comes from one partition. */
interface Part {
  readonly place: QueueName & { readonly partition: number }
  readonly log: PartitionLog
  /** The `next` of the partition's previous part. */
  readonly from: number | undefined
  readonly max: number
  readonly signal: AbortSignal
}

/** `next` is undefined at the end of the partition. */
type Listed = { readonly rows: readonly JobRow[]; readonly next: number | undefined }
type Position = readonly [partition: number, from?: number]

const PAGE_JOBS = 50
const PAGE_PARTITIONS = 25
/** A search returns what it has found after this time. */
const SEARCH_MS = 2000
/** A search of the delayed records reads at most this many pages, because every poll repeats it. */
const DELAYED_PAGES = 10
const COUNTED_MAX = DELAYED_PAGES * PAGE_JOBS

/** Fills a page equally from the partitions that have more jobs. The cursor has their positions, and they take turns if there are many. */
function acrossPartitions(order: 1 | -1, list: (part: Part) => Promise<Listed>): JobLister {
  return async (queue, cursor, signal) => {
    const { partitions } = await topicNamed(queue.topic, signal)
    const positions: Position[] = cursor === '' ? partitions.map((_, partition) => [partition]) : JSON.parse(cursor)
    const taken = positions.splice(0, PAGE_PARTITIONS)
    const max = Math.ceil(PAGE_JOBS / taken.length)
    const parts = taken.map(async (position) => {
      const [partition, from] = position
      const log = partitions[partition]?.log
      // `topicNamed` has reported the partition as unavailable.
      if (log === undefined) return { rows: [], rest: [position] }
      const { rows, next } = await list({ place: { ...queue, partition }, log, from, max, signal })
      return { rows, rest: next === undefined ? [] : [[partition, next] as const] }
    })
    const listed = await Promise.all(parts)
    for (const { rest } of listed) positions.push(...rest)
    const rows = listed.flatMap((part) => part.rows).sort((a, b) => order * (a.timeMs - b.timeMs))
    return { rows, next: positions.length === 0 ? '' : JSON.stringify(positions) }
  }
}

async function peek({ place, signal }: Part, state: string, fromOffset: number, maxJobs: number) {
  return checked(await call('Queues', 'peekJobs', { ...place, state, fromOffset, maxJobs }, { signal })).jobs
}

async function describe({ place, signal }: Part, offsets: readonly number[]): Promise<ReadonlyMap<number, Status>> {
  const statuses = new Map<number, Status>()
  // A response omits jobs if their failure reasons are too large.
  for (let rest = offsets; rest.length > 0; rest = rest.filter((offset) => !statuses.has(offset))) {
    const { jobs } = await call('Jobs', 'describeJobs', { ...place, offsets: rest, omitsResults: true, omitsCauses: true }, { signal })
    for (const job of jobs) statuses.set(numberOf(job.offset), job)
  }
  return statuses
}

function positionOf({ place: { partition } }: Part, offset: number | string): Pick<JobRow, 'name' | 'link'> {
  return { name: `${partition}:${offset}`, link: { partition, offset } }
}

export function trackedJobs(wanted: 'any' | 'blocked' | 'delayed' | 'leased'): JobLister {
  return acrossPartitions(1, async (part) => {
    const { from = 0, max, place, signal } = part
    const jobs = await peek(part, wanted, from, max)
    if (jobs.some(({ offset, state }) => numberOf(offset) < from || (wanted !== 'any' && state !== wanted)))
      throw new CallError('UPGRADE_REQUIRED', 'This list is available once all nodes have been upgraded.')
    const offsets = jobs.map(({ offset }) => numberOf(offset))
    const next = Math.max(...offsets) + 1
    // A response also ends at a size limit, so only another request shows whether there are more jobs.
    const [statuses, more] = await Promise.all([describe(part, offsets), jobs.length === 0 ? [] : peek(part, wanted, next, 1)])
    const rows = (await withContent(place.topic, jobs, signal)).flatMap(({ offset, record, ...job }) => {
      const status = statuses.get(numberOf(offset))
      const state = stateOf(status)
      // A record that the queue has not read may have been cancelled.
      if (isFinal(state) && job.state === 'ready') return []
      return {
        ...job,
        ...positionOf(part, offset),
        status,
        state: state === 'waiting' ? job.state : state,
        timeMs: numberOf(record?.timestampMs),
      }
    })
    return { rows, next: more.length === 0 ? undefined : next }
  })
}

type Searched = 'waiting' | 'completed' | 'cancelled' | 'finished'

export function searchedJobs(wanted: Searched): JobLister {
  const matches = (state: string): boolean => (wanted === 'finished' ? isFinal(state) : state === wanted)
  return async (queue, cursor, signal) => {
    const progress = wanted === 'waiting' ? await queuePartitionsOf(queue, signal) : []
    return acrossPartitions(-1, async (part) => {
      const { log, max, place } = part
      const own = progress.find(({ partition }) => numberOf(partition) === place.partition)
      const start = Math.max(numberOf(log.logStartOffset), numberOf(own?.startOffset))
      let end = part.from ?? (await searchEndOf(part, wanted))
      const deadlineMs = performance.now() + SEARCH_MS
      const rows: JobRow[] = []
      for (let size = 2 * max; ; size = DESCRIBED_MAX) {
        const span = usedSpans(log.gaps, start, end).at(-1)
        if (span === undefined || rows.length >= max || performance.now() > deadlineMs) return { rows, next: span?.to }
        const offsets = Array.from({ length: Math.min(size, span.to - span.from) }, (_, at) => span.to - 1 - at)
        const statuses = await describe(part, offsets)
        const found = offsets.filter((offset) => matches(stateOf(statuses.get(offset))))
        const shown = found.slice(0, max - rows.length)
        end = Math.min(...(shown.length < found.length ? shown : offsets))
        const added = await rowsAt(part, shown, statuses)
        rows.push(...added)
        if (added.length === 0 && end > start) end = await endOfRecordsBelow(part, end)
      }
    })(queue, cursor, signal)
  }
}

/** Skips the offsets without records below `end`, which could otherwise take millions of requests. */
async function endOfRecordsBelow({ place: { topic, partition }, signal }: Part, end: number): Promise<number> {
  const request = { partitions: [{ topic, partition, lastRecords: { count: 1, beforeOffset: end } }] }
  const { offset, highWatermark } = checked((await call('Log', 'listOffsets', request, { signal })).partitions[0])
  return highWatermark === undefined ? end : Math.min(end, numberOf(offset) + 1)
}

/** Skips the records that the queue has not read, because those can only be waiting or cancelled. */
async function searchEndOf(part: Part, wanted: Searched): Promise<number> {
  const end = numberOf(part.log.highWatermark)
  if (wanted === 'waiting' || wanted === 'cancelled') return end
  const [unread] = await peek(part, 'unread', 0, 1)
  // A node of an earlier version ignores the selection, and returns the same job again.
  const [following] = unread === undefined ? [] : await peek(part, 'unread', numberOf(unread.offset) + 1, 1)
  return unread?.offset === following?.offset ? end : numberOf(unread?.offset)
}

/** Reads the records at descending offsets. An offset without a record, such as that of a transaction marker, is not a job. */
async function rowsAt(part: Part, offsets: readonly number[], statuses: ReadonlyMap<number, Status>): Promise<JobRow[]> {
  const { topic, partition } = part.place
  const rows: JobRow[] = []
  for (let rest = offsets; rest.length > 0;) {
    const from = Math.min(...rest)
    const limit = Math.min(2 * PAGE_JOBS, Math.max(...rest) - from + 1)
    const records = await readRecords(topic, { partition, from, limit, valueBytes: LINE_BYTES }, part.signal)
    for (const { offset, key, value, timestampMs: timeMs } of records.filter((one) => offsets.includes(one.offset))) {
      const status = statuses.get(offset)
      rows.unshift({ ...positionOf(part, offset), key, value, timeMs, status, state: stateOf(status) })
    }
    rest = rest.filter((offset) => offset > (records.at(-1)?.offset ?? Infinity))
  }
  return rows
}

/** The delayed records of the topic. That of a cancelled job stays there until it is due, because other groups still receive it. */
export function delayedJobs(wanted: 'pending' | 'cancelled'): JobLister {
  return async (queue, cursor, signal) => {
    const deadlineMs = performance.now() + SEARCH_MS
    const rows: JobRow[] = []
    let next = cursor
    for (let pages = 0; pages < DELAYED_PAGES && rows.length === 0 && performance.now() < deadlineMs; pages++) {
      const page = await delayedPage(queue, next, signal)
      rows.push(...page.rows.filter(({ state }) => (state === 'cancelled') === (wanted === 'cancelled')))
      next = page.next
      if (next === '') break
    }
    return { rows, next }
  }
}

/** The number of delayed records of the topic without the cancelled jobs, or an upper bound if not all of them can be checked. */
export async function delayedJobCount(queue: QueueName, signal: AbortSignal): Promise<string> {
  const total = (await delayedCountsOf(signal, queue.topic)).get(queue.topic) ?? 0
  if (total === 0) return '0'
  if (total > COUNTED_MAX) return `up to ${count(total)}`
  try {
    const request = { topic: queue.topic, limit: COUNTED_MAX }
    const { records, nextCursor } = await call('Schedules', 'listDelayedRecords', request, { signal })
    const states = await statesOf(
      records.flatMap((record) => idOfDelayed(queue, record) ?? []),
      signal,
    )
    const cancelled = [...states.values()].filter((state) => state === 'cancelled').length
    return nextCursor === '' ? count(records.length - cancelled) : `up to ${count(total - cancelled)}`
  } catch (error) {
    if (isDenied(error)) return `up to ${count(total)}`
    throw error
  }
}

const delayedPage: JobLister = async (queue, cursor, signal) => {
  const { records, nextCursor } = await call(
    'Schedules',
    'listDelayedRecords',
    { topic: queue.topic, limit: PAGE_JOBS, cursor },
    { signal },
  )
  const ids = records.map((record) => idOfDelayed(queue, record))
  const states = await statesOf(
    ids.filter((id) => id !== undefined),
    signal,
  )
  const rows = (await withContent(queue.topic, records, signal)).map(({ id: name, dueMs, key, value }, at) => {
    const id = ids[at]
    return { name, link: id === undefined ? undefined : { id }, state: states.get(id) ?? 'delayed', timeMs: numberOf(dueMs), key, value }
  })
  return { rows, next: nextCursor }
}

/** Marks a cursor of `cancelledJobs` that continues in the delayed records. */
const IN_DELAYED = 'delayed:'

/** The cancelled jobs in the topic, followed by those that are not due yet. */
export const cancelledJobs: JobLister = async (queue, cursor, signal) => {
  const isInDelayed = cursor.startsWith(IN_DELAYED)
  const written = isInDelayed ? { rows: [], next: '' } : await searchedJobs('cancelled')(queue, cursor, signal)
  if (written.next !== '') return written
  const { rows, next } = await delayedJobs('cancelled')(queue, isInDelayed ? cursor.slice(IN_DELAYED.length) : '', signal)
  return { rows: [...written.rows, ...rows], next: next && IN_DELAYED + next }
}
