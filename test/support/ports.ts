/**
 * Reserves TCP ports for servers whose address must be known before they start, or must survive a restart.
 *
 * A port that was obtained with `listen(0)` and then released can be assigned to another process at any time. The ports here are below the
 * default ephemeral ranges of Linux, macOS and Windows, so the kernel does not assign them. Test processes divide them into blocks. A process
 * locks a block by listening on its first port until it exits, and returns each of the other ports at most once.
 */
import { randomInt } from 'node:crypto'
import { once } from 'node:events'
import net from 'node:net'

/** Browsers and `fetch` refuse some ports up to 10080. */
const FIRST_PORT = 10_240
const FIRST_EPHEMERAL_PORT = 32_768
const BLOCK_SIZE = 64
const BLOCK_COUNT = (FIRST_EPHEMERAL_PORT - FIRST_PORT) / BLOCK_SIZE
/**
 * The first ports of the blocks that the clusters in `test/compatibility/version-*` were stored with. Their nodes connect to the stored
 * addresses until they learn the new ones, so they would reach the servers of another test.
 */
const FIXTURE_BLOCKS = [14_272, 24_768, 29_952]

/** The unused ports of the current block. */
let unused: number[] = []
let locking: Promise<void> | undefined

/** Reserves `count` consecutive ports until this process exits, and returns the first. */
export async function reservePorts(count: number): Promise<number> {
  for (;;) {
    while (unused.length < count) await (locking ??= lockBlock().finally(() => (locking = undefined)))
    const ports = unused.splice(0, count)
    // An unrelated program may listen on a port of the block.
    const servers = await Promise.all(ports.map(tryListen))
    await Promise.all(servers.map(async (server) => server?.[Symbol.asyncDispose]()))
    if (!servers.includes(undefined)) return ports[0] as number
  }
}

/** Returns `port`. Rejects with `EADDRINUSE` if it is in use. */
export async function requireFreePort(port: number): Promise<number> {
  await (await listen(port))[Symbol.asyncDispose]()
  return port
}

async function lockBlock(): Promise<void> {
  const start = randomInt(BLOCK_COUNT)
  for (let attempt = 0; attempt < BLOCK_COUNT; attempt++) {
    const first = FIRST_PORT + ((start + attempt) % BLOCK_COUNT) * BLOCK_SIZE
    if (FIXTURE_BLOCKS.includes(first)) continue
    const lock = await tryListen(first)
    if (lock === undefined) continue
    lock.unref()
    unused = Array.from({ length: BLOCK_SIZE - 1 }, (_, at) => first + 1 + at)
    return
  }
  throw new Error(`all ports from ${FIRST_PORT} to ${FIRST_EPHEMERAL_PORT - 1} are reserved; stop other test processes`)
}

function tryListen(port: number): Promise<net.Server | undefined> {
  return listen(port).catch((error: NodeJS.ErrnoException) => {
    if (error.code === 'EADDRINUSE') return undefined
    throw error
  })
}

async function listen(port: number): Promise<net.Server> {
  const server = net.createServer((socket) => socket.destroy())
  await once(server.listen(port, '127.0.0.1'), 'listening')
  return server
}
