/** `tidemark context …`: gives names to clusters, so that nobody has to type their addresses. */
import type { Command } from 'commander'
import { TidemarkError } from '../../protocol/errors.ts'
import { nearestName } from '../../protocol/topic-config.ts'
import { BOOTSTRAP_DEFAULT, type GlobalOptions, TALKS_TO_NOBODY } from './connect.ts'
import { type Contexts, type KnownCluster, readContexts, writeContexts } from './contexts-file.ts'
import { chooseLogin, type LoginFlags, readLogin, typedLogin } from './auth-options.ts'
import { note, printRows } from '../terminal/output.ts'
import { readTlsFiles, type TlsFiles, tlsFilesOf, typedTlsFlags } from './tls-options.ts'

export function addContexts(program: Command): void {
  const context = program.command('context').description('clusters by name')
  context
    .command('add <name> [addresses]')
    .description(
      'remember the addresses of a cluster, with the options for TLS and logging in given here; the first one is used from then on',
    )
    .action((name: string, addresses: string | undefined) =>
      add(name, addresses ?? typedBootstrap(program), tlsFilesOf(typedTlsFlags(program)), typedLogin(program)),
    )
  context.command('use <name>').description('talk to this cluster from now on').action(use)
  context
    .command('list')
    .description('the clusters that are remembered')
    .action((_flags: object, command: Command) => list(command.optsWithGlobals()))
  context.command('remove <name>').description('forget a cluster').action(remove)
  program.hook('preAction', (_program, command) => {
    if (!TALKS_TO_NOBODY.has(topLevelName(command))) chooseCluster(program)
  })
}

/** Throws `USAGE` when nobody has said where the cluster is. */
function typedBootstrap(program: Command): string {
  if (program.getOptionValueSource('bootstrap') === 'cli') return program.getOptionValue('bootstrap') as string
  throw new TidemarkError('USAGE', 'say where the cluster is: the addresses of its nodes are missing')
}

/** The addresses of the cluster in use. Undefined: there is none, or the file cannot be read. */
export function currentAddresses(): string | undefined {
  try {
    return clusterInUse(readContexts())?.addresses
  } catch {
    return undefined
  }
}

/** A flag beats the environment, the environment beats the context in use, and that beats the default address. */
function chooseCluster(program: Command): void {
  const source = program.getOptionValueSource('bootstrap')
  const { context } = program.opts<{ readonly context?: string }>()
  const contextSource = program.getOptionValueSource('context')
  if (source === 'cli' && contextSource === 'cli') throw new TidemarkError('USAGE', 'either --bootstrap or --context')
  if (source === 'cli' || (source === 'env' && contextSource !== 'cli')) {
    chooseLogin(program, undefined)
    return
  }
  const cluster = context === undefined ? clusterInUse(readContexts()) : clusterOf(readContexts(), context)
  program.setOptionValueWithSource('bootstrap', cluster?.addresses ?? BOOTSTRAP_DEFAULT, 'config')
  chooseLogin(program, cluster?.login)
  if (cluster?.tls === undefined) return
  const { ca, cert, key } = cluster.tls
  program.setOptionValueWithSource('tls', true, 'config')
  for (const [name, value] of Object.entries({ tlsCa: ca, tlsCert: cert, tlsKey: key }))
    if (program.getOptionValueSource(name) === undefined) program.setOptionValueWithSource(name, value, 'config')
}

function topLevelName(command: Command): string {
  return command.parent === null || command.parent.parent === null ? command.name() : topLevelName(command.parent)
}

function clusterInUse({ current, clusters }: Contexts): KnownCluster | undefined {
  return current === undefined ? undefined : clusters.get(current)
}

function clusterOf({ clusters }: Contexts, name: string): KnownCluster {
  const cluster = clusters.get(name)
  if (cluster !== undefined) return cluster
  const nearest = nearestName(name, [...clusters.keys()])
  throw new TidemarkError('USAGE', `no context named ${JSON.stringify(name)}${nearest === undefined ? '' : `; did you mean ${nearest}?`}`)
}

async function add(name: string, addresses: string, tls: TlsFiles | undefined, login: LoginFlags | undefined): Promise<void> {
  const { parseBootstrap } = await import('../../client/addresses.ts')
  const { current, clusters } = readContexts()
  readTlsFiles(tls)
  // A file that cannot be read is noticed now. A password without one is asked for each time.
  if (login?.passwordFile !== undefined || login?.tokenFile !== undefined) await readLogin(login, false)
  writeContexts({
    current: current ?? name,
    clusters: new Map([...clusters, [name, { addresses: parseBootstrap(addresses).join(','), tls, login }]]),
  })
  note(`${name} is ${addresses}${current === undefined ? ' and in use' : ''}`)
}

function use(name: string): void {
  const contexts = readContexts()
  const { addresses } = clusterOf(contexts, name)
  writeContexts({ ...contexts, current: name })
  note(`${name} (${addresses}) is in use`)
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
  note(`${name} is forgotten`)
}
