/** `tidemark diff`, `apply` and `export`: manage resources with a YAML file. */
import type { Command } from 'commander'
import { ApplyError } from '../../client/admin/declarative/errors.ts'
import type {
  Admin,
  AppliedChange,
  ConfigurationExtra,
  ConfigurationPlan,
  ExportedConfiguration,
  PlannedChange,
} from '../../client/index.ts'
import { printable } from '../../protocol/text/printable.ts'
import { type GlobalOptions, interruptSignal, withClient } from '../connection/connect.ts'
import { plural } from '../terminal/arguments.ts'
import { EXIT } from '../terminal/exit-codes.ts'
import { note, printRows, write } from '../terminal/output.ts'
import { confirm } from '../terminal/prompt.ts'
import type { ConfigurationFile } from './configuration-file.ts'

interface PlanFlags {
  readonly prune?: boolean
}

interface ExportFlags {
  readonly partial?: boolean
  readonly derived?: boolean
}

const FILE = 'a YAML file, or - for standard input'
const PRUNE = 'also remove the settings, ACLs and bindings that the file omits for the resources and users that it names; deletes no topic'
const SIGNS = { create: '+', update: '~', delete: '-' }

export function addDiff(program: Command): void {
  program
    .command('diff')
    .description(`show the changes that \`apply\` would make; exits with status ${EXIT.differences} if there are any`)
    .argument('<file>', FILE)
    .option('--prune', PRUNE)
    .action((path: string, flags: PlanFlags, command: Command) => diff(path, flags, command.optsWithGlobals()))
}

export function addApply(program: Command): void {
  program
    .command('apply')
    .description('create and update the topics, mirrors, ACLs, quotas, schedules, webhooks, routes and AMQP resources in a file')
    .argument('<file>', FILE)
    .option('--prune', PRUNE)
    .action((path: string, flags: PlanFlags, command: Command) => apply(path, flags, command.optsWithGlobals()))
}

export function addExport(program: Command): void {
  program
    .command('export')
    .description('print the topics, mirrors, ACLs, quotas, schedules, webhooks, routes and AMQP resources as a file for `apply`')
    .option('--partial', 'export the resources that you are authorized to describe and list the omissions, instead of failing')
    .option('--derived', 'also export the dead-letter and results topics that queues have created')
    .action((flags: ExportFlags, command: Command) => exportFile(flags, command.optsWithGlobals()))
}

async function diff(path: string, { prune = false }: PlanFlags, options: GlobalOptions): Promise<void> {
  const { withConfigurationFile } = await import('./configuration-file.ts')
  await withConfigurationFile(path, options, async (admin, file) => {
    const plan = await admin.diff(file.configuration, { prune })
    if (plan.changes.length > 0) process.exitCode = EXIT.differences
    await showDiff(plan, file, options)
  })
}

export async function showDiff(plan: ConfigurationPlan, file: ConfigurationFile, options: GlobalOptions): Promise<void> {
  const { changes, unauthorized, extras } = plan
  await (options.output === 'table' ? write(formatPlan(changes)) : printChanges(changes, options))
  noteRemarks(plan, file)
  for (const problem of unauthorized) note(`not validated: ${file.format(problem)}`)
  note(changes.length === 0 ? noChanges(extras) : `${plural(changes.length, 'change')} to apply`)
}

async function apply(path: string, { prune = false }: PlanFlags, options: GlobalOptions): Promise<void> {
  const { withConfigurationFile } = await import('./configuration-file.ts')
  await withConfigurationFile(path, options, (admin, file) => applyFile(admin, file, prune, options))
}

export async function applyFile(admin: Admin, file: ConfigurationFile, prune: boolean, options: GlobalOptions): Promise<void> {
  const isTable = options.output === 'table'
  const abort = new AbortController()
  const showPlan = async (changes: readonly PlannedChange[]): Promise<void> => {
    if (isTable) await write(formatPlan(changes))
    else if (options.yes !== true) process.stderr.write(formatPlan(changes))
    await confirm(`Apply ${plural(changes.length, 'change')}`, options)
    // From here on, an interrupt must not exit before the command has reported which changes were made.
    interruptSignal().addEventListener('abort', () => abort.abort())
  }
  let extras: readonly ConfigurationExtra[] = []
  const onPlan = (plan: ConfigurationPlan): void => {
    extras = plan.extras
    noteRemarks(plan, file)
  }
  try {
    const changes = await admin.apply(file.configuration, { prune, onPlan, confirm: showPlan, signal: abort.signal })
    if (!isTable) await printChanges(changes, options)
    note(changes.length === 0 ? noChanges(extras) : `${plural(changes.length, 'change')} applied`)
  } catch (error) {
    if (!(error instanceof ApplyError)) throw error
    await (isTable ? write(`\n${error.changes.map(formatResult).join('')}`) : printChanges(error.changes, options))
    note('the applied changes remain; run the command again to make the others')
    // Status 2 would claim that the file was refused and nothing was changed.
    note(`error: ${error.message} [${error.code}]`)
    process.exitCode = error.code === 'CANCELLED' ? EXIT.interrupted : EXIT.failed
  }
}

async function exportFile({ partial = false, derived = false }: ExportFlags, options: GlobalOptions): Promise<void> {
  const exported = await withClient(options, ({ admin }) => admin.export({ partial, derived }))
  await printConfiguration(exported, options)
}

export async function printConfiguration(exported: ExportedConfiguration, { output }: GlobalOptions): Promise<void> {
  const { formatJson, formatYaml } = await import('./yaml-output.ts')
  await write(output === 'json' || output === 'jsonl' ? formatJson(exported, output === 'json' ? 2 : 0) : formatYaml(exported))
  for (const text of exported.omitted) note(`omitted: ${text}`)
}

/** Prints the warnings and extras to standard error, so that standard output has only the changes. */
function noteRemarks({ warnings, extras }: ConfigurationPlan, file: ConfigurationFile): void {
  for (const warning of warnings) note(`warning: ${file.format(warning)}`)
  if (file.hidesExtras) return
  for (const { kind, name, field, value, kept } of extras)
    note(
      `not in the file: ${kind} ${name}${field === undefined ? '' : `: ${field}: ${value}`}${kept === undefined ? '' : ` (never pruned: ${kept})`}`,
    )
  const count = extras.filter(({ kept }) => kept === undefined).length
  if (count > 0) note(`--prune would remove ${plural(count, 'entry', 'entries')} that the file omits`)
}

function noChanges(extras: readonly ConfigurationExtra[]): string {
  return extras.length === 0 ? 'no changes: the cluster matches the file' : 'no changes, but the cluster has more than the file'
}

function printChanges(changes: readonly PlannedChange[], { output }: GlobalOptions): Promise<void> {
  const rows = changes.map((change) => ({ ...change }))
  return printRows(rows, output)
}

function formatPlan(changes: readonly PlannedChange[]): string {
  const lines = changes.flatMap(({ action, kind, name, fields, warnings }) => [
    `${SIGNS[action]} ${kind} ${name}`,
    ...fields.map(({ field, from, to }) => `    ${field}: ${from === undefined ? '' : `${from} -> `}${to}`),
    ...warnings.map((warning) => `    warning: ${warning}`),
  ])
  return lines.map((line) => `${printable(line)}\n`).join('')
}

function formatResult({ status, action, kind, name, error }: AppliedChange): string {
  return `${printable(`${status}: ${action} ${kind} ${name}${error === undefined ? '' : `: ${error}`}`)}\n`
}
