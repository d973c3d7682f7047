/** The global TLS options, and reading the PEM files that they refer to. */
import { readFileSync } from 'node:fs'
import { resolve } from 'node:path'
import { type Command, Option } from 'commander'
import type { TlsOptions } from '../../client/index.ts'
import { TidemarkError } from '../../protocol/errors.ts'

/** The paths of the PEM files for a TLS connection, all optional. Without `ca`, the CAs built into Node.js are trusted. */
export interface TlsFiles {
  readonly ca?: string
  readonly cert?: string
  readonly key?: string
}

/** The values of the `--tls` and `--tls-*` options, as commander parses them. */
export interface TlsFlags {
  readonly tls?: boolean
  readonly tlsCa?: string
  readonly tlsCert?: string
  readonly tlsKey?: string
}

const FLAGS = ['tls', 'tlsCa', 'tlsCert', 'tlsKey'] as const

export function addTlsOptions(program: Command): Command {
  return program
    .addOption(new Option('--tls', 'connect with TLS (env: TIDEMARK_TLS=true)').default(process.env.TIDEMARK_TLS === 'true' || undefined))
    .addOption(new Option('--tls-ca <file>', 'CA certificates to trust (PEM)').env('TIDEMARK_TLS_CA'))
    .addOption(
      new Option('--tls-cert <file>', "client certificate for mTLS, or the node's certificate when running a node (PEM)").env(
        'TIDEMARK_TLS_CERT',
      ),
    )
    .addOption(new Option('--tls-key <file>', 'private key for --tls-cert (PEM)').env('TIDEMARK_TLS_KEY'))
}

/** Returns the TLS options that were given on the command line. Environment variables are ignored. */
export function explicitTlsFlags(program: Command): TlsFlags {
  const flags = program.opts<TlsFlags>()
  return Object.fromEntries(FLAGS.filter((name) => program.getOptionValueSource(name) === 'cli').map((name) => [name, flags[name]]))
}

/**
 * Returns the paths from the TLS options, or undefined if TLS is off. Paths are made absolute so that they stay valid in another working
 * directory.
 */
export function tlsFilesOf({ tls, tlsCa, tlsCert, tlsKey }: TlsFlags): TlsFiles | undefined {
  const named = Object.entries({ ca: tlsCa, cert: tlsCert, key: tlsKey }).filter(([, path]) => path !== undefined && path !== '')
  if (!tls && named.length === 0) return undefined
  return Object.fromEntries(named.map(([name, path]) => [name, resolve(path as string)]))
}

/** Returns the `tls` option for `connect`. Throws `USAGE` if a file is unreadable. */
export function readTlsFiles(files: TlsFiles | undefined): false | TlsOptions {
  if (files === undefined) return false
  return Object.fromEntries(Object.entries(files).map(([name, path]) => [name, readPem(name, path as string)]))
}

function readPem(name: string, path: string): string {
  const invalidFile = (why: string, cause?: unknown): TidemarkError =>
    new TidemarkError('USAGE', `--tls-${name}: ${path} ${why}`, { cause })
  let text: string
  try {
    text = readFileSync(path, 'utf8')
  } catch (error) {
    throw invalidFile(`cannot be read: ${(error as Error).message}`, error)
  }
  if (!text.includes('-----BEGIN ')) throw invalidFile('is not a PEM file')
  return text
}
