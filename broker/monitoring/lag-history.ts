/**
 * Samples the lag of the groups and queues that this node coordinates every 30 seconds, so that the console can show the last hour as soon
 * as it is opened. Loaded when the first group or queue is used.
 *
 * Each sample looks up a partition's end offset once, regardless of how many groups read it. The timestamp of the oldest unread record
 * requires a log read, so it is cached until that record may have changed. A stalled group therefore causes no reads.
 */
import { TidemarkError } from '../../protocol/errors.ts'
import { CONSUMER_OFFSETS_TOPIC, QUEUE_STATE_TOPIC } from '../../protocol/naming/internal-topics.ts'
import { countOffsets } from '../../protocol/records/offset-gaps.ts'
import type { Timer } from '../../runtime/runtime.ts'
import { nextTurn } from '../../runtime/turns.ts'
import type { GroupCoordinator } from '../groups/coordinator.ts'
import type { GroupLagDeps } from '../groups/operations/group-lag.ts'
import { partitionsOf } from '../groups/operations/group-lag.ts'
import { partitionOf, topicIdOf } from '../groups/partition-keys.ts'
import type { QueueSummary } from '../queues/coordinator/queue-summary.ts'
import type { Queues } from '../queues/queues.ts'
import type { LogPosition } from '../records/log-position.ts'
import { countRecords, lookUpPositions, type PositionQuery } from '../records/log-positions.ts'
import { type JobRateCurve, JobRates } from './job-rates.ts'
import { type LagCurve, LagCurves, POINT_MS } from './lag-curves.ts'

export type LagHistoryDeps = GroupLagDeps & {
  readonly groups: GroupCoordinator
  readonly queues: Queues
}

/** Number of partitions to process before yielding to the event loop. */
const CHUNK_SIZE = 100

/** The progress of a group or queue in one partition. */
interface PartitionProgress {
  readonly topic: string
  readonly partition: number
  /** All records before this offset are finished. */
  readonly startOffset: number
  /** The first offset that has not been read yet. */
  readonly nextOffset: number
  /** The number of jobs between `startOffset` and `nextOffset` that are ready to be leased. 0 for a consumer group. */
  readonly waiting: number
}

/** A consumer group, or a group's queues on one topic. */
interface Reader {
  readonly name: string
  /** A number that changes when the group's or queue's offsets change. It invalidates the cached timestamp of the oldest unread record. */
  readonly version: number
  readonly places: readonly PartitionProgress[]
}

interface Unread {
  /** The lag in records. NaN if a partition leader did not respond. */
  readonly records: number
  /** The lookups for the oldest unread record of each partition. */
  readonly unfinished: readonly PositionQuery[]
  /** Cache key: changes when the oldest unread record may have changed. */
  readonly version: string
}

/** The cached timestamp of a group's or queue's oldest unread record. */
interface Oldest {
  readonly version: string
  readonly timestampMs: number
}

/** The end offset of each partition, or the lookup error. */
type Ends = Map<string, LogPosition | TidemarkError>

export class LagHistory {
  readonly #broker: LagHistoryDeps
  readonly #unsubscribe: () => void
  readonly #curves = new LagCurves()
  readonly #rates = new JobRates()
  /** The timestamp of the oldest unread record, for each group or queue that had lag in the last sample. */
  #oldest: ReadonlyMap<string, Oldest> = new Map()
  #timer: Timer | undefined
  #isClosed = false

  constructor(broker: LagHistoryDeps) {
    this.#broker = broker
    this.#unsubscribe = broker.view.subscribe(() => this.#startIfUsed())
    this.#startIfUsed()
  }

  /** The lag of a consumer group or, with `topic`, of its queue on that topic. */
  curveOf(group: string, topic = ''): LagCurve {
    return this.#curves.curveOf(nameOf(group, topic), this.#point)
  }

  ratesOf(group: string, topic = ''): JobRateCurve {
    return this.#rates.curveOf(nameOf(group, topic), this.#point)
  }

  close(): void {
    this.#isClosed = true
    this.#unsubscribe()
    this.#timer?.cancel()
  }

  #startIfUsed(): void {
    const { topics } = this.#broker.view.image
    if (this.#timer === undefined && (topics.has(CONSUMER_OFFSETS_TOPIC) || topics.has(QUEUE_STATE_TOPIC))) this.#scheduleSample()
  }

  get #point(): number {
    return Math.floor(this.#broker.time.now() / POINT_MS)
  }

  #scheduleSample(): void {
    if (this.#isClosed) return
    const { timers, log } = this.#broker.runtime
    this.#timer = timers.after(POINT_MS - (this.#broker.time.now() % POINT_MS), () => {
      this.#sample(this.#point)
        .catch((error: unknown) => log.debug('lags.unknown', { error: TidemarkError.from(error).message }))
        .finally(() => this.#scheduleSample())
    })
  }

  async #sample(point: number): Promise<void> {
    const ends: Ends = new Map()
    const oldest = new Map<string, Oldest>()
    const queues = this.#queues()
    this.#rates.sample(point, queues)
    this.#curves.begin(point)
    let chunk: Reader[] = []
    let count = 0
    const recordChunk = async (): Promise<void> => {
      await this.#loadEndOffsets(ends, chunk)
      const unread = chunk.flatMap(({ places }) =>
        places.map(({ topic, partition, nextOffset: from }) => ({ topic, partition, from, end: ends.get(`${topic}/${partition}`) })),
      )
      const counts = await countRecords(this.#broker, unread)
      const lags = chunk.map((reader) => lagOf(reader, ends, counts.splice(0, reader.places.length)))
      await this.#loadOldestTimestamps(oldest, chunk, lags)
      chunk.forEach(({ name }, at) => {
        const { records, unfinished } = lags[at] as Unread
        const timestampMs = oldest.get(name)?.timestampMs
        const ms = unfinished.length === 0 ? 0 : timestampMs === undefined ? Number.NaN : this.#broker.time.atMost() - timestampMs
        // The age can be negative if the producer's clock is ahead.
        this.#curves.record(point, name, { records, ms: Math.max(0, ms) })
      })
      ;[chunk, count] = [[], 0]
      await this.#yield()
    }
    for (const reader of this.#readers(queues)) {
      chunk.push(reader)
      count += reader.places.length
      if (count >= CHUNK_SIZE) await recordChunk()
      if (this.#isClosed) return
    }
    await recordChunk()
    this.#oldest = oldest
    this.#curves.end(point)
  }

  /** The queue partitions that this node coordinates, by the name of their curve. */
  #queues(): ReadonlyMap<string, readonly QueueSummary[]> {
    const { view } = this.#broker
    const { queues } = this.#broker.queues.coordinator.list()
    return Map.groupBy(queues, ({ group, topicId }) => nameOf(group, view.image.topicNamesById.get(topicId) ?? ''))
  }

  *#readers(queues: ReadonlyMap<string, readonly QueueSummary[]>): Iterable<Reader> {
    const { groups, view } = this.#broker
    const topicOf = (topicId: string): string | undefined => view.image.topicNamesById.get(topicId)
    for (const { entities } of groups.shards())
      for (const { state, writtenOffset } of entities.values()) {
        const places = partitionsOf(state, this.#broker.groups.topics).flatMap((key): PartitionProgress[] => {
          const topic = topicOf(topicIdOf(key))
          const offset = state.offsets.get(key)?.offset ?? 0
          return topic === undefined ? [] : [{ topic, partition: partitionOf(key), startOffset: offset, nextOffset: offset, waiting: 0 }]
        })
        yield { name: nameOf(state.group, ''), version: writtenOffset, places }
      }
    for (const [name, kept] of queues) {
      const places = kept.flatMap(({ topicId, ready, ...place }): PartitionProgress[] => {
        const topic = topicOf(topicId)
        return topic === undefined ? [] : [{ ...place, topic, waiting: ready }]
      })
      // The sum of the start offsets changes whenever the queue makes progress, because start offsets only advance, except in a reset.
      if (places.length > 0) yield { name, version: places.reduce((sum, { startOffset }) => sum + startOffset, 0), places }
    }
  }

  async #loadEndOffsets(ends: Ends, readers: readonly Reader[]): Promise<void> {
    const unknown = new Map<string, PositionQuery>()
    for (const { places } of readers)
      for (const { topic, partition } of places) {
        const name = `${topic}/${partition}`
        if (!ends.has(name)) unknown.set(name, { topic, partition, target: { kind: 'latest' } })
      }
    const names = [...unknown.keys()]
    ;(await this.#lookUp([...unknown.values()])).forEach((end, at) => ends.set(names[at] as string, end))
  }

  async #loadOldestTimestamps(oldest: Map<string, Oldest>, readers: readonly Reader[], lags: readonly Unread[]): Promise<void> {
    const pending: { readonly name: string; readonly version: string; readonly question: PositionQuery }[] = []
    readers.forEach((reader, at) => {
      const { unfinished, version } = lags[at] as Unread
      const known = this.#oldest.get(reader.name)
      if (unfinished.length === 0) return
      if (known?.version === version) oldest.set(reader.name, known)
      else pending.push(...unfinished.map((question) => ({ name: reader.name, version, question })))
    })
    const found = await this.#lookUp(pending.map(({ question }) => question))
    pending.forEach(({ name, version }, at) => {
      const position = found[at]
      if (position === undefined || TidemarkError.is(position) || position.found === undefined) return
      const timestampMs = Math.min(position.found.timestampMs, oldest.get(name)?.timestampMs ?? Number.POSITIVE_INFINITY)
      oldest.set(name, { version, timestampMs })
    })
  }

  async #lookUp(queries: readonly PositionQuery[]): Promise<readonly (LogPosition | TidemarkError)[]> {
    const positions: (LogPosition | TidemarkError)[] = []
    for (let at = 0; at < queries.length && !this.#isClosed; at += CHUNK_SIZE) {
      positions.push(...(await lookUpPositions(this.#broker, queries.slice(at, at + CHUNK_SIZE))))
      await this.#yield()
    }
    return positions
  }

  /** Yields to the event loop. */
  #yield(): Promise<void> {
    return nextTurn(this.#broker.runtime.timers)
  }
}

/** `unreadCounts` has the number of records from `nextOffset` on, for each of the reader's partitions. */
function lagOf({ version, places }: Reader, ends: Ends, unreadCounts: readonly number[]): Unread {
  let records = 0
  /** The number of records that were deleted before they were read. */
  let lost = 0
  const unfinished: PositionQuery[] = []
  for (const [at, { topic, partition, startOffset, nextOffset, waiting }] of places.entries()) {
    const end = ends.get(`${topic}/${partition}`)
    if (end === undefined || TidemarkError.is(end)) records = Number.NaN
    else {
      lost += countOffsets(end.gaps, startOffset, end.logStartOffset)
      const unreadCount = unreadCounts[at] as number
      records += waiting + unreadCount
      if (unreadCount > 0 || Math.max(startOffset, end.logStartOffset) < Math.min(nextOffset, end.stableOffset))
        unfinished.push({ topic, partition, target: { kind: 'offset', offset: startOffset } })
    }
  }
  return { records, unfinished, version: `${version} ${lost}` }
}

/** Builds the key for a group, or for its queue on `topic`. The key is unambiguous because topic names cannot contain a newline. */
function nameOf(group: string, topic: string): string {
  return `${topic}\n${group}`
}
