/** A private PostgreSQL server on loopback, run from the installed binaries. `.ci/install-postgresql` installs Debian's. */
import { execFile, spawn } from 'node:child_process'
import { randomBytes } from 'node:crypto'
import { once } from 'node:events'
import { chownSync, existsSync, globSync, mkdtempSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { delimiter, join } from 'node:path'
import { promisify } from 'node:util'
import { freePort } from '../../support/node-process.ts'

export const POSTGRES_MISSING = 'PostgreSQL is not installed; run .ci/install-postgresql, or put initdb and postgres on the PATH'

/** PostgreSQL refuses to run as root. */
const NOBODY = 65_534

/** Runs the server until standard input closes, so that it also stops if the test process is killed. */
const SUPERVISOR = 'exec 3<&0; "$@" & server=$!; (read -r _ <&3; kill -QUIT $server) >/dev/null 2>&1 & wait $server'

export interface PostgresServer {
  /** The connection string of the superuser. */
  readonly url: string
  close(): Promise<void>
}

/** Starts a server. If PostgreSQL is not installed, throws in CI and returns undefined elsewhere. */
export async function startPostgres(): Promise<PostgresServer | undefined> {
  const candidates = [...globSync('/usr/lib/postgresql/*/bin'), ...(process.env['PATH'] ?? '').split(delimiter)]
  const binaries = candidates.find((directory) => ['initdb', 'postgres'].every((name) => existsSync(join(directory, name))))
  if (binaries === undefined) {
    if ((process.env['CI'] ?? '') !== '') throw new Error(POSTGRES_MISSING)
    return undefined
  }
  const directory = mkdtempSync(join(tmpdir(), 'tidemark-postgres-'))
  const remove = (): void => rmSync(directory, { recursive: true, force: true })
  try {
    return await startIn(directory, binaries, remove)
  } catch (error) {
    remove()
    throw error
  }
}

async function startIn(directory: string, binaries: string, remove: () => void): Promise<PostgresServer> {
  const isRoot = process.getuid?.() === 0
  const options = { cwd: directory, ...(isRoot && { uid: NOBODY, gid: NOBODY }) }
  const password = randomBytes(16).toString('hex')
  writeFileSync(join(directory, 'password'), password)
  if (isRoot) for (const path of [directory, join(directory, 'password')]) chownSync(path, NOBODY, NOBODY)
  const init = ['--pgdata=data', '--username=postgres', '--pwfile=password', '--auth=md5', '--no-sync', '--no-locale', '--encoding=UTF8']
  await promisify(execFile)(join(binaries, 'initdb'), init, options)
  const port = await freePort()
  const settings = [`port=${port}`, 'listen_addresses=127.0.0.1', 'unix_socket_directories=', 'fsync=off', 'deadlock_timeout=50ms']
  const command = [join(binaries, 'postgres'), '-D', 'data', ...settings.flatMap((setting) => ['-c', setting])]
  const server = spawn('sh', ['-c', SUPERVISOR, 'sh', ...command], { ...options, stdio: ['pipe', 'ignore', 'pipe'] })
  const exited = once(server, 'exit')
  await new Promise<void>((resolve, reject) => {
    let log = ''
    server.stderr.on('data', (chunk: Buffer) => {
      log += String(chunk)
      if (log.includes('ready to accept connections')) resolve()
    })
    exited.then(() => reject(new Error(`PostgreSQL did not start: ${log}`)), reject)
  })
  server.stderr.removeAllListeners('data').resume()
  return {
    url: `postgres://postgres:${password}@127.0.0.1:${port}/postgres`,
    async close() {
      server.stdin.end()
      await exited
      remove()
    },
  }
}
