/** Reads and writes the user's saved contexts: `tidemark/contexts.json` in $XDG_CONFIG_HOME, ~/.config or %APPDATA%. */
import { mkdirSync, readFileSync, renameSync, writeFileSync } from 'node:fs'
import { homedir } from 'node:os'
import { dirname, join } from 'node:path'
import { TidemarkError } from '../../protocol/errors.ts'
import { decodeText } from '../../protocol/text/text-files.ts'
import type { TlsFiles } from './tls-options.ts'
import type { AuthFlags } from './auth-options.ts'
import { retryWhileBusySync } from '../../runtime/busy-files.ts'

export interface KnownCluster {
  readonly addresses: string
  /** The paths of the TLS files. Undefined for plaintext connections. */
  readonly tls?: TlsFiles | undefined
  /** The user name and the path of the password or token file. Undefined for anonymous access. */
  readonly login?: AuthFlags | undefined
}

export interface Contexts {
  /** The name of the cluster that commands use by default. */
  readonly current: string | undefined
  /** The saved clusters, keyed by context name. */
  readonly clusters: ReadonlyMap<string, KnownCluster>
}

/** Reads the saved contexts. A missing file means that there are none. Throws `INVALID_CONFIG` if the file cannot be read or parsed. */
export function readContexts(): Contexts {
  const path = contextsFile()
  try {
    const { current, clusters, tls, logins } = JSON.parse(decodeText(readFileSync(path), path)) as Readonly<Record<string, unknown>>
    const files = new Map(Object.entries((tls ?? {}) as object))
    const users = new Map(Object.entries((logins ?? {}) as object))
    const entries = Object.entries((clusters ?? {}) as object)
      .filter((entry): entry is [string, string] => typeof entry[1] === 'string')
      .map(([name, addresses]) => [name, { addresses, tls: tlsOf(files.get(name)), login: loginOf(users.get(name)) }] as const)
    return { current: typeof current === 'string' ? current : undefined, clusters: new Map(entries) }
  } catch (error) {
    if (TidemarkError.is(error)) throw error
    if ((error as NodeJS.ErrnoException).code === 'ENOENT') return { current: undefined, clusters: new Map() }
    throw new TidemarkError('INVALID_CONFIG', `${path} cannot be read: ${(error as Error).message}; fix or delete the file`, {
      cause: error,
    })
  }
}

function tlsOf(found: unknown): TlsFiles | undefined {
  return pickStrings(found, ['ca', 'cert', 'key'])
}

function loginOf(found: unknown): AuthFlags | undefined {
  return pickStrings(found, ['user', 'passwordFile', 'tokenFile'])
}

function pickStrings(found: unknown, names: readonly string[]): Readonly<Record<string, string>> | undefined {
  if (typeof found !== 'object' || found === null) return undefined
  const texts = Object.entries(found).filter((entry): entry is [string, string] => typeof entry[1] === 'string')
  return Object.fromEntries(texts.filter(([name]) => names.includes(name)))
}

/** Saves the contexts. Replaces the file atomically, so a crash cannot leave it partially written. */
export function writeContexts({ current, clusters }: Contexts): void {
  const path = contextsFile()
  const temporaryPath = `${path}.${process.pid}`
  mkdirSync(dirname(path), { recursive: true, mode: 0o700 })
  const addresses = [...clusters].map(([name, cluster]) => [name, cluster.addresses])
  const tls = [...clusters].flatMap(([name, cluster]) => (cluster.tls === undefined ? [] : [[name, cluster.tls]]))
  const logins = [...clusters].flatMap(([name, { login }]) => (login === undefined ? [] : [[name, login]]))
  // `tls` and `logins` are stored as separate top-level keys, so that older versions can still read the file and simply ignore those keys.
  const content = {
    current,
    clusters: Object.fromEntries(addresses),
    ...(tls.length > 0 && { tls: Object.fromEntries(tls) }),
    ...(logins.length > 0 && { logins: Object.fromEntries(logins) }),
  }
  writeFileSync(temporaryPath, `${JSON.stringify(content, undefined, 2)}\n`, { mode: 0o600 })
  retryWhileBusySync(() => renameSync(temporaryPath, path))
}

function contextsFile(): string {
  const config = process.platform === 'win32' ? process.env.APPDATA : process.env.XDG_CONFIG_HOME
  return join(config || join(homedir(), '.config'), 'tidemark', 'contexts.json')
}
