/** `tidemark dev`: runs a local node or cluster with default settings and automatic topic creation, and prints example commands. */
import { existsSync, mkdtempSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import type { Command } from 'commander'
import { formatAddress } from '../../protocol/naming/addresses.ts'
import { TidemarkError } from '../../protocol/errors.ts'
import { wholeNumber } from '../terminal/arguments.ts'
import { commandFor, commandName } from '../command-line.ts'
import { addNodeOptions, loadFromFlags, type NodeFlags } from './node-options.ts'

/** The default data directory for `--nodes`. A single node uses the default of the `data_dir` setting instead. */
const DATA_DIR_DEFAULT = './tidemark-data'
const PORT_DEFAULT = 9092

interface DevFlags extends NodeFlags {
  readonly port?: string
  readonly temporary?: boolean
  readonly nodes?: string
}

/** With `disconnect_timeout`, an application that a file watcher restarts does not wait for its previous session to expire. */
const DEFAULTS = { log_level: 'warn', auto_create_topics: 'true', disconnect_timeout: '1s' }

/** The maximum value of `--nodes`: about as many nodes as a laptop can run comfortably. */
const NODES_MAX = 9

export function addDev(program: Command): void {
  addNodeOptions(
    program
      .command('dev')
      .description('run a local development node that stores its data in ./tidemark-data and creates topics on first use'),
  )
    .option('--port <number>', 'port to listen on; 0 picks a free port')
    .option('--nodes <number>', 'run a cluster of this many nodes, one process each, on consecutive ports')
    .option('--temporary', 'store the data in a temporary directory that is deleted on exit')
    .action(dev)
}

async function dev(flags: DevFlags): Promise<void> {
  const start =
    flags.nodes === undefined
      ? (withData: DevFlags, dataLifetime: string) => run({ ...withData, ...listenOf(flags) }, dataLifetime)
      : runCluster
  if (!flags.temporary) return start(flags, 'survives restarts')
  if (flags.dataDir !== undefined) throw new TidemarkError('USAGE', '--temporary and --data-dir cannot be combined')
  const dataDir = mkdtempSync(join(tmpdir(), 'tidemark-'))
  try {
    await start({ ...flags, dataDir }, 'is deleted on exit')
  } finally {
    const { removeUnused } = await import('./temporary-data.ts')
    await removeUnused(dataDir)
  }
}

async function run(flags: NodeFlags, dataLifetime: string): Promise<void> {
  const [{ runNode }, { isLoopback, isWildcard, THIS_MACHINE }] = await Promise.all([
    import('./run-node.ts'),
    import('../../broker/config/setting-values.ts'),
  ])
  const withLocalWebhooks = await loadFromFlags(flags, { ...DEFAULTS, 'push.allow': THIS_MACHINE.join(',') })
  // Allow webhooks to localhost only if the node listens on loopback. Otherwise remote clients could use them to reach local services.
  const isLoopbackOnly = withLocalWebhooks.config.listen.every(({ host }) => isLoopback(host))
  const loaded = isLoopbackOnly ? withLocalWebhooks : await loadFromFlags(flags, DEFAULTS)
  checkLayout(loaded.config.dataDir, false)
  await runNode(loaded, (node) => {
    // A node that listens on a wildcard address is also reachable on loopback.
    const host = isWildcard(node.host) ? '127.0.0.1' : node.host
    const address = formatAddress(host, node.port)
    process.stdout.write(welcome([address], `its data is in ${loaded.config.dataDir} and ${dataLifetime}`))
  })
}

async function runCluster(flags: DevFlags, dataLifetime: string): Promise<void> {
  const count = wholeNumber(flags.nodes ?? '', '--nodes')
  if (count < 1 || count > NODES_MAX) throw new TidemarkError('USAGE', `--nodes must be between 1 and ${NODES_MAX}, not ${count}`)
  if (flags.listen !== undefined || flags.nodeId !== undefined || flags.advertise !== undefined)
    throw new TidemarkError('USAGE', '--nodes cannot be combined with --listen, --advertise or --node-id; use --port to choose the ports')
  const [{ startDevCluster }, { THIS_MACHINE }] = await Promise.all([
    import('./dev-cluster.ts'),
    import('../../broker/config/setting-values.ts'),
  ])
  const dataDir = flags.dataDir ?? DATA_DIR_DEFAULT
  checkLayout(dataDir, true)
  const port = flags.port === undefined ? PORT_DEFAULT : wholeNumber(flags.port, '--port')
  const cluster = await startDevCluster(count, {
    firstPort: port,
    dataDir,
    options: optionsOf(flags),
    program: commandName(),
    pushAllow: THIS_MACHINE.join(','),
  })
  const { addresses, processIds } = cluster
  process.stdout.write(welcome(addresses, `${count} nodes; their data is in ${dataDir} and ${dataLifetime}`))
  process.stdout.write(
    `To simulate a failure, kill one of the processes (nodes 1 to ${count}: ${processIds.join(', ')}). Its restart command is printed when it exits.\n\n`,
  )
  await cluster.ended
}

/** A single node and a cluster have different files, so one would start empty beside the data of the other. */
function checkLayout(dataDir: string, isCluster: boolean): void {
  const [hasNode, hasCluster] = ['.', 'node-1'].map((folder) => existsSync(join(dataDir, folder, 'meta.properties.json')))
  if (hasNode === hasCluster || hasCluster === isCluster) return
  const problem = isCluster ? 'a single node; omit --nodes' : 'a cluster; pass its number of --nodes'
  throw new TidemarkError('USAGE', `${dataDir} has the data of ${problem}, or choose another --data-dir`)
}

/** The options to forward to each node of the cluster. */
function optionsOf({ config, insecure, logLevel, logFormat, set = [] }: NodeFlags): string[] {
  const given = Object.entries({ '--config': config, '--log-level': logLevel, '--log-format': logFormat })
  return [
    ...given.flatMap(([name, value]) => (value === undefined ? [] : [name, value])),
    ...(insecure === true ? ['--insecure'] : []),
    ...set.flatMap((setting) => ['--set', setting]),
  ]
}

/** `--port` is shorthand for `--listen 127.0.0.1:PORT`. */
function listenOf(flags: DevFlags): { readonly listen?: string } {
  if (flags.port === undefined) return {}
  if (flags.listen !== undefined) throw new TidemarkError('USAGE', '--port and --listen cannot be combined')
  return { listen: `127.0.0.1:${wholeNumber(flags.port, '--port')}` }
}

function welcome(addresses: readonly string[], data: string): string {
  const [address = ''] = addresses
  const isCluster = addresses.length > 1
  const tidemark = isCluster ? commandName() : commandFor(address)
  // List all nodes, so that the example commands keep working when one node is down.
  const all = isCluster ? `  export TIDEMARK_BOOTSTRAP=${addresses.join(',')}\n` : ''
  return `
tidemark runs at ${addresses.join(', ')}; ${data}. Ctrl-C stops it.

Console: http://${address}/

In a second terminal, in this directory:

${all}  ${tidemark} topic create hello --partitions 3
  echo 'greeting:hello, world' | ${tidemark} produce hello --key-separator :
  ${tidemark} consume hello --offset start -e -f '%k -> %v\\n'

Health: http://${address}/healthz   Metrics: http://${address}/metrics

`
}
