/**
 * Measures the longest stall of acknowledged writes when one of three nodes is killed or stopped. The nodes have default settings, and the
 * topic has 48 partitions with replication factor 3.
 */
import { spawn } from 'node:child_process'
import { availableParallelism } from 'node:os'
import { setTimeout as sleep } from 'node:timers/promises'
import { connect, type Tidemark } from '../../client/index.ts'
import { ClusterProcess } from '../../test/support/cluster-process.ts'
import type { NodeProcess } from '../../test/support/node-process.ts'
import { type Case, inDirectory, measured, type Result, timed, withinBudget } from './harness.ts'

const RUNS = 5
export const TOPIC = 't'
export const PARTITIONS = 48
const SEND_INTERVAL_MS = 50
const WARM_UP_MS = 700
const BUDGET_MS = 1000

/** Number of busy processes per core during a shutdown under load. */
const HOGS_PER_CORE = 8

interface Fault {
  readonly name: string
  readonly isActiveController: boolean
  readonly inject: (node: NodeProcess) => Promise<unknown>
}

export const CRASHES: readonly Fault[] = [
  { name: 'kill -9 of a node', isActiveController: false, inject: (node) => node.stop('SIGKILL') },
  { name: 'kill -9 of the active controller', isActiveController: true, inject: (node) => node.stop('SIGKILL') },
]

const FAULTS: readonly Fault[] = [
  ...CRASHES,
  { name: 'SIGTERM of the active controller under CPU load', isActiveController: true, inject: (node) => withCpuHogs(() => node.stop()) },
]

export const failover: readonly Case[] = FAULTS.map((fault) => ({ name: `failover, ${fault.name}`, run: () => measure(fault) }))

function measure(fault: Fault): Promise<Result[]> {
  return inDirectory(async (directory) => {
    const cluster = await ClusterProcess.start(directory, 3, { TIDEMARK_LOG_LEVEL: 'warn' })
    const tm = await connect(cluster.addresses)
    try {
      await tm.admin.createTopic(TOPIC, { partitions: PARTITIONS, replicas: 3 })
      const stalls = await measured(RUNS, () => stallMs(tm, cluster, fault))
      return [withinBudget({ name: `longest write stall, ${fault.name}`, ...stalls, baseline: BUDGET_MS, unit: 'ms' })]
    } finally {
      await tm.close()
      await cluster.stop('SIGKILL')
    }
  })
}

/** Injects the fault once and restarts the node. Returns the longest time that a write took. */
export async function stallMs(tm: Tidemark, cluster: ClusterProcess, { isActiveController, inject }: Fault): Promise<number> {
  await untilBalanced(tm)
  const { leaderId } = await tm.admin.cluster.describeQuorum()
  const node = cluster.nodes[(isActiveController ? leaderId - 1 : leaderId) % cluster.nodes.length] as NodeProcess
  const value = Buffer.alloc(1024)
  const ended = new AbortController()
  let longestMs = 0
  const write = async (partition: number): Promise<void> => {
    while (!ended.signal.aborted) {
      const sendMs = await timed(() => tm.producer().send(TOPIC, { value, partition }))
      longestMs = Math.max(longestMs, sendMs)
      await sleep(SEND_INTERVAL_MS)
    }
  }
  const writers = Promise.all(Array.from({ length: PARTITIONS }, (_, partition) => write(partition)))
  await sleep(WARM_UP_MS)
  longestMs = 0
  await inject(node)
  await sleep(4 * SEND_INTERVAL_MS)
  ended.abort()
  await writers
  await node.start()
  return longestMs
}

/** Waits until every partition has all replicas in sync and is led by its preferred replica. */
export async function untilBalanced(tm: Tidemark): Promise<void> {
  for (;;) {
    const { partitions } = await tm.admin.describeTopic(TOPIC)
    if (partitions.every(({ leader, replicas, isr }) => leader === replicas[0] && isr.length === replicas.length)) return
    await sleep(SEND_INTERVAL_MS)
  }
}

async function withCpuHogs<T>(work: () => Promise<T>): Promise<T> {
  // Each loop ends by itself if this process is killed.
  const loop = `while kill -0 ${process.pid}; do :; done`
  const hogs = Array.from({ length: HOGS_PER_CORE * availableParallelism() }, () => spawn('sh', ['-c', loop], { stdio: 'ignore' }))
  try {
    return await work()
  } finally {
    for (const hog of hogs) hog.kill('SIGKILL')
  }
}
