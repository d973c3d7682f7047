/** TLS on the command line: the options that all commands have, and the files they name. */
import { readFileSync } from 'node:fs'
import { resolve } from 'node:path'
import { type Command, Option } from 'commander'
import type { TlsOptions } from '../../client/index.ts'
import { TidemarkError } from '../../protocol/errors.ts'

/** Names of files. All may be missing: then the authorities count that Node.js knows. */
export interface TlsFiles {
  readonly ca?: string
  readonly cert?: string
  readonly key?: string
}

/** As commander names the options. */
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
    .addOption(new Option('--tls-ca <file>', 'whose certificates to believe, as PEM').env('TIDEMARK_TLS_CA'))
    .addOption(
      new Option('--tls-cert <file>', 'certificate to show, as PEM: to nodes that want one; of the node itself').env('TIDEMARK_TLS_CERT'),
    )
    .addOption(new Option('--tls-key <file>', 'key of that certificate, as PEM').env('TIDEMARK_TLS_KEY'))
}

/** What was typed, without what the environment says. */
export function typedTlsFlags(program: Command): TlsFlags {
  const flags = program.opts<TlsFlags>()
  return Object.fromEntries(FLAGS.filter((name) => program.getOptionValueSource(name) === 'cli').map((name) => [name, flags[name]]))
}

/** Undefined: without TLS. The names become whole, so that they mean the same in another directory. */
export function tlsFilesOf({ tls, tlsCa, tlsCert, tlsKey }: TlsFlags): TlsFiles | undefined {
  const named = Object.entries({ ca: tlsCa, cert: tlsCert, key: tlsKey }).filter(([, path]) => path !== undefined && path !== '')
  if (!tls && named.length === 0) return undefined
  return Object.fromEntries(named.map(([name, path]) => [name, resolve(path as string)]))
}

/** The option of `connect`. Throws `USAGE` for a file that cannot be read. */
export function readTlsFiles(files: TlsFiles | undefined): false | TlsOptions {
  if (files === undefined) return false
  return Object.fromEntries(Object.entries(files).map(([name, path]) => [name, readPem(name, path as string)]))
}

function readPem(name: string, path: string): string {
  const wrong = (why: string, cause?: unknown): TidemarkError => new TidemarkError('USAGE', `--tls-${name}: ${path} ${why}`, { cause })
  let text: string
  try {
    text = readFileSync(path, 'utf8')
  } catch (error) {
    throw wrong(`cannot be read: ${(error as Error).message}`, error)
  }
  if (!text.includes('-----BEGIN ')) throw wrong('is no PEM')
  return text
}
