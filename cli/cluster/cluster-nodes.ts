/** `tidemark cluster nodes | drain | undrain | remove-controller | remove-node`: lists the nodes of a cluster, and takes them out of it. */
import type { Command } from 'commander'
import type { NodeInfo, Tidemark } from '../../client/index.ts'
import { formatSize } from '../../protocol/units.ts'
import { durationOf, plural, wholeNumber } from '../terminal/arguments.ts'
import { type GlobalOptions, withClient } from '../connection/connect.ts'
import { note, printRows } from '../terminal/output.ts'
import { confirm } from '../terminal/prompt.ts'
import { type ThrottleFlags, throttleOf, throttleNote, THROTTLE_OPTION } from './throttle-option.ts'
import { noteIfUnled } from '../terminal/no-controller-warning.ts'

const LOOK_EVERY_MS = 500

export function addNodeVerbs(cluster: Command): void {
  cluster
    .command('nodes')
    .description('the nodes, and how much each leads and holds')
    .action((_flags: object, command: Command) => nodes(command.optsWithGlobals()))
  cluster
    .command('drain <node>')
    .description('move everything off a node')
    .option('--wait <duration>', 'wait so long until it is empty')
    .option(...THROTTLE_OPTION)
    .action((node: string, flags: { wait?: string }, command: Command) =>
      drain(wholeNumber(node, 'the node'), flags.wait, command.optsWithGlobals()),
    )
  cluster
    .command('undrain <node>')
    .description('let a drained node get replicas again')
    .option(...THROTTLE_OPTION)
    .action((node: string, flags: ThrottleFlags, command: Command) => {
      const throttle = throttleOf(flags)
      return withClient(command.optsWithGlobals(), ({ admin }) => admin.cluster.undrainNode(wholeNumber(node, 'the node'), { throttle }))
    })
  cluster
    .command('remove-controller <node>')
    .description('take away the vote of a controller, while enough are alive to agree')
    .action((node: string, _flags: object, command: Command) => removeController(wholeNumber(node, 'the node'), command.optsWithGlobals()))
  cluster
    .command('remove-node <node>')
    .description('forget a node that is stopped and empty')
    .action((node: string, _flags: object, command: Command) => remove(wholeNumber(node, 'the node'), command.optsWithGlobals()))
}

function nodes(options: GlobalOptions): Promise<void> {
  return withClient(options, async ({ admin }) => {
    const [cluster, topics] = await Promise.all([admin.describeCluster(), admin.listTopics()])
    noteIfUnled(cluster)
    const partitions = topics.flatMap((topic) => topic.partitions)
    await printRows(
      cluster.nodes.map(({ nodeId, host, port, rack, version, ...node }) => {
        const replicas = partitions.filter((partition) => partition.replicas.includes(nodeId)).length
        return {
          node: nodeId,
          address: `${host}:${port}`,
          // Only for programs. People see it in the state.
          ...(options.output !== 'table' && { alive: node.alive }),
          state: stateOf(node, replicas),
          controller: nodeId === cluster.controllerId,
          leads: partitions.filter(({ leader }) => leader === nodeId).length,
          replicas,
          inSync: partitions.filter(({ isr }) => isr.includes(nodeId)).length,
          rack,
          version,
        }
      }),
      options.output,
    )
  })
}

/** The state of a node in a word or two. `replicas`: how many it has, if that is known. */
export function stateOf(
  { alive, shuttingDown, draining, diskMissingBytes }: Pick<NodeInfo, 'alive' | 'shuttingDown' | 'draining' | 'diskMissingBytes'>,
  replicas?: number,
): string {
  if (!alive) return draining ? 'silent, draining' : 'silent'
  if (shuttingDown) return 'stopping'
  if (draining) return replicas === 0 ? 'drained' : 'draining'
  return diskMissingBytes === undefined ? 'alive' : `disk full, lacks ${formatSize(diskMissingBytes)}`
}

async function drain(nodeId: number, wait: string | undefined, options: GlobalOptions & ThrottleFlags): Promise<void> {
  const throttle = throttleOf(options)
  await confirm(`move everything off node ${nodeId}`, options)
  await withClient(options, async (tm) => {
    await tm.admin.cluster.drainNode(nodeId, { throttle })
    if (wait === undefined) {
      note(`node ${nodeId} is being emptied${throttleNote(throttle)}; \`tidemark cluster reassign list\` shows what is under way`)
      return
    }
    const deadlineMs = performance.now() + durationOf(wait, '--wait')
    for (;;) {
      const left = await replicasOn(tm, nodeId)
      if (left === 0) {
        note(`node ${nodeId} is empty`)
        return
      }
      note(`${left} replicas are left on node ${nodeId}`)
      if (performance.now() > deadlineMs) {
        process.exitCode = 1
        return
      }
      await new Promise((resolve) => setTimeout(resolve, LOOK_EVERY_MS))
    }
  })
}

async function removeController(nodeId: number, options: GlobalOptions): Promise<void> {
  await confirm(`take away the vote of node ${nodeId}`, options)
  await withClient(options, async ({ admin }) => {
    await admin.cluster.removeController(nodeId)
    const { members } = await admin.cluster.describeQuorum()
    note(`node ${nodeId} votes no more; ${plural(members.filter(({ voter }) => voter).length, 'controller')} left`)
  })
}

async function remove(nodeId: number, options: GlobalOptions): Promise<void> {
  await confirm(`forget node ${nodeId}`, options)
  await withClient(options, async ({ admin }) => {
    const [{ nodes }, { members }] = await Promise.all([admin.describeCluster(), admin.cluster.describeQuorum()])
    const isMember = members.some((member) => member.nodeId === nodeId)
    // The cluster refuses to remove a node that is alive or holds a replica, and this comes first so that such a node keeps its vote. A
    // node that was removed before but still votes only loses its vote.
    if (!isMember || nodes.some((node) => node.nodeId === nodeId)) await admin.cluster.removeNode(nodeId)
    if (isMember) await admin.cluster.removeController(nodeId)
    note(`node ${nodeId} is no longer part of the cluster`)
  })
}

async function replicasOn({ admin }: Tidemark, nodeId: number): Promise<number> {
  const topics = await admin.listTopics()
  return topics.flatMap(({ partitions }) => partitions).filter(({ replicas }) => replicas.includes(nodeId)).length
}
