/** Looks up the status, the record and the dead letter of individual jobs. */
import type { JobStatus } from '../../protocol/gen/tidemark/v1/jobs.ts'
import type { PendingRecord } from '../../protocol/gen/tidemark/v1/schedules.ts'
import { SHOWN_MAX } from '../parts/content.ts'
import { numberOf } from '../parts/format.ts'
import { CallError, call, type Json } from './call.ts'
import { headersOf, withContent } from './decoding.ts'
import { isOutOfRange, isPermanent } from './failures.ts'
import { dependenciesOf, dueMsOf, headerOf, idOfJob, type JobPlace, placeOfJob } from './job-ids.ts'
import type { QueueName } from './queues.ts'
import { type Message, readRecords } from './records.ts'

export type JobName = JobPlace & ({ readonly id: string } | { readonly offset: string })
export type Status = Json<JobStatus>
/** A record of the topic, or a delayed record. */
export type JobRecord = Message | Pick<Message, 'partition' | 'key' | 'value' | 'headers'>
export type Letter = Message & { readonly topic: string }

/** The most jobs in one `DescribeJobs` request. */
export const DESCRIBED_MAX = 1000

/** The state in lower case, such as `failed`. It is `unspecified` if the job does not exist. */
export function stateOf(status: Status | undefined): string {
  return status === undefined ? 'unspecified' : String(status.state).replace('JOB_STATE_', '').toLowerCase()
}

export function isFinal(state: string): boolean {
  return !['unspecified', 'waiting', 'delayed', 'running'].includes(state)
}

export async function describeJob(job: JobName, signal: AbortSignal): Promise<Status | undefined> {
  const { topic, group, partition } = job
  const selection = 'id' in job ? { byId: { ids: [job.id] } } : { offsets: [job.offset] }
  return (await call('Jobs', 'describeJobs', { topic, group, partition, ...selection, listsDependencies: true }, { signal })).jobs[0]
}

/** The states of jobs in any queues, by id. Omits the jobs that do not exist, or that the user may not read. */
export async function statesOf(ids: readonly string[], signal: AbortSignal): Promise<ReadonlyMap<string | undefined, string>> {
  const batches = Map.groupBy(ids, (id, at) => JSON.stringify([placeOfJob(id), Math.floor(at / DESCRIBED_MAX)]))
  const described = Array.from(batches.values(), async (some) => {
    try {
      return (await call('Jobs', 'describeJobs', { ...placeOfJob(some[0] ?? ''), byId: { ids: some }, omitsResults: true }, { signal }))
        .jobs
    } catch (error) {
      if (isPermanent(error)) return []
      throw error
    }
  })
  const states = (await Promise.all(described)).flat().map((job) => [job.id, stateOf(job)] as const)
  return new Map(states.filter(([, state]) => state !== 'unspecified'))
}

/** Whether the job that has caused a failure still has that failure, so that retrying it resumes its dependents. A redrive does not. */
export async function canResume({ id, offset }: NonNullable<Status['cause']>, signal: AbortSignal): Promise<boolean> {
  const request = { ...placeOfJob(id), byId: { ids: [id] }, omitsResults: true, omitsCauses: true }
  const [job] = (await call('Jobs', 'describeJobs', request, { signal })).jobs
  return stateOf(job) === 'failed' && numberOf((job?.duplicateOf ?? job)?.offset) === numberOf(offset)
}

/** The most jobs that `failedFlowOf` looks up. */
const FLOW_MAX = 200

export type FailedJob = JobPlace & { readonly id: string; readonly failedMs: Status['finishedMs'] }

/** A failed job and its failed dependencies, direct and indirect. Each job comes after its dependencies. */
export async function failedFlowOf(id: string, signal: AbortSignal, seen = new Set<string>()): Promise<FailedJob[]> {
  const place = placeOfJob(id)
  if (place === undefined || seen.has(id)) return []
  if (seen.add(id).size > FLOW_MAX) throw new CallError('LIMIT_EXCEEDED', `The job has over ${FLOW_MAX} dependencies. Retry them in parts.`)
  const job = { ...place, id }
  const status = await describeJob(job, signal)
  if (status === undefined || stateOf(status) !== 'failed') return []
  const record = await recordOfJob(job, status, signal)
  const flow: FailedJob[] = []
  for (const dependency of record ? dependenciesOf(job.topic, record) : []) flow.push(...(await failedFlowOf(dependency, signal, seen)))
  return [...flow, { ...job, failedMs: status.finishedMs }]
}

export function idOfDelayed(queue: QueueName, { partition, record }: Json<PendingRecord>): string | undefined {
  return partition === undefined ? undefined : idOfJob(queue, { partition: numberOf(partition), headers: headersOf(record) })
}

/** Null if the record has been deleted, or is not committed. */
export async function recordOfJob(job: JobName, status: Status, signal: AbortSignal): Promise<JobRecord | null> {
  if (stateOf(status) === 'unspecified') return null
  const [partition, offset] = [numberOf(job.partition), numberOf(status.offset)]
  // The offset is also 0 while the record is not in the topic.
  const delayed = 'id' in job && offset === 0 ? await delayedRecordOf(job, signal) : undefined
  const record = delayed ?? (await recordAt(job.topic, partition, offset, signal))
  return record === undefined || ('id' in job && idOfJob(job, record) !== job.id) ? null : record
}

async function delayedRecordOf(job: JobPlace & { readonly id: string }, signal: AbortSignal): Promise<JobRecord | undefined> {
  const dueFromMs = dueMsOf(job.id)
  if (dueFromMs === undefined) return undefined
  const request = { topic: job.topic, filter: { dueFromMs, dueBeforeMs: dueFromMs + 1 }, limit: 1000, cursor: '' }
  do {
    const { records, nextCursor } = await call('Schedules', 'listDelayedRecords', request, { signal })
    const [found] = await withContent(
      job.topic,
      records.filter((one) => idOfDelayed(job, one) === job.id),
      signal,
      Infinity,
    )
    if (found !== undefined) return { ...found, partition: numberOf(job.partition), headers: headersOf(found.record) }
    request.cursor = nextCursor
  } while (request.cursor !== '')
  return undefined
}

/** Reads the dead letter at `TOPIC:PARTITION:OFFSET`. Undefined if the queue has none there. */
export async function letterAt(queue: QueueName, position: string, signal: AbortSignal): Promise<Letter | undefined> {
  const [, topic = '', partition, offset] = /^([\w.-]+):(\d+):(\d+)$/.exec(position) ?? []
  const record = topic === '' ? undefined : await recordAt(topic, numberOf(partition), numberOf(offset), signal)
  return record && headerOf(record, 'dead-topic') === queue.topic ? { ...record, topic } : undefined
}

async function recordAt(topic: string, partition: number, from: number, signal: AbortSignal): Promise<Message | undefined> {
  try {
    return (await readRecords(topic, { partition, from, limit: 1, valueBytes: SHOWN_MAX }, signal)).find(({ offset }) => offset === from)
  } catch (error) {
    if (isOutOfRange(error)) return undefined
    throw error
  }
}
