/** `tidemark cluster`: the `status` and `health` commands, and registration of the other subcommands. */
import type { Command } from 'commander'
import type { ClusterDescription, Tidemark, TopicDescription } from '../../client/index.ts'
import { formatAddress } from '../../protocol/naming/addresses.ts'
import { TidemarkError } from '../../protocol/errors.ts'
import { durationOf } from '../terminal/arguments.ts'
import { addClusterConfig } from './cluster-config.ts'
import { addNodeCommands, downLabel, stateOf } from './cluster-nodes.ts'
import { addPartitionCommands } from './cluster-partitions.ts'
import { type GlobalOptions, withClient } from '../connection/connect.ts'
import { EXIT } from '../terminal/exit-codes.ts'
import { fetchHealth } from './node-health.ts'
import { rackWarnings } from './rack-warnings.ts'
import { note, printOne, printRows } from '../terminal/output.ts'
import { warnIfNoController } from '../terminal/no-controller-warning.ts'

/** Interval between health checks with `--wait`. */
const POLL_INTERVAL_MS = 200
const MAX_REASONS_SHOWN = 10
/** Timeout of one health check. A node that has not responded by then counts as unhealthy. */
const CHECK_TIMEOUT_MS = 3000

export function addCluster(program: Command): void {
  const cluster = program.command('cluster').description('inspect and manage the cluster')
  cluster
    .command('status')
    .description('show the cluster id, feature level and nodes')
    .action((_flags: object, command: Command) => status(command.optsWithGlobals()))
  cluster
    .command('health')
    .description('check the health of the cluster; exits with status 10 if it is unhealthy')
    .option('--wait <duration>', 'wait up to this long for the cluster to become healthy')
    .action((flags: { wait?: string }, command: Command) => health(flags.wait, command.optsWithGlobals()))
  addClusterConfig(cluster)
  addNodeCommands(cluster)
  addPartitionCommands(cluster)
}

function status(options: GlobalOptions): Promise<void> {
  return withClient(options, async ({ admin }) => {
    const cluster = await admin.describeCluster()
    if (options.output !== 'table') {
      await printOne({ ...cluster }, options.output)
      return
    }
    note(`cluster ${cluster.clusterId}, feature level ${cluster.featureLevel}`)
    warnIfNoController(cluster)
    await printRows(
      cluster.nodes.map(({ nodeId, host, port, rack, version, roles, ...node }) => ({
        node: nodeId,
        address: `${host}:${port}`,
        state: stateOf(node, 'table'),
        controller: nodeId === cluster.controllerId ? 'active' : '',
        roles: roles.join(','),
        rack,
        version,
        level: node.featureLevel ?? '',
      })),
      'table',
    )
  })
}

async function health(wait: string | undefined, options: GlobalOptions): Promise<void> {
  const deadlineMs = performance.now() + (wait === undefined ? 0 : durationOf(wait, '--wait'))
  for (;;) {
    const warnings: string[] = []
    const reasons = await findProblems(options, warnings)
    if (reasons.length === 0 || performance.now() >= deadlineMs) {
      const status = reasons.length === 0 ? 'healthy' : 'unhealthy'
      if (options.output !== 'table') await printOne({ status, reasons, ...(warnings.length > 0 && { warnings }) }, options.output)
      else await printOne({ status, ...(reasons.length > 0 && { reasons: summarize(reasons) }) }, 'table')
      if (options.output === 'table') for (const warning of warnings) note(`warning: ${warning}`)
      if (reasons.length > 0) process.exitCode = EXIT.unhealthy
      return
    }
    await new Promise((resolve) => setTimeout(resolve, POLL_INTERVAL_MS))
  }
}

function summarize(reasons: readonly string[]): string {
  const left = reasons.length - MAX_REASONS_SHOWN
  return [...reasons.slice(0, MAX_REASONS_SHOWN), ...(left > 0 ? [`and ${left} more (use --output json to see all)`] : [])].join('; ')
}

/** Returns the cluster's problems, or an empty list if it is healthy. Appends the warnings to `warnings`. */
async function findProblems(options: GlobalOptions, warnings: string[]): Promise<string[]> {
  const timeoutMs = Math.min(CHECK_TIMEOUT_MS, durationOf(options.timeout, '--timeout'))
  try {
    return await withClient({ ...options, timeout: `${timeoutMs}ms` }, async (tm: Tidemark) => {
      const cluster = await tm.admin.describeCluster()
      const topics = await tm.admin.listTopics()
      warnings.push(...(await placementWarnings(tm, cluster, topics)))
      const leaderless = topics.flatMap((topic) => leaderlessReasons(topic, cluster))
      // A long list is truncated. Offline partitions come first, but must not hide the nodes' reasons, which may explain them.
      return [
        ...clusterReasons(cluster, options),
        ...leaderless.slice(0, 1),
        ...(await nodeReasons(cluster, options, warnings)),
        ...leaderless.slice(1),
        ...topics.flatMap(replicaReasons),
      ]
    })
  } catch (error) {
    return [TidemarkError.from(error).message]
  }
}

async function placementWarnings(
  { admin }: Tidemark,
  { nodes, controllerId }: ClusterDescription,
  topics: readonly TopicDescription[],
): Promise<string[]> {
  const warnings = rackWarnings(nodes, topics, [])
  if (warnings.length === 0 || controllerId < 0) return warnings
  // Listing reassignments needs a controller and a permission that the health check does not require.
  return rackWarnings(nodes, topics, await admin.cluster.reassignments().catch(() => []))
}

function clusterReasons(cluster: ClusterDescription, { output }: GlobalOptions): string[] {
  const down = cluster.nodes.filter((node) => !node.alive).map((node) => `node ${node.nodeId} is ${downLabel(output)}`)
  const degraded = cluster.nodes.flatMap(({ nodeId, degraded }) =>
    degraded === undefined ? [] : `node ${nodeId} is degraded until its probation ends (${degraded})`,
  )
  return [...(cluster.controllerId < 0 ? ['there is no active controller'] : []), ...down, ...degraded]
}

function leaderlessReasons({ name, partitions }: TopicDescription, { nodes }: ClusterDescription): string[] {
  return partitions
    .filter(({ leader }) => leader < 0)
    .map(({ partition, replicas }) => {
      const down = replicas.filter((id) => nodes.some(({ nodeId, alive }) => nodeId === id && !alive))
      return `${name}-${partition} has no leader${down.length > 0 ? `: start node ${down.join(' and ')}` : ''}`
    })
}

function replicaReasons({ name, partitions }: TopicDescription): string[] {
  return partitions
    .filter(({ leader, isr, replicas }) => leader >= 0 && isr.length < replicas.length)
    .map(({ partition, isr, replicas }) => `${name}-${partition} has ${isr.length} of ${replicas.length} replicas in sync`)
}

/** False for the problems that `replicaReasons` and `clusterReasons` report from the metadata. */
function isNotReportedYet({ code }: { readonly code: string }): boolean {
  return code !== 'UNDER_REPLICATED' && code !== 'NODE_DEGRADED'
}

/** Collects the problems that each node reports on `/healthz`. */
async function nodeReasons(cluster: ClusterDescription, options: GlobalOptions, warnings: string[]): Promise<string[]> {
  const results = await Promise.all(
    cluster.nodes.map(async ({ nodeId, host, port, alive, firstNodeId }) => {
      const address = formatAddress(host, port)
      try {
        const { status, reasons, warnings: own = [] } = await fetchHealth(address, options, CHECK_TIMEOUT_MS)
        warnings.push(...own.filter(isNotReportedYet).map(({ code, message }) => `node ${nodeId}: ${message} [${code}]`))
        if (reasons === undefined)
          return status === 'healthy'
            ? []
            : [`node ${nodeId} is unhealthy; viewing the reasons requires the describe permission on the cluster`]
        return reasons.filter(isNotReportedYet).map(({ code, message }) => `node ${nodeId}: ${message} [${code}]`)
      } catch (error) {
        const advice = alive && firstNodeId !== undefined ? `; --cores needs port ${port} in firewall rules and port mappings too` : ''
        return [`node ${nodeId} (${address}) does not respond${failureSuffix(error)}${advice}`]
      }
    }),
  )
  return results.flat()
}

/** A message suffix with the system error code, or with the timeout if there is no code. */
function failureSuffix(error: unknown): string {
  const { code } = error as NodeJS.ErrnoException
  return code === undefined || code === 'ABORT_ERR' ? ` within ${CHECK_TIMEOUT_MS / 1000} s` : ` (${code})`
}
