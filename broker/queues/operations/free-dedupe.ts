/** Frees the deduplication values of cancelled and purged jobs. Both functions run on any node, and can be repeated. */
import { applicationHeaders } from '../../../protocol/jobs/dead-letters.ts'
import { TidemarkError } from '../../../protocol/errors.ts'
import { validJobHeaders } from '../../../protocol/jobs/job-headers.ts'
import { isDelayedToken, isTimedToken, parseJobId, timeOfToken } from '../../../protocol/jobs/job-ids.ts'
import { THIS_NODE } from '../../records/router.ts'
import { claimOf } from '../deduplication/claim-table.ts'
import { storedTokenOf } from '../leader/record-options.ts'
import { recordsAt } from '../status/token-search.ts'
import { type OneJobRequest, placeOf, type QueuePartition, type QueuePlace } from '../status/job-queries.ts'
import type { JobStatus } from '../status/job-status.ts'
import type { JobDependencyDeps } from './job-dependencies.ts'

export type FreeDedupeDeps = JobDependencyDeps

/** A waiver for a delayed job is kept this long after its due time, in case an outage makes its record late. */
const LATE_DELIVERY_MS = 86_400_000

/** `job` is the status of the job that `request` names. For a duplicate, the value of the first job is freed. */
export async function freeDedupeOf(broker: FreeDedupeDeps, request: OneJobRequest, job: JobStatus): Promise<void> {
  const { partition, offset } = job.duplicateOf ?? { ...request, offset: job.offset }
  const place = await placeOf(broker, { ...request, partition })
  const token = request.id === undefined || job.duplicateOf !== undefined ? undefined : parseJobId(request.id).token
  let claim = await claimAt(broker, place, offset, token)
  if (claim === 'missing' && isTimedToken(token)) claim = await claimOfUnread(broker, place, token)
  if (claim === 'missing')
    await freeClaims(broker, place, async (offsets) => offsets.filter((other) => other === offset && (offset > 0 || !isTimedToken(token))))
  else if (claim !== undefined) await broker.queues.deduplicator.sendFree({ ...requestFor(place), claim })
}

/** Frees the values of the jobs without an outcome. Every job with a value stores one, unless it was purged or deleted from the log. */
export async function freePurged(broker: FreeDedupeDeps, queue: QueuePartition): Promise<void> {
  await freeClaims(broker, await placeOf(broker, queue), async (offsets) => {
    const jobs = await broker.queues.jobs.describeNow(queue, { offsets })
    return jobs.flatMap(({ state, offset }) => (state === 'finished' ? offset : []))
  })
}

/** Pages through the claims of a partition, and removes those that `select` returns. */
async function freeClaims(
  { queues, router }: FreeDedupeDeps,
  place: QueuePlace,
  select: (offsets: readonly number[]) => Promise<number[]>,
): Promise<void> {
  const step = async (fromSlot: number): Promise<number | undefined> => {
    const listed = await queues.deduplicator.sendFree({ ...requestFor(place), fromSlot })
    if (listed.offsets.length === 0) return undefined
    const offsets = await select(listed.offsets)
    if (offsets.length > 0) await queues.deduplicator.sendFree({ ...requestFor(place), offsets, fromSlot, toSlot: listed.nextSlot })
    return listed.nextSlot
  }
  for (let slot: number | undefined = 0; slot !== undefined;)
    slot = await router.retry(THIS_NODE, router.failoverMs, step.bind(undefined, slot))
}

/** Undefined if the job has no deduplication value. */
type FoundClaim = Buffer | undefined | 'missing'

async function claimAt(broker: FreeDedupeDeps, place: QueuePlace, offset: number, token: string | undefined): Promise<FoundClaim> {
  for await (const [record] of recordsAt(broker, place, [offset])) {
    // Without its dead-letter headers, a redriven copy has the options of its original.
    const parsed = record && validJobHeaders(applicationHeaders(record.headers), place.source.name)
    if (record === undefined || (token ?? parsed?.token) !== parsed?.token) continue
    return parsed?.dedupe && claimOf(parsed.dedupe, offset, record.timestampMs, storedTokenOf(parsed, record.timestampMs))
  }
  return 'missing'
}

/** Searches in the direction in which a record moves. */
async function claimOfUnread(broker: FreeDedupeDeps, place: QueuePlace, token: string): Promise<FoundClaim> {
  if (isDelayedToken(token)) {
    const { isFound, dedupe } = await broker.schedules.findJob({ ...requestFor(place), token, delivers: false })
    if (isFound) return dedupe && claimOf(dedupe, 0, timeOfToken(token) + LATE_DELIVERY_MS, token)
  }
  const where = (await broker.queues.search.find(place, [token], 0, true)).get(token)
  if (typeof where !== 'string') return where === undefined ? 'missing' : claimAt(broker, place, where, token)
  throw new TidemarkError('BUSY', 'cannot free the deduplication value yet: the job is behind an open transaction', { retryAfterMs: 200 })
}

export function requestFor({ source, queueId }: QueuePlace) {
  return { ...queueId, topic: source.name, offsets: [], fromSlot: 0, toSlot: 0 }
}
