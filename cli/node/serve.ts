/** `tidemark serve`: runs one node, or with `--cores` the nodes of a machine. */
import type { Command } from 'commander'
import type { ConfigSources, LoadedConfig } from '../../broker/config/config.ts'
import { STOP_WITH_PARENT } from '../terminal/interrupts.ts'
import { addNodeOptions, loadFromFlags, type NodeFlags, nodeFlagsOf } from './node-options.ts'

/**
 * The environment variable in which a node of a machine receives its settings. The node does not read the configuration file, so it still
 * matches the other nodes if it is restarted after that file has changed.
 */
const MACHINE_SETTINGS = '_TIDEMARK_MACHINE_SETTINGS'

export function addServe(program: Command): void {
  addNodeOptions(program.command('serve').description('run a node'))
    .option('--cores <number|all>', 'use this many CPU cores, by running three nodes per five cores on consecutive ports')
    .action(async (_flags: NodeFlags, command: Command) => {
      const loaded = await load(command)
      if (loaded.config.cores === undefined || process.env[STOP_WITH_PARENT] !== undefined) await serveNode(loaded)
      else await serveMachine(loaded)
      // Exit explicitly: a connection attempt through a proxy cannot be cancelled and would keep the process alive until it times out.
      process.exit()
    })
}

async function load(command: Command): Promise<LoadedConfig> {
  const settings = process.env[MACHINE_SETTINGS]
  if (settings === undefined) return loadFromFlags(nodeFlagsOf(command))
  const { loadNodeConfig } = await import('../../broker/config/config.ts')
  return loadNodeConfig(JSON.parse(settings) as ConfigSources)
}

async function serveNode(loaded: LoadedConfig): Promise<void> {
  const { runNode } = await import('./run-node.ts')
  await runNode(loaded, () => {})
}

async function serveMachine(loaded: LoadedConfig): Promise<void> {
  const [{ availableCores, runMachine }, { planMachine }, { createLog }] = await Promise.all([
    import('./machine.ts'),
    import('../../broker/config/machine-config.ts'),
    import('../../broker/node/logging.ts'),
  ])
  const plan = planMachine(loaded, await availableCores())
  if (plan === undefined) return serveNode(loaded)
  const nodes = plan.nodes.map(({ config: { nodeId, listen }, sources }) => ({
    nodeId,
    listen,
    environment: { ...process.env, [MACHINE_SETTINGS]: JSON.stringify(sources) },
  }))
  const { shutdownTimeoutMs, archive } = loaded.config
  const machine = { nodes, secretFile: plan.secretFile, shutdownTimeoutMs, hasArchive: archive.url !== '' }
  process.exitCode = await runMachine(machine, createLog(loaded.config, process.stderr.isTTY ?? false))
}
