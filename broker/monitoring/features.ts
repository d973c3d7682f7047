/** Collects the health warnings of the features that this node has loaded. */
import type { Access } from '../access/access.ts'
import type { Archive } from '../archive/archive.ts'
import type { Backlogs } from '../backlogs/backlogs.ts'
import type { PartitionServices } from '../partitions/services.ts'
import type { Routes } from '../routes/routes.ts'
import type { Webhooks } from '../webhooks/webhooks.ts'
import { type CountLimitsDeps, limitWarnings } from './count-limits.ts'
import { type HealthReason, queueWarnings } from './operations/health.ts'
import { partitionerWarnings } from './partitioner-warnings.ts'
import { settingWarnings } from '../topics/monitoring.ts'

type FeatureWarningsDeps = CountLimitsDeps &
  Pick<PartitionServices, 'counters' | 'failingTasks' | 'runtime'> & {
    readonly lazyBacklogs: { readonly present: Backlogs | undefined }
    readonly lazyRoutes: { readonly present: Routes | undefined }
    readonly lazyWebhooks: { readonly present: Webhooks | undefined }
    readonly lazyArchive: { readonly present: Archive | undefined }
  }

/** The warnings name only resources that the caller may describe. */
export async function featureWarnings(access: Access, broker: FeatureWarningsDeps): Promise<HealthReason[]> {
  const { lazyTransactions, lazyRoutes, lazyWebhooks, lazySchedules, lazyArchive, config, runtime } = broker
  const warnings = [...queueWarnings(access, broker), ...limitWarnings(broker)]
  warnings.push(...partitionerWarnings(access, broker), ...settingWarnings(access, broker))
  const failures = broker.failingTasks.list()
  if (failures.length > 0) warnings.push(...(await import('./background-tasks.ts')).taskWarnings(access, failures))
  if (lazyTransactions.present !== undefined) {
    const { transactionWarnings } = await import('./transaction-warnings.ts')
    warnings.push(...transactionWarnings(access, broker))
  }
  const groups = broker.lazyGroups.present
  if (groups !== undefined) warnings.push(...(await import('./group-warnings.ts')).groupWarnings(access, groups))
  const backlogs = broker.lazyBacklogs.present
  if (backlogs !== undefined) warnings.push(...(await import('./backlog-warnings.ts')).backlogWarnings(access, backlogs))
  if (lazyRoutes.present !== undefined) {
    const { routeWarnings } = await import('./route-warnings.ts')
    warnings.push(...routeWarnings(access, lazyRoutes.present.statuses, runtime.clock))
  }
  if (lazyWebhooks.present !== undefined) {
    const { webhookWarnings } = await import('./webhook-warnings.ts')
    warnings.push(...webhookWarnings(access, lazyWebhooks.present.statuses))
  }
  if (lazySchedules.present !== undefined) {
    const { scheduleWarnings } = await import('./schedule-warnings.ts')
    warnings.push(...scheduleWarnings(access, lazySchedules.present))
  }
  if (broker.counters.undecodable.all.length > 0) warnings.push(...(await import('./filter-warnings.ts')).filterWarnings(access, broker))
  if (lazyArchive.present !== undefined) {
    const { archiveWarnings, divergedWarnings, pointWarnings } = await import('./archive-warnings.ts')
    warnings.push(...archiveWarnings(access, lazyArchive.present.report(), config.archive.everyMs, broker.time.now()))
    warnings.push(...pointWarnings(lazyArchive.present.points.taker.progress))
    warnings.push(...divergedWarnings(lazyArchive.present.diverged.count))
  }
  return warnings
}
