/** The table of the features that have metrics or health warnings. */
import type { Access } from '../access/access.ts'
import * as archive from '../archive/monitoring.ts'
import * as backlogs from '../backlogs/monitoring.ts'
import * as exchanges from '../exchanges/monitoring.ts'
import * as groups from '../groups/monitoring.ts'
import type { GroupLagDeps } from '../groups/operations/group-lag.ts'
import * as mirrors from '../mirrors/monitoring.ts'
import * as outboxes from '../outbox/monitoring.ts'
import type { PartitionServices } from '../partitions/services.ts'
import * as processors from '../processors/monitoring.ts'
import * as queues from '../queues/monitoring.ts'
import * as routes from '../routes/monitoring.ts'
import type { Metrics } from '../telemetry/metrics.ts'
import type { HealthReason } from '../telemetry/warnings.ts'
import * as transactions from '../transactions/monitoring.ts'
import * as webhooks from '../webhooks/monitoring.ts'
import * as workflows from '../workflows/monitoring.ts'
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
  archive.ArchiveMonitoringDeps &
  backlogs.BacklogMonitoringDeps &
  exchanges.ExchangeMonitoringDeps &
  GroupLagDeps &
  mirrors.MirrorMonitoringDeps &
  queues.QueueMonitoringDeps &
  routes.RouteMonitoringDeps &
  transactions.TransactionMonitoringDeps &
  webhooks.WebhookMonitoringDeps &
  limits.CountLimitsDeps &
  retention.RetentionMonitoringDeps &
  schedules.ScheduleMonitoringDeps &
  workflows.WorkflowMonitoringDeps

/** The exports of a feature's `monitoring.ts`. */
interface Monitoring {
  readonly METRICS?: Metrics<MonitoringDeps>
  /** The warnings must name only resources that the caller may describe. */
  readonly healthWarnings?: (access: Access, broker: MonitoringDeps) => HealthReason[]
}

/** `/healthz` lists the warnings in this order. */
export const FEATURES: Readonly<Record<string, Monitoring>> = {
  deadLetters,
  protocols,
  queues,
  limits,
  partitions,
  topics,
  tasks,
  transactions,
  groups,
  backlogs,
  routes,
  webhooks,
  mirrors,
  exchanges,
  retention,
  schedules,
  workflows,
  outboxes,
  processors,
  records,
  archive,
}

export function featureWarnings(access: Access, broker: MonitoringDeps): HealthReason[] {
  return Object.values(FEATURES).flatMap(({ healthWarnings }) => healthWarnings?.(access, broker) ?? [])
}
