/** `tidemark schedule …`: manage cron schedules. */
import type { Command } from 'commander'
import type { ScheduleAdmin, ScheduleDescription, Tidemark } from '../../client/index.ts'
import { collect, headersOf, wholeNumber } from '../terminal/arguments.ts'
import { TidemarkError } from '../../protocol/errors.ts'
import { frameOf } from '../../schemas/framing.ts'
import { textContent } from '../../protocol/json/record-input.ts'
import { type EncodeFlags, encodeOne, withEncodeOptions } from '../schemas/schema-options.ts'
import { type GlobalOptions, withClient } from '../connection/connect.ts'
import { note, printRows } from '../terminal/output.ts'

interface CreateFlags extends EncodeFlags {
  readonly cron: string
  readonly zone?: string
  readonly to: string
  readonly key?: string
  readonly value: string
  readonly header?: readonly string[]
  readonly partition?: string
}

const CONFIRMATIONS = { pause: 'paused', resume: 'resumed', delete: 'deleted', runNow: 'has run', adopt: 'adopted' }

/** The subcommands that take only a schedule name. */
const CHANGES: readonly (readonly [name: string, description: string, method: keyof typeof CONFIRMATIONS])[] = [
  ['pause', 'pause a schedule', 'pause'],
  ['resume', 'resume a schedule at its next run; runs missed while it was paused are skipped', 'resume'],
  ['delete', 'delete a schedule', 'delete'],
  ['run-now', 'write the record now, in addition to the scheduled runs', 'runNow'],
  ['adopt', 'become the owner, so that the schedule writes with your permissions', 'adopt'],
]

const NO_OWNER = 'has no owner and writes without a permission check'

export function addSchedule(program: Command): void {
  const schedule = program.command('schedule').description('manage cron schedules')
  withEncodeOptions(schedule.command('create <name>'))
    .description('create a schedule; succeeds if an identical one exists')
    .requiredOption(
      '--cron <expression>',
      "cron expression (minute, hour, day of month, month, day of week), such as '0 3 * * *' for 03:00 every day; or @hourly, @daily, etc.",
    )
    .option('--zone <zone>', 'the time zone of the cron expression, such as Europe/Berlin (default: UTC)')
    .requiredOption('--to <topic>', 'the topic to write to')
    .option('-k, --key <key>', 'the record key')
    .requiredOption('--value <value>', 'the record value')
    .option('-H, --header <name=value>', 'a record header; may be repeated', collect)
    .option('-p, --partition <number>', 'the partition to write to (default: chosen from the key)')
    .action((name: string, flags: CreateFlags, command: Command) => create(name, flags, command.optsWithGlobals()))
  schedule
    .command('list')
    .description('list schedules with their next and last run')
    .action((_flags: object, command: Command) => list(command.optsWithGlobals()))
  for (const [name, description, method] of CHANGES)
    schedule
      .command(`${name} <name>`)
      .description(description)
      .action(async (scheduleName: string, _flags: object, command: Command) => {
        await change(command.optsWithGlobals(), (schedules) => schedules[method](scheduleName))
        note(`schedule ${scheduleName} ${CONFIRMATIONS[method]}`)
      })
}

function create(name: string, flags: CreateFlags, options: GlobalOptions): Promise<void> {
  const { to, cron, zone, header, partition } = flags
  const settings = {
    to,
    cron,
    ...(zone !== undefined && { zone }),
    ...(header !== undefined && { headers: headersOf(header) }),
    ...(partition !== undefined && { partition: wholeNumber(partition, '--partition') }),
  }
  return withClient(options, async (tm) => {
    const { schedules } = tm.admin
    const record = await encodeOne(tm, to, textContent(flags, flags.message), flags)
    const created = await schedules.create(name, { ...settings, ...record }).catch(async (error: unknown) => {
      if (TidemarkError.from(error).code !== 'SCHEDULE_ALREADY_EXISTS') throw error
      // The same command must still succeed after the topic has got a subject or a new version.
      const existing = (await schedules.list()).find((one) => one.name === name)
      const earlier = existing && (await encodeLike(tm, existing, flags).catch(() => undefined))
      if (earlier === undefined) throw error
      const same = await schedules.create(name, { ...settings, ...earlier })
      note(`warning: schedule ${name} exists, and does not use the topic's latest schema; delete and create it to change that`)
      return same
    })
    await printRows([rowOf(created, options)], options.output)
  })
}

/** Encodes the key and the value with the schemas that an existing schedule uses, if any. */
async function encodeLike(tm: Tidemark, { rawKey, raw }: ScheduleDescription, flags: CreateFlags): ReturnType<typeof encodeOne> {
  const [keyId, valueId] = [rawKey, raw].map((bytes) => (bytes === null ? undefined : (frameOf(bytes)?.id as number | undefined)))
  const { key = null, value } = textContent(flags)
  const framed = {
    key: keyId === undefined ? null : key,
    value: valueId === undefined ? null : value,
    keyInput: { form: 'text', schema: { id: keyId } },
    valueInput: { form: 'text', schema: { id: valueId, message: flags.message } },
  } as const
  const encoded = await encodeOne(tm, flags.to, framed, flags)
  return { key: encoded.key ?? key, value: encoded.value ?? value }
}

function list(options: GlobalOptions): Promise<void> {
  return withClient(options, async ({ admin }) => {
    const schedules = await admin.schedules.list()
    await printRows(
      schedules.map((schedule) => rowOf(schedule, options)),
      options.output,
    )
    if (options.output !== 'table') return
    for (const { name, owner, blocked } of schedules) {
      const problem = blocked === undefined ? undefined : `is blocked: ${blocked}`
      if (owner !== undefined && problem === undefined) continue
      const isOwnerProblem = blocked === undefined || blocked.startsWith('its owner')
      const remedy = isOwnerProblem ? `; \`tidemark schedule adopt ${name}\` makes you the owner` : ''
      note(`schedule ${name} ${problem ?? NO_OWNER}${remedy}`)
    }
  })
}

function change(options: GlobalOptions, apply: (schedules: ScheduleAdmin) => Promise<void>): Promise<void> {
  return withClient(options, ({ admin }) => apply(admin.schedules))
}

/**
 * Builds the output row of a schedule. A table shows times in the schedule's time zone, and the other formats show milliseconds since 1970.
 */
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
