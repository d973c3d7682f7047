/** The part of `/metrics` about push subscriptions: what this node sends. `limits.group_metrics` bounds how many are named. */
import type { TopicFilter } from '../../access/topic-visibility.ts'
import type { Broker } from '../../broker.ts'
import type { NamedProgress } from '../../webhooks/webhooks.ts'
import { type Family, familyLines } from './metric-lines.ts'

const FAMILIES: readonly Family<NamedProgress>[] = [
  {
    name: 'tidemark_push_delivered_total',
    help: 'Records of a push subscription that its address has taken',
    type: 'counter',
    read: ({ progress }) => progress.delivered,
  },
  {
    name: 'tidemark_push_failed_total',
    help: 'Requests of a push subscription that failed',
    type: 'counter',
    read: ({ progress }) => progress.failed,
  },
  {
    name: 'tidemark_push_held',
    help: 'Whether the address is left alone because it failed again and again: 1 or 0',
    read: ({ progress }) => Number(progress.heldUntilMs > 0),
  },
]

export function renderPushMetrics({ lazyPushes, config }: Broker, isShown: TopicFilter): string {
  const present = (lazyPushes.present?.progress ?? []).filter(({ topic }) => isShown(topic)).slice(0, config.limits.groupMetricsMax)
  if (present.length === 0) return ''
  return `${familyLines(FAMILIES, present, ({ name, topic }) => ({ subscription: name, topic })).join('\n')}\n`
}
