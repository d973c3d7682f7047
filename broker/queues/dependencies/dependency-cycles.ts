/**
 * Finds cycles of dependencies. A job can depend only on older jobs, but one of those can become a duplicate of a newer job that the queue
 * has read first.
 */
import { validJobHeaders } from '../../../protocol/jobs/job-headers.ts'
import { parseJobId, partitionOfId } from '../../../protocol/jobs/job-ids.ts'
import { DESCRIBED_JOBS_MAX } from '../../../protocol/jobs/job-results.ts'
import { placeOf, type QueuePlace } from '../status/job-queries.ts'
import type { JobResolver } from '../status/job-resolver.ts'
import type { OptionDeps } from '../coordinator/option-services.ts'
import { recordsAt } from '../status/token-search.ts'

/** A search ends after this many jobs. A cycle that it misses is reported as `QUEUE_JOBS_BLOCKED`. */
const VISITED_MAX = 100_000

const NEVER_ABORTED = new AbortController().signal

/** Whether the job with `id` is `job`, or is waiting for it directly or indirectly. */
export async function leadsTo(
  broker: OptionDeps,
  resolver: JobResolver,
  id: string,
  job: QueuePlace & { readonly offset: number },
): Promise<boolean> {
  const visited = new Set([id])
  for (const open = [id]; open.length > 0 && visited.size < VISITED_MAX;)
    for (const ids of Map.groupBy(open.splice(0, DESCRIBED_JOBS_MAX), partitionOfId).values()) {
      const queue = parseJobId(ids[0])
      const waiting = (await resolver.describeIds(ids, 0, NEVER_ABORTED)).filter(({ state }) => state === 'waiting')
      for (const [partition, some] of Map.groupBy(waiting, ({ duplicateOf }) => (duplicateOf ?? queue).partition)) {
        const isOwn = queue.topic === job.source.name && queue.group === job.queueId.group && partition === job.queueId.partition
        const byOffset = Map.groupBy(some, (status) => (status.duplicateOf ?? status).offset)
        for await (const records of recordsAt(broker, await placeOf(broker, { ...queue, partition }), [...byOffset.keys()]))
          for (const record of records) {
            const { token, after = [] } = validJobHeaders(record.headers, queue.topic) ?? {}
            // A job that has no offset yet is reported at offset 0.
            if (!byOffset.get(record.offset)?.some((status) => status.duplicateOf || parseJobId(status.id).token === token)) continue
            if (isOwn && record.offset === job.offset) return true
            for (const next of after) if (!visited.has(next) && visited.add(next)) open.push(next)
          }
      }
    }
  return false
}
