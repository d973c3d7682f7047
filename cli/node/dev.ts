/** `tidemark dev`: starts a local node, or a few, with default settings and topics that create themselves, and says what to type next. */
import { mkdtempSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import type { Command } from 'commander'
import { formatAddress } from '../../protocol/addresses.ts'
import { TidemarkError } from '../../protocol/errors.ts'
import { wholeNumber } from '../terminal/arguments.ts'
import { commandFor, commandName } from '../command-line.ts'
import { addNodeOptions, loadFromFlags, type NodeFlags } from './node-options.ts'

/** For a cluster. A single node takes it from its settings. */
const DATA_DIR_DEFAULT = './tidemark-data'
const PORT_DEFAULT = 9092

interface DevFlags extends NodeFlags {
  readonly port?: string
  readonly temporary?: boolean
  readonly nodes?: string
}

const DEFAULTS = { log_level: 'warn', auto_create_topics: 'true' }

/** As many as a laptop runs without trouble. */
const NODES_MAX = 9

export function addDev(program: Command): void {
  addNodeOptions(program.command('dev').description('run a local node, its data kept in ./tidemark-data'))
    .option('--port <number>', 'the port to listen on; 0 takes any free one')
    .option('--nodes <number>', 'run a cluster of so many nodes, each a process of its own, on this port and those behind it')
    .option('--temporary', 'keep the data in a temporary directory, removed when the node stops')
    .action(dev)
}

async function dev(flags: DevFlags): Promise<void> {
  const start =
    flags.nodes === undefined ? (withData: DevFlags, fate: string) => run({ ...withData, ...listenOf(flags) }, fate) : runCluster
  if (!flags.temporary) return start(flags, 'survives restarts')
  if (flags.dataDir !== undefined) throw new TidemarkError('USAGE', 'either --temporary or --data-dir')
  const dataDir = mkdtempSync(join(tmpdir(), 'tidemark-'))
  try {
    await start({ ...flags, dataDir }, 'is gone when it stops')
  } finally {
    const { removeUnused } = await import('./temporary-data.ts')
    await removeUnused(dataDir)
  }
}

async function run(flags: NodeFlags, fate: string): Promise<void> {
  const [{ runNode }, { isLoopback, isWildcard, THIS_MACHINE }] = await Promise.all([
    import('./run-node.ts'),
    import('../../broker/config/setting-values.ts'),
  ])
  const forTrying = await loadFromFlags(flags, { ...DEFAULTS, 'push.allow': THIS_MACHINE.join(',') })
  // Whoever comes from elsewhere must not reach what only this machine does.
  const isForThisMachine = forTrying.config.listen.every(({ host }) => isLoopback(host))
  const loaded = isForThisMachine ? forTrying : await loadFromFlags(flags, DEFAULTS)
  await runNode(loaded, (node) => {
    // A node that listens on every address is reached on this one, too.
    const host = isWildcard(node.host) ? '127.0.0.1' : node.host
    const address = formatAddress(host, node.port)
    process.stdout.write(welcome([address], `its data is in ${loaded.config.dataDir} and ${fate}`))
  })
}

async function runCluster(flags: DevFlags, fate: string): Promise<void> {
  const count = wholeNumber(flags.nodes ?? '', '--nodes')
  if (count < 1 || count > NODES_MAX) throw new TidemarkError('USAGE', `--nodes is 1 to ${NODES_MAX}, not ${count}`)
  if (flags.listen !== undefined || flags.nodeId !== undefined || flags.advertise !== undefined)
    throw new TidemarkError('USAGE', 'with --nodes, say where with --port')
  const [{ startDevCluster }, { THIS_MACHINE }] = await Promise.all([
    import('./dev-cluster.ts'),
    import('../../broker/config/setting-values.ts'),
  ])
  const dataDir = flags.dataDir ?? DATA_DIR_DEFAULT
  const port = flags.port === undefined ? PORT_DEFAULT : wholeNumber(flags.port, '--port')
  const cluster = await startDevCluster(count, {
    firstPort: port,
    dataDir,
    options: optionsOf(flags),
    program: commandName(),
    pushAllow: THIS_MACHINE.join(','),
  })
  const { addresses, processIds } = cluster
  process.stdout.write(welcome(addresses, `${count} nodes; their data is in ${dataDir} and ${fate}`))
  process.stdout.write(
    `To see one of them fail, kill its process (nodes 1 to ${count}: ${processIds.join(', ')}); how to start it again is said then.\n\n`,
  )
  await cluster.ended
}

/** The options that are passed on to each node of a cluster. */
function optionsOf({ config, insecure, logLevel, logFormat, set = [] }: NodeFlags): string[] {
  const given = Object.entries({ '--config': config, '--log-level': logLevel, '--log-format': logFormat })
  return [
    ...given.flatMap(([name, value]) => (value === undefined ? [] : [name, value])),
    ...(insecure === true ? ['--insecure'] : []),
    ...set.flatMap((setting) => ['--set', setting]),
  ]
}

/** `--port` is short for `--listen` with an address of this machine. */
function listenOf(flags: DevFlags): { readonly listen?: string } {
  if (flags.port === undefined) return {}
  if (flags.listen !== undefined) throw new TidemarkError('USAGE', 'either --port or --listen')
  return { listen: `127.0.0.1:${wholeNumber(flags.port, '--port')}` }
}

function welcome(addresses: readonly string[], data: string): string {
  const [address = ''] = addresses
  const isCluster = addresses.length > 1
  const tidemark = isCluster ? commandName() : commandFor(address)
  // With the address of one node only, the whole cluster would seem to be gone when that node is.
  const all = isCluster ? `  export TIDEMARK_BOOTSTRAP=${addresses.join(',')}\n` : ''
  return `
tidemark runs at ${addresses.join(', ')}; ${data}. Ctrl-C stops it.

Look at it: http://${address}/

In a second terminal, in this directory:

${all}  ${tidemark} topic create hello --partitions 3
  echo 'greeting:hello, world' | ${tidemark} produce hello --key-separator :
  ${tidemark} consume hello --offset start -e -f '%k -> %v\\n'

Health: http://${address}/healthz   Metrics: http://${address}/metrics

`
}
