/** The health warning for routes, queues and webhooks whose filters skip values that they cannot decode. */
import { NOT_JSON } from '../../protocol/filter.ts'
import type { Access } from '../access/access.ts'
import type { PartitionServices } from '../partitions/services.ts'
import type { HealthReason } from './operations/health.ts'

/** At most one warning, which names one of the affected filters that the caller may describe. */
export function filterWarnings(access: Access, { counters, runtime }: Pick<PartitionServices, 'counters' | 'runtime'>): HealthReason[] {
  const [first, ...others] = counters.undecodable
    .recent(runtime.clock.monotonic())
    .filter(({ group, topic }) => access.allows('describe', 'group', group) && access.allows('describe', 'topic', topic))
  if (first === undefined) return []
  const { kind, group, topic, count } = first
  const more = others.length === 0 ? '' : ` (${others.length + 1} filters have this warning)`
  const message = `the filter of ${kind} ${group} has skipped ${count} records of ${topic} whose values ${NOT_JSON}${more}`
  return [{ code: 'FILTER_UNDECODABLE', message }]
}
