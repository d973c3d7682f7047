/** The metrics and health warnings of the exchanges. A durable queue also has those of the queue engine. */
import type { Access } from '../access/access.ts'
import { type Metrics, unlabelled } from '../telemetry/metrics.ts'
import { type HealthReason, type ResourceType, resourceWarnings } from '../telemetry/warnings.ts'
import type { Exchanges } from './exchanges.ts'
import type { LiveQueue } from './queue/live-queue.ts'
import type { Usage } from './services.ts'
import { MemoryStore } from './stores/memory-store.ts'

export interface ExchangeMonitoringDeps {
  readonly exchanges: Exchanges
}

export const METRICS: Metrics<ExchangeMonitoringDeps> = [
  unlabelled([
    counter('tidemark_exchange_published_total', 'published', 'Messages that clients have published'),
    counter('tidemark_exchange_unroutable_total', 'unroutable', 'Published messages that reached no queue'),
    counter('tidemark_exchange_refused_total', 'refused', 'Published messages that a full or unavailable queue did not store'),
    counter('tidemark_exchange_delivered_total', 'delivered', 'Deliveries, including redeliveries'),
    counter('tidemark_exchange_dead_lettered_total', 'deadLettered', 'Messages that moved through a dead-letter exchange'),
    counter('tidemark_exchange_discarded_total', 'discarded', 'Rejected, expired or excess messages without a dead-letter queue'),
    {
      name: 'tidemark_exchange_consumers',
      help: 'Consumers that are connected to the node',
      read: ({ exchanges }) => exchanges.consumerIds.size,
    },
    {
      name: 'tidemark_exchange_blocked_connections',
      help: 'Connections that are blocked until their messages are stored',
      read: ({ exchanges }) => countBlocked(exchanges, 0),
    },
    {
      name: 'tidemark_exchange_temporary_bytes',
      help: 'Memory of the messages in temporary queues',
      read: ({ exchanges }) => exchanges.usage.temporaryBytes,
    },
    {
      name: 'tidemark_exchange_unacknowledged_bytes',
      help: 'Memory of the unacknowledged deliveries',
      read: ({ exchanges }) => exchanges.usage.retainedBytes,
    },
  ]),
]

function counter(name: string, field: Exclude<keyof Usage, 'memoryWaiters'>, help: string) {
  return { name, help, type: 'counter', read: ({ exchanges }: ExchangeMonitoringDeps) => exchanges.usage[field] } as const
}

function countBlocked({ sessions, broker }: Exchanges, minMs: number): number {
  const nowMs = broker.runtime.clock.monotonic()
  return [...sessions.values()].filter(({ blockedSinceMs }) => blockedSinceMs !== undefined && nowMs - blockedSinceMs >= minMs).length
}

const QUEUES: ResourceType<LiveQueue> = {
  plural: 'queues',
  subjectOf: ({ subject }) => subject.name,
  mayDescribe: (access, { stored }) => access.allows('describe', 'topic', stored.resource),
}

export function healthWarnings(access: Access, { exchanges }: ExchangeMonitoringDeps): HealthReason[] {
  const blockedCount = countBlocked(exchanges, exchanges.broker.router.failoverMs)
  const warnings = resourceWarnings(access, QUEUES, [...exchanges.queues.values()], {
    TEMPORARY_QUEUE_FULL: ({ store }) =>
      store instanceof MemoryStore && store.wasRecentlyFull
        ? 'is blocking its publishers for lack of memory; consume faster, make it durable, or raise limits.state_memory'
        : undefined,
  })
  const waitingCount = exchanges.usage.memoryWaiters.size
  if (waitingCount > 0)
    warnings.push({
      code: 'CONSUMERS_BLOCKED',
      message: `unacknowledged messages fill their memory, and block ${waitingCount} of the AMQP and STOMP consumers; set a prefetch limit, or raise limits.state_memory`,
    })
  const message = `unwritten messages block ${blockedCount} of the AMQP and STOMP connections; check for full queues, full backlogs and offline partitions`
  return blockedCount === 0 ? warnings : [...warnings, { code: 'PUBLISHERS_BLOCKED', message }]
}
