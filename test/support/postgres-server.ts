/** Private PostgreSQL and PgBouncer servers on loopback, run from the installed binaries. `.ci/install-postgresql` installs Debian's. */
import { execFile, spawn } from 'node:child_process'
import { randomBytes } from 'node:crypto'
import { once } from 'node:events'
import { chownSync, existsSync, globSync, mkdtempSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { delimiter, join } from 'node:path'
import { promisify } from 'node:util'
import { freePort } from './node-process.ts'

export const POSTGRES_MISSING = 'PostgreSQL is not installed; run .ci/install-postgresql, or put initdb and postgres on the PATH'
export const PGBOUNCER_MISSING = 'PgBouncer is not installed; run .ci/install-postgresql, or put pgbouncer on the PATH'

/** Both servers refuse to run as root. */
const NOBODY = 65_534

/** Runs the server until standard input closes, so that it also stops if the test process is killed. `$0` is the stop signal. */
const SUPERVISOR = 'exec 3<&0; "$@" & server=$!; (read -r _ <&3; kill -s "$0" $server) >/dev/null 2>&1 & wait $server'

export interface PostgresServer {
  /** The connection string of the superuser. */
  readonly url: string
  close(): Promise<void>
}

/** Starts a server. If PostgreSQL is not installed, throws in CI and returns undefined elsewhere. */
export async function startPostgres(overrides: readonly string[] = []): Promise<PostgresServer | undefined> {
  const binaries = findBinaries(['initdb', 'postgres'], POSTGRES_MISSING)
  if (binaries === undefined) return undefined
  const [password, port] = [randomBytes(16).toString('hex'), await freePort()]
  const init = ['--pgdata=data', '--username=postgres', '--pwfile=password', '--auth=md5', '--no-sync', '--no-locale', '--encoding=UTF8']
  const settings = [`port=${port}`, 'listen_addresses=127.0.0.1', 'unix_socket_directories=', 'fsync=off', 'deadlock_timeout=50ms']
  const close = await startServer({
    files: { password },
    prepare: (options) => promisify(execFile)(join(binaries, 'initdb'), init, options),
    command: [join(binaries, 'postgres'), '-D', 'data', ...[...settings, ...overrides].flatMap((setting) => ['-c', setting])],
    readyText: 'ready to accept connections',
    stopSignal: 'QUIT',
  })
  return { url: `postgres://postgres:${password}@127.0.0.1:${port}/postgres`, close }
}

/** Starts PgBouncer in transaction mode in front of a server. If it is not installed, behaves like `startPostgres`. */
export async function startPgBouncer(serverUrl: string, settings: readonly string[]): Promise<PostgresServer | undefined> {
  const binaries = findBinaries(['pgbouncer'], PGBOUNCER_MISSING)
  if (binaries === undefined) return undefined
  const url = new URL(serverUrl)
  const databases = ['[databases]', `postgres = host=127.0.0.1 port=${url.port}`]
  url.port = String(await freePort())
  const listener = ['listen_addr = 127.0.0.1', `listen_port = ${url.port}`, 'unix_socket_dir =', 'auth_type = md5', 'auth_file = users']
  const config = [...databases, '[pgbouncer]', ...listener, 'pool_mode = transaction', ...settings, ''].join('\n')
  const close = await startServer({
    files: { config, users: `"${url.username}" "${url.password}"\n` },
    command: [join(binaries, 'pgbouncer'), 'config'],
    readyText: 'process up',
    stopSignal: 'KILL',
  })
  return { url: url.href, close }
}

function findBinaries(names: readonly string[], missing: string): string | undefined {
  const candidates = [...globSync('/usr/lib/postgresql/*/bin'), '/usr/sbin', ...(process.env['PATH'] ?? '').split(delimiter)]
  const found = candidates.find((directory) => names.every((name) => existsSync(join(directory, name))))
  if (found === undefined && (process.env['CI'] ?? '') !== '') throw new Error(missing)
  return found
}

interface ServerPlan {
  readonly files: Readonly<Record<string, string>>
  readonly prepare?: (options: { readonly cwd: string }) => Promise<unknown>
  readonly command: readonly string[]
  readonly readyText: string
  readonly stopSignal: string
}

/** Runs a server in a temporary directory. Returns a function that stops it and removes the directory. */
async function startServer({ files, prepare, command, readyText, stopSignal }: ServerPlan): Promise<() => Promise<void>> {
  const directory = mkdtempSync(join(tmpdir(), 'tidemark-postgres-'))
  const remove = (): void => rmSync(directory, { recursive: true, force: true })
  const isRoot = process.getuid?.() === 0
  const options = { cwd: directory, ...(isRoot && { uid: NOBODY, gid: NOBODY }) }
  try {
    for (const [name, text] of Object.entries(files)) writeFileSync(join(directory, name), text)
    if (isRoot) for (const name of ['.', ...Object.keys(files)]) chownSync(join(directory, name), NOBODY, NOBODY)
    await prepare?.(options)
    const server = spawn('sh', ['-c', SUPERVISOR, stopSignal, ...command], { ...options, stdio: ['pipe', 'ignore', 'pipe'] })
    const exited = once(server, 'exit')
    await new Promise<void>((resolve, reject) => {
      let log = ''
      server.stderr.on('data', (chunk: Buffer) => {
        log += String(chunk)
        if (log.includes(readyText)) resolve()
      })
      exited.then(() => reject(new Error(`${command[0]} did not start: ${log}`)), reject)
    })
    server.stderr.removeAllListeners('data').resume()
    return async () => {
      server.stdin.end()
      await exited
      remove()
    }
  } catch (error) {
    remove()
    throw error
  }
}
