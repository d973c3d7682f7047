/** `tidemark cluster …` */
import type { Command } from 'commander'
import type { ClusterDescription, Tidemark, TopicDescription } from '../../client/index.ts'
import { formatAddress } from '../../protocol/addresses.ts'
import { TidemarkError } from '../../protocol/errors.ts'
import { durationOf } from '../terminal/arguments.ts'
import { addClusterConfig } from './cluster-config.ts'
import { addNodeVerbs, stateOf } from './cluster-nodes.ts'
import { addPartitionVerbs } from './cluster-partitions.ts'
import { type GlobalOptions, withClient } from '../connection/connect.ts'
import { EXIT } from '../terminal/exit-codes.ts'
import { askHealth } from './node-health.ts'
import { note, printOne, printRows } from '../terminal/output.ts'
import { noteIfUnled } from '../terminal/no-controller-warning.ts'

/** The pause between two checks while the command waits for a healthy cluster. */
const LOOK_EVERY_MS = 200
/** Nobody reads a longer list. */
const REASONS_SHOWN = 10
/** How long one check may take. A node that has not answered by then is not healthy. */
const LOOK_MAX_MS = 3000

export function addCluster(program: Command): void {
  const cluster = program.command('cluster').description('the state of the cluster')
  cluster
    .command('status')
    .description('the nodes of the cluster')
    .action((_flags: object, command: Command) => status(command.optsWithGlobals()))
  cluster
    .command('health')
    .description('whether everything works; ends with 10 when not')
    .option('--wait <duration>', 'wait so long for it')
    .action((flags: { wait?: string }, command: Command) => health(flags.wait, command.optsWithGlobals()))
  addClusterConfig(cluster)
  addNodeVerbs(cluster)
  addPartitionVerbs(cluster)
}

function status(options: GlobalOptions): Promise<void> {
  return withClient(options, async ({ admin }) => {
    const cluster = await admin.describeCluster()
    if (options.output !== 'table') {
      await printOne({ ...cluster }, options.output)
      return
    }
    note(`cluster ${cluster.clusterId}${cluster.featureLevel === undefined ? '' : `, feature level ${cluster.featureLevel}`}`)
    noteIfUnled(cluster)
    await printRows(
      cluster.nodes.map(({ nodeId, host, port, rack, version, roles, ...node }) => ({
        node: nodeId,
        address: `${host}:${port}`,
        state: stateOf(node),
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
    const reasons = await look(options, warnings)
    if (reasons.length === 0 || performance.now() >= deadlineMs) {
      const status = reasons.length === 0 ? 'healthy' : 'unhealthy'
      if (options.output !== 'table') await printOne({ status, reasons, ...(warnings.length > 0 && { warnings }) }, options.output)
      else await printOne({ status, ...(reasons.length > 0 && { reasons: inShort(reasons) }) }, 'table')
      if (options.output === 'table') for (const warning of warnings) note(`warning: ${warning}`)
      if (reasons.length > 0) process.exitCode = EXIT.unhealthy
      return
    }
    await new Promise((resolve) => setTimeout(resolve, LOOK_EVERY_MS))
  }
}

function inShort(reasons: readonly string[]): string {
  const left = reasons.length - REASONS_SHOWN
  return [...reasons.slice(0, REASONS_SHOWN), ...(left > 0 ? [`and ${left} more, which --output json has`] : [])].join('; ')
}

/** Returns what is wrong. Empty: the cluster is healthy. Adds the warnings of the nodes to `warnings`. */
async function look(options: GlobalOptions, warnings: string[]): Promise<string[]> {
  const timeoutMs = Math.min(LOOK_MAX_MS, durationOf(options.timeout, '--timeout'))
  try {
    return await withClient({ ...options, timeout: `${timeoutMs}ms` }, async (tm: Tidemark) => {
      const cluster = await tm.admin.describeCluster()
      const topics = await tm.admin.listTopics()
      // Partitions that cannot be written or read come first, because a long list is cut.
      return [
        ...clusterReasons(cluster),
        ...topics.flatMap(unledReasons),
        ...(await nodeReasons(cluster, options, warnings)),
        ...topics.flatMap(replicaReasons),
      ]
    })
  } catch (error) {
    return [TidemarkError.from(error).message]
  }
}

function clusterReasons(cluster: ClusterDescription): string[] {
  const silent = cluster.nodes.filter((node) => !node.alive).map((node) => `node ${node.nodeId} is silent`)
  return cluster.controllerId < 0 ? ['there is no active controller', ...silent] : silent
}

function unledReasons({ name, partitions }: TopicDescription): string[] {
  return partitions.filter(({ leader }) => leader < 0).map(({ partition }) => `${name}-${partition} has no leader`)
}

function replicaReasons({ name, partitions }: TopicDescription): string[] {
  return partitions
    .filter(({ leader, isr, replicas }) => leader >= 0 && isr.length < replicas.length)
    .map(({ partition, isr, replicas }) => `${name}-${partition} has ${isr.length} of ${replicas.length} replicas in sync`)
}

/** What each node says about itself. */
async function nodeReasons(cluster: ClusterDescription, options: GlobalOptions, warnings: string[]): Promise<string[]> {
  const answers = await Promise.all(
    cluster.nodes.map(async ({ nodeId, host, port }) => {
      const address = formatAddress(host, port)
      try {
        const { status, reasons, warnings: own = [] } = await askHealth(address, options, LOOK_MAX_MS)
        warnings.push(...own.map(({ code, message }) => `node ${nodeId}: ${message} [${code}]`))
        if (reasons === undefined)
          return status === 'healthy' ? [] : [`node ${nodeId} is not well, and says why to those who may describe the cluster`]
        // The partitions were named above already.
        const news = reasons.filter(({ code }) => code !== 'UNDER_REPLICATED')
        return news.map(({ code, message }) => `node ${nodeId}: ${message} [${code}]`)
      } catch (error) {
        return [`node ${nodeId} (${address}) does not answer${whyOf(error)}`]
      }
    }),
  )
  return answers.flat()
}

/** The word of the system for the reason, if there is one. */
function whyOf(error: unknown): string {
  const { code } = error as NodeJS.ErrnoException
  return code === undefined || code === 'ABORT_ERR' ? ` within ${LOOK_MAX_MS / 1000} s` : ` (${code})`
}
