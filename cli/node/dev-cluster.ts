/** `tidemark dev --nodes n`: a cluster on this machine, each node a process of its own. */
import { type ChildProcess, spawn } from 'node:child_process'
import { once } from 'node:events'
import net from 'node:net'
import { join } from 'node:path'
import { TidemarkError } from '../../protocol/errors.ts'
import { PROGRAM } from '../command-line.ts'
import { quoted } from '../terminal/arguments.ts'
import { onInterrupt } from '../terminal/interrupts.ts'

/** How long the nodes may take until all of them are ready. */
const READY_TIMEOUT_MS = 30_000
const LOOK_EVERY_MS = 25

export interface DevClusterOptions {
  /** The port of the first node. The others get the ports after it. 0: all of them get free ports. */
  readonly firstPort: number
  readonly dataDir: string
  /** Options of `serve` for each node. */
  readonly options: readonly string[]
  /** Where push subscriptions may send, besides public addresses. */
  readonly pushAllow: string
  /** How to type this program, for messages. */
  readonly program: string
}

export interface DevCluster {
  /** The address of each node, from node 1 on. */
  readonly addresses: readonly string[]
  readonly processIds: readonly number[]
  /** Resolves when a signal has ended the cluster, or the last node has ended. */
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
    for (const node of nodes) node.kill('SIGTERM')
  }
  onInterrupt(stop)
  const ended = Promise.all(
    nodes.map((node, at) =>
      untilEnded(node, (how) => {
        const again = `${program} ${(lines[at] ?? []).map(quoted).join(' ')}`
        if (isReady && !isInterrupted)
          process.stderr.write(
            `node ${at + 1} has ended (${how}); the others go on. To start it again, in a terminal of its own:\n\n  ${again}\n\n`,
          )
      }),
    ),
  )
  try {
    await Promise.all(ports.map((port, at) => untilReady(nodes[at] as ChildProcess, at + 1, port)))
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
  // In a process group of its own, so that Ctrl-C reaches only this process. It then stops the nodes in order.
  return spawn(process.execPath, [PROGRAM, ...line], {
    stdio: ['ignore', 'ignore', 'inherit'],
    env: { TIDEMARK_LOG_LEVEL: 'warn', TIDEMARK_AUTO_CREATE_TOPICS: 'true', TIDEMARK_PUSH_ALLOW: pushAllow, ...process.env },
    detached: true,
  })
}

async function untilEnded(node: ChildProcess, tell: (how: string) => void): Promise<void> {
  const [code, signal] = (await once(node, 'exit')) as [number | null, NodeJS.Signals | null]
  tell(signal ?? `exit code ${code}`)
}

async function untilReady(node: ChildProcess, nodeId: number, port: number): Promise<void> {
  const deadlineMs = performance.now() + READY_TIMEOUT_MS
  while (performance.now() < deadlineMs) {
    if (node.exitCode !== null || node.signalCode !== null)
      throw new TidemarkError('UNAVAILABLE', `node ${nodeId} ended before it was ready`)
    const isReady = await fetch(`http://127.0.0.1:${port}/readyz`).then(
      (response) => response.ok,
      () => false,
    )
    if (isReady) return
    await new Promise((resolve) => setTimeout(resolve, LOOK_EVERY_MS))
  }
  throw new TidemarkError('REQUEST_TIMED_OUT', `node ${nodeId} was not ready after ${READY_TIMEOUT_MS / 1000} s`)
}

/**
 * Returns the port `wanted` if it is free, or any free port if that is 0. Throws `ADDRESS_IN_USE`. A node would find that out late, because
 * it waits for the others first.
 */
async function freePort(wanted: number): Promise<number> {
  const server = net.createServer()
  server.listen(wanted, '127.0.0.1')
  await once(server, 'listening').catch((cause: unknown) => {
    throw new TidemarkError('ADDRESS_IN_USE', `127.0.0.1:${wanted} is taken; choose other ports with --port`, { cause })
  })
  const { port } = server.address() as net.AddressInfo
  server.close()
  await once(server, 'close')
  return port
}
