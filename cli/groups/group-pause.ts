/** `tidemark group pause` and `group resume`. */
import type { Command } from 'commander'
import type { Tidemark } from '../../client/index.ts'
import { TidemarkError } from '../../protocol/errors.ts'
import { plural } from '../terminal/arguments.ts'
import { type GlobalOptions, withClient } from '../connection/connect.ts'
import { note } from '../terminal/output.ts'

export function addGroupPause(group: Command): void {
  group
    .command('pause <group>')
    .description('stop delivering records to a group until it is resumed; members finish the records in flight')
    .action((name: string, _flags: object, command: Command) => pause(name, command.optsWithGlobals()))
  group
    .command('resume <group>')
    .description('resume a paused group')
    .action((name: string, _flags: object, command: Command) => resume(name, command.optsWithGlobals()))
}

function pause(group: string, options: GlobalOptions): Promise<void> {
  return withClient(options, async (tm) => {
    await tm.admin.groups.pause(group)
    note(`${group} is paused; to resume it, run: tidemark group resume ${group}`)
    const { isUsed, kafkaCount } = await inspectGroup(tm, group)
    if (!isUsed) note(`this group does not exist yet; it will start paused`)
    if (kafkaCount > 0) note(`${plural(kafkaCount, 'Kafka consumer')} in this group cannot be paused and will keep reading`)
  })
}

function resume(group: string, options: GlobalOptions): Promise<void> {
  return withClient(options, async (tm) => {
    await tm.admin.groups.resume(group)
    note(`${group} resumed`)
    if (!(await inspectGroup(tm, group)).isUsed) note(`this group does not exist yet`)
  })
}

/**
 * Reports whether a consumer group or queue with this name exists, so that a typo can be pointed out. Also counts the group's Kafka
 * consumers, which cannot be paused.
 */
async function inspectGroup({ admin }: Tidemark, group: string): Promise<{ readonly isUsed: boolean; readonly kafkaCount: number }> {
  try {
    const { members } = await admin.groups.describe(group)
    return { isUsed: true, kafkaCount: members.filter(({ isKafka, isAway }) => isKafka && !isAway).length }
  } catch (error) {
    // Ignore other errors, because the pause or resume has already succeeded. The principal may have permission to alter the group but not
    // to describe it.
    if (!TidemarkError.is(error) || error.code !== 'GROUP_ID_NOT_FOUND') return { isUsed: true, kafkaCount: 0 }
  }
  const queues = await admin.queues.describe({ group }).catch(() => undefined)
  return { isUsed: queues === undefined || queues.length > 0, kafkaCount: 0 }
}
