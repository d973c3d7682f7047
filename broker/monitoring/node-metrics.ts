/** The metrics of this node's health and storage. */
import { waitAtMost } from '../../protocol/retry.ts'
import { FULL_ACCESS } from '../access/access.ts'
import { describeDiskUsage, type DiskUsage } from '../records/operations/logs.ts'
import { collected, labelled, type Metrics, type Scrape, unlabelled } from '../telemetry/metrics.ts'
import type { HealthReason } from '../telemetry/warnings.ts'
import { featureWarnings, type MonitoringDeps } from './features.ts'
import { nodeHealth, type NodeHealth } from './operations/health.ts'

/** How long a scrape waits for the file system. A disk that hangs must not hide the other metrics. */
const DISK_TIMEOUT_MS = 2000

export const NODE_METRICS: Metrics<MonitoringDeps> = [
  collected(healthOf, [
    unlabelled([
      {
        name: 'tidemark_node_healthy',
        help: '1 if the node is serving and healthy, otherwise 0',
        read: ({ isHealthy }) => Number(isHealthy),
      },
    ]),
    labelled(
      ({ reasons }) => codesOf(reasons),
      ['code'],
      [
        {
          name: 'tidemark_node_problem',
          help: '1 for each code in the reasons of /healthz',
          note: 'Other codes have no series.',
          read: () => 1,
        },
      ],
    ),
    labelled(
      ({ warnings }) => codesOf(warnings),
      ['code'],
      [
        {
          name: 'tidemark_node_warning',
          help: '1 for each code in the warnings of /healthz',
          note: 'Other codes have no series.',
          read: () => 1,
        },
      ],
    ),
  ]),
  labelled(
    degradedNodes,
    ['node', 'cause'],
    [
      {
        name: 'tidemark_cluster_degraded_node',
        help: '1 for each degraded node of the cluster',
        note: 'Every node reports the whole cluster.',
        read: () => 1,
      },
    ],
  ),
  unlabelled([
    {
      name: 'tidemark_partitions_with_lost_records',
      help: 'Partitions that this node found damaged at startup, and that no other replica could repair',
      read: (broker) => broker.status.lostRecords().length,
    },
    {
      name: 'tidemark_salvaged_files',
      help: 'Files with records that this node saved because a leader lacked them',
      read: (broker) => broker.status.salvagedFiles().length,
    },
    {
      name: 'tidemark_metadata_version',
      help: 'Version of the metadata this node has applied',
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
      read: (broker) => broker.status.storageStats().tailCacheBytes,
    },
    {
      name: 'tidemark_storage_open_files',
      help: 'Segment and index files open now',
      read: (broker) => broker.status.storageStats().openFileCount,
    },
  ]),
  collected(diskUsageOf, [
    unlabelled([
      {
        name: 'tidemark_storage_used_bytes',
        help: 'Size of the logs of all replicas on this node',
        note: 'It excludes indexes, the journal and the cluster metadata.',
        read: ({ logBytes }) => logBytes,
      },
      {
        name: 'tidemark_storage_free_bytes',
        help: 'Space available to the node on the file system of its data directory',
        read: ({ freeBytes }) => freeBytes,
      },
      { name: 'tidemark_storage_total_bytes', help: 'Size of the file system of the data directory', read: ({ totalBytes }) => totalBytes },
    ]),
  ]),
]

async function healthOf(broker: MonitoringDeps, { context }: Scrape): Promise<NodeHealth> {
  const health = nodeHealth(context, broker)
  // Only the codes are exported. They name no topic or group, so the caller needs no permission on those.
  return { ...health, warnings: [...health.warnings, ...featureWarnings(FULL_ACCESS, broker)] }
}

function codesOf(reasons: readonly HealthReason[]): { readonly code: string }[] {
  return [...new Set(reasons.map(({ code }) => code))].map((code) => ({ code }))
}

function degradedNodes({ view }: MonitoringDeps) {
  return [...view.image.nodes.values()].flatMap(({ nodeId, degradation }) =>
    degradation === undefined ? [] : { node: nodeId, cause: degradation.cause },
  )
}

/** Omits a value that is unknown, because 0 would look like a full disk. */
async function diskUsageOf(broker: MonitoringDeps, { context }: Scrape): Promise<Partial<DiskUsage>> {
  let usage: Partial<DiskUsage> = {}
  const described = describeDiskUsage(context, broker).then(
    (found) => void (usage = found),
    // The node is starting or stopping.
    () => {},
  )
  await waitAtMost(broker.runtime.timers, DISK_TIMEOUT_MS, described)
  return usage
}
