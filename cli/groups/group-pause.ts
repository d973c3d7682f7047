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
    .description('give a group no more records until it is resumed; what its members have they may finish')
    .action((name: string, _flags: object, command: Command) => pause(name, command.optsWithGlobals()))
  group
    .command('resume <group>')
    .description('let a group that was paused go on where it was')
    .action((name: string, _flags: object, command: Command) => resume(name, command.optsWithGlobals()))
}

function pause(group: string, options: GlobalOptions): Promise<void> {
  return withClient(options, async (tm) => {
    await tm.admin.groups.pause(group)
    note(`${group} is paused, until: tidemark group resume ${group}`)
    const { isUsed, kafkaCount } = await lookAt(tm, group)
    if (!isUsed) note(`nobody has used a group of this name yet: its first members will wait`)
    if (kafkaCount > 0) note(`${plural(kafkaCount, 'Kafka consumer')} of the group cannot be paused, and read on`)
  })
}

function resume(group: string, options: GlobalOptions): Promise<void> {
  return withClient(options, async (tm) => {
    await tm.admin.groups.resume(group)
    note(`${group} is not paused any more`)
    if (!(await lookAt(tm, group)).isUsed) note(`nobody has used a group of this name yet`)
  })
}

/** Whether anybody has read or worked in the group, which tells a name with a typo, and how many members heed no pause. */
async function lookAt({ admin }: Tidemark, group: string): Promise<{ readonly isUsed: boolean; readonly kafkaCount: number }> {
  try {
    const { members } = await admin.groups.describe(group)
    return { isUsed: true, kafkaCount: members.filter(({ isKafka, isAway }) => isKafka && !isAway).length }
  } catch (error) {
    // The change is made, and who may make it need not be allowed to look.
    if (!TidemarkError.is(error) || error.code !== 'GROUP_ID_NOT_FOUND') return { isUsed: true, kafkaCount: 0 }
  }
  const queues = await admin.queues.describe({ group }).catch(() => undefined)
  return { isUsed: queues === undefined || queues.length > 0, kafkaCount: 0 }
}
