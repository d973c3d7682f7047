/** Three real nodes whose CPU time, longest event loop turn and memory can be measured. */
import { execFileSync } from 'node:child_process'
import { Agent, request } from 'node:http'
import { join } from 'node:path'
import { text } from 'node:stream/consumers'
import { setTimeout as sleep } from 'node:timers/promises'
import { connect, type Tidemark } from '../../../client/index.ts'
import { mapConcurrently } from '../../../runtime/concurrently.ts'
import { ClusterProcess } from '../../../test/support/cluster-process.ts'
import type { NodeProcess } from '../../../test/support/node-process.ts'
import { root } from '../../tools.ts'
import { heapKib, INSPECTED } from '../heap.ts'
import type { Reading } from './probe.ts'

const TIMEOUT_MS = 300_000
const RETRY_MS = 500

/** Builds the executable that the nodes run. From the sources, compiling a feature on its first use would be the longest turn. */
export function prepareLabs(): void {
  execFileSync(process.execPath, [join(root, 'scripts/build.ts')], { stdio: 'inherit' })
  process.setMaxListeners(0)
  for (const signal of ['SIGINT', 'SIGTERM']) process.once(signal, () => process.exit(130))
}

export class Lab {
  readonly cluster: ClusterProcess
  readonly tm: Tidemark
  readonly #agent = new Agent({ keepAlive: true, maxFreeSockets: 10_000 })
  readonly #closed = new AbortController()

  private constructor(cluster: ClusterProcess, tm: Tidemark) {
    this.cluster = cluster
    this.tm = tm
  }

  static async start(directory: string, settings: Readonly<Record<string, string>>): Promise<Lab> {
    const NODE_OPTIONS = `${process.env['NODE_OPTIONS'] ?? ''} ${INSPECTED.NODE_OPTIONS} --import=${import.meta.resolve('./probe.ts')}`
    const cluster = await ClusterProcess.start(directory, 3, { ...settings, NODE_OPTIONS }, join(root, 'dist/cli/tidemark.mjs'))
    // An interrupted benchmark must not leave its nodes running.
    process.once('exit', () => void cluster.stop('SIGKILL'))
    return new Lab(cluster, await connect(cluster.addresses, { requestTimeout: TIMEOUT_MS }))
  }

  get signal(): AbortSignal {
    return this.#closed.signal
  }

  /** The CPU time of all nodes during `work`, and the longest turn of any. A restarted node counts from its start. */
  async cost(work: () => Promise<unknown>): Promise<Reading> {
    const { nodes } = this.cluster
    const before = new Map(await Promise.all(nodes.map(async (node) => [node.pid, (await read(node)).cpuMs] as const)))
    await work()
    const after = await Promise.all(nodes.map(async (node) => ({ ...(await read(node)), beforeMs: before.get(node.pid) ?? 0 })))
    return {
      cpuMs: after.reduce((sum, { cpuMs, beforeMs }) => sum + cpuMs - beforeMs, 0),
      turnMs: Math.max(...after.map(({ turnMs }) => turnMs)),
    }
  }

  /** The live heap and buffers of the fullest node. */
  async memoryMib(): Promise<number> {
    let max = 0
    for (const node of this.cluster.nodes) max = Math.max(max, (await heapKib(node)) / 1024)
    return max
  }

  /** Sends a GET, or a POST if there is a body. The number `at` selects the node. Retries while the cluster is unavailable. */
  async http(at: number, path: string, body?: object): Promise<string> {
    const { host, port } = this.cluster.nodes[at % 3] as NodeProcess
    const options = { host, port, path, agent: this.#agent, method: body ? 'POST' : 'GET', headers: { 'content-type': 'application/json' } }
    for (const untilMs = performance.now() + TIMEOUT_MS; ; await sleep(RETRY_MS)) {
      this.signal.throwIfAborted()
      const [status, content] = await new Promise<[number, string]>((resolve, reject) => {
        request(options, (response) => resolve(text(response).then((all) => [response.statusCode ?? 0, all])))
          .on('error', reject)
          .end(JSON.stringify(body))
      }).catch((error: Error) => [503, error.message] as const)
      if (status < 300) return content
      if ((status < 500 && status !== 429) || performance.now() > untilMs) throw new Error(`${path}: ${status} ${content.slice(0, 500)}`)
    }
  }

  /** Waits until all nodes are healthy and every partition has its preferred leader. */
  async untilBalanced(): Promise<void> {
    await times(3, 3, (at) => this.http(at, '/healthz'))
    const isBalanced = async (): Promise<boolean> => {
      await this.tm.admin.cluster.electLeaders('all')
      const topics = await this.tm.admin.listTopics()
      return topics.every(({ partitions }) => partitions.every(({ leader, replicas, isr }) => leader === replicas[0] && isr.length === 3))
    }
    await until('the cluster is balanced', isBalanced, 2000)
  }

  async close(): Promise<void> {
    this.#closed.abort()
    this.#agent.destroy()
    try {
      await this.tm.close()
    } finally {
      await this.cluster.stop('SIGKILL')
    }
  }
}

export async function times(count: number, concurrency: number, work: (at: number) => Promise<unknown>): Promise<void> {
  await mapConcurrently([...Array(count).keys()], concurrency, work)
}

export async function until(what: string, isTrue: () => boolean | Promise<boolean>, everyMs: number = RETRY_MS): Promise<void> {
  for (const untilMs = performance.now() + TIMEOUT_MS; !(await isTrue()); await sleep(everyMs))
    if (performance.now() > untilMs) throw new Error(`not within ${TIMEOUT_MS} ms: ${what}`)
}

async function read(node: NodeProcess): Promise<Reading> {
  const from = node.stderr.length
  const printed = (): string | undefined => /probe (\{.*\})\n/.exec(node.stderr.slice(from))?.[1]
  node.signal('SIGUSR2')
  await until('the node responds', () => !node.isRunning || printed() !== undefined, 5)
  if (!node.isRunning) throw new Error(`a node has exited: ${node.stderr.slice(-2000)}`)
  return JSON.parse(printed() as string) as Reading
}
