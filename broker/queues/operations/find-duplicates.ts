/**
 * Finds the other jobs for which the id of a job with a deduplication value stands. A queue recognizes a duplicate only when it reads it,
 * so cancelling an unread job alone could leave the first one to run.
 *
 * The search follows the direction in which a record moves, so it cannot miss one in transit: delayed records, unread records, claims.
 */
import { allNodesSupport } from '../../../controller/metadata/feature-levels.ts'
import { TidemarkError } from '../../../protocol/errors.ts'
import { validJobHeaders } from '../../../protocol/jobs/job-headers.ts'
import { formatJobId, isDelayedToken, parseJobId, timeOfToken } from '../../../protocol/jobs/job-ids.ts'
import { readLastOffset } from '../../../protocol/records/batch-header.ts'
import type { RecordView } from '../../../protocol/records/batch-reader.ts'
import { invalidRequest } from '../../limits/request-checks.ts'
import type { LogPosition } from '../../records/log-position.ts'
import { lookUpPositions } from '../../records/log-positions.ts'
import { decodablePortions, readBatches } from '../../records/read-batches.ts'
import { claimOf, hashOfToken } from '../deduplication/claim-table.ts'
import { storedTokenOf } from '../leader/record-options.ts'
import { type ListQueuesDeps, listQueues } from '../list-queues.ts'
import { type OneJobRequest, placeOf, type QueuePlace, selectionOf } from '../status/job-queries.ts'
import { hasEnded } from '../status/job-status.ts'
import { recordsAt } from '../status/token-search.ts'
import { requestFor } from './free-dedupe.ts'
import type { JobDependencyDeps } from './job-dependencies.ts'

export type FindDuplicatesDeps = JobDependencyDeps & ListQueuesDeps

interface DedupedJob {
  readonly dedupe: Buffer
  readonly partition: number
  /** Undefined for a delayed record. */
  readonly offset: number | undefined
  /** See `storedTokenOf`. Empty for a delayed record without an id. */
  readonly token: string
  /** The timestamp of the record, or its due time. */
  readonly timeMs: number
}

/**
 * Returns the jobs to cancel before this one, beginning with the first, and none if it has ended. If the queue has read the first job, the
 * others become its duplicates by themselves, unless the cancellation frees the value.
 */
export async function findDuplicates(broker: FindDuplicatesDeps, request: OneJobRequest, freesValue: boolean): Promise<OneJobRequest[]> {
  if (!allNodesSupport(broker.view.image, 'duplicate-search')) return []
  const place = await placeOf(broker, request)
  const own = await unfinishedJob(broker, place, request)
  if (own === undefined) return []
  let jobs = freesValue ? [] : await lookUpClaims(broker, place, own, [])
  if (jobs.length === 0) {
    const delayed = await findDelayed(broker, place, own)
    jobs = await lookUpClaims(broker, place, own, [...delayed, ...(await findUnread(broker, place, own))])
  }
  // Duplicates do not extend the window.
  const endMs = Math.min(own.timeMs, jobs[0]?.timeMs ?? own.timeMs) + place.source.config.dedupeWindowMs
  const isOwn = ({ partition, offset, token }: DedupedJob): boolean =>
    partition === own.partition && (offset === undefined || own.offset === undefined ? token === own.token : offset === own.offset)
  return jobs.filter((job) => job.timeMs < endMs && !isOwn(job)).map((job) => requestOf(request, job))
}

function requestOf({ topic, group }: OneJobRequest, { partition, offset, token }: DedupedJob): OneJobRequest {
  if (offset !== undefined) return { topic, group, partition, offset }
  if (token !== '') return { topic, group, partition, offset: 0, id: formatJobId({ topic, group, partition, token }) }
  throw invalidRequest('cannot cancel the job: a delayed record without an id has its deduplication value; use `tidemark delayed cancel`')
}

/** Undefined unless the job has a deduplication value. */
async function unfinishedJob(broker: FindDuplicatesDeps, place: QueuePlace, request: OneJobRequest): Promise<DedupedJob | undefined> {
  const { topic, group, partition, id } = request
  const token = id === undefined ? undefined : parseJobId(id).token
  let delayed: DedupedJob | undefined
  if (token !== undefined && isDelayedToken(token)) {
    const { dedupe } = await broker.schedules.findJob({
      ...requestFor(place),
      token,
      delivers: false,
      needsDedupe: true,
    })
    delayed = dedupe && { dedupe, partition, offset: undefined, token, timeMs: timeOfToken(token) }
  }
  const [status] = await broker.queues.jobs.describeNow({ topic, group, partition }, selectionOf(request))
  if (status === undefined || hasEnded(status)) return undefined
  if (delayed !== undefined || (status.state === 'delayed' && status.attempts === 0)) return delayed
  const job = await jobAt(broker, place, status.offset)
  return (token ?? job?.token) === job?.token ? job : undefined
}

async function jobAt(broker: FindDuplicatesDeps, place: QueuePlace, offset: number): Promise<DedupedJob | undefined> {
  for await (const [record] of recordsAt(broker, place, [offset]))
    if (record !== undefined) return jobOf(place.source.name, place.queueId.partition, record)
  return undefined
}

function jobOf(topic: string, partition: number, { headers, offset, timestampMs }: RecordView): DedupedJob | undefined {
  const parsed = validJobHeaders(headers, topic)
  return parsed?.dedupe && { dedupe: parsed.dedupe, partition, offset, token: storedTokenOf(parsed, timestampMs), timeMs: timestampMs }
}

function windowOf({ source }: QueuePlace, { timeMs }: DedupedJob): { readonly fromMs: number; readonly beforeMs: number } {
  const { dedupeWindowMs } = source.config
  return { fromMs: Math.max(0, timeMs - dedupeWindowMs + 1), beforeMs: Math.max(0, timeMs + dedupeWindowMs) }
}

async function findDelayed(broker: FindDuplicatesDeps, place: QueuePlace, own: DedupedJob): Promise<DedupedJob[]> {
  const { dedupe } = own
  const request = { ...requestFor(place), token: '', delivers: false, duplicates: { dedupe, ...windowOf(place, own) } }
  const { duplicates } = await broker.schedules.findJob(request)
  return duplicates.map(({ token = '', partition, dueMs }) => ({ dedupe, partition, offset: undefined, token, timeMs: dueMs }))
}

async function findUnread(broker: FindDuplicatesDeps, place: QueuePlace, own: DedupedJob): Promise<DedupedJob[]> {
  const { name: topic, topicId, partitions } = place.source
  const { fromMs, beforeMs } = windowOf(place, own)
  const starts = await positionsAt(broker, place, fromMs)
  if (starts.every(({ found }) => found === undefined)) return []
  const [ends, queues] = await Promise.all([
    positionsAt(broker, place, beforeMs),
    listQueues(broker, { group: place.queueId.group, topicId }, 0),
  ])
  const nextOffsets = new Map(queues.map(({ partition, nextOffset }) => [partition, nextOffset]))
  const jobs: DedupedJob[] = []
  for (const partition of partitions.keys()) {
    const [start, end] = [starts[partition] as LogPosition, ends[partition] as LogPosition]
    const upTo = end.found?.offset ?? end.stableOffset
    for (let from = Math.max(start.found?.offset ?? upTo, nextOffsets.get(partition) ?? 0); from < upTo;) {
      const batches = await readBatches(broker, { topic, topicId, partition }, from, 'committed')
      for (const batch of batches)
        for await (const records of decodablePortions(broker.readMemory, batch, { from, upTo }))
          for (const record of records) {
            const job = jobOf(topic, partition, record)
            if (job?.dedupe.equals(own.dedupe) === true && job.timeMs >= fromMs) jobs.push({ ...job, dedupe: own.dedupe })
          }
      from = batches.length === 0 ? upTo : readLastOffset(batches.at(-1) as Buffer) + 1
    }
  }
  return jobs
}

async function positionsAt(broker: FindDuplicatesDeps, { source }: QueuePlace, timestampMs: number): Promise<LogPosition[]> {
  const target = { kind: 'timestamp', timestampMs } as const
  const queries = source.partitions.map((_, partition) => ({ topic: source.name, partition, target }))
  return (await lookUpPositions(broker, queries)).map((position) => {
    if (TidemarkError.is(position)) throw position
    return position
  })
}

/** Returns the job that has claimed the value, if any, and then those of `unread` that have not freed it, oldest first. */
async function lookUpClaims(
  broker: FindDuplicatesDeps,
  place: QueuePlace,
  own: DedupedJob,
  unread: readonly DedupedJob[],
): Promise<DedupedJob[]> {
  const lookups = Buffer.concat([own, ...unread].map(({ dedupe, timeMs, token }) => claimOf(dedupe, 0, timeMs, token)))
  const { first, waived } = (await broker.queues.deduplicator.sendFree({ ...requestFor(place), lookups })).found ?? {}
  const freed = new Set(waived)
  const others = unread.filter((_, at) => !freed.has(at + 1)).sort((a, b) => a.timeMs - b.timeMs)
  const holder = first && (await jobAt(broker, { ...place, queueId: { ...place.queueId, partition: first.partition } }, first.offset))
  // After an unclean election, the offset can have another job.
  return holder !== undefined && hashOfToken(holder.token) === first?.tokenHash ? [holder, ...others] : others
}
