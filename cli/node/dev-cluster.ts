/** `tidemark dev --nodes n`: runs a local cluster with one process per node. */
import { type ChildProcess, spawn } from 'node:child_process'
import { once } from 'node:events'
import net from 'node:net'
import { join } from 'node:path'
import { TidemarkError } from '../../protocol/errors.ts'
import { PROGRAM } from '../command-line.ts'
import { quoted } from '../terminal/arguments.ts'
import { onInterrupt, STOP_WITH_PARENT } from '../terminal/interrupts.ts'

const READY_TIMEOUT_MS = 30_000
const POLL_INTERVAL_MS = 25

export interface DevClusterOptions {
  /** The first node's port; the other nodes use the following ports. With 0, each node gets a free port. */
  readonly firstPort: number
  readonly dataDir: string
  /** Extra `serve` arguments for each node. */
  readonly options: readonly string[]
  /** The `push.allow` setting: non-public destinations that webhooks may use. */
  readonly pushAllow: string
  /** The command name to show in messages. */
  readonly program: string
}

export interface DevCluster {
  /** Node addresses, ordered by node id. */
  readonly addresses: readonly string[]
  readonly processIds: readonly number[]
  /** Resolves when all node processes have exited. */
  readonly ended: Promise<unknown>
}

/** Starts `count` nodes. Resolves when all of them are ready. */
export async function startDevCluster(
  count: number,
  { firstPort, dataDir, options, program, pushAllow }: DevClusterOptions,
): Promise<DevCluster> {
  const ports = await Promise.all(Array.from({ length: count }, (_, at) => freePort(firstPort === 0 ? 0 : firstPort + at)))
  const voters = ports.map((port, at) => `${at + 1}@127.0.0.1:${port}`).join(',')
  const lines = ports.map((port, at) => {
    const own = ['--node-id', `${at + 1}`, '--listen', `127.0.0.1:${port}`, '--data-dir', join(dataDir, `node-${at + 1}`)]
    return ['serve', ...own, ...options, '--set', `voters=${voters}`]
  })
  const nodes = lines.map((line) => startNode(line, pushAllow))
  let isInterrupted = false
  let isReady = false
  const stop = (): void => {
    isInterrupted = true
    for (const node of nodes) if (node.connected) node.disconnect()
  }
  onInterrupt(stop, { orHangup: true })
  const ended = Promise.all(
    nodes.map((node, at) =>
      waitForExit(node, (exitReason) => {
        const restartCommand = `${program} ${(lines[at] ?? []).map(quoted).join(' ')}`
        if (isReady && !isInterrupted)
          process.stderr.write(
            `node ${at + 1} exited (${exitReason}); the other nodes keep running. To restart it, run this in another terminal:\n\n  ${restartCommand}\n\n`,
          )
      }),
    ),
  )
  try {
    await Promise.all(ports.map((port, at) => waitUntilReady(nodes[at] as ChildProcess, at + 1, port)))
    isReady = true
  } catch (error) {
    const wasInterrupted = isInterrupted
    stop()
    await ended
    throw wasInterrupted ? new TidemarkError('CANCELLED', 'interrupted before all nodes were ready') : error
  }
  return { addresses: ports.map((port) => `127.0.0.1:${port}`), processIds: nodes.map(({ pid = -1 }) => pid), ended }
}

function startNode(line: readonly string[], pushAllow: string): ChildProcess {
  // A separate process group keeps Ctrl-C from reaching the node directly. The node stops gracefully when its IPC channel
  // closes, which also works if this process is killed, and on Windows, where SIGTERM cannot be handled.
  return spawn(process.execPath, [PROGRAM, ...line], {
    stdio: ['ignore', 'ignore', 'inherit', 'ipc'],
    env: {
      TIDEMARK_LOG_LEVEL: 'warn',
      TIDEMARK_AUTO_CREATE_TOPICS: 'true',
      TIDEMARK_DISCONNECT_TIMEOUT: '1s',
      TIDEMARK_PUSH_ALLOW: pushAllow,
      ...process.env,
      [STOP_WITH_PARENT]: 'true',
    },
    windowsHide: true,
    detached: true,
  })
}

async function waitForExit(node: ChildProcess, onExit: (exitReason: string) => void): Promise<void> {
  const [code, signal] = (await once(node, 'exit')) as [number | null, NodeJS.Signals | null]
  onExit(signal ?? `exit code ${code}`)
}

async function waitUntilReady(node: ChildProcess, nodeId: number, port: number): Promise<void> {
  const deadlineMs = performance.now() + READY_TIMEOUT_MS
  while (performance.now() < deadlineMs) {
    if (node.exitCode !== null || node.signalCode !== null)
      throw new TidemarkError('UNAVAILABLE', `node ${nodeId} exited before it was ready`)
    const isReady = await fetch(`http://127.0.0.1:${port}/readyz`).then(
      (response) => response.ok,
      () => false,
    )
    if (isReady) return
    await new Promise((resolve) => setTimeout(resolve, POLL_INTERVAL_MS))
  }
  throw new TidemarkError('REQUEST_TIMED_OUT', `node ${nodeId} was not ready after ${READY_TIMEOUT_MS / 1000} s`)
}

/**
 * Returns `requested` if that port is free, or any free port if `requested` is 0. Throws `ADDRESS_IN_USE` if the port is taken. Ports are
 * checked before the nodes start, because a node first waits for its peers and would report the conflict late.
 */
async function freePort(requested: number): Promise<number> {
  const server = net.createServer((socket) => socket.destroy())
  server.listen(requested, '127.0.0.1')
  await once(server, 'listening').catch((cause: unknown) => {
    throw new TidemarkError('ADDRESS_IN_USE', `127.0.0.1:${requested} is already in use; choose other ports with --port`, { cause })
  })
  const { port } = server.address() as net.AddressInfo
  // A connection that the server closes leaves the port in TIME_WAIT. The node can still bind it, but Linux does not assign it to another
  // process in the meantime.
  if (requested === 0) await once(net.connect(port, '127.0.0.1').resume(), 'close')
  server.close()
  await once(server, 'close')
  return port
}
