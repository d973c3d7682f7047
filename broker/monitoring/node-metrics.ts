/** The metrics of this node's health, count limits and disk space. */
import { waitAtMost } from '../../protocol/retry.ts'
import { FULL_ACCESS } from '../access/access.ts'
import type { RequestContext } from '../access/request-context.ts'
import type { Broker } from '../broker.ts'
import type { Task } from '../limits/failing-tasks.ts'
import { COUNT_LIMITS, type CountLimit } from './count-limits.ts'
import { featureWarnings } from './features.ts'
import { type HealthReason, nodeHealth } from './operations/health.ts'
import { type DiskUsage, describeDiskUsage } from '../records/operations/logs.ts'
import { type Family, familyLines, gauge } from '../telemetry/metrics.ts'

/** How long a scrape waits for the file system. A disk that hangs must not hide the other metrics. */
const DISK_TIMEOUT_MS = 2000

export async function renderHealthMetrics(context: RequestContext, broker: Broker): Promise<string> {
  const { isHealthy, reasons, warnings } = nodeHealth(context, broker)
  // Only the codes are exported. They name no topic or group, so the caller needs no permission on those.
  const allWarnings = [...warnings, ...(await featureWarnings(FULL_ACCESS, broker))]
  const lines = [
    ...gauge('tidemark_node_healthy', '1 if the node is serving and healthy, otherwise 0', Number(isHealthy)),
    ...codeLines('tidemark_node_problem', '1 for each code in the reasons of /healthz', reasons),
    ...codeLines('tidemark_node_warning', '1 for each code in the warnings of /healthz', allWarnings),
    ...degradedLines(broker),
    ...taskLines(broker),
    ...limitLines(broker),
  ]
  return `${lines.join('\n')}\n`
}

function codeLines(name: string, help: string, reasons: readonly HealthReason[]): string[] {
  const codes = [...new Set(reasons.map(({ code }) => code))]
  return familyLines<string>([{ name, help, read: () => 1 }], codes, (code) => ({ code }))
}

function degradedLines({ view }: Broker): string[] {
  const nodes = [...view.image.nodes.values()].flatMap(({ nodeId, degradation }) =>
    degradation === undefined ? [] : { node: String(nodeId), cause: degradation.cause },
  )
  const family = { name: 'tidemark_cluster_degraded_node', help: '1 for each degraded node of the cluster', read: () => 1 }
  return familyLines<Record<string, string>>([family], nodes, (labels) => labels)
}

function taskLines({ failingTasks }: Broker): string[] {
  const failures = Map.groupBy(failingTasks.list(), ({ task }) => task)
  const family: Family<Task> = {
    name: 'tidemark_background_task_failing',
    help: 'Partitions or other subjects for which a background task keeps failing',
    read: (task) => failures.get(task)?.length ?? 0,
  }
  return familyLines([family], [...failures.keys()], (task) => ({ task }))
}

function limitLines(broker: Broker): string[] {
  const families: Family<CountLimit>[] = [
    { name: 'tidemark_limit_used', help: 'Entries that count against each limit', read: ({ used }) => used(broker) },
    { name: 'tidemark_limit_max', help: 'Maximum number of entries for each limit', read: ({ max }) => max(broker) },
  ]
  const memory: Family<{ readonly kind: string; readonly bytes: number }> = {
    name: 'tidemark_state_memory_bytes',
    help: 'The part of limits.state_memory that each kind of state uses',
    read: ({ bytes }) => bytes,
  }
  const inUse = broker.stateMemory.usage().filter(({ bytes }) => bytes > 0)
  return [
    ...familyLines(families, COUNT_LIMITS, ({ name }) => ({ limit: name })),
    ...familyLines([memory], inUse, ({ kind }) => ({ kind })),
  ]
}

const DISK_GAUGES: readonly (readonly [field: keyof DiskUsage, name: string, help: string])[] = [
  ['logBytes', 'tidemark_storage_used_bytes', 'Size of the logs of all replicas on this node'],
  ['freeBytes', 'tidemark_storage_free_bytes', 'Space available to the node on the file system of its data directory'],
  ['totalBytes', 'tidemark_storage_total_bytes', 'Size of the file system of the data directory'],
]

/** Omits a value that is unknown, because 0 would look like a full disk. */
export async function renderDiskMetrics(context: RequestContext, broker: Broker): Promise<string> {
  let usage: Partial<DiskUsage> = {}
  const described = describeDiskUsage(context, broker).then(
    (found) => void (usage = found),
    // The node is starting or stopping.
    () => {},
  )
  await waitAtMost(broker.runtime.timers, DISK_TIMEOUT_MS, described)
  return DISK_GAUGES.map(([field, name, help]) => {
    const bytes = usage[field]
    return bytes === undefined ? '' : `${gauge(name, help, bytes).join('\n')}\n`
  }).join('')
}
