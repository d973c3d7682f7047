/** Gives a delivered job the members that come from its options: its id, its dependencies and their results. */
import { TidemarkError } from '../../protocol/errors.ts'
import { type JobHeaders, parseJobHeaders } from '../../protocol/job-headers.ts'
import { formatJobId } from '../../protocol/job-ids.ts'
import type { Clock } from '../../runtime/runtime.ts'
import { JOB_CLIENTS } from './job-client.ts'
import type { Lease } from './lease.ts'
import type { QueueName } from './types.ts'

const NO_DEPENDENCIES = { value: Object.freeze([]) }
const NO_RESULTS = { value: (queue: object) => resultsOf(queue, []) }

export function addOptionMembers(job: { readonly topic: string; id?: string }, lease: Lease, { topic, group }: QueueName): void {
  const { token, after } = optionsOf(lease, topic) ?? {}
  if (token !== undefined) job.id = formatJobId({ topic, group, partition: lease.partition, token, offset: lease.record.offset })
  // Not enumerable, so that a job still compares, logs and clones as plain data.
  Object.defineProperty(job, 'after', after?.length ? { value: after } : NO_DEPENDENCIES)
  Object.defineProperty(job, 'resultsOf', after?.length ? { value: (queue: object) => resultsOf(queue, after) } : NO_RESULTS)
}

/**
 * Whether the job's expiry time has passed while this worker was holding it. One that had passed on arrival shows only that the local clock
 * is ahead, and releasing the job would get it delivered again.
 */
export function hasBecomeOverdue(lease: Lease, topic: string, clock: Clock): boolean {
  const expiresMs = lease.attempt === 1 ? optionsOf(lease, topic)?.expiresMs : undefined
  if (expiresMs === undefined) return false
  const overdueMs = clock.now() - expiresMs
  return overdueMs >= 0 && overdueMs < clock.monotonic() - lease.arrivedMs
}

function optionsOf(lease: Lease, topic: string): JobHeaders | undefined {
  try {
    return (lease.options ??= parseJobHeaders(lease.record.headers, topic))
  } catch {
    // Only a node of an earlier version delivers a job with malformed options.
    return undefined
  }
}

async function resultsOf(queue: object, after: readonly string[]): Promise<unknown[]> {
  const jobs = JOB_CLIENTS.get(queue)
  if (jobs === undefined) throw new TidemarkError('USAGE', 'resultsOf requires a queue from tm.queue()')
  return Promise.all(after.filter((id) => jobs.owns(id)).map((id) => jobs.result(id, {})))
}
