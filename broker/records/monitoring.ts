/** The metric of the filters that this node evaluates for routes, queues and webhooks. */
import type { TopicFilter } from '../access/topic-visibility.ts'
import type { UndecodableCount } from '../limits/undecodable-values.ts'
import { type Family, familyLines } from '../telemetry/metrics.ts'

const UNDECODABLE: Family<UndecodableCount> = {
  name: 'tidemark_filter_undecodable_total',
  help: 'Records that a filter skipped because it cannot decode their values',
  type: 'counter',
  read: ({ count }) => count,
}

export function renderFilterMetrics(counts: readonly UndecodableCount[], isShown: TopicFilter): string {
  const shown = counts.filter(({ topic }) => isShown(topic))
  if (shown.length === 0) return ''
  return `${familyLines([UNDECODABLE], shown, ({ kind, group, topic }) => ({ kind, group, topic })).join('\n')}\n`
}
