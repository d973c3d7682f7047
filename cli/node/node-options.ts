/** Loads the settings of a node from flags, the environment and a file. */
import { existsSync, readFileSync } from 'node:fs'
import type { Command } from 'commander'
import type { LoadedConfig } from '../../broker/config/config.ts'
import { TidemarkError } from '../../protocol/errors.ts'
import { decodeText } from '../../protocol/text/text-files.ts'
import { collect, pairOf } from '../terminal/arguments.ts'
import { type TlsFlags, explicitTlsFlags } from '../connection/tls-options.ts'

const FILE_DEFAULT = 'tidemark.yaml'

export interface NodeFlags extends Omit<TlsFlags, 'tls'> {
  readonly config?: string
  readonly listen?: string
  readonly advertise?: string
  readonly dataDir?: string
  readonly nodeId?: string
  readonly cores?: string
  readonly insecure?: boolean
  readonly logLevel?: string
  readonly logFormat?: string
  readonly set?: readonly string[]
}

export function addNodeOptions(command: Command): Command {
  return command
    .option('--config <file>', `YAML configuration file (default: ./${FILE_DEFAULT} if it exists)`)
    .option('--listen <address>', 'address and port to listen on')
    .option('--advertise <address>', 'address that clients and other nodes connect to')
    .option('--data-dir <directory>', 'data directory')
    .option('--node-id <number>', 'id of this node, unique in the cluster')
    .option('--insecure', 'allow listening on non-loopback addresses without TLS and authentication')
    .option('--log-level <level>', 'debug, info, warn, error or silent')
    .option('--log-format <format>', 'auto, json or pretty')
    .option('--set <key=value>', 'set any setting listed by `tidemark config describe`; may be repeated', collect)
}

/**
 * Collects the flags of a command that configures a node. For these commands, the global `--tls-*` options set the node's TLS settings
 * instead of configuring a client connection.
 */
export function nodeFlagsOf(command: Command): NodeFlags {
  let program = command
  while (program.parent !== null) program = program.parent
  return { ...command.opts<NodeFlags>(), ...explicitTlsFlags(program) }
}

/** Loads and validates the settings. `defaults` are command-specific defaults, which flags, the environment and the file override. */
export async function loadFromFlags(flags: NodeFlags, defaults: Readonly<Record<string, string>> = {}): Promise<LoadedConfig> {
  const { loadNodeConfig } = await import('../../broker/config/config.ts')
  const filePath = flags.config ?? (existsSync(FILE_DEFAULT) ? FILE_DEFAULT : undefined)
  const file = filePath === undefined ? undefined : await readYaml(filePath)
  return loadNodeConfig({
    flags: settingsOf(flags),
    defaults,
    environment: process.env,
    file,
    ...(filePath !== undefined && { filePath }),
  })
}

function settingsOf(flags: NodeFlags): Record<string, string> {
  const named = {
    listen: flags.listen,
    advertise: flags.advertise,
    data_dir: flags.dataDir,
    node_id: flags.nodeId,
    cores: flags.cores,
    insecure: flags.insecure === undefined ? undefined : String(flags.insecure),
    'tls.cert': flags.tlsCert,
    'tls.key': flags.tlsKey,
    'tls.ca': flags.tlsCa,
    log_level: flags.logLevel,
    log_format: flags.logFormat,
  }
  const given = Object.entries(named).filter((entry): entry is [string, string] => entry[1] !== undefined)
  return { ...Object.fromEntries((flags.set ?? []).map(pairOf)), ...Object.fromEntries(given) }
}

/** Nested aliases expand exponentially, so only a small limit bounds the size of the settings. */
const ALIASES_MAX = 20

async function readYaml(path: string): Promise<unknown> {
  const [{ loadAll, YAMLException }, { explainSyntaxError }] = await Promise.all([import('js-yaml'), import('../terminal/yaml-text.ts')])
  try {
    const documents = loadAll(decodeText(readFileSync(path), path), { maxAliases: ALIASES_MAX }).filter((document) => document !== null)
    if (documents.length > 1) throw new TidemarkError('INVALID_CONFIG', `${path} has more than one YAML document: merge them`)
    return documents[0]
  } catch (error) {
    if (TidemarkError.is(error)) throw error
    const why =
      error instanceof YAMLException && error.mark !== undefined
        ? `line ${error.mark.line + 1}, column ${error.mark.column + 1}: ${explainSyntaxError(error)}`
        : (error as Error).message
    throw new TidemarkError('INVALID_CONFIG', `${path} cannot be read: ${why}`)
  }
}
