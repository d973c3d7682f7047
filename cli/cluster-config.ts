/** `tidemark cluster config`: shows and changes the cluster-wide topic defaults and the replication throttles. */
import type { Command } from 'commander'
import { TidemarkError } from '../protocol/errors.ts'
import { collect, pairOf, wholeNumber } from './arguments.ts'
import { type GlobalOptions, withClient } from './context.ts'
import { note, printRows } from './output.ts'

interface ConfigFlags {
  readonly config?: readonly string[]
  readonly reset?: readonly string[]
  readonly node?: string
  readonly dryRun?: boolean
}

export function addClusterConfig(cluster: Command): void {
  cluster
    .command('config')
    .description('show or change the cluster-wide topic defaults and the replication throttles')
    .option('-c, --config <key=value>', 'a setting to change, such as retention.ms=30d; may be repeated', collect)
    .option('--reset <key>', 'a setting to reset to its built-in default; may be repeated', collect)
    .option('--node <id>', 'the throttles of one node instead of the cluster-wide settings')
    .option('--dry-run', 'validate the change without applying it')
    .action((flags: ConfigFlags, command: Command) => configure(flags, command.optsWithGlobals()))
}

function configure({ config = [], reset = [], node, dryRun = false }: ConfigFlags, options: GlobalOptions): Promise<void> {
  const isChange = config.length + reset.length > 0
  if (dryRun && !isChange) throw new TidemarkError('USAGE', '--dry-run needs a change: --config or --reset')
  const target = node === undefined ? {} : { nodeId: wholeNumber(node, '--node') }
  const set = Object.fromEntries(config.map(pairOf))
  return withClient(options, async ({ admin }) => {
    if (isChange) await admin.alterClusterConfigs({ set, reset }, { ...target, validateOnly: dryRun })
    if (dryRun) return note('the change is valid; nothing was changed (--dry-run)')
    const entries = await admin.describeClusterConfigs(target)
    const shown = isChange ? entries.filter(({ source }) => source !== 'default') : entries
    await printRows(
      shown.map(({ key, value, source }) => ({ key, value, source })),
      options.output,
    )
  })
}
