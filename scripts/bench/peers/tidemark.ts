/** tidemark, run from the built package with default settings. */
import { join } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import { connect } from '../../../client/index.ts'
import { VERSION } from '../../../protocol/version.ts'
import { freePort } from '../../../test/support/node-process.ts'
import { root } from '../../tools.ts'
import { fill } from '../workload.ts'
import { type ClusterOptions, type Launch, type Library, type Peer, ServerProcess } from './peer.ts'

const READY_TIMEOUT_MS = 60_000

export const tidemark: Peer = {
  name: 'tidemark',
  version: () => VERSION,
  syncing: undefined,
  async prepare(directory) {
    return launchOf(root, await freePort(), directory)
  },
}

/** tidemark, run from its sources. It writes a CPU profile to `profileDirectory` when it stops. */
export function profiledTidemark(profileDirectory: string): Peer {
  const program = ['--cpu-prof', `--cpu-prof-dir=${profileDirectory}`, join(root, 'cli/tidemark.mjs')]
  return {
    ...tidemark,
    async prepare(directory) {
      const port = await freePort()
      return { port, start: () => new ServerProcess(process.execPath, ...program, ...serveArguments(port, directory)) }
    },
  }
}

/** Resolves when a node that already accepts connections is ready for requests. */
export async function untilReady(port: number): Promise<void> {
  const signal = AbortSignal.timeout(READY_TIMEOUT_MS)
  while (!(await fetch(`http://127.0.0.1:${port}/readyz`, { signal })).ok) await sleep(10)
}

/** Prepares a cluster with default settings and one node in each of `directories`. */
export async function tidemarkNodes(
  directories: readonly string[],
  { environment = [], advertise = async (port) => port }: ClusterOptions = {},
  checkout: string = root,
): Promise<Launch[]> {
  const ports = await Promise.all(directories.map(() => freePort()))
  const advertised = await Promise.all(ports.map(async (port, at) => `127.0.0.1:${await advertise(port, at + 1)}`))
  const voters = advertised.map((address, at) => `${at + 1}@${address}`).join(',')
  return ports.map((port, at) => {
    const settings = [`TIDEMARK_NODE_ID=${at + 1}`, `TIDEMARK_VOTERS=${voters}`, `TIDEMARK_ADVERTISE=${advertised[at]}`]
    return launchOf(checkout, port, directories[at] as string, ...settings, ...environment)
  })
}

function launchOf(checkout: string, port: number, directory: string, ...environment: readonly string[]): Launch {
  const program = join(checkout, 'dist/cli/tidemark.mjs')
  return { port, start: () => new ServerProcess('env', ...environment, process.execPath, program, ...serveArguments(port, directory)) }
}

function serveArguments(port: number, directory: string): string[] {
  return ['serve', '--listen', `127.0.0.1:${port}`, '--data-dir', directory, '--log-level', 'warn']
}

/** The topic's `durability` setting. */
export function durabilityOf(isDurable: boolean): 'fsync' | 'replicated' {
  return isDurable ? 'fsync' : 'replicated'
}

export async function openLibrary(port: number): Promise<Library> {
  const tm = await connect(`127.0.0.1:${port}`)
  const producer = tm.producer()
  return {
    createTopic: (topic, isDurable) => tm.admin.createTopic(topic, { partitions: 1, durability: durabilityOf(isDurable) }),
    deleteTopic: (topic) => tm.admin.deleteTopic(topic),
    produce: (topic, load) => fill(tm, topic, load),
    async consume(topic, count) {
      let seen = 0
      for await (const { messages } of tm.consumer(topic, { start: 'earliest' }).batches()) {
        seen += messages.length
        if (seen >= count) return
      }
    },
    send: (topic, value) => producer.send(topic, { value }),
  }
}
