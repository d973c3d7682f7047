/**
 * The files of the console that a node hands to browsers. The package has them. In a clone they are built when somebody looks for the first time,
 * and again after a change.
 */
import { spawn } from 'node:child_process'
import { createHash } from 'node:crypto'
import { existsSync, readdirSync, readFileSync, statSync } from 'node:fs'
import { join } from 'node:path'
import { fileURLToPath } from 'node:url'
import type { ConsoleFiles } from '../broker/transport/node-network.ts'

const root = fileURLToPath(new URL('..', import.meta.url))
/** In a clone the sources, in the package what is built from them. */
const beside = join(root, 'console')
const isClone = existsSync(join(beside, 'main.tsx'))

export async function openConsole(): Promise<ConsoleFiles> {
  const directory = isClone ? await build() : beside
  const names = filesIn(directory).flatMap((name) => (name.endsWith('.gz') ? [name.slice(0, -'.gz'.length)] : []))
  const read = (name: string): Buffer => readFileSync(join(directory, name))
  return new Map(names.map((name) => [name.replaceAll('\\', '/'), { brotli: read(`${name}.br`), gzip: read(`${name}.gz`) }]))
}

function filesIn(directory: string): string[] {
  return readdirSync(directory, { recursive: true, encoding: 'utf8' }).filter((name) => statSync(join(directory, name)).isFile())
}

/** Resolves with where the files are. Each state of the sources has a place of its own, so that nodes do not get in each other's way. */
async function build(): Promise<string> {
  const digest = createHash('sha256').update(readFileSync(join(root, 'package-lock.json')))
  for (const name of filesIn(beside).sort()) digest.update(name).update(readFileSync(join(beside, name)))
  const directory = join(root, 'node_modules/.cache/console', digest.digest('hex').slice(0, 16))
  if (existsSync(directory)) return directory
  // In a process of its own, so that the node goes on serving.
  const child = spawn(process.execPath, [join(root, 'scripts/console/build.ts'), directory], { stdio: ['ignore', 'ignore', 'pipe'] })
  let words = ''
  child.stderr.setEncoding('utf8').on('data', (text: string) => (words += text))
  const { promise, resolve, reject } = Promise.withResolvers<number | null>()
  child.once('error', reject)
  child.once('close', resolve)
  if ((await promise) !== 0) throw new Error(`the console cannot be built: ${words.trim()}`)
  return directory
}
