/**
 * Finds the jobs of a key in one queue, or counts the unfinished jobs of each key. There is no index by key, so this reads the records of
 * all unfinished jobs. It follows the direction in which a job moves: delayed records, partitions, dead letters.
 */
import type { FindJobsRequest, FindJobsResponse, FoundJob } from '../../../protocol/gen/tidemark/v1/queues.ts'
import type { ListDelayedRecordsRequest, ListDelayedRecordsResponse } from '../../../protocol/gen/tidemark/v1/schedules.ts'
import { applicationHeaders } from '../../../protocol/jobs/dead-letters.ts'
import { validJobHeaders } from '../../../protocol/jobs/job-headers.ts'
import { formatJobId } from '../../../protocol/jobs/job-ids.ts'
import { publicIdOf } from '../../../protocol/jobs/job-options.ts'
import type { RecordView } from '../../../protocol/records/batch-reader.ts'
import { fromRecordMessage } from '../../../protocol/records/record-message.ts'
import { authorize } from '../../access/access.ts'
import type { RequestContext } from '../../access/request-context.ts'
import { invalidRequest } from '../../limits/request-checks.ts'
import type { Sent } from '../../records/method.ts'
import { placeOf } from '../status/job-queries.ts'
import { listDeadLetters } from './dead-letters.ts'
import type { DescribeQueuesDeps } from './describe-queues.ts'
import { describePermissions, type JobStatusDeps } from './job-status.ts'
import { bytesOf, JobPages, PEEKED_BYTES } from './peek-jobs.ts'

type FindJobsDeps = DescribeQueuesDeps & JobStatusDeps & Parameters<typeof listDeadLetters>[1]
type Page = Sent<FindJobsResponse>

/** Lists delayed records with the permissions of the caller. */
type ListDelayed = (request: ListDelayedRecordsRequest) => Promise<Sent<ListDelayedRecordsResponse>>

/** One request reads this many pages of a partition, each with this many records. */
const PAGES_MAX = 10
const PAGE_JOBS = 5000

const TIMEOUT_MS = 15_000

const STATES: Readonly<Record<string, string>> = { ready: 'waiting', blocked: 'waiting', leased: 'running', dead: 'failed' }

/** The cursor is `SOURCE POSITION`, where the source is `delayed`, a partition or `failed`. */
export async function findJobs(
  context: RequestContext,
  broker: FindJobsDeps,
  request: FindJobsRequest,
  listDelayed: ListDelayed,
): Promise<Page> {
  const { topic, key } = request
  const permissions = describePermissions(request)
  broker.checkServing()
  authorize(context.access, permissions)
  await broker.catchUp.ensureTopics([topic])
  const cursor = request.cursor || (key === undefined ? '0 0' : 'delayed ')
  const [, source, position = ''] = /^(delayed|failed|\d{1,9}(?= \d{1,16}$)) (.*)$/s.exec(cursor) ?? []
  if (source === undefined) throw invalidRequest('the cursor is not from an earlier page')
  const partition = Number(source) || 0
  const { partitions } = (await placeOf(broker, { ...request, partition })).source
  if (source === 'delayed')
    return findDelayed(context, broker, request, await listDelayed({ topic, filter: { key }, limit: 1000, cursor: position }))
  if (source === 'failed') return findFailed(context, broker, request, position)
  const after = partition + 1 < partitions.length ? `${partition + 1} 0` : key === undefined ? '' : 'failed '
  return broker.router.toLeader<Page>(
    context,
    { topic, partition },
    {
      kind: 'read',
      permissions,
      timeoutMs: TIMEOUT_MS,
      retryMs: broker.router.failoverMs,
      local: () => findUnfinished(context, broker, { ...request, partition }, Number(position), after),
      remote: (node) => node.call('Queues/FindJobs', { ...request, cursor }),
    },
  )
}

async function findUnfinished(
  context: RequestContext,
  broker: FindJobsDeps,
  request: FindJobsRequest & { readonly partition: number },
  fromOffset: number,
  nextSource: string,
): Promise<Page> {
  const { key, partition } = request
  using pages = new JobPages(context, broker, { ...request, state: 'any' })
  const jobs: FoundJob[] = []
  const counts = new Map<string | undefined, number>()
  let bytes = 0
  let from: number | undefined = fromOffset
  for (let count = 0; from !== undefined && count < PAGES_MAX && bytes < PEEKED_BYTES / 2; count++) {
    const page = await pages.read(from, PAGE_JOBS, true)
    from = page.nextOffset
    for (const { record, state, offset, attempts, reason } of page.jobs) {
      if (bytes >= PEEKED_BYTES / 2) from = Math.min(from ?? offset, offset)
      else if (key === undefined) {
        const text = record.key?.toString('latin1')
        if (!counts.has(text)) bytes += bytesOf({ key: record.key, value: null })
        counts.set(text, (counts.get(text) ?? 0) + 1)
      } else if (record.key?.equals(key) === true) {
        jobs.push({ ...contentOf(request, record, partition, offset), state: STATES[state] ?? state, offset, attempts, reason })
        bytes += bytesOf(record)
      }
    }
  }
  broker.quotas.count('consumer_byte_rate', context, bytes)
  const keys = Array.from(counts, ([text, count]) => ({ key: text === undefined ? undefined : Buffer.from(text, 'latin1'), count }))
  return { jobs, keys, nextCursor: from === undefined ? nextSource : `${partition} ${from}` }
}

async function findDelayed(
  context: RequestContext,
  broker: FindJobsDeps,
  request: FindJobsRequest,
  { records, nextCursor }: Sent<ListDelayedRecordsResponse>,
): Promise<Page> {
  const { topic, group } = request
  const found = records.map(({ record, partition, dueMs }) => {
    const view = fromRecordMessage(record)
    const token = validJobHeaders(view.headers, topic)?.token
    const generatedId = token === undefined || partition === undefined ? undefined : formatJobId({ topic, group, partition, token })
    return { generatedId, job: { ...contentOf(request, view, partition), state: 'delayed', attempts: 0, reason: '', dueMs } }
  })
  // The record of a cancelled job stays until it is due.
  const cancelled = new Set<string | undefined>()
  for (const own of Map.groupBy(found, ({ job }) => job.partition).values()) {
    const ids = own.flatMap(({ generatedId }) => generatedId ?? [])
    if (ids.length === 0) continue
    const describe = () => broker.queues.jobs.describeIds(ids, 0, context.signal)
    for (const { id, state } of await broker.router.retry(context, broker.router.failoverMs, describe))
      if (state === 'cancelled') cancelled.add(id)
  }
  const jobs = found.filter(({ generatedId }) => !cancelled.has(generatedId)).map(({ job }) => job)
  return { jobs, keys: [], nextCursor: nextCursor === '' ? '0 0' : `delayed ${nextCursor}` }
}

async function findFailed(context: RequestContext, broker: FindJobsDeps, request: FindJobsRequest, pageToken: string): Promise<Page> {
  const { topic, group, key } = request
  const query = { topic, group, filter: { key, reasonContains: '', sinceMs: 0 }, pageToken, pageSize: 0, countOnly: false, keysOnly: false }
  const { letters, nextPageToken } = await listDeadLetters(context, broker, query)
  const jobs = letters.map(({ record, originPartition, originOffset: offset, attempts, reason, redriven }) => {
    const view = fromRecordMessage(record)
    const headers = redriven === 0 ? applicationHeaders(view.headers) : []
    return { ...contentOf(request, { ...view, headers }, originPartition, offset), state: 'failed', offset, attempts, reason }
  })
  return { jobs, keys: [], nextCursor: nextPageToken && `failed ${nextPageToken}` }
}

function contentOf(
  { topic, group }: FindJobsRequest,
  { headers, value }: Pick<RecordView, 'headers' | 'value'>,
  partition: number | undefined,
  offset?: number,
): Pick<FoundJob, 'id' | 'partition' | 'value'> {
  const { token, customId } = validJobHeaders(headers, topic) ?? {}
  const id = token === undefined || partition === undefined ? undefined : publicIdOf({ topic, group, partition, token, offset }, customId)
  return { id, partition, value: value ?? undefined }
}
