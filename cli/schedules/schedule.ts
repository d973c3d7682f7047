/** `tidemark schedule …`: records that are written again and again. */
import type { Command } from 'commander'
import type { ScheduleAdmin, ScheduleDescription } from '../../client/index.ts'
import { collect, headersOf, wholeNumber } from '../terminal/arguments.ts'
import { type GlobalOptions, withClient } from '../connection/connect.ts'
import { note, printRows } from '../terminal/output.ts'

interface CreateFlags {
  readonly cron: string
  readonly zone?: string
  readonly to: string
  readonly key?: string
  readonly value: string
  readonly header?: readonly string[]
  readonly partition?: string
}

/** What is done to one schedule. */
const CHANGES: readonly (readonly [name: string, description: string, method: 'pause' | 'resume' | 'delete' | 'runNow' | 'adopt'])[] = [
  ['pause', 'write nothing until it is resumed', 'pause'],
  ['resume', 'go on with the next time from now on', 'resume'],
  ['delete', 'delete a schedule', 'delete'],
  ['run-now', 'write the record now, besides its times', 'runNow'],
  ['adopt', 'become the owner, so that the schedule writes with your permissions', 'adopt'],
]

const NO_OWNER = 'has no owner and writes without a permission check'

export function addSchedule(program: Command): void {
  const schedule = program.command('schedule').description('write a record again and again')
  schedule
    .command('create <name>')
    .description('make a schedule; it is no error when there is the very same already')
    .requiredOption(
      '--cron <line>',
      "minute, hour, day, month, day of the week: '0 3 * * *' is every day at three; or @hourly, @daily and so on",
    )
    .option('--zone <zone>', 'the time zone of these times, such as Europe/Berlin (default: UTC)')
    .requiredOption('--to <topic>', 'the topic that gets the records')
    .option('-k, --key <key>', 'the key of the records')
    .requiredOption('--value <value>', 'the value of the records')
    .option('-H, --header <name=value>', 'a header of the records; may be repeated', collect)
    .option('-p, --partition <number>', 'the partition of the records, whatever their key')
    .action((name: string, flags: CreateFlags, command: Command) => create(name, flags, command.optsWithGlobals()))
  schedule
    .command('list')
    .description('all schedules, and when they come next')
    .action((_flags: object, command: Command) => list(command.optsWithGlobals()))
  for (const [name, description, method] of CHANGES)
    schedule
      .command(`${name} <name>`)
      .description(description)
      .action((of: string, _flags: object, command: Command) => change(command.optsWithGlobals(), (schedules) => schedules[method](of)))
}

function create(name: string, { to, cron, zone, key, value, header, partition }: CreateFlags, options: GlobalOptions): Promise<void> {
  const record = {
    value,
    ...(key !== undefined && { key }),
    ...(header !== undefined && { headers: headersOf(header) }),
    ...(partition !== undefined && { partition: wholeNumber(partition, '--partition') }),
  }
  return withClient(options, async ({ admin }) => {
    const made = await admin.schedules.create(name, { to, cron, ...(zone !== undefined && { zone }), ...record })
    await printRows([rowOf(made, options)], options.output)
  })
}

function list(options: GlobalOptions): Promise<void> {
  return withClient(options, async ({ admin }) => {
    const schedules = await admin.schedules.list()
    await printRows(
      schedules.map((one) => rowOf(one, options)),
      options.output,
    )
    if (options.output !== 'table') return
    for (const { name, owner, blocked } of schedules) {
      const problem = blocked === undefined ? undefined : `is blocked: ${blocked}`
      if (owner !== undefined && problem === undefined) continue
      note(`schedule ${name} ${problem ?? NO_OWNER}; \`tidemark schedule adopt ${name}\` makes you the owner`)
    }
  })
}

function change(options: GlobalOptions, make: (schedules: ScheduleAdmin) => Promise<void>): Promise<void> {
  return withClient(options, ({ admin }) => make(admin.schedules))
}

/** A table shows times as people read them, in the zone of the schedule. */
function rowOf(
  { name, topic, cron, zone, paused, next, last, raw, owner, blocked, recordHidden }: ScheduleDescription,
  { output }: GlobalOptions,
): Record<string, unknown> {
  const value = raw?.toString()
  if (output !== 'table') return { name, topic, cron, zone, paused, next, last, value, owner: owner ?? null, blocked, recordHidden }
  const show = (ms: number): string => new Date(ms).toLocaleString('sv-SE', { timeZone: zone })
  const state = paused ? 'paused' : blocked && 'blocked'
  return { name, cron, zone, topic, next: state ?? (next && show(next)), last: last && show(last), owner: owner ?? 'none' }
}
