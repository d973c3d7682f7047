/** `tidemark route …`: manage routes, which copy matching records to another topic. */
import type { Command } from 'commander'
import type { RouteAdmin, RouteDescription } from '../../client/admin/route-admin.ts'
import { TidemarkError } from '../../protocol/errors.ts'
import { type GlobalOptions, withClient } from '../connection/connect.ts'
import { collect } from '../terminal/arguments.ts'
import { note, printOne, printRows, type Row, write } from '../terminal/output.ts'
import { confirm } from '../terminal/prompt.ts'

interface CreateFlags {
  readonly from: string
  readonly to: string
  readonly filter?: readonly string[]
  readonly fromStart?: boolean
}

interface UpdateFlags {
  readonly filter?: readonly string[]
  readonly takeOwnership?: boolean
}

export function addRoute(program: Command): void {
  const parent = program.command('route').description('manage routes, which copy matching records to another topic')
  parent
    .command('create <name>')
    .description('create a route that copies new records, each exactly once')
    .requiredOption('--from <topic>', 'the source topic')
    .requiredOption('--to <topic>', 'the target topic')
    .option(
      '--filter <condition>',
      'copy only matching records, such as value.level=error or header.type=order.*; may be repeated',
      collect,
    )
    .option('--from-start', 'also copy the records that are already in the source topic; the default between compacted topics')
    .option('--no-from-start', 'copy only new records, even between compacted topics')
    .action((name: string, flags: CreateFlags, command: Command) => create(name, flags, command.optsWithGlobals()))
  parent
    .command('list')
    .description('list routes with their state and lag')
    .action((_flags: object, command: Command) => list(command.optsWithGlobals()))
  parent
    .command('describe <name>')
    .description('show the settings of a route and its progress in each partition')
    .action((name: string, _flags: object, command: Command) => describe(name, command.optsWithGlobals()))
  parent
    .command('update <name>')
    .description('change the filter or the owner of a route')
    .option('--filter <condition>', "replace the filter; may be repeated, and '' removes the filter", collect)
    .option('--take-ownership', 'run the route with your permissions from now on')
    .action((name: string, flags: UpdateFlags, command: Command) => update(name, flags, command.optsWithGlobals()))
  parent
    .command('pause <name>')
    .description('pause a route; it keeps its position')
    .action((name: string, _flags: object, command: Command) => pause(name, command.optsWithGlobals()))
  parent
    .command('resume <name>')
    .description('resume a paused route')
    .action((name: string, _flags: object, command: Command) => resume(name, command.optsWithGlobals()))
  parent
    .command('delete <name>')
    .description('delete a route and its position; the copied records remain')
    .action((name: string, _flags: object, command: Command) => remove(name, command.optsWithGlobals()))
}

function create(name: string, { from, to, filter = [], fromStart }: CreateFlags, options: GlobalOptions): Promise<void> {
  return withClient(options, async ({ admin }) => {
    const start = fromStart ? 'earliest' : 'latest'
    const { created } = await admin.routes.create(name, { from, to, filter, ...(fromStart !== undefined && { start }) })
    if (options.output !== 'table') await printOne({ name, created }, options.output)
    const records = `${fromStart ? 'existing and new' : 'new'} ${filter.length > 0 ? 'matching ' : ''}records`
    const existing = fromStart === undefined ? ', and existing ones if both topics are compacted' : ''
    note(
      created
        ? `route ${name} created: it copies ${records} from ${from} to ${to}${existing}`
        : `route ${name} already exists with the same settings`,
    )
    await warnAfterChange(admin.routes, name)
  })
}

function list(options: GlobalOptions): Promise<void> {
  return withClient(options, async ({ admin }) => {
    const routes = await admin.routes.list()
    const rows = routes.map((route) => (options.output === 'table' ? rowOf(route) : { ...route }))
    await printRows(rows, options.output)
    if (options.output === 'table') for (const route of routes) warnAbout(route)
  })
}

function describe(name: string, options: GlobalOptions): Promise<void> {
  return withClient(options, async ({ admin }) => {
    const route = await admin.routes.describe(name)
    if (options.output !== 'table') {
      await printOne({ ...route }, options.output)
      return
    }
    await printOne({ ...rowOf(route), owner: route.owner }, 'table')
    warnAbout(route)
    if (route.partitions.length === 0) return
    await write('\n')
    const rows = route.partitions.map(({ partition, offset, lag = 'unknown', copied, filtered, lost, error }) => {
      return { partition, offset, lag, copied, filtered, lost, ...(error !== undefined && { error }) }
    })
    await printRows(rows, 'table')
  })
}

async function update(name: string, { filter, takeOwnership = false }: UpdateFlags, options: GlobalOptions): Promise<void> {
  if (filter === undefined && !takeOwnership)
    throw new TidemarkError('USAGE', `nothing to change for route ${name}: pass --filter or --take-ownership`)
  await withClient(options, async ({ admin }) => {
    await admin.routes.update(name, { takeOwnership, ...(filter !== undefined && { filter: filter.filter((one) => one !== '') }) })
    note(`route ${name} updated`)
    await warnAfterChange(admin.routes, name)
  })
}

function pause(name: string, options: GlobalOptions): Promise<void> {
  return withClient(options, async ({ admin }) => {
    await admin.routes.pause(name)
    note(`route ${name} paused; to resume it, run: tidemark route resume ${name}`)
  })
}

function resume(name: string, options: GlobalOptions): Promise<void> {
  return withClient(options, async ({ admin }) => {
    await admin.routes.resume(name)
    note(`route ${name} resumed`)
  })
}

async function remove(name: string, options: GlobalOptions): Promise<void> {
  await confirm(`Delete route ${name} and its position`, options)
  await withClient(options, async ({ admin }) => {
    await admin.routes.delete(name)
    note(`route ${name} deleted`)
  })
}

/** The change has succeeded, so a failure to describe the route must not fail the command. */
async function warnAfterChange(routes: RouteAdmin, name: string): Promise<void> {
  await routes.describe(name).then(warnAbout, () => {})
}

function warnAbout({ name, warnings }: RouteDescription): void {
  for (const warning of warnings) note(`warning: route ${name}: ${warning}`)
}

function rowOf({ name, from, to, filter, state, lag, copied, filtered, lost, error }: RouteDescription): Row {
  const counts = { lag: lag ?? 'unknown', copied, filtered, ...(lost > 0 && { lost }) }
  return { name, from, to, filter: filter.join(', '), state, ...counts, ...(error !== undefined && { error }) }
}
