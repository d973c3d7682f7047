/** `tidemark context`: saves the connection settings of clusters under names. */
import type { Command } from 'commander'
import { TidemarkError } from '../../protocol/errors.ts'
import { BOOTSTRAP_DEFAULT, type GlobalOptions, COMMANDS_WITHOUT_CONTEXT } from './connect.ts'
import { type Contexts, type KnownCluster, readContexts, writeContexts } from './contexts-file.ts'
import { selectCredentials, type AuthFlags, readCredentials, explicitAuthFlags } from './auth-options.ts'
import { note, printRows } from '../terminal/output.ts'
import { readTlsFiles, type TlsFiles, tlsFilesOf, explicitTlsFlags } from './tls-options.ts'
import { nearestName } from '../../protocol/naming/nearest-name.ts'

export function addContexts(program: Command): void {
  const context = program
    .command('context')
    .description('manage saved connection settings for clusters')
    .addHelpText(
      'after',
      `
Contexts are stored in tidemark/contexts.json under $XDG_CONFIG_HOME, ~/.config or %APPDATA%. They contain the
paths of secrets, not the secrets. The cluster is chosen by --bootstrap or --context, then TIDEMARK_BOOTSTRAP,
then TIDEMARK_CONTEXT, then the default context.`,
    )
  context
    .command('add <name> [addresses]')
    .description(
      'save the addresses of a cluster with the TLS and authentication options given here; the first context becomes the default',
    )
    .action((name: string, addresses: string | undefined) =>
      add(name, addresses ?? explicitBootstrap(program), tlsFilesOf(explicitTlsFlags(program)), explicitAuthFlags(program)),
    )
  context.command('use <name>').description('make a context the default').action(use)
  context
    .command('list')
    .description('list the saved contexts')
    .action((_flags: object, command: Command) => list(command.optsWithGlobals()))
  context.command('remove <name>').description('delete a saved context').action(remove)
  program.hook('preAction', (_program, command) => {
    if (!COMMANDS_WITHOUT_CONTEXT.has(topLevelName(command))) chooseCluster(program)
  })
}

/** Returns the value of `--bootstrap`. Throws `USAGE` unless it was given on the command line. */
function explicitBootstrap(program: Command): string {
  if (program.getOptionValueSource('bootstrap') === 'cli') return program.getOptionValue('bootstrap') as string
  throw new TidemarkError('USAGE', 'the cluster addresses are missing: pass them as an argument or with --bootstrap')
}

/** The addresses of the current context. Undefined if there is none or the file is unreadable. */
export function currentAddresses(): string | undefined {
  try {
    return currentCluster(readContexts())?.addresses
  } catch {
    return undefined
  }
}

/**
 * Selects the cluster to connect to, with its credentials and TLS files. Precedence: flags, environment, current context, default address.
 */
function chooseCluster(program: Command): void {
  const source = program.getOptionValueSource('bootstrap')
  const { context } = program.opts<{ readonly context?: string }>()
  const contextSource = program.getOptionValueSource('context')
  if (source === 'cli' && contextSource === 'cli') throw new TidemarkError('USAGE', '--bootstrap and --context cannot be combined')
  if (source === 'cli' || (source === 'env' && contextSource !== 'cli')) {
    selectCredentials(program, undefined)
    return
  }
  const cluster = context === undefined ? currentCluster(readContexts()) : clusterOf(readContexts(), context)
  program.setOptionValueWithSource('bootstrap', cluster?.addresses ?? BOOTSTRAP_DEFAULT, 'config')
  selectCredentials(program, cluster?.login)
  if (cluster?.tls === undefined) return
  const { ca, cert, key } = cluster.tls
  program.setOptionValueWithSource('tls', true, 'config')
  for (const [name, value] of Object.entries({ tlsCa: ca, tlsCert: cert, tlsKey: key }))
    if (program.getOptionValueSource(name) === undefined) program.setOptionValueWithSource(name, value, 'config')
}

function topLevelName(command: Command): string {
  return command.parent === null || command.parent.parent === null ? command.name() : topLevelName(command.parent)
}

function currentCluster({ current, clusters }: Contexts): KnownCluster | undefined {
  return current === undefined ? undefined : clusters.get(current)
}

function clusterOf({ clusters }: Contexts, name: string): KnownCluster {
  const cluster = clusters.get(name)
  if (cluster !== undefined) return cluster
  const nearest = nearestName(name, [...clusters.keys()])
  throw new TidemarkError('USAGE', `no context named ${JSON.stringify(name)}${nearest === undefined ? '' : `; did you mean ${nearest}?`}`)
}

async function add(name: string, addresses: string, tls: TlsFiles | undefined, login: AuthFlags | undefined): Promise<void> {
  const { parseBootstrap } = await import('../../client/addresses.ts')
  const { current, clusters } = readContexts()
  readTlsFiles(tls)
  // Fail now if a credentials file is unreadable. Without a file, each command prompts for the password.
  if (login?.passwordFile !== undefined || login?.tokenFile !== undefined) await readCredentials(login, false)
  writeContexts({
    current: current ?? name,
    clusters: new Map([...clusters, [name, { addresses: parseBootstrap(addresses).join(','), tls, login }]]),
  })
  note(`saved context ${name} (${addresses})${current === undefined ? ' as the default' : ''}`)
}

function use(name: string): void {
  const contexts = readContexts()
  const { addresses } = clusterOf(contexts, name)
  writeContexts({ ...contexts, current: name })
  note(`using context ${name} (${addresses})`)
}

async function list(options: GlobalOptions): Promise<void> {
  const { current, clusters } = readContexts()
  await printRows(
    [...clusters].map(([name, { addresses }]) => ({ name, bootstrap: addresses, current: name === current ? 'yes' : '' })),
    options.output,
  )
}

function remove(name: string): void {
  const contexts = readContexts()
  clusterOf(contexts, name)
  const clusters = new Map([...contexts.clusters].filter(([other]) => other !== name))
  writeContexts({ current: contexts.current === name ? undefined : contexts.current, clusters })
  note(`removed context ${name}`)
}
