/** Creates a queue before its first worker, so that stats, the retention hold and `jobs.retention.ms` cover it. */
import { TidemarkError } from '../../../protocol/errors.ts'
import { NODE_ACCESS } from '../../access/access.ts'
import type { RequestContext } from '../../access/request-context.ts'
import { type JobsDeps, NO_JOBS, requestOf, routeWork } from './jobs.ts'
import type { QueueName } from './reset-queues.ts'

/** Creates the queue at the log start offset in each partition that lacks it. The caller must have authorized the request. */
export async function ensureQueue(
  { signal }: Pick<RequestContext, 'signal'>,
  broker: JobsDeps,
  { topic, group }: QueueName,
): Promise<void> {
  await broker.catchUp.ensureTopics([topic])
  const partitions = broker.view.image.topics.get(topic)?.partitions
  if (partitions === undefined) throw new TidemarkError('UNKNOWN_TOPIC', `no topic named ${JSON.stringify(topic)}`)
  // Any round creates the queue. This settlement causes one and has no other effect, because its worker holds no lease.
  const worker = { topic, group, worker: `create-${broker.runtime.random.bytes(8).toString('hex')}` }
  const settlements = [{ offset: 0, attempt: 0, outcome: { kind: 'return' } }] as const
  await Promise.all(
    partitions.map((_, partition) =>
      routeWork({ access: NODE_ACCESS, signal }, broker, { ...requestOf(worker, partition, NO_JOBS, 0), settlements }),
    ),
  )
}
