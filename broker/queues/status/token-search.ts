/**
 * Finds the jobs of ids that the queue's state does not have: among the delayed records, and in the part of the log that the queue has not
 * read. It looks in that order, which is the direction in which a record moves, so it cannot miss one in transit.
 */
import { isTransactionalBatch, readLastOffset, readProducerId } from '../../../protocol/records/batch-header.ts'
import type { RecordView } from '../../../protocol/records/batch-reader.ts'
import { readMarker } from '../../../protocol/records/control-batch.ts'
import { TidemarkError } from '../../../protocol/errors.ts'
import { type DelayedJobRequest, type DelayedJobResponse } from '../../../protocol/gen/tidemark/v1/job_retries.ts'
import { tokenOf } from '../../../protocol/jobs/job-headers.ts'
import { isDelayedToken, isTimedToken, timeOfToken } from '../../../protocol/jobs/job-ids.ts'
import { type LogPositionsDeps, lookUpPositions } from '../../records/log-positions.ts'
import { decodablePortions, type LogRange, logRangeOf, readBatches } from '../../records/read-batches.ts'
import type { Target } from '../../records/router.ts'
import type { QueuePlace } from './job-queries.ts'
import type { JobRequestsDeps } from './job-requests.ts'

/** The cache holds up to twice this many tokens. */
const CACHED_MAX = 50_000

/** The part of `Schedules` that jobs need. */
export interface DelayedJobs {
  nowMs(): number
  findJob(request: DelayedJobRequest): Promise<DelayedJobResponse>
  firstPending(
    topic: QueuePlace['source'],
    dueFromMs: number,
    dueBeforeMs: number,
  ): Promise<{
    readonly records: readonly { readonly dueMs: number; readonly headers: RecordView['headers'] }[]
    readonly hasMore: boolean
  }>
}

export type TokenSearchDeps = JobRequestsDeps & { readonly schedules: DelayedJobs }

/** An offset, or the state of a job without one. `waiting`: its record is behind an open transaction, or part of one. */
export type Whereabouts = number | 'delayed' | 'waiting'

export class TokenSearch {
  readonly #broker: TokenSearchDeps
  /** The offsets of recently read records, by `#keyOf`. */
  #recent = new Map<string, number>()
  #older = new Map<string, number>()

  constructor(broker: TokenSearchDeps) {
    this.#broker = broker
  }

  /**
   * Omits the tokens that are neither delayed nor in the log from `from` on. Unless `isExact`, a job that is not due yet is assumed to
   * exist.
   */
  async find(place: QueuePlace, tokens: readonly string[], from: number, isExact: boolean): Promise<Map<string, Whereabouts>> {
    const found = new Map<string, Whereabouts>()
    const missing = (): string[] => tokens.filter((token) => !found.has(token))
    for (const token of tokens) {
      const offset = this.#cached(place, token)
      if (offset !== undefined) found.set(token, offset)
    }
    const uncertain = await this.#findDelayed(place, missing().filter(isDelayedToken), isExact, found)
    const wanted = new Set(missing())
    const { older, unstable } = await this.#searchRecent(place, from, wanted, found)
    await this.#search(place, ...unstable, 'uncommitted', wanted, found)
    for (const token of uncertain) if (wanted.delete(token)) found.set(token, 'delayed')
    // The record's timestamp can come from a clock that is behind the one in the token.
    await this.#search(place, ...older, 'committed', wanted, found)
    return found
  }

  /**
   * Like `find`, but only in the log, and only from the times of the tokens on, so it may miss a job. Only a job whose own transaction is
   * open is `waiting`.
   */
  async findRecent(place: QueuePlace, tokens: readonly string[]): Promise<Map<string, Whereabouts>> {
    const found = new Map<string, Whereabouts>()
    const wanted = new Set(tokens)
    const { unstable } = await this.#searchRecent(place, 0, wanted, found)
    /** The found jobs of each producer's open transaction. */
    const open = new Map<number, Map<string, number>>()
    for await (const batch of this.#batches(place, ...unstable, 'uncommitted', () => wanted.size + open.size > 0)) {
      const [producerId, marker] = [readProducerId(batch), readMarker(batch)]
      if (marker !== undefined) {
        for (const [token, offset] of marker.committed ? (open.get(producerId) ?? []) : []) found.set(token, offset)
        open.delete(producerId)
      } else
        for (const [token, offset] of await this.#tokensIn(place, batch, ...unstable))
          if (wanted.delete(token)) (isTransactionalBatch(batch) ? open.getOrInsert(producerId, new Map()) : found).set(token, offset)
    }
    for (const jobs of open.values()) for (const token of jobs.keys()) found.set(token, 'waiting')
    return found
  }

  /** Searches the stable part of the log. Returns the offsets from `from` on that it has skipped, before and after that part. */
  async #searchRecent(place: QueuePlace, from: number, wanted: Set<string>, found: Map<string, Whereabouts>) {
    if (wanted.size === 0) return { older: [0, 0], unstable: [0, 0] } as const
    const target = { kind: 'timestamp', timestampMs: Math.min(...Array.from(wanted, timeOfToken)) } as const
    const [position] = await lookUpPositions(this.#broker, [{ topic: place.source.name, partition: place.queueId.partition, target }])
    if (position === undefined || TidemarkError.is(position)) throw TidemarkError.from(position)
    const { logStartOffset, stableOffset, highWatermark } = position
    const start = Math.max(from, logStartOffset)
    const likely = Math.max(start, position.found?.offset ?? stableOffset)
    await this.#search(place, likely, stableOffset, 'committed', wanted, found)
    return { older: [start, likely], unstable: [Math.max(start, stableOffset), highWatermark] } as const
  }

  /** Reads the tokens of records, by offset. Omits deleted records, and has an empty string for a record without a token. */
  async tokensAt(
    place: QueuePlace,
    expected: readonly { readonly offset: number; readonly token: string }[],
  ): Promise<Map<number, string>> {
    const tokens = new Map<number, string>()
    for (const { offset, token } of expected) if (this.#cached(place, token) === offset) tokens.set(offset, token)
    const offsets = expected.map(({ offset }) => offset).filter((offset) => !tokens.has(offset))
    for await (const records of recordsAt(this.#broker, place, offsets))
      for (const { offset, headers } of records) {
        const token = tokenOf(headers, place.source.name) ?? ''
        tokens.set(offset, token)
        if (token !== '' && !isTimedToken(token)) this.#remember(place, token, offset)
      }
    return tokens
  }

  /** Returns the due tokens that may still be delayed: too many records have their due time to read them all. */
  async #findDelayed({ source }: QueuePlace, tokens: string[], isExact: boolean, found: Map<string, Whereabouts>): Promise<string[]> {
    if (tokens.length === 0) return []
    const { schedules } = this.#broker
    const nowMs = schedules.nowMs()
    const isDue = (token: string): boolean => timeOfToken(token) <= nowMs
    for (const token of tokens) if (!isExact && !isDue(token)) found.set(token, 'delayed')
    const uncertain: string[] = []
    let open = tokens.filter((token) => !found.has(token)).sort()
    while (open[0] !== undefined) {
      const firstMs = timeOfToken(open[0])
      const { records, hasMore } = await schedules.firstPending(source, firstMs, timeOfToken(open.at(-1) as string) + 1)
      const pending = new Set(records.map(({ headers }) => tokenOf(headers, source.name)))
      const lastMs = hasMore ? (records.at(-1)?.dueMs ?? firstMs) : Number.POSITIVE_INFINITY
      for (const token of open) {
        const isUncertain = timeOfToken(token) === firstMs && lastMs === firstMs
        if (pending.has(token) || (isUncertain && !isDue(token))) found.set(token, 'delayed')
        else if (isUncertain) uncertain.push(token)
      }
      open = open.filter((token) => !found.has(token) && timeOfToken(token) >= Math.max(lastMs, firstMs + 1))
    }
    return uncertain
  }

  /** Reads the log until it has found all `wanted` tokens, and moves them to `found`. */
  async #search(
    place: QueuePlace,
    from: number,
    upTo: number,
    isolation: 'committed' | 'uncommitted',
    wanted: Set<string>,
    found: Map<string, Whereabouts>,
  ): Promise<void> {
    for await (const batch of this.#batches(place, from, upTo, isolation, () => wanted.size > 0))
      for (const [token, offset] of await this.#tokensIn(place, batch, from, upTo)) {
        if (isolation === 'committed') this.#remember(place, token, offset)
        if (wanted.delete(token)) found.set(token, isolation === 'committed' ? offset : 'waiting')
      }
  }

  /** Calls `isNeeded` before each read. */
  async *#batches(place: QueuePlace, from: number, upTo: number, isolation: 'committed' | 'uncommitted', isNeeded: () => boolean) {
    for (let next = from; next < upTo && isNeeded();) {
      const batches = await readBatches(this.#broker, targetOf(place), next, isolation)
      yield* batches
      next = batches.length === 0 ? upTo : readLastOffset(batches.at(-1) as Buffer) + 1
    }
  }

  /** The timed tokens in a batch, with their offsets. */
  async #tokensIn(place: QueuePlace, batch: Buffer, from: number, upTo: number): Promise<[string, number][]> {
    const tokens: [string, number][] = []
    for await (const records of decodablePortions(this.#broker.readMemory, batch, { from, upTo }))
      for (const { offset, headers } of records) {
        const token = tokenOf(headers, place.source.name)
        if (isTimedToken(token)) tokens.push([token, offset])
      }
    return tokens
  }

  #cached(place: QueuePlace, token: string): number | undefined {
    const key = this.#keyOf(place, token)
    return this.#recent.get(key) ?? this.#older.get(key)
  }

  #remember(place: QueuePlace, token: string, offset: number): void {
    if (this.#recent.size >= CACHED_MAX) [this.#older, this.#recent] = [this.#recent, new Map<string, number>()]
    if (this.#cached(place, token) === undefined) this.#recent.set(this.#keyOf(place, token), offset)
  }

  /** Includes the leader epoch, because another leader can have other records at the same offsets. */
  #keyOf({ source, queueId: { partition } }: QueuePlace, token: string): string {
    return `${source.topicId} ${partition} ${source.partitions[partition]?.leaderEpoch} ${token}`
  }
}

/** Yields the records at these offsets that the log still has, in offset order. */
export async function* recordsAt(
  broker: JobRequestsDeps,
  place: QueuePlace,
  offsets: readonly number[],
): AsyncGenerator<readonly RecordView[]> {
  if (offsets.length === 0) return
  const sorted = offsets.toSorted((a, b) => a - b)
  const selection = { offsets: new Set(offsets), upTo: (sorted.at(-1) as number) + 1 }
  const { logStartOffset, highWatermark } = await rangeReaching(broker, targetOf(place), selection.upTo - 1)
  let readUpTo = logStartOffset
  for (const from of sorted) {
    if (from < readUpTo || from >= highWatermark) continue
    for (const batch of await readBatches(broker, targetOf(place), from, 'uncommitted')) {
      if (readUpTo < selection.upTo) yield* decodablePortions(broker.readMemory, batch, { ...selection, from })
      readUpTo = readLastOffset(batch) + 1
    }
  }
}

/** The range of a log that once had `offset`. If the range ends before it, the record is lost: a deposed leader is ruled out. */
export async function rangeReaching(
  broker: LogPositionsDeps & Pick<JobRequestsDeps, 'catchUp'>,
  target: Target,
  offset: number,
): Promise<LogRange> {
  const range = await logRangeOf(broker, target)
  if (offset < range.highWatermark) return range
  await broker.catchUp.requireSync()
  return logRangeOf(broker, target)
}

function targetOf({ source, queueId }: QueuePlace) {
  return { topic: source.name, topicId: source.topicId, partition: queueId.partition }
}
