/** The health warning for routes, queues and webhooks whose filters skip values that they cannot decode. */
import type { Access } from '../access/access.ts'
import { mayDescribeReader } from '../access/topic-visibility.ts'
import { UNDECODABLE, type UndecodableCount } from '../limits/undecodable-values.ts'
import type { PartitionServices } from '../partitions/services.ts'
import type { HealthReason } from './operations/health.ts'
import { type ResourceType, resourceWarnings } from '../telemetry/warnings.ts'

const FILTERS: ResourceType<UndecodableCount> = {
  plural: 'filters',
  subjectOf: ({ kind, group }) => `the filter of ${kind} ${group}`,
  mayDescribe: mayDescribeReader,
}

export function filterWarnings(access: Access, { counters, runtime }: Pick<PartitionServices, 'counters' | 'runtime'>): HealthReason[] {
  return resourceWarnings(access, FILTERS, counters.undecodable.recent(runtime.clock.monotonic()), {
    FILTER_UNDECODABLE: ({ topic, count }) => `has skipped ${count} records of ${topic} whose values ${UNDECODABLE}`,
  })
}
