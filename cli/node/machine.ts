/** `tidemark serve --cores`: starts, restarts and stops the nodes of a machine. This process holds no data and serves no requests. */
import { randomBytes } from 'node:crypto'
import { existsSync } from 'node:fs'
import { mkdir, readFile, rename, writeFile } from 'node:fs/promises'
import { availableParallelism } from 'node:os'
import { dirname } from 'node:path'
import { TidemarkError } from '../../protocol/errors.ts'
import { thrownMessage } from '../../runtime/identity.ts'
import type { Log } from '../../runtime/runtime.ts'
import { EXIT } from '../terminal/exit-codes.ts'
import { onInterrupt, QUIESCE_STEPS } from '../terminal/interrupts.ts'
import { freePort, SupervisedNode } from './supervisor.ts'

/** A node exits by itself after `shutdown_timeout`. One whose event loop is blocked is killed this much later. */
const KILL_MARGIN_MS = 2000

/** The fraction of `shutdown_timeout` allowed for each step of `quiesce`. */
const QUIESCE_FRACTION = 1 / 6

export interface Machine {
  /** The nodes, starting with the first. */
  readonly nodes: readonly {
    readonly nodeId: number
    readonly listen: readonly { readonly host: string; readonly port: number }[]
    readonly environment: NodeJS.ProcessEnv
  }[]
  readonly secretFile: string | undefined
  readonly shutdownTimeoutMs: number
  readonly hasArchive: boolean
}

/** The cores that this process may use. `availableParallelism` covers CPU affinity and quotas, but may ignore a quota below one core. */
export async function availableCores(quotaFile = '/sys/fs/cgroup/cpu.max'): Promise<number> {
  const [quota, period] = (await readFile(quotaFile, 'utf8').catch(() => '')).split(' ')
  return Math.min(availableParallelism(), Number(quota) / Number(period) || Number.POSITIVE_INFINITY)
}

/** Runs the nodes until a signal arrives or the first node fails to register. Resolves with the exit status. */
export async function runMachine({ nodes, secretFile, shutdownTimeoutMs, hasArchive }: Machine, log: Log): Promise<number> {
  for (const { host, port } of nodes.flatMap(({ listen }) => listen))
    await freePort(host, port, `--cores needs ${nodes.length} consecutive ports`)
  if (secretFile !== undefined && !existsSync(secretFile)) await createSecret(secretFile)
  // The id on the command line is only for process listings.
  const all = nodes.map(({ nodeId, environment }) => new SupervisedNode(['serve', '--node-id', String(nodeId)], environment))
  const [first, ...additional] = all as [SupervisedNode, ...SupervisedNode[]]
  const interrupted = new Promise<false>((resolve) => onInterrupt(() => resolve(false), { orHangup: true }))
  // A second signal ends this process at once, and the nodes with it.
  process.once('exit', (status) => {
    if (status === EXIT.interrupted) for (const node of all) node.kill()
  })
  first.start()
  // The controller checks the number and the ids of all nodes when the first one registers.
  if (await Promise.race([interrupted, first.reaches('registered')])) {
    for (const node of additional) node.start()
    for (const [index, node] of all.entries())
      node.keepRunning(({ reason }, backoffMs) => log.error('machine.node-exited', { nodeId: nodes[index]?.nodeId, reason, backoffMs }))
    log.info('machine.started', { nodeIds: nodes.map(({ nodeId }) => nodeId), pids: all.map(({ pid }) => pid) })
    await interrupted
  }
  if (hasArchive) await quiesce(all, shutdownTimeoutMs * QUIESCE_FRACTION, log)
  // The first node stops last, because the others may need its controller to transfer their leaderships.
  const exits = await Promise.all(additional.map((node) => node.stop(shutdownTimeoutMs + KILL_MARGIN_MS)))
  exits.unshift(await first.stop(shutdownTimeoutMs + KILL_MARGIN_MS))
  for (const [index, { reason, isSilent }] of exits.entries())
    if (isSilent) log.error('machine.node-exited', { nodeId: nodes[index]?.nodeId, reason })
  return exits.find(({ status }) => status !== EXIT.ok)?.status ?? EXIT.ok
}

/** Ends the writes on all nodes and takes the last restore point, before any node leaves. */
async function quiesce(nodes: readonly SupervisedNode[], timeoutMs: number, log: Log): Promise<void> {
  for (const step of QUIESCE_STEPS) {
    const completed = await Promise.all(nodes.map((node) => node.quiesce(step, timeoutMs)))
    if (completed.includes(false)) log.warn('machine.quiesce-timed-out', { step, timeoutMs })
  }
}

async function createSecret(path: string): Promise<void> {
  try {
    await mkdir(dirname(path), { recursive: true, mode: 0o700 })
    await writeFile(`${path}.tmp`, `${randomBytes(32).toString('base64url')}\n`, { mode: 0o600, flush: true })
    await rename(`${path}.tmp`, path)
  } catch (cause) {
    throw new TidemarkError('DATA_DIR_INVALID', `cannot create the cluster secret ${path}: ${thrownMessage(cause)}`, { cause })
  }
}
