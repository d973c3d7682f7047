/** `tidemark cluster config`: shows and changes the cluster-wide topic defaults and the replication throttles. */
import type { Command } from 'commander'
import { recordDeletions } from '../../client/admin/record-deletions.ts'
import type { ConfigEntry } from '../../client/index.ts'
import { clusterKeyOf } from '../../protocol/settings/cluster-config.ts'
import { TidemarkError } from '../../protocol/errors.ts'
import { parseTopicConfig } from '../../protocol/settings/topic-config.ts'
import { collect, pairOf, wholeNumber } from '../terminal/arguments.ts'
import { type GlobalOptions, withClient } from '../connection/connect.ts'
import { note, printRows } from '../terminal/output.ts'
import { confirm } from '../terminal/prompt.ts'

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
    .option('--node <id>', 'show or change the throttles of this node instead of the cluster-wide settings')
    .option('--dry-run', 'validate the change without applying it')
    .action((flags: ConfigFlags, command: Command) => configure(flags, command.optsWithGlobals()))
}

function configure({ config = [], reset = [], node, dryRun = false }: ConfigFlags, options: GlobalOptions): Promise<void> {
  const isChange = config.length + reset.length > 0
  if (dryRun && !isChange) throw new TidemarkError('USAGE', '--dry-run needs a change: --config or --reset')
  const target = node === undefined ? {} : { nodeId: wholeNumber(node, '--node') }
  const set = Object.fromEntries(config.map(pairOf))
  return withClient(options, async ({ admin }) => {
    if (isChange) {
      await admin.alterClusterConfigs({ set, reset }, { ...target, validateOnly: true })
      const deletions = node === undefined ? newDeletions(await admin.describeClusterConfigs(), set, reset) : []
      const effect = `delete ${deletions.join(' and ')} in every topic that inherits the default`
      if (dryRun) return note(`the change is valid${deletions.length > 0 ? ` and would ${effect}` : ''}; nothing was changed (--dry-run)`)
      if (deletions.length > 0) await confirm(effect, options)
      await admin.alterClusterConfigs({ set, reset }, target)
    }
    const entries = await admin.describeClusterConfigs(target)
    const shown = isChange ? entries.filter(({ source }) => source !== 'default') : entries
    await printRows(
      shown.map(({ key, value, source }) => ({ key, value, source })),
      options.output,
    )
  })
}

/** Describes the records that the current defaults retain but the new defaults would delete. */
function newDeletions(current: readonly ConfigEntry[], set: Readonly<Record<string, string>>, reset: readonly string[]): string[] {
  const entries = current.map(({ key, value }) => [key, value] as const)
  const resetKeys = reset.map(clusterKeyOf)
  const kept = entries.filter(([key]) => !resetKeys.includes(key))
  const changed = Object.entries(set).map(([name, value]) => [clusterKeyOf(name), value] as const)
  const before = parseTopicConfig({}, Object.fromEntries(entries))
  const after = parseTopicConfig({}, Object.fromEntries([...kept, ...changed]))
  return recordDeletions(before, after)
}
