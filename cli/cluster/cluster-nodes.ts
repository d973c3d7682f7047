/** `tidemark cluster nodes | drain | undrain | remove-controller | remove-node`: lists and decommissions nodes. */
import type { Command } from 'commander'
import type { NodeInfo, Tidemark } from '../../client/index.ts'
import { formatSize } from '../../protocol/text/units.ts'
import { durationOf, plural, wholeNumber } from '../terminal/arguments.ts'
import { type GlobalOptions, withClient } from '../connection/connect.ts'
import { note, type OutputFormat, printRows } from '../terminal/output.ts'
import { confirm } from '../terminal/prompt.ts'
import { type ThrottleFlags, throttleOf, throttleNote, THROTTLE_OPTION } from './throttle-option.ts'
import { warnIfNoController } from '../terminal/no-controller-warning.ts'

const POLL_INTERVAL_MS = 500

export function addNodeCommands(cluster: Command): void {
  cluster
    .command('nodes')
    .description('list the nodes with their leader and replica counts')
    .action((_flags: object, command: Command) => nodes(command.optsWithGlobals()))
  cluster
    .command('drain <node...>')
    .description('reassign all replicas of one or more nodes to other nodes')
    .option('--wait <duration>', 'wait up to this long for the nodes to be empty')
    .option(...THROTTLE_OPTION)
    .action((ids: string[], flags: { wait?: string }, command: Command) =>
      drain(
        ids.map((id) => wholeNumber(id, 'the node id')),
        flags.wait,
        command.optsWithGlobals(),
      ),
    )
  cluster
    .command('undrain <node>')
    .description('allow replicas on a drained node again')
    .option(...THROTTLE_OPTION)
    .action((node: string, flags: ThrottleFlags, command: Command) => {
      const throttle = throttleOf(flags)
      return withClient(command.optsWithGlobals(), ({ admin }) => admin.cluster.undrainNode(wholeNumber(node, 'the node id'), { throttle }))
    })
  cluster
    .command('remove-controller <node>')
    .description('remove a controller from the quorum; a majority must be alive')
    .action((node: string, _flags: object, command: Command) =>
      removeController(wholeNumber(node, 'the node id'), command.optsWithGlobals()),
    )
  cluster
    .command('remove-node <node>')
    .description('unregister a node that is stopped and has no replicas')
    .action((node: string, _flags: object, command: Command) => remove(wholeNumber(node, 'the node id'), command.optsWithGlobals()))
}

function nodes(options: GlobalOptions): Promise<void> {
  return withClient(options, async ({ admin }) => {
    const [cluster, topics] = await Promise.all([admin.describeCluster(), admin.listTopics()])
    warnIfNoController(cluster)
    const partitions = topics.flatMap((topic) => topic.partitions)
    const hasMachines = cluster.nodes.some(({ firstNodeId }) => firstNodeId !== undefined)
    await printRows(
      cluster.nodes.map(({ nodeId, host, port, rack, version, ...node }) => {
        const replicas = partitions.filter((partition) => partition.replicas.includes(nodeId)).length
        return {
          node: nodeId,
          address: `${host}:${port}`,
          // Include `alive` only in machine-readable output. In a table, the `state` column already shows it.
          ...(options.output !== 'table' && { alive: node.alive, degraded: node.degraded }),
          state: stateOf(node, options.output, replicas),
          controller: nodeId === cluster.controllerId,
          [options.output === 'table' ? 'leaders' : 'leads']: partitions.filter(({ leader }) => leader === nodeId).length,
          replicas,
          inSync: partitions.filter(({ isr }) => isr.includes(nodeId)).length,
          ...(hasMachines && { machine: node.firstNodeId ?? nodeId }),
          rack,
          version,
        }
      }),
      options.output,
    )
  })
}

/** A short label for the node's state. `replicas` is its replica count, if known. Scripts depend on the labels in JSON and YAML. */
export function stateOf(
  {
    alive,
    shuttingDown,
    draining,
    diskMissingBytes,
    degraded,
  }: Pick<NodeInfo, 'alive' | 'shuttingDown' | 'draining' | 'diskMissingBytes' | 'degraded'>,
  output: OutputFormat,
  replicas?: number,
): string {
  if (!alive) return `${downLabel(output)}${draining ? ', draining' : ''}`
  if (shuttingDown) return 'stopping'
  if (draining) return replicas === 0 ? 'drained' : 'draining'
  if (diskMissingBytes === undefined) return degraded !== undefined && output === 'table' ? 'degraded' : 'alive'
  return `disk full, ${output === 'table' ? 'needs' : 'lacks'} ${formatSize(diskMissingBytes)}`
}

/** The state of a node whose session has expired. */
export function downLabel(output: OutputFormat): string {
  return output === 'table' ? 'down' : 'silent'
}

async function drain(nodeIds: readonly number[], wait: string | undefined, options: GlobalOptions & ThrottleFlags): Promise<void> {
  const throttle = throttleOf(options)
  const subject = `${nodeIds.length === 1 ? 'node' : 'nodes'} ${nodeIds.join(', ')}`
  await confirm(`Reassign all replicas of ${subject} to other nodes`, options)
  await withClient(options, async (tm) => {
    for (const nodeId of nodeIds) await tm.admin.cluster.drainNode(nodeId, { throttle })
    if (wait === undefined) {
      note(`draining ${subject}${throttleNote(throttle)}; \`tidemark cluster reassign list\` shows the progress`)
      return
    }
    const deadlineMs = performance.now() + durationOf(wait, '--wait')
    for (;;) {
      const left = await replicasOn(tm, nodeIds)
      if (left === 0) {
        note(`${subject} ${nodeIds.length === 1 ? 'is' : 'are'} empty`)
        return
      }
      note(`${left} replicas are left on ${subject}`)
      if (performance.now() > deadlineMs) {
        process.exitCode = 1
        return
      }
      await new Promise((resolve) => setTimeout(resolve, POLL_INTERVAL_MS))
    }
  })
}

async function removeController(nodeId: number, options: GlobalOptions): Promise<void> {
  await confirm(`Remove node ${nodeId} from the controller quorum`, options)
  await withClient(options, async ({ admin }) => {
    await admin.cluster.removeController(nodeId)
    const { members } = await admin.cluster.describeQuorum()
    note(`node ${nodeId} was removed from the quorum; ${plural(members.filter(({ voter }) => voter).length, 'controller')} left`)
  })
}

async function remove(nodeId: number, options: GlobalOptions): Promise<void> {
  await confirm(`Remove node ${nodeId} from the cluster`, options)
  await withClient(options, async ({ admin }) => {
    const [{ nodes }, { members }] = await Promise.all([admin.describeCluster(), admin.cluster.describeQuorum()])
    const isMember = members.some((member) => member.nodeId === nodeId)
    // Unregister the node before removing it from the quorum. Unregistering fails if the node is alive or has replicas, which leaves such a
    // node in the quorum. If the node is already unregistered but still a quorum member, only the second step runs.
    if (!isMember || nodes.some((node) => node.nodeId === nodeId)) await admin.cluster.removeNode(nodeId)
    if (isMember) await admin.cluster.removeController(nodeId)
    note(`node ${nodeId} is no longer part of the cluster`)
  })
}

async function replicasOn({ admin }: Tidemark, nodeIds: readonly number[]): Promise<number> {
  const topics = await admin.listTopics()
  return topics.flatMap(({ partitions }) => partitions).flatMap(({ replicas }) => replicas.filter((id) => nodeIds.includes(id))).length
}
