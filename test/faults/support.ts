/** Helpers for the fault tests: node processes, temporary directories, and inspection of files, health and metrics. */
import { createHash } from 'node:crypto'
import { readFileSync } from 'node:fs'
import { mkdtemp, readdir, readFile, rm } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { dirname, join } from 'node:path'
import { fileURLToPath } from 'node:url'
import { afterEach, expect, onTestFinished, type TestContext } from 'vitest'
import { connect, type ConnectOptions, type Tidemark } from '../../client/index.ts'
import { freePort, NodeProcess } from '../support/node-process.ts'

export const ROOT: string = dirname(dirname(dirname(fileURLToPath(import.meta.url))))

/** The resources of one test. They are released in reverse order when the test ends. */
export interface Place {
  /** Creates a temporary directory. */
  directory(): Promise<string>
  /** Creates a node process without starting it. */
  node(dataDir: string, extra?: readonly string[]): Promise<NodeProcess>
  connect(bootstrap: string | readonly string[], options?: ConnectOptions): Promise<Tidemark>
  /** Registers a cleanup, which runs whether the test passes or fails. */
  after(undo: () => unknown): void
}

/** Returns a fixture that creates directories, nodes and clients, and releases them after each test. Call it once per test file. */
export function usePlace(): Place {
  const undoes: (() => unknown)[] = []
  afterEach(async () => {
    for (const undo of undoes.splice(0).reverse()) await undo()
  })
  const after = (undo: () => unknown): void => void undoes.push(undo)
  return {
    after,
    async directory() {
      const path = await mkdtemp(join(tmpdir(), 'tidemark-faults-'))
      // This runs after `afterEach` and after the hooks that are registered later, which stop the nodes that write to the directory.
      onTestFinished(() => rm(path, { recursive: true, force: true }))
      return path
    },
    async node(dataDir, extra = []) {
      const node = new NodeProcess(await freePort(), dataDir, extra)
      after(() => node.stop('SIGKILL'))
      return node
    },
    async connect(bootstrap, options) {
      const client = await connect(bootstrap, options)
      after(() => client.close())
      return client
    },
  }
}

/** Adds measurements to the result table of `npm run test:faults`. */
export function showFigures({ task }: Pick<TestContext, 'task'>, figures: string): void {
  Object.assign(task.meta, { figures })
}

/** Returns a digest of each file under a directory. */
export async function digestsOf(directory: string): Promise<ReadonlyMap<string, string>> {
  const entries = await readdir(directory, { recursive: true, withFileTypes: true })
  const paths = entries.filter((entry) => entry.isFile()).map((entry) => join(entry.parentPath, entry.name))
  return new Map(
    await Promise.all(
      paths
        .sort((a, b) => (a < b ? -1 : 1))
        .map(
          async (path) =>
            [
              path,
              createHash('sha1')
                .update(await readFile(path))
                .digest('hex'),
            ] as const,
        ),
    ),
  )
}

/** Returns the response of a node's `/healthz`. */
export async function healthOf(
  address: string,
): Promise<{ readonly status: string; readonly reasons: { code: string; message: string }[] }> {
  return (await (await fetch(`http://${address}/healthz`)).json()) as { status: string; reasons: { code: string; message: string }[] }
}

/** Reads the values of all records of a topic as strings. */
export async function valuesIn(tm: Tidemark, topic: string): Promise<string[]> {
  return (await Array.fromAsync(tm.consumer(topic, { start: 'earliest', end: 'now' }))).map(({ value }) => String(value))
}

/** Sends consecutive numbers to a topic until `stop` aborts, and returns the acknowledged values. */
export async function sendUntil(stop: AbortSignal, tm: Tidemark, topic: string): Promise<string[]> {
  const acknowledged: string[] = []
  const producer = tm.producer()
  for (let n = 0; !stop.aborted; n++) {
    await producer.send(topic, { key: `k${n % 10}`, value: `${n}` })
    acknowledged.push(`${n}`)
  }
  return acknowledged
}

/** Starts a node that is expected to exit with status 1, and returns its standard error. */
export async function refusal(node: NodeProcess): Promise<string> {
  node.launch()
  expect(await node.ended()).toBe(1)
  return node.stderr
}

/** Reads one value from a node's `/metrics`. */
export async function metricOf(address: string, name: string): Promise<number> {
  const text = await (await fetch(`http://${address}/metrics`)).text()
  return Number(new RegExp(`^${name} (\\d+)`, 'm').exec(text)?.[1])
}

/** Returns the current and peak resident memory of a process. Needs /proc. */
export function residentBytes(pid: number): { readonly now: number; readonly peak: number } {
  const status = readFileSync(`/proc/${pid}/status`, 'utf8')
  const read = (name: string): number => 1024 * Number(new RegExp(`^${name}:\\s+(\\d+) kB`, 'm').exec(status)?.[1])
  return { now: read('VmRSS'), peak: read('VmHWM') }
}
