/** Installs clients in `node_modules/.cache/`, and reinstalls one when its version or sources change. */
import { spawn, spawnSync } from 'node:child_process'
import { createHash } from 'node:crypto'
import { existsSync, mkdirSync, readdirSync, readFileSync, rmSync, statSync, writeFileSync } from 'node:fs'
import { join, resolve as resolvePath } from 'node:path'
import type { KafkaClient } from './contract.ts'

const CACHE = join(import.meta.dirname, '../../../node_modules/.cache/kafka-clients')
const LINES_OF_FAILURE = 15

/** A required tool is missing and cannot be installed automatically. */
export class MissingTool extends Error {}

export type Installable = Pick<KafkaClient, 'name' | 'version' | 'sources' | 'install'>

/** Installs the client if necessary, and returns its directory. */
export async function installed(client: Installable): Promise<string> {
  const directory = join(CACHE, client.name.replace(/\W+/g, '-'))
  const stamp = join(directory, '.installed')
  const wanted = fingerprintOf(client)
  if (existsSync(stamp) && readFileSync(stamp, 'utf8') === wanted) return directory
  rmSync(directory, { recursive: true, force: true })
  mkdirSync(directory, { recursive: true })
  await client.install(directory)
  writeFileSync(stamp, wanted)
  return directory
}

function fingerprintOf({ version, sources = [] }: Installable): string {
  const hash = createHash('sha256').update(version)
  for (const source of sources.flatMap((name) => filesOf(resolvePath(import.meta.dirname, name)))) hash.update(readFileSync(source))
  return hash.digest('hex')
}

function filesOf(path: string): string[] {
  if (!statSync(path).isDirectory()) return [path]
  return readdirSync(path, { recursive: true, withFileTypes: true })
    .filter((entry) => entry.isFile())
    .map((entry) => join(entry.parentPath, entry.name))
    .sort()
}

/** Runs an installation command. Resolves with its output, or rejects with the last lines of it. */
export async function run(directory: string, command: string, ...words: readonly string[]): Promise<string> {
  const child = spawn(command, words, { cwd: directory, stdio: ['ignore', 'pipe', 'pipe'] })
  let output = ''
  for (const stream of [child.stdout, child.stderr]) stream.on('data', (chunk: Buffer) => (output += chunk.toString()))
  const code = await new Promise<number | null>((resolve, reject) => {
    child.once('error', (error: NodeJS.ErrnoException) =>
      reject(error.code === 'ENOENT' ? new MissingTool(`needs ${command}`, { cause: error }) : error),
    )
    child.once('close', resolve)
  })
  if (code === 0) return output
  const last = output.trimEnd().split('\n').slice(-LINES_OF_FAILURE).join('\n')
  throw new Error(`\`${[command, ...words].join(' ')}\` failed:\n${last}`)
}

/** Installs Python packages in `directory`. */
export async function pipInstall(directory: string, ...words: readonly string[]): Promise<void> {
  if (outputOf('python3', '-m', 'pip', '--version') === undefined) throw new MissingTool('needs python3 with pip')
  await run(directory, 'python3', '-m', 'pip', 'install', '--no-compile', '--target', directory, ...words)
}

/** The command that starts Python with the packages in `directory`. */
export function pythonCommand(directory: string): string[] {
  // Resolve the real interpreter once. A version manager's shim takes longer than starting Python itself.
  const interpreter = outputOf('python3', '-c', 'import sys; print(sys.executable)')?.trim() ?? 'python3'
  return ['env', `PYTHONPATH=${directory}`, `PYTHONPYCACHEPREFIX=${join(directory, 'compiled')}`, interpreter]
}

/** Runs a short command synchronously and returns its output, or undefined if it is missing or fails. */
export function outputOf(command: string, ...words: readonly string[]): string | undefined {
  const { status, stdout } = spawnSync(command, words, { encoding: 'utf8' })
  return status === 0 ? stdout : undefined
}
