/** The table of the features that have metrics or health warnings. */
import type { Access } from '../access/access.ts'
import type { ArchiveMonitoringDeps } from '../archive/monitoring.ts'
import type { BacklogMonitoringDeps } from '../backlogs/monitoring.ts'
import type { ExchangeMonitoringDeps } from '../exchanges/monitoring.ts'
import type { GroupLagDeps } from '../groups/operations/group-lag.ts'
import type { MirrorMonitoringDeps } from '../mirrors/monitoring.ts'
import type { PartitionServices } from '../partitions/services.ts'
import type { QueueMonitoringDeps } from '../queues/monitoring.ts'
import type { RouteMonitoringDeps } from '../routes/monitoring.ts'
import type { Metrics } from '../telemetry/metrics.ts'
import type { HealthReason } from '../telemetry/warnings.ts'
import type { TransactionMonitoringDeps } from '../transactions/monitoring.ts'
import type { WebhookMonitoringDeps } from '../webhooks/monitoring.ts'
import * as partitions from '../partitions/monitoring.ts'
import * as deadLetters from '../queues/dead-letters/monitoring.ts'
import * as records from '../records/monitoring.ts'
import * as retention from '../retention/monitoring.ts'
import * as schedules from '../schedules/monitoring.ts'
import * as topics from '../topics/monitoring.ts'
import * as tasks from './background-tasks.ts'
import * as limits from './count-limits.ts'
import * as protocols from './protocol-metrics.ts'

export type MonitoringDeps = PartitionServices &
  ArchiveMonitoringDeps &
  BacklogMonitoringDeps &
  ExchangeMonitoringDeps &
  GroupLagDeps &
  MirrorMonitoringDeps &
  QueueMonitoringDeps &
  RouteMonitoringDeps &
  TransactionMonitoringDeps &
  WebhookMonitoringDeps &
  limits.CountLimitsDeps &
  retention.RetentionMonitoringDeps &
  schedules.ScheduleMonitoringDeps

/** The exports of a feature's `monitoring.ts`. */
interface Monitoring {
  readonly METRICS?: Metrics<MonitoringDeps>
  /** The warnings must name only resources that the caller may describe. */
  readonly healthWarnings?: (access: Access, broker: MonitoringDeps) => HealthReason[]
}

interface Feature {
  readonly isInUse: (broker: MonitoringDeps) => boolean
  readonly load: () => Promise<Monitoring>
}

/** `/healthz` lists the warnings in this order. */
export const FEATURES: Readonly<Record<string, Feature>> = {
  deadLetters: always(deadLetters),
  protocols: always(protocols),
  queues: { isInUse: ({ lazyQueues }) => lazyQueues.present !== undefined, load: () => import('../queues/monitoring.ts') },
  limits: always(limits),
  partitions: always(partitions),
  topics: always(topics),
  tasks: always(tasks),
  transactions: {
    isInUse: ({ lazyTransactions }) => lazyTransactions.present !== undefined,
    load: () => import('../transactions/monitoring.ts'),
  },
  groups: { isInUse: ({ lazyGroups }) => lazyGroups.present !== undefined, load: () => import('../groups/monitoring.ts') },
  backlogs: { isInUse: ({ lazyBacklogs }) => lazyBacklogs.present !== undefined, load: () => import('../backlogs/monitoring.ts') },
  routes: { isInUse: ({ lazyRoutes }) => lazyRoutes.present !== undefined, load: () => import('../routes/monitoring.ts') },
  webhooks: { isInUse: ({ lazyWebhooks }) => lazyWebhooks.present !== undefined, load: () => import('../webhooks/monitoring.ts') },
  mirrors: { isInUse: ({ lazyMirrors }) => lazyMirrors.present !== undefined, load: () => import('../mirrors/monitoring.ts') },
  exchanges: { isInUse: ({ lazyExchanges }) => lazyExchanges.present !== undefined, load: () => import('../exchanges/monitoring.ts') },
  retention: always(retention),
  schedules: always(schedules),
  records: always(records),
  archive: { isInUse: ({ lazyArchive }) => lazyArchive.present !== undefined, load: () => import('../archive/monitoring.ts') },
}

function always(monitoring: Monitoring): Feature {
  return { isInUse: () => true, load: () => Promise.resolve(monitoring) }
}

/** Loads the monitoring code of the features that this node uses. */
export function loadMonitoring(broker: MonitoringDeps): Promise<Monitoring[]> {
  return Promise.all(Object.values(FEATURES).flatMap(({ isInUse, load }) => (isInUse(broker) ? [load()] : [])))
}

export async function featureWarnings(access: Access, broker: MonitoringDeps): Promise<HealthReason[]> {
  return (await loadMonitoring(broker)).flatMap(({ healthWarnings }) => healthWarnings?.(access, broker) ?? [])
}
