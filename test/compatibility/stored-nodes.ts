/** Runs this version's nodes on the data directories of a fixture, at the date on which the fixture was stored. */
import { execFileSync } from 'node:child_process'
import { existsSync, readdirSync } from 'node:fs'
import { mkdtemp, readFile, rm } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { pathToFileURL } from 'node:url'
import { vi } from 'vitest'
import { type ConfigOverrides, defaultNodeConfig } from '../../broker/config/config.ts'
import { type RunningNode, startNode } from '../../broker/node/server.ts'
import { connect, type ConnectOptions, type Tidemark } from '../../client/index.ts'
import { nodeRuntime } from '../../runtime/node.ts'
import type { Log, Runtime } from '../../runtime/runtime.ts'
import { afterEachInEveryFile } from '../support/shared-hooks.ts'

/** What compaction would take meanwhile could not be told from what is lost. */
const NEVER_MS = 86_400_000

const nodes: RunningNode[] = []
const clients: Tidemark[] = []
const directories: string[] = []

/** Closes all clients and stops all nodes. Their data stays until the end of the test. */
export async function stopAll(): Promise<void> {
  await Promise.all(clients.splice(0).map((tm) => tm.close()))
  // Together: the last of three would wait for others to hand over to.
  await Promise.all(nodes.splice(0).map((node) => node.close()))
}

afterEachInEveryFile(async () => {
  await stopAll()
  // Only `unpack` fakes the clock here. Other files of this worker manage their own fake timers.
  if (directories.length > 0) vi.useRealTimers()
  await Promise.all(directories.splice(0).map((directory) => rm(directory, { recursive: true, force: true })))
})

export interface Stored<Contents> {
  readonly directory: string
  readonly storedAtMs: number
  readonly contents: Contents
  readonly runtime: Runtime
  /** What nodes logged as wrong. */
  readonly complaints: string[]
}

/** The fixtures in a data format: the one in `firstFolder`, which was made when the format was introduced, and those of the releases. */
export function fixturesOf(format: number, firstFolder: string): { readonly folder: string; readonly name: string }[] {
  const name = `format-${format}`
  return [{ folder: firstFolder, name: 'one-node' }, ...foldersWith(name).map((folder) => ({ folder, name }))]
}

export function foldersWith(name: string): string[] {
  return readdirSync(import.meta.dirname).filter((folder) => existsSync(join(import.meta.dirname, folder, `${name}.tar.gz`)))
}

/** Unpacks a fixture and goes back to a minute after it was stored: today retention and expiry would rightly take what it holds. */
export async function unpack<Contents>(version: string, name: string): Promise<Stored<Contents>> {
  const directory = await mkdtemp(join(tmpdir(), 'tidemark-stored-'))
  directories.push(directory)
  execFileSync('tar', ['-xzf', join(import.meta.dirname, version, `${name}.tar.gz`), '-C', directory])
  const { storedAtMs, contents } = JSON.parse(await readFile(join(directory, 'contents.json'), 'utf8'))
  vi.useFakeTimers({ toFake: ['Date'], now: storedAtMs + 60_000, shouldAdvanceTime: true })
  const complaints: string[] = []
  const complain = (event: string, fields?: object): void => void complaints.push(`${event} ${JSON.stringify(fields)}`)
  const log: Log = { debug() {}, info() {}, warn: complain, error: complain }
  return { directory, storedAtMs, contents, runtime: nodeRuntime(log), complaints }
}

/** The archive settings of a fixture. */
export function archiveOf({ directory }: { readonly directory: string }): { readonly url: string } {
  return { url: pathToFileURL(join(directory, 'archive')).href }
}

export async function start({ directory, runtime }: Stored<unknown>, nodeId: number, settings: ConfigOverrides): Promise<RunningNode> {
  const config = defaultNodeConfig({
    dataDir: join(directory, `node-${nodeId}`),
    ...settings,
    nodeId,
    limits: { diskMinFreeBytes: 0 },
    compactionCheckMs: NEVER_MS,
  })
  const node = await startNode(config, runtime)
  nodes.push(node)
  return node
}

export async function client(addresses: string | readonly string[], options?: ConnectOptions): Promise<Tidemark> {
  const tm = await connect(addresses, options)
  clients.push(tm)
  return tm
}

export async function outOfSync(tm: Tidemark): Promise<string[]> {
  const topics = await tm.admin.listTopics()
  return topics.flatMap(({ name, partitions }) =>
    partitions.filter(({ isr, replicas }) => isr.length < replicas.length).map(({ partition }) => `${name}-${partition}`),
  )
}
