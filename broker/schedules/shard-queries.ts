/** Lists and cancels the delayed records of one topic in a shard that this node leads. */
import type { DelayedDuplicate, DelayedJobRequest, DelayedJobResponse, DuplicateQuery } from '../../protocol/gen/tidemark/v1/job_retries.ts'
import type {
  CancelDelayedRecordsResponse,
  DelayedRecordFilter,
  ListDelayedRecordsResponse,
  PendingRecord,
} from '../../protocol/gen/tidemark/v1/schedules.ts'
import { tokenOf, validJobHeaders } from '../../protocol/jobs/job-headers.ts'
import { timeOfToken } from '../../protocol/jobs/job-ids.ts'
import { toRecordMessage } from '../../protocol/records/record-message.ts'
import type { Sent } from '../records/method.ts'
import { type DelayedId, formatId, positionIn } from './delayed-id.ts'
import { PageBuilder } from './delayed-pages.ts'
import { comparePositions, type IndexRange, type Position } from './due-index.ts'
import { type DueRecord, readAll } from './partition-mover.ts'
import { BATCH_RECORDS, type ScheduleShard } from './schedule-shard.ts'

/** The maximum number of records that one request cancels by filter in one shard. */
const CANCEL_STEP_MAX = 5000

export interface ShardQuery {
  /** The partition of `__scheduled` to query. */
  readonly shard: number
  readonly topicId: string
  readonly filter: DelayedRecordFilter
  /** The id after which the query continues. If undefined, it starts at the first record. */
  readonly cursor: DelayedId | undefined
}

export async function listInShard(shard: ScheduleShard, query: ShardQuery, limit: number): Promise<Sent<ListDelayedRecordsResponse>> {
  await shard.settle(query.topicId)
  const { positions, nextCursor } = findCandidates(shard, query, limit)
  const page = new PageBuilder(limit)
  for await (const record of readMatching(shard, positions, query.filter.key))
    if (!page.add(toPendingRecord(query.shard, record))) return page.truncated()
  return { records: page.records, nextCursor }
}

/** Cancels the records at `ids`. If `ids` is empty, cancels the next records that match the query's filter and precede `endOffset`. */
export async function cancelInShard(
  shard: ScheduleShard,
  query: ShardQuery & { readonly endOffset: number },
  ids: readonly Position[],
  isDryRun: boolean,
): Promise<CancelDelayedRecordsResponse> {
  await shard.settle(query.topicId)
  const { positions, nextCursor } = ids.length > 0 ? { positions: ids, nextCursor: '' } : await findMatching(shard, query)
  // There must be no `await` between this check and `cancel`, because a record's delivery could start in between.
  const pending = shard.checkActive()
  const selected = positions.filter((position) => position.offset < query.endOffset && pending.has(position, query.topicId))
  const cancellable = selected.filter((position) => !pending.isMoving(position))
  if (!isDryRun) await shard.cancel(cancellable)
  return { cancelled: cancellable.length, delivering: selected.length - cancellable.length, nextCursor, lowerBound: false }
}

/** Finds the record of a delayed job among those that are due at the time in its token. */
export async function findJobInShard(shard: ScheduleShard, request: DelayedJobRequest): Promise<DelayedJobResponse> {
  const { topic, topicId, token, delivers, needsDedupe, duplicates } = request
  await shard.settle(topicId)
  if (duplicates !== undefined) return { isFound: false, duplicates: await findDuplicates(shard, request, duplicates) }
  const dueMs = timeOfToken(token)
  for (let after: Position | undefined = { dueMs, offset: -1 }; after !== undefined; await shard.pause(0)) {
    const pending = shard.checkActive()
    const range: IndexRange = { after, beforeMs: dueMs + 1 }
    const positions: Position[] =
      needsDedupe === true
        ? pending.deduplicated.withToken(range, token, topic).filter((position) => pending.has(position, topicId))
        : pending.find(topicId, range, undefined, CANCEL_STEP_MAX)
    for await (const record of readMatching(shard, positions, undefined)) {
      if (tokenOf(record.headers, topic) !== token) continue
      const dedupe = validJobHeaders(record.headers, topic)?.dedupe
      if (delivers) await shard.deliverEarly(record)
      return { isFound: true, dedupe, duplicates: [] }
    }
    after = positions.at(-1)
  }
  return { isFound: false, duplicates: [] }
}

async function findDuplicates(
  shard: ScheduleShard,
  { topic, topicId }: DelayedJobRequest,
  { dedupe, fromMs, beforeMs }: DuplicateQuery,
): Promise<DelayedDuplicate[]> {
  const pending = shard.checkActive()
  const candidates = pending.deduplicated.withValue({ after: { dueMs: fromMs, offset: -1 }, beforeMs }, dedupe)
  const positions = candidates.filter((position) => pending.has(position, topicId))
  const found: DelayedDuplicate[] = []
  for await (const { headers, partition = 0, dueMs } of readMatching(shard, positions, undefined)) {
    const job = validJobHeaders(headers, topic)
    if (job?.dedupe?.equals(dedupe) === true) found.push({ token: job.token, partition, dueMs })
  }
  return found
}

interface Found {
  readonly positions: readonly Position[]
  readonly nextCursor: string
}

/**
 * Finds the records that may match the filter, using only the in-memory index. The index stores key hashes, so a candidate's actual key may
 * differ from the filter's key.
 */
function findCandidates(shard: ScheduleShard, { shard: number, topicId, filter, cursor }: ShardQuery, countMax: number): Found {
  const start = { dueMs: filter.dueFromMs ?? 0, offset: -1 }
  const resumed = cursor === undefined ? start : positionIn(number, cursor)
  const range = { after: comparePositions(resumed, start) > 0 ? resumed : start, beforeMs: filter.dueBeforeMs ?? Number.POSITIVE_INFINITY }
  const found = shard.checkActive().find(topicId, range, filter.key, countMax + 1)
  const last = found.length > countMax ? found[countMax - 1] : undefined
  return { positions: found.slice(0, countMax), nextCursor: last === undefined ? '' : formatId({ ...last, shard: number }) }
}

async function findMatching(shard: ScheduleShard, query: ShardQuery): Promise<Found> {
  const candidates = findCandidates(shard, query, CANCEL_STEP_MAX)
  if (query.filter.key === undefined) return candidates
  const positions: Position[] = []
  const inLogOrder = candidates.positions.toSorted((a, b) => a.offset - b.offset)
  for await (const { dueMs, offset } of readMatching(shard, inLogOrder, query.filter.key)) positions.push({ dueMs, offset })
  return { positions, nextCursor: candidates.nextCursor }
}

/**
 * Reads the records in the given order, and yields those that have `key`, if one is given. Only records that are close together in the log
 * are read at once, which limits memory use for large records.
 */
async function* readMatching(shard: ScheduleShard, positions: readonly Position[], key: Buffer | undefined): AsyncGenerator<DueRecord> {
  const offsets = positions.map(({ offset }) => offset)
  for (let from = 0, to = 0; from < offsets.length; from = to) {
    while (to < offsets.length && Math.abs((offsets[to] as number) - (offsets[from] as number)) < BATCH_RECORDS) to++
    const records = await readAll(shard, offsets.slice(from, to)).finally(() => shard.checkActive())
    yield* records.filter((record) => key === undefined || record.key?.equals(key) === true)
  }
}

/** Converts a record for the response. Its bytes are copied, so that the response does not keep whole log batches in memory. */
function toPendingRecord(shard: number, { dueMs, offset, partition, timestampMs, key, value, headers }: DueRecord): PendingRecord {
  const copy = (bytes: Buffer | null): Buffer | null => bytes && Buffer.from(bytes)
  const content = { timestampMs, key: copy(key), value: copy(value), headers: headers.map(([name, bytes]) => [name, copy(bytes)] as const) }
  return { id: formatId({ dueMs, shard, offset }), dueMs, partition, record: toRecordMessage(content) }
}
