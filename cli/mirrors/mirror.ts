/** `tidemark mirror …`: manage mirrors, which copy topics from another cluster and keep their offsets. */
import type { Command } from 'commander'
import { TidemarkError } from '../../protocol/errors.ts'
import { sizeText } from '../archive/archive-text.ts'
import { type GlobalOptions, withClient } from '../connection/connect.ts'
import { collect, plural } from '../terminal/arguments.ts'
import { EXIT } from '../terminal/exit-codes.ts'
import { note, printOne, printRows } from '../terminal/output.ts'
import { startStatusLine } from '../terminal/progress.ts'
import { confirm } from '../terminal/prompt.ts'
import { addSettingOptions, type SettingFlags, settingsOf, sourceOf } from './mirror-options.ts'
import { printMirror, printMirrors, printPlan, warnAbout } from './mirror-output.ts'
import { promote } from './mirror-promote.ts'

export function addMirror(program: Command): void {
  const parent = program.command('mirror').description('manage mirrors, which copy topics from Kafka or tidemark and keep their offsets')
  const add = <Flags>(verb: string, description: string, run: (name: string, flags: Flags, options: GlobalOptions) => Promise<void>) =>
    parent
      .command(`${verb} <name>`)
      .description(description)
      .action((name: string, flags: Flags, command: Command) => run(name, flags, command.optsWithGlobals()))
  addSettingOptions(add('create', 'check the source, and start copying its topics and group offsets', create)).option(
    '--dry-run',
    'only report the volume, problems, users to create and differences; exits with status 1 if there is a problem',
  )
  parent
    .command('list')
    .description('list mirrors with their state and lag')
    .action((_flags: object, command: Command) => list(command.optsWithGlobals()))
  add('show', 'show the settings of a mirror and its progress in each partition', show).alias('describe')
  add(
    'verify',
    `compare records, transaction outcomes and group offsets with the source; exits with status ${EXIT.differences} if records or outcomes differ`,
    verify,
  ).option('--topic <name>', 'compare the records of only this topic; may be repeated', collect)
  add('pause', 'stop copying; the topics stay read-only', pause)
  add('resume', 'continue after a pause or an unfinished forced promotion', resume).option(
    '--skip-missing',
    'list the records that the source deleted before they were copied, and continue without them',
  )
  addSettingOptions(add('update', 'change settings and become the owner; to change the connection, give all of its options again', update))
    .option('--no-acls', 'stop copying ACLs')
    .option('--no-quotas', 'stop copying quotas')
    .option('--take-ownership', 'become the owner without changing a setting')
  add('promote', `end the copying and make the topics writable; exits with status ${EXIT.refused} if anything could be lost`, promote)
    .option('--topic <name>', 'promote only this topic; may be repeated', collect)
    .option('--force', 'promote without contacting the source, and lose the records that were not copied')
  add('delete', 'delete a mirror whose topics are promoted; the topics remain', remove)
}

async function create(name: string, flags: SettingFlags & { readonly dryRun?: boolean }, options: GlobalOptions): Promise<void> {
  const { dryRun = false } = flags
  const { from = await sourceOf(flags), ...settings } = await settingsOf(flags)
  const plan = await withClient(options, ({ admin }) => admin.mirrors.create(name, { ...settings, from, dryRun }))
  await printPlan(name, plan, options.output)
  if (plan.problems.length > 0) process.exitCode = EXIT.failed
  if (dryRun) note(`dry run: ${plural(plan.problems.length, 'problem')}; nothing was changed`)
  else if (plan.created) note(`mirror ${name} created; to see its progress, run: tidemark mirror show ${name}`)
  else note(`mirror ${name} already exists with the same settings`)
}

function list(options: GlobalOptions): Promise<void> {
  return withClient(options, async ({ admin }) => printMirrors(await admin.mirrors.list(), options.output))
}

function show(name: string, _flags: object, options: GlobalOptions): Promise<void> {
  return withClient(options, async ({ admin }) => printMirror(await admin.mirrors.describe(name), options.output))
}

async function verify(name: string, { topic: topics }: { readonly topic?: readonly string[] }, options: GlobalOptions): Promise<void> {
  const status = startStatusLine()
  const { result, mirror } = await withClient(options, async ({ admin }) => ({
    mirror: await admin.mirrors.describe(name),
    result: await admin.mirrors.verify(name, {
      ...(topics !== undefined && { topics }),
      onProgress: ({ comparedBytes }) => status.update(`comparing: ${sizeText(comparedBytes)} so far`),
    }),
  })).finally(() => status.stop())
  const { comparedBytes, differences, groupDifferences } = result
  const rows = [...differences, ...groupDifferences].map((difference) => ({ difference }))
  if (differences.length > 0) process.exitCode = EXIT.differences
  if (options.output !== 'table') await printOne({ ...result }, options.output)
  else if (rows.length > 0) await printRows(rows, 'table')
  const verdict =
    differences.length === 0 ? 'the copied records match' : plural(differences.length, 'partition differs', 'partitions differ')
  note(`compared ${sizeText(comparedBytes)}: ${verdict}`)
  for (const { topic, partition, state, error } of mirror.partitions)
    if (state === 'blocked' && (topics?.includes(topic) ?? true)) note(`warning: ${topic}-${partition} is blocked: ${error}`)
  if (groupDifferences.length > 0) note('warning: group offsets differ or are not copied; only a delay of about 5 seconds is normal')
}

async function pause(name: string, _flags: object, options: GlobalOptions): Promise<void> {
  await withClient(options, ({ admin }) => admin.mirrors.pause(name))
  note(`mirror ${name} paused; to resume it, run: tidemark mirror resume ${name}`)
}

async function resume(name: string, { skipMissing = false }: { readonly skipMissing?: boolean }, options: GlobalOptions): Promise<void> {
  await withClient(options, async ({ admin }) => {
    const gaps = skipMissing ? (await admin.mirrors.describe(name)).partitions.filter(({ isSkippable }) => isSkippable) : []
    if (skipMissing) {
      for (const { topic, partition, error } of gaps) note(`${topic}-${partition}: ${error}`)
      await confirm(`Resume mirror ${name} without the missing records and tombstones of ${plural(gaps.length, 'partition')}`, options)
    }
    await admin.mirrors.resume(name, { skipMissing: gaps })
    note(`mirror ${name} resumed`)
    // The change has succeeded, so a failure to describe the mirror must not fail the command.
    await admin.mirrors.describe(name).then(warnAbout, () => {})
  })
}

async function update(name: string, flags: SettingFlags, options: GlobalOptions): Promise<void> {
  if (Object.keys(flags).length === 0)
    throw new TidemarkError('USAGE', `nothing to change for mirror ${name}: pass a setting or --take-ownership`)
  const settings = await settingsOf(flags)
  await withClient(options, async ({ admin }) => {
    if (settings.retention !== undefined && Number(settings.retention) < ((await admin.mirrors.describe(name)).retentionMs ?? 0))
      await confirm(`Shorten the retention of mirror ${name}, which can delete records that the source no longer has`, options)
    await admin.mirrors.update(name, settings)
  })
  note(`mirror ${name} updated`)
}

async function remove(name: string, _flags: object, options: GlobalOptions): Promise<void> {
  await confirm(`Delete mirror ${name}, and stop watching its source for new records`, options)
  await withClient(options, ({ admin }) => admin.mirrors.delete(name))
  note(`mirror ${name} deleted; its topics remain`)
}
