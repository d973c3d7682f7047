/** Builds the records of new jobs, for clients that do not build them themselves. */
import { RESERVED_IDS_MAX } from '../../../protocol/jobs/custom-ids.ts'
import { type CheckedJob, partitionOfJob, planJob } from '../../../protocol/jobs/job-options.ts'
import { chunksOf } from '../../../runtime/turns.ts'
import type { RequestContext } from '../../access/request-context.ts'
import type { NodeServices } from '../../membership/services.ts'
import type { NewRecord, TopicWriter } from '../../records/topic-writer.ts'
import type { Queues } from '../queues.ts'
import { reserveJobIds } from './custom-ids.ts'
import { type JobDependencyDeps, prepareJobs } from './job-dependencies.ts'
import type { QueueName } from './reset-queues.ts'

type PlanJobsDeps = JobDependencyDeps & Pick<NodeServices, 'catchUp' | 'runtime'> & { readonly queues: Queues }

export interface NewJob {
  readonly record: NewRecord
  readonly options: CheckedJob
}

export interface PlanJobsRequest extends QueueName {
  readonly writer: TopicWriter
  readonly jobs: readonly NewJob[]
  /** The time at which the options were checked. */
  readonly nowMs: number
  /** Adds the request's own headers, such as its trace context, before the record is validated. */
  readonly decorate: (record: NewRecord) => NewRecord
}

export type JobRecord = NewRecord & { readonly token: string; readonly customId: string | undefined }

/** Checks the dependencies of all jobs. Returns a function that builds the record of one of them, and throws if that job is invalid. */
export async function planJobs(
  context: RequestContext,
  broker: PlanJobsDeps,
  { topic, group, writer, jobs, nowMs, decorate }: PlanJobsRequest,
): Promise<(job: NewJob) => JobRecord> {
  const { random } = broker.runtime
  await broker.catchUp.ensurePartitions(
    topic,
    jobs.map(({ record }) => record),
  )
  const dependencies = [...new Set(jobs.flatMap(({ options }) => options.after))]
  const delayMs = jobs.reduce((longest, { options: { due } }) => Math.max(longest, Math.ceil((due?.atMs ?? 0) - nowMs)), 0)
  const prepared = await prepareJobs(context, broker, { topic, group, dependencies, unwritten: [], delayMs })
  return ({ record: given, options }) => {
    const { token, headers, due } = planJob(options, given, { topic, random, prepared })
    const partition = partitionOfJob(given, options, token, {
      partitioner: writer.config.partitioner,
      count: prepared.partitionCount,
      random,
    })
    const record = decorate({ ...given, headers, partition, due })
    const refusal = writer.deliveryRefusalOf(record)
    if (refusal !== undefined) throw refusal
    return { ...record, token, customId: options.customId }
  }
}

/** Reserves the custom ids of the records. Returns those that must not be written, because other jobs have their ids. */
export async function takenAmong(context: RequestContext, broker: PlanJobsDeps, queue: QueueName, records: readonly JobRecord[]) {
  const taken = new Set<JobRecord>()
  const custom = records.filter(({ customId }) => customId !== undefined)
  for (const some of chunksOf(custom, RESERVED_IDS_MAX)) {
    const jobs = some.map(({ customId = '', token, partition = 0 }) => ({ id: customId, token, partition }))
    for (const index of await reserveJobIds(context, broker, { ...queue, jobs })) taken.add(some[index] as JobRecord)
  }
  return taken
}
