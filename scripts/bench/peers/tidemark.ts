/** tidemark, run from the built package with default settings. */
import { join } from 'node:path'
import { connect } from '../../../client/index.ts'
import { VERSION } from '../../../protocol/version.ts'
import { freePort } from '../../../test/support/node-process.ts'
import { root } from '../../tools.ts'
import { fill } from '../workload.ts'
import type { Library } from './node-client.ts'
import { type Launch, type Peer, ServerProcess } from './peer.ts'

export const tidemark: Peer = {
  name: 'tidemark',
  version: () => VERSION,
  syncing: undefined,
  async prepare(directory) {
    return launchOf(root, await freePort(), directory)
  },
}

/** Prepares a cluster with default settings and one node in each of `directories`. `environment` has `NAME=value` entries. */
export async function tidemarkNodes(
  directories: readonly string[],
  environment: readonly string[] = [],
  checkout: string = root,
): Promise<Launch[]> {
  const ports = await Promise.all(directories.map(() => freePort()))
  const voters = ports.map((port, at) => `${at + 1}@127.0.0.1:${port}`).join(',')
  return ports.map((port, at) =>
    launchOf(checkout, port, directories[at] as string, `TIDEMARK_NODE_ID=${at + 1}`, `TIDEMARK_VOTERS=${voters}`, ...environment),
  )
}

function launchOf(checkout: string, port: number, directory: string, ...environment: readonly string[]): Launch {
  const program = join(checkout, 'dist/cli/tidemark.mjs')
  const args = ['serve', '--listen', `127.0.0.1:${port}`, '--data-dir', directory, '--log-level', 'warn']
  return { port, start: () => new ServerProcess('env', ...environment, process.execPath, program, ...args) }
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
