/** The webhook metrics of this node. `limits.group_metrics` bounds their cardinality. */
import type { TopicFilter } from '../access/topic-visibility.ts'
import type { Broker } from '../broker.ts'
import type { NamedProgress } from './webhooks.ts'
import { blockedLines } from '../transport/http/blocked-metrics.ts'
import { type Family, familyLines } from '../telemetry/metrics.ts'

const FAMILIES: readonly Family<NamedProgress>[] = [
  {
    name: 'tidemark_push_delivered_total',
    help: 'Records that a webhook delivered successfully',
    type: 'counter',
    read: ({ progress }) => progress.delivered,
  },
  {
    name: 'tidemark_push_failed_total',
    help: 'Webhook requests that failed',
    type: 'counter',
    read: ({ progress }) => progress.failed,
  },
  {
    name: 'tidemark_push_held',
    help: 'Whether the node is backing off from a failing webhook endpoint: 1 or 0',
    read: ({ progress }) => Number(progress.heldUntilMs > 0),
  },
]

const BLOCKED = { name: 'tidemark_push_blocked', help: 'Whether an error blocks a webhook: 1 or 0' }

export function renderWebhookMetrics({ lazyWebhooks, config }: Broker, isShown: TopicFilter): string {
  const max = config.limits.groupMetricsMax
  const labels = ({ name, topic }: Pick<NamedProgress, 'name' | 'topic'>) => ({ subscription: name, topic })
  const blocked = blockedLines(BLOCKED, lazyWebhooks.present?.statuses ?? [], { isShown, max }, labels)
  const webhooks = (lazyWebhooks.present?.progress ?? [])
    .filter(({ topic }) => isShown(topic))
    // Failing webhooks come first, so that the limit does not hide them from alerts.
    .sort((a, b) => Number(b.progress.heldUntilMs > 0) - Number(a.progress.heldUntilMs > 0))
    .slice(0, max)
  return webhooks.length === 0 ? blocked : `${blocked}${familyLines(FAMILIES, webhooks, labels).join('\n')}\n`
}
