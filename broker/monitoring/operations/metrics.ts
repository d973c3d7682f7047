/**
 * Renders `/metrics` in the Prometheus text format. The counters are plain fields of the components that update them. This file maps those
 * fields to metric names at scrape time, and loads prom-client on the first scrape.
 *
 * Client-supplied values are used as labels only for groups, queues, webhooks, routes, schedules, dead-letter topics and partitions with
 * transactions, whose cardinality `limits.group_metrics` bounds. For other per-partition numbers, use `tidemark offsets`.
 */
import { nextTurn } from '../../../runtime/turns.ts'
import { hostOf } from '../../access/access.ts'
import type { RequestContext } from '../../access/request-context.ts'
import type { TopicFilter } from '../../access/topic-visibility.ts'
import type { Broker } from '../../broker.ts'
import { offlinePartitionCount, underMinIsr, underReplicated } from './health.ts'
import { histogramLines } from '../../transport/http/histogram.ts'
import { renderProtocolMetrics } from '../protocol-metrics.ts'

interface Sample {
  readonly name: string
  readonly help: string
  readonly type: 'counter' | 'gauge'
  readonly read: (broker: Broker) => number
}

const SAMPLES: readonly Sample[] = [
  { name: 'tidemark_node_partitions', help: 'Partitions on this node', type: 'gauge', read: (broker) => broker.partitions.count },
  {
    name: 'tidemark_node_leader_partitions',
    help: 'Partitions that this node leads',
    type: 'gauge',
    read: (broker) => broker.partitions.open().filter(({ isLeader }) => isLeader).length,
  },
  {
    name: 'tidemark_node_failed_partitions',
    help: 'Partitions on this node that could not be opened',
    type: 'gauge',
    read: (broker) => broker.partitions.failures().length,
  },
  {
    name: 'tidemark_node_under_replicated_partitions',
    help: 'Partitions that this node leads and that have replicas outside the ISR',
    type: 'gauge',
    read: (broker) => underReplicated(broker).length,
  },
  {
    name: 'tidemark_node_under_min_isr_partitions',
    help: 'Partitions that this node leads and whose ISR is smaller than min.insync.replicas',
    type: 'gauge',
    read: (broker) => underMinIsr(broker).length,
  },
  {
    name: 'tidemark_cluster_offline_partitions',
    help: 'Partitions of the whole cluster that have no leader, according to the metadata of this node',
    type: 'gauge',
    read: offlinePartitionCount,
  },
  {
    name: 'tidemark_node_connections',
    help: 'Open connections',
    type: 'gauge',
    read: (broker) => broker.status.portStats().connectionCount,
  },
  {
    name: 'tidemark_node_connections_refused_total',
    help: 'Connections refused because the connection limit was reached',
    type: 'counter',
    read: (broker) => broker.status.portStats().refusedCount,
  },
  {
    name: 'tidemark_node_connections_refused_by_address_total',
    help: 'Connections refused because the per-address connection limit was reached',
    type: 'counter',
    read: (broker) => broker.status.portStats().refusedByAddressCount,
  },
  {
    name: 'tidemark_node_connections_unknown_total',
    help: 'Connections closed because their protocol was not recognized',
    type: 'counter',
    read: (broker) => broker.status.portStats().unknownCount,
  },
  {
    name: 'tidemark_produce_bytes_total',
    help: 'Bytes of record batches appended',
    type: 'counter',
    read: (broker) => broker.counters.producedBytes,
  },
  {
    name: 'tidemark_produce_batches_total',
    help: 'Record batches appended',
    type: 'counter',
    read: (broker) => broker.counters.producedBatchCount,
  },
  {
    name: 'tidemark_produce_records_total',
    help: 'Records appended',
    type: 'counter',
    read: (broker) => broker.counters.producedRecordCount,
  },
  {
    name: 'tidemark_produce_failed_total',
    help: 'Batches rejected or not acknowledged',
    type: 'counter',
    read: (broker) => broker.counters.produceFailedCount,
  },
  {
    name: 'tidemark_schema_refused_total',
    help: 'Records refused because of schema.required',
    type: 'counter',
    read: (broker) => broker.counters.schemaRefusedCount,
  },
  {
    name: 'tidemark_produce_inflight_bytes',
    help: 'Bytes of batches not yet acknowledged',
    type: 'gauge',
    read: (broker) => broker.produceBudget.usedBytes,
  },
  {
    name: 'tidemark_produce_inflight_limit_bytes',
    help: 'Limit on the bytes of batches not yet acknowledged',
    type: 'gauge',
    read: (broker) => broker.produceBudget.maxBytes,
  },
  {
    name: 'tidemark_produce_refused_total',
    help: 'Batches rejected because the limit on in-flight bytes was reached',
    type: 'counter',
    read: (broker) => broker.produceBudget.refusedCount,
  },
  {
    name: 'tidemark_quota_waits_total',
    help: 'Produce and fetch requests that were throttled by a quota',
    type: 'counter',
    read: (broker) => broker.quotas.throttledCount,
  },
  {
    name: 'tidemark_audit_dropped_total',
    help: 'Audit records that could not be written to the audit topic and appear only in the node log',
    type: 'counter',
    read: (broker) => broker.audit?.droppedCount ?? 0,
  },
  {
    name: 'tidemark_fetch_bytes_total',
    help: 'Bytes of record batches read by consumers',
    type: 'counter',
    read: (broker) => broker.counters.fetchedBytes,
  },
  {
    name: 'tidemark_fetch_follower_bytes_total',
    help: 'Bytes of record batches that consumers read from follower replicas on this node',
    type: 'counter',
    read: (broker) => broker.counters.followerFetchedBytes,
  },
  {
    name: 'tidemark_fetch_cold_reads_total',
    help: 'Reads that the tail cache could not serve',
    type: 'counter',
    read: (broker) => broker.counters.coldReadCount,
  },
  {
    name: 'tidemark_delayed_records_waiting',
    help: 'Delayed records in the partitions that this node leads that are not due yet',
    type: 'gauge',
    read: ({ lazySchedules }) => lazySchedules.present?.counts.waiting ?? 0,
  },
  {
    name: 'tidemark_delayed_records_due',
    help: 'Delayed records that are due but not yet written to their topic',
    type: 'gauge',
    read: ({ lazySchedules }) => lazySchedules.present?.counts.due ?? 0,
  },
  {
    name: 'tidemark_delayed_overdue_seconds',
    help: 'Time since the oldest undelivered delayed record became due; 0 if none is due',
    type: 'gauge',
    read: ({ lazySchedules }) => (lazySchedules.present?.overdueMs ?? 0) / 1000,
  },
  { name: 'tidemark_fetch_parked', help: 'Fetches waiting for records', type: 'gauge', read: (broker) => broker.purgatory.parkedCount },
  {
    name: 'tidemark_fetch_unsent_bytes',
    help: 'Bytes of responses not yet written to the socket',
    type: 'gauge',
    read: (broker) => broker.responseMemory.usedBytes,
  },
  {
    name: 'tidemark_read_memory_bytes',
    help: 'Bytes of decoded records that count against limits.read_memory',
    type: 'gauge',
    read: (broker) => broker.readMemory.budget.usedBytes,
  },
  {
    name: 'tidemark_read_memory_refused_total',
    help: 'Reads rejected with BUSY because limits.read_memory was exhausted',
    type: 'counter',
    read: (broker) => broker.readMemory.budget.refusedCount,
  },
  {
    name: 'tidemark_read_memory_disconnects_total',
    help: 'Slow clients that were disconnected because other readers needed their share of limits.read_memory',
    type: 'counter',
    read: (broker) => broker.readMemory.disconnectedCount,
  },
  {
    name: 'tidemark_compaction_runs_total',
    help: 'Log compactions that completed',
    type: 'counter',
    read: (broker) => broker.counters.compaction.runCount,
  },
  {
    name: 'tidemark_compaction_failed_total',
    help: 'Log compactions that failed',
    type: 'counter',
    read: (broker) => broker.counters.compaction.failedCount,
  },
  {
    name: 'tidemark_compaction_read_bytes_total',
    help: 'Bytes of record batches read by compaction',
    type: 'counter',
    read: (broker) => broker.counters.compaction.readBytes,
  },
  {
    name: 'tidemark_compaction_written_bytes_total',
    help: 'Bytes of record batches written by compaction',
    type: 'counter',
    read: (broker) => broker.counters.compaction.writtenBytes,
  },
  {
    name: 'tidemark_compaction_removed_records_total',
    help: 'Records removed by compaction',
    type: 'counter',
    read: (broker) => broker.counters.compaction.removedRecordCount,
  },
  {
    name: 'tidemark_compaction_seconds_total',
    help: 'Time spent compacting',
    type: 'counter',
    read: (broker) => broker.counters.compaction.totalMs / 1000,
  },
  {
    name: 'tidemark_compaction_damaged_logs',
    help: 'Logs whose compaction has stopped because it found corruption',
    type: 'gauge',
    read: (broker) => broker.partitions.open().filter(({ log }) => log.compactor.failure !== undefined).length,
  },
  {
    name: 'tidemark_scrub_bytes_total',
    help: 'Bytes read by the scrubber to detect corruption',
    type: 'counter',
    read: (broker) => broker.counters.scrubbedBytes,
  },
  {
    name: 'tidemark_scrub_passes_total',
    help: 'Complete passes of the scrubber over all data on disk',
    type: 'counter',
    read: (broker) => broker.counters.scrubPassCount,
  },
  {
    name: 'tidemark_replica_damaged_total',
    help: 'Replicas on this node in which corruption was detected',
    type: 'counter',
    read: (broker) => broker.damage()?.foundCount ?? 0,
  },
  {
    name: 'tidemark_replica_damaged',
    help: 'Replicas on this node that are currently corrupt',
    type: 'gauge',
    read: (broker) => broker.damage()?.list().length ?? 0,
  },
  {
    name: 'tidemark_partitions_with_lost_records',
    help: 'Partitions that this node found damaged at startup, and that no other replica could repair',
    type: 'gauge',
    read: (broker) => broker.status.lostRecords().length,
  },
  {
    name: 'tidemark_salvaged_files',
    help: 'Files with records that this node saved because a leader lacked them',
    type: 'gauge',
    read: (broker) => broker.status.salvagedFiles().length,
  },
  {
    name: 'tidemark_metadata_version',
    help: 'Version of the metadata this node has applied',
    type: 'gauge',
    read: (broker) => broker.view.image.version,
  },
  {
    name: 'tidemark_storage_syncs_total',
    help: 'Syncs of data to disk (fsync)',
    type: 'counter',
    read: (broker) => broker.status.storageStats().syncCount,
  },
  {
    name: 'tidemark_storage_sync_seconds_total',
    help: 'Time spent syncing data to disk',
    type: 'counter',
    read: (broker) => broker.status.storageStats().syncTotalMs / 1000,
  },
  {
    name: 'tidemark_storage_tail_cache_bytes',
    help: 'Bytes of the newest batches kept in memory',
    type: 'gauge',
    read: (broker) => broker.status.storageStats().tailCacheBytes,
  },
  {
    name: 'tidemark_storage_open_files',
    help: 'Segment and index files open now',
    type: 'gauge',
    read: (broker) => broker.status.storageStats().openFileCount,
  },
]

const PRODUCE_LATENCY = 'tidemark_produce_latency_seconds'

export const METRICS_CONTENT_TYPE = 'text/plain; version=0.0.4; charset=utf-8'

export async function renderMetrics(context: RequestContext, broker: Broker): Promise<string> {
  const { Registry, collectDefaultMetrics, Gauge, Counter } = await import('prom-client')
  const registry = new Registry()
  for (const { name, help, type, read } of SAMPLES) {
    if (type === 'gauge') new Gauge({ name, help, registers: [registry] }).set(read(broker))
    else new Counter({ name, help, registers: [registry] }).inc(read(broker))
  }
  processRegistry ??= new Registry()
  if (!isCollecting) {
    isCollecting = true
    // Event loop delay, garbage collection, memory and CPU. Collection starts with the first scrape.
    collectDefaultMetrics({ register: processRegistry, prefix: 'tidemark_' })
  }
  const nodeMetrics = await registry.metrics()
  const latency = [
    `# HELP ${PRODUCE_LATENCY} Time from receiving a batch to acknowledging it`,
    `# TYPE ${PRODUCE_LATENCY} histogram`,
    ...histogramLines(PRODUCE_LATENCY, broker.counters.produceLatency),
    '',
  ].join('\n')
  // The samples above and several of the following parts each visit all partitions.
  await nextTurn(broker.runtime.timers)
  const isShown = notDeniedTo(context, broker)
  const groups =
    broker.lazyGroups.present === undefined
      ? ''
      : await (await import('../../groups/monitoring.ts')).renderGroupMetrics(context, broker, isShown)
  const queues =
    broker.lazyQueues.present === undefined ? '' : await (await import('../../queues/monitoring.ts')).renderQueueMetrics(broker, isShown)
  const webhooks =
    broker.lazyWebhooks.present === undefined ? '' : (await import('../../webhooks/monitoring.ts')).renderWebhookMetrics(broker, isShown)
  const scheduler = broker.lazySchedules.present
  const schedules =
    scheduler === undefined
      ? ''
      : (await import('../../schedules/monitoring.ts')).renderScheduleMetrics(scheduler, isShown, broker.config.limits.groupMetricsMax)
  const limited = broker.lazyBacklogs.present
  const backlogs =
    limited === undefined ? '' : (await import('../../backlogs/monitoring.ts')).renderBacklogMetrics(broker, limited, isShown)
  const statuses = broker.lazyRoutes.present?.statuses
  const routes = statuses === undefined ? '' : (await import('../../routes/monitoring.ts')).renderRouteMetrics(statuses, isShown)
  const transactions =
    broker.lazyTransactions.present === undefined
      ? ''
      : (await import('../../transactions/monitoring.ts')).renderTransactionMetrics(broker, isShown)
  const archiver = broker.config.archive.url === '' ? undefined : broker.lazyArchive.present
  const archive =
    archiver === undefined ? '' : (await import('../../archive/monitoring.ts')).renderArchiveMetrics(broker, archiver, isShown)
  await nextTurn(broker.runtime.timers)
  const [{ renderDiskMetrics, renderHealthMetrics }, { renderDeadLetterMetrics }, { renderFilterMetrics }] = await Promise.all([
    import('../node-metrics.ts'),
    import('../../queues/dead-letters/monitoring.ts'),
    import('../../records/monitoring.ts'),
  ])
  const [health, disk, deadLetters] = await Promise.all([
    renderHealthMetrics(context, broker),
    renderDiskMetrics(context, broker),
    renderDeadLetterMetrics(broker, isShown),
  ])
  const filters = renderFilterMetrics(broker.counters.undecodable.all, isShown)
  const features = [groups, queues, backlogs, deadLetters, webhooks, schedules, routes, filters, transactions, archive]
  return [health, nodeMetrics, disk, latency, renderProtocolMetrics(broker), ...features, await processRegistry.metrics()].join('')
}

/**
 * Returns a filter for the topics whose metrics the caller may see. `describe` on the cluster is enough to monitor every topic, so only an
 * ACL that explicitly denies `describe` on a topic hides that topic.
 */
function notDeniedTo({ access, peer }: RequestContext, { guard }: Broker): TopicFilter {
  if (guard?.control.isEnforced !== true) return () => true
  return (topic) => guard.control.decide(access.principal, hostOf(peer), 'describe', 'topic', topic).rule?.denied !== true
}

let processRegistry: import('prom-client').Registry | undefined
let isCollecting = false
