/**
 * Loads the console's static files. The npm package contains them prebuilt. In a clone, they are built on the first request and rebuilt
 * when the sources have changed.
 */
import { spawn } from 'node:child_process'
import { createHash } from 'node:crypto'
import { existsSync, readdirSync, readFileSync, statSync } from 'node:fs'
import { join } from 'node:path'
import { fileURLToPath } from 'node:url'
import { promisify } from 'node:util'
import { brotliDecompress, gzip } from 'node:zlib'
import type { ConsoleFiles } from '../broker/transport/node-network.ts'

const root = fileURLToPath(new URL('..', import.meta.url))
/** The console's directory. It contains the sources in a Git clone, and the built files in the npm package. */
const consoleDirectory = join(root, 'console')
const isClone = existsSync(join(consoleDirectory, 'main.tsx'))

let loaded: { readonly directory: string; readonly files: ConsoleFiles } | undefined

export async function openConsole(): Promise<ConsoleFiles> {
  const directory = isClone ? await build() : consoleDirectory
  if (loaded?.directory !== directory) loaded = { directory, files: await load(directory) }
  return loaded.files
}

async function load(directory: string): Promise<ConsoleFiles> {
  const names = filesIn(directory).flatMap((name) => (name.endsWith('.br') ? [name.slice(0, -'.br'.length)] : []))
  const read = async (name: string) => {
    const brotli = readFileSync(join(directory, `${name}.br`))
    // Browsers accept Brotli only over HTTPS and from localhost.
    return [name.replaceAll('\\', '/'), { brotli, gzip: await promisify(gzip)(await promisify(brotliDecompress)(brotli)) }] as const
  }
  return new Map(await Promise.all(names.map(read)))
}

function filesIn(directory: string): string[] {
  return readdirSync(directory, { recursive: true, encoding: 'utf8' }).filter((name) => statSync(join(directory, name)).isFile())
}

/**
 * Builds the console unless a cached build exists, and resolves to the output directory. The directory name is a hash of the sources, so
 * nodes that run different sources do not conflict.
 */
async function build(): Promise<string> {
  const digest = createHash('sha256').update(readFileSync(join(root, 'package-lock.json')))
  for (const name of filesIn(consoleDirectory).sort()) digest.update(name).update(readFileSync(join(consoleDirectory, name)))
  const directory = join(root, 'node_modules/.cache/console', digest.digest('hex').slice(0, 16))
  if (existsSync(directory)) return directory
  // Build in a child process so that the node keeps serving requests.
  const child = spawn(process.execPath, [join(root, 'scripts/console/build.ts'), directory], { stdio: ['ignore', 'ignore', 'pipe'] })
  let errorOutput = ''
  child.stderr.setEncoding('utf8').on('data', (text: string) => (errorOutput += text))
  const { promise, resolve, reject } = Promise.withResolvers<number | null>()
  child.once('error', reject)
  child.once('close', resolve)
  if ((await promise) !== 0) throw new Error(`the console cannot be built: ${errorOutput.trim()}`)
  return directory
}
