/** `tidemark group …`: shows the members, offsets and lag of groups, pauses them, and changes their offsets. */
import type { Command } from 'commander'
import type { GroupDescription, GroupPartition, Tidemark } from '../../client/index.ts'
import { TidemarkError } from '../../protocol/errors.ts'
import { collect, plural } from '../terminal/arguments.ts'
import { type GlobalOptions, interruptSignal, withClient } from '../connection/connect.ts'
import { addGroupPause } from './group-pause.ts'
import { addGroupReset, selectionOf } from './group-reset.ts'
import { note, printRows, type Row, write } from '../terminal/output.ts'
import { confirm } from '../terminal/prompt.ts'

const WATCH_EVERY_MS = 2000

export function addGroup(program: Command): void {
  const group = program.command('group').description('list, describe, pause, reset and delete consumer groups')
  group
    .command('list')
    .description('list all consumer groups')
    .action((_flags: object, command: Command) => list(command.optsWithGlobals()))
  group
    .command('describe <group>')
    .description('show the members, partitions, committed offsets and lag of a group')
    .option('-w, --watch', 'refresh every two seconds')
    .action((name: string, flags: { watch?: boolean }, command: Command) => describe(name, flags.watch ?? false, command.optsWithGlobals()))
  group
    .command('lag [group]')
    .description('show the lag of a group per partition, or the total lag of every group')
    .addHelpText(
      'after',
      `
"lag" counts the readable records, and "blocked" the offsets behind an open transaction. "behind" is the age
of the oldest unread record. "no progress" is the time with unread records and no commit.`,
    )
    .action((name: string | undefined, _flags: object, command: Command) => lag(name, command.optsWithGlobals()))
  addGroupPause(group)
  addGroupReset(group)
  group
    .command('delete <groups...>')
    .description('delete empty groups and their committed offsets')
    .option('--topic <topic[:partitions]>', 'delete only the offsets of this topic; repeatable', collect, [] as readonly string[])
    .action((names: readonly string[], flags: { topic: readonly string[] }, command: Command) =>
      remove(names, flags.topic, command.optsWithGlobals()),
    )
}

function list(options: GlobalOptions): Promise<void> {
  return withClient(options, async ({ admin }) => {
    const groups = await admin.groups.list()
    await printRows(
      groups.map(({ group, memberCount, idleMemberCount, topics, ...one }) => ({
        group,
        ...stateOf(one, options),
        members: memberCount,
        idle: idleMemberCount,
        topics: options.output === 'table' ? topics.join(' ') : topics,
      })),
      options.output,
    )
  })
}

function describe(name: string, isWatching: boolean, options: GlobalOptions): Promise<void> {
  return withClient(options, async (tm) => {
    if (!isWatching) {
      await printGroup(await tm.admin.groups.describe(name), options)
      return
    }
    const signal = interruptSignal()
    while (!signal.aborted) {
      const group = await tm.admin.groups.describe(name, { signal })
      if (process.stdout.isTTY && options.output === 'table') await write('\u001B[2J\u001B[H')
      await printGroup(group, options)
      await new Promise<void>((resolve) => {
        const timer = setTimeout(resolve, WATCH_EVERY_MS)
        signal.addEventListener('abort', () => (clearTimeout(timer), resolve()), { once: true })
      })
    }
  })
}

async function printGroup(group: GroupDescription, options: GlobalOptions): Promise<void> {
  const mismatched = group.filterMismatchTopics?.join(', ')
  if (mismatched !== undefined)
    note(`warning: members of ${group.group} wait for ${mismatched}, because others read with a different filter; use one group per filter`)
  if (options.output !== 'table') {
    await printRows([{ ...group, partitions: group.partitions.map((one) => ({ ...one, error: one.error?.code })) }], options.output)
    return
  }
  const { assignor, epoch, coordinatorId, members, partitions, paused } = group
  await printRows(
    [{ group: group.group, ...stateOf(group, options), assignor: assignor || undefined, epoch, coordinator: coordinatorId }],
    'table',
  )
  if (members.length > 0) {
    await write('\n')
    await printRows(
      members.map(({ memberId, instanceId, clientId, peer, assigned, revoking, isIdle, isAway, isKafka, silentMs }) => ({
        member: memberId,
        ...(members.some((one) => one.instanceId !== '') && { instance: instanceId || undefined }),
        client: clientId || undefined,
        address: peer || undefined,
        partitions: assigned.length,
        revoking: revoking.length,
        state: isAway ? 'disconnected' : isIdle ? 'idle' : paused && !isKafka ? 'paused' : 'active',
        lastHeartbeat: `${roughly(silentMs)} ago`,
      })),
      'table',
    )
  }
  if (partitions.length > 0) {
    await write('\n')
    await printPartitions(partitions)
  }
}

function lag(name: string | undefined, options: GlobalOptions): Promise<void> {
  return withClient(options, async (tm) => {
    if (name !== undefined) {
      const { partitions, paused } = await tm.admin.groups.describe(name)
      if (paused) note(`${name} is paused`)
      if (options.output !== 'table')
        await printRows(
          partitions.map((one) => ({ ...plainLag(one), ...(one.blocked !== undefined && { blocked: one.blocked }) })),
          options.output,
        )
      else await printPartitions(partitions)
      return
    }
    await printRows(await lagOfAll(tm, options), options.output)
  })
}

async function lagOfAll({ admin }: Tidemark, options: GlobalOptions): Promise<Row[]> {
  const rows: Row[] = []
  for (const { group } of await admin.groups.list()) {
    try {
      const described = await admin.groups.describe(group)
      const { members, partitions } = described
      const errors = partitions.flatMap(({ error }) => error ?? [])
      if (errors.length > 0) note(`warning: the lag of ${group} omits ${plural(errors.length, 'partition')}: ${errors[0]?.message}`)
      const behindMs = Math.max(0, ...partitions.map(({ lagMs }) => lagMs ?? 0))
      const noProgressMs = Math.max(0, ...partitions.map((one) => one.noProgressMs ?? 0))
      rows.push({
        group,
        ...stateOf(described, options),
        members: members.length,
        lag: partitions.reduce((sum, one) => sum + (one.lag ?? 0n), 0n),
        ...(options.output === 'table'
          ? { behind: roughly(behindMs), 'no progress': roughly(noProgressMs) }
          : { lagMs: behindMs, noProgressMs }),
      })
    } catch (error) {
      // Skip a group that was deleted after it was listed.
      if (!TidemarkError.is(error) || error.code !== 'GROUP_ID_NOT_FOUND') throw error
    }
  }
  return rows
}

/**
 * Returns the state columns of a group. A table shows `paused` in place of the state, because that explains why the group makes no
 * progress.
 */
function stateOf({ state, paused }: Pick<GroupDescription, 'state' | 'paused'>, { output }: GlobalOptions): Row {
  return output === 'table' ? { state: paused ? 'paused' : state } : { state, paused }
}

/** Prints the partitions as a table. It has a `blocked` column only while records wait behind an open transaction. */
function printPartitions(partitions: readonly GroupPartition[]): Promise<void> {
  const isBlocked = partitions.some(({ blocked }) => blocked !== undefined)
  return printRows(
    partitions.map((one) => ({ ...rowOf(one), ...(isBlocked && { blocked: one.blocked }) })),
    'table',
  )
}

/** The human-readable table row of a partition. */
function rowOf({ topic, partition, committed, highWatermark, lag: records, lagMs, noProgressMs, memberId, error }: GroupPartition): Row {
  return {
    topic,
    partition,
    committed,
    end: highWatermark,
    lag: error === undefined ? records : error.code,
    behind: lagMs === undefined ? undefined : roughly(lagMs),
    'no progress': noProgressMs === undefined ? undefined : roughly(noProgressMs),
    member: memberId || undefined,
  }
}

function plainLag({ topic, partition, committed, highWatermark, lag: records, lagMs, noProgressMs, memberId, error }: GroupPartition): Row {
  return { topic, partition, committed, highWatermark, lag: records, lagMs, noProgressMs, memberId, error: error?.code }
}

async function remove(names: readonly string[], topics: readonly string[], options: GlobalOptions): Promise<void> {
  const selection = topics.map(selectionOf)
  const groups = names.join(', ')
  const action = topics.length === 0 ? `Delete ${groups} with all offsets` : `Delete the offsets of ${groups} for ${topics.join(', ')}`
  await confirm(action, options)
  await withClient(options, async ({ admin }) => {
    for (const name of names) {
      if (selection.length === 0) {
        await admin.groups.delete(name)
        note(`${name} deleted`)
      } else {
        const deleted = await admin.groups.deleteOffsets(name, selection)
        note(`${name}: ${deleted.length} offsets deleted`)
      }
    }
  })
}

/** Formats a duration as one rounded number and its unit. */
export function roughly(ms: number): string {
  if (ms < 1000) return `${Math.round(ms)}ms`
  for (const [unitMs, unit, most] of [
    [1000, 's', 120],
    [60_000, 'm', 120],
    [3_600_000, 'h', 48],
  ] as const)
    if (ms < most * unitMs) return `${Math.round(ms / unitMs)}${unit}`
  return `${Math.round(ms / 86_400_000)}d`
}
