/** `tidemark cluster leaders | reassign | raise-replicas | quorum`: leader elections, reassignments and the state of the quorum. */
import type { Command } from 'commander'
import type { Tidemark } from '../../client/index.ts'
import { TidemarkError } from '../../protocol/errors.ts'
import { collect, wholeNumber } from '../terminal/arguments.ts'
import { type GlobalOptions, withClient } from '../connection/connect.ts'
import { EXIT } from '../terminal/exit-codes.ts'
import { note, printRows } from '../terminal/output.ts'
import { confirm } from '../terminal/prompt.ts'
import { formatRate, type ThrottleFlags, throttleOf, throttleNote, THROTTLE_OPTION } from './throttle-option.ts'
import { warnIfNoController } from '../terminal/no-controller-warning.ts'

interface ElectFlags {
  readonly topic?: readonly string[]
  readonly unclean?: boolean
}

export function addPartitionCommands(cluster: Command): void {
  const leaders = cluster.command('leaders').description('list or elect partition leaders')
  leaders
    .command('list', { isDefault: true })
    .description('list the partition leaders')
    .action((_flags: object, command: Command) => listLeaders(command.optsWithGlobals()))
  leaders
    .command('elect')
    .description('elect the preferred leader (the first replica) of each partition')
    .option('--topic <name>', 'only partitions of this topic; may be repeated', collect)
    .option('--unclean', 'if no in-sync replica is available, elect an out-of-sync replica; this can lose records')
    .action((flags: ElectFlags, command: Command) => elect(flags, command.optsWithGlobals()))
  const reassign = cluster.command('reassign').description('list, start or cancel partition reassignments')
  reassign
    .command('list', { isDefault: true })
    .description('list the reassignments in progress')
    .action((_flags: object, command: Command) => listReassignments(command.optsWithGlobals()))
  reassign
    .command('move <topic> <partition> <nodes>')
    .description('reassign a partition to these nodes, such as 1,2,3; the first is the preferred leader')
    .option(...THROTTLE_OPTION)
    .action((topic: string, partition: string, nodes: string, _flags: object, command: Command) =>
      move(topic, wholeNumber(partition, 'the partition'), nodesOf(nodes), command.optsWithGlobals()),
    )
  reassign
    .command('cancel <topic> <partition>')
    .description('cancel a reassignment and restore the original replicas')
    .action((topic: string, partition: string, _flags: object, command: Command) =>
      move(topic, wholeNumber(partition, 'the partition'), undefined, command.optsWithGlobals()),
    )
  cluster
    .command('raise-replicas [topics...]')
    .description('raise topics to three replicas; by default, all that have one replica and are not known to have requested that')
    .option('--keep', 'keep the replication factor of these topics instead, and end their health warning')
    .action((topics: string[], flags: { keep?: boolean }, command: Command) =>
      raise(topics, flags.keep ?? false, command.optsWithGlobals()),
    )
  cluster
    .command('quorum')
    .description('show the controllers, their roles and their replication progress')
    .action((_flags: object, command: Command) => quorum(command.optsWithGlobals()))
}

function listLeaders(options: GlobalOptions): Promise<void> {
  return withClient(options, async ({ admin }) => {
    const [cluster, topics] = await Promise.all([admin.describeCluster(), admin.listTopics()])
    warnIfNoController(cluster)
    await printRows(
      topics.flatMap(({ name, partitions }) =>
        partitions.map(({ partition, leader, leaderEpoch, replicas, isr }) => ({
          topic: name,
          partition,
          leader,
          epoch: leaderEpoch,
          preferred: replicas[0] === leader,
          replicas: replicas.join(','),
          inSync: isr.join(','),
        })),
      ),
      options.output,
    )
  })
}

async function elect({ topic = [], unclean }: ElectFlags, options: GlobalOptions): Promise<void> {
  if (unclean === true) await confirm('Elect out-of-sync replicas as leaders, which can permanently lose acknowledged records', options)
  await withClient(options, async ({ admin }) => {
    const results = await admin.cluster.electLeaders(topic.length === 0 ? 'all' : topic.map((name) => ({ topic: name })), {
      unclean: unclean === true,
    })
    const rows = results.map(({ error = '', ...result }) => ({ ...result, error: isElectionNotNeeded(error) ? '' : error }))
    await printRows(rows, options.output)
    if (rows.some(({ error }) => error !== '')) process.exitCode = EXIT.failed
    if (rows.length === 0) await explainNoElections(admin, topic, unclean === true)
  })
}

/** Explains an empty election result: either all partitions have a leader, or no eligible replica is alive. */
async function explainNoElections(admin: Tidemark['admin'], names: readonly string[], isUnclean: boolean): Promise<void> {
  const topics = (await admin.listTopics()).filter(({ name }) => names.length === 0 || names.includes(name))
  const leaderless = topics.flatMap(({ name, partitions }) =>
    partitions.filter(({ leader }) => leader < 0).map(({ partition, replicas }) => ({ place: `${name}-${partition}`, replicas })),
  )
  if (leaderless.length === 0) note('nothing to do: no partition needs an election')
  for (const { place, replicas } of leaderless) {
    const start = `start node ${replicas.join(' or ')}`
    note(`${place} has no leader: ${start}${isUnclean ? '; no replica is alive' : ', or see --unclean'}`)
  }
  if (leaderless.length > 0) process.exitCode = EXIT.failed
}

function isElectionNotNeeded(error: string): boolean {
  return error.startsWith('ELECTION_NOT_NEEDED:')
}

function listReassignments(options: GlobalOptions): Promise<void> {
  return withClient(options, async ({ admin }) => {
    const rows = (await admin.cluster.reassignments()).map(
      ({ topic, partition, replicas, adding, removing, isr, throttleBytesPerSecond }) => ({
        topic,
        partition,
        replicas: replicas.join(','),
        adding: adding.join(','),
        removing: removing.join(','),
        inSync: isr.join(','),
        throttle: options.output === 'table' ? formatRate(throttleBytesPerSecond) : (throttleBytesPerSecond ?? null),
      }),
    )
    await printRows(rows, options.output)
  })
}

function move(
  topic: string,
  partition: number,
  replicas: readonly number[] | undefined,
  options: GlobalOptions & ThrottleFlags,
): Promise<void> {
  const throttle = throttleOf(options)
  return withClient(options, async ({ admin }) => {
    await admin.cluster.reassign(topic, partition, replicas, { throttle })
    note(
      replicas === undefined
        ? `cancelled the reassignment of ${topic}-${partition}; restoring the original replicas`
        : `reassigning ${topic}-${partition} to ${replicas.join(', ')}${throttleNote(throttle)}`,
    )
  })
}

function raise(topics: readonly string[], keep: boolean, options: GlobalOptions): Promise<void> {
  return withClient(options, async ({ admin }) => {
    const names = await admin.cluster.raiseReplicas({ ...(topics.length > 0 && { topics }), keep })
    await printRows(
      names.map((topic) => ({ topic })),
      options.output,
    )
    if (names.length === 0) note('nothing to do: no such topic has too few replicas')
    else if (keep) note('these topics keep their replication factor')
    else note('the topics are copied once three machines have space for them; `tidemark cluster reassign` shows the progress')
  })
}

function quorum(options: GlobalOptions): Promise<void> {
  return withClient(options, async ({ admin }) => {
    const { leaderId, members } = await admin.cluster.describeQuorum()
    await printRows(
      members.map(({ nodeId, host, port, voter, matchIndex, alive, directoryId }) => ({
        node: nodeId,
        role: nodeId === leaderId ? 'leader' : voter ? 'voter' : 'learner',
        address: `${host}:${port}`,
        alive,
        entries: matchIndex,
        directory: directoryId,
      })),
      options.output,
    )
  })
}

function nodesOf(text: string): number[] {
  const nodes = text.split(',').map((part) => wholeNumber(part.trim(), 'a node id'))
  if (new Set(nodes).size !== nodes.length) throw new TidemarkError('USAGE', `${text} contains a duplicate node id`)
  return nodes
}
