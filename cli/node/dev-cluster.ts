/** `tidemark dev --nodes n`: runs a local cluster with one process per node. */
import { join } from 'node:path'
import { setTimeout } from 'node:timers/promises'
import { TidemarkError } from '../../protocol/errors.ts'
import { quoted } from '../terminal/arguments.ts'
import { onInterrupt } from '../terminal/interrupts.ts'
import { freePort, SupervisedNode } from './supervisor.ts'

const READY_TIMEOUT_MS = 30_000

const NODE_DEFAULTS = { TIDEMARK_LOG_LEVEL: 'warn', TIDEMARK_AUTO_CREATE_TOPICS: 'true', TIDEMARK_DISCONNECT_TIMEOUT: '1s' }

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
  const ports = await Promise.all(
    Array.from({ length: count }, (_, at) => freePort('127.0.0.1', firstPort === 0 ? 0 : firstPort + at, 'choose other ports with --port')),
  )
  const voters = ports.map((port, at) => `${at + 1}@127.0.0.1:${port}`).join(',')
  const lines = ports.map((port, at) => {
    const own = ['--node-id', `${at + 1}`, '--listen', `127.0.0.1:${port}`, '--data-dir', join(dataDir, `node-${at + 1}`)]
    return ['serve', ...own, ...options, '--set', `voters=${voters}`]
  })
  const nodes = lines.map((line) => new SupervisedNode(line, { ...NODE_DEFAULTS, TIDEMARK_PUSH_ALLOW: pushAllow, ...process.env }))
  for (const node of nodes) node.start()
  let isInterrupted = false
  let isReady = false
  const stop = (): void => {
    isInterrupted = true
    for (const node of nodes) void node.stop()
  }
  onInterrupt(stop, { orHangup: true })
  const ended = Promise.all(
    nodes.map((node, at) =>
      node.exited.then(({ reason }) => {
        const restartCommand = `${program} ${(lines[at] ?? []).map(quoted).join(' ')}`
        if (isReady && !isInterrupted)
          process.stderr.write(
            `node ${at + 1} exited (${reason}); the other nodes keep running. To restart it, run this in another terminal:\n\n  ${restartCommand}\n\n`,
          )
      }),
    ),
  )
  try {
    await Promise.all(nodes.map((node, at) => waitUntilReady(node, at + 1)))
    isReady = true
  } catch (error) {
    const wasInterrupted = isInterrupted
    stop()
    await ended
    throw wasInterrupted ? new TidemarkError('CANCELLED', 'interrupted before all nodes were ready') : error
  }
  return { addresses: ports.map((port) => `127.0.0.1:${port}`), processIds: nodes.map(({ pid }) => pid), ended }
}

async function waitUntilReady(node: SupervisedNode, nodeId: number): Promise<void> {
  const isReady = await Promise.race([node.reaches('ready'), setTimeout(READY_TIMEOUT_MS, undefined, { ref: false })])
  if (isReady === undefined) throw new TidemarkError('REQUEST_TIMED_OUT', `node ${nodeId} was not ready after ${READY_TIMEOUT_MS / 1000} s`)
  if (!isReady) throw new TidemarkError('UNAVAILABLE', `node ${nodeId} exited before it was ready`)
}
