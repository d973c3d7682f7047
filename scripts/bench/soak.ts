/**
 * Soak benchmark: how much memory long-lived streams and workers retain for each event. Exits with status 1 if a heap grows.
 *
 *   node scripts/run.mjs scripts/bench/soak.ts                 all workloads
 *   node scripts/run.mjs scripts/bench/soak.ts SSE Kafka       those whose name has one of the words
 *   node scripts/run.mjs scripts/bench/soak.ts --events 10000  longer windows, which have less noise
 *
 * Each workload runs on three nodes, one event at a time. After a warm-up, the live memory of each node and of this process is measured
 * after every window while the streams stay open. The result is the median window: a leak shows in all of them, but a buffer pool or
 * a table that grows shows only in some.
 */
import './steady-heap.ts'
import { Session } from 'node:inspector/promises'
import { connect } from '../../client/index.ts'
import { ClusterProcess } from '../../test/support/cluster-process.ts'
import { flagsOf, refuse } from '../flags.ts'
import type { NodeProcess } from '../../test/support/node-process.ts'
import { inDirectory, median } from './harness.ts'
import { heapKib, INSPECTED } from './heap.ts'
import { beginReport, markdown } from './report.ts'
import { SOAK_WORKLOADS, type SoakWorkload } from './soak-workloads.ts'

const WINDOWS = 3
const WARM_UP_WINDOWS = 1
const GROWTH_BYTES_MAX = 100

/** The environment of the nodes. The tail cache is small, so that it fills during the warm-up and its growth does not look like a leak. */
const SETTINGS = {
  NODE_OPTIONS: `${INSPECTED.NODE_OPTIONS} --import=${import.meta.resolve('./steady-heap.ts')}`,
  TIDEMARK_LOG_LEVEL: 'warn',
  TIDEMARK_LIMITS_TAIL_CACHE: '8KiB',
  TIDEMARK_PUSH_ALLOW: '127.0.0.1',
}

/** Bytes retained per event. `followers` is the maximum of the two followers. */
interface Growth {
  readonly leader: number
  readonly followers: number
  readonly client: number
}

async function ownHeapKib(): Promise<number> {
  const session = new Session()
  session.connect()
  for (let round = 0; round < 3; round++) await session.post('HeapProfiler.collectGarbage')
  session.disconnect()
  const { heapUsed, arrayBuffers } = process.memoryUsage()
  return (heapUsed + arrayBuffers) / 1024
}

async function measure(cluster: ClusterProcess, workload: SoakWorkload, topic: string, events: number): Promise<Growth> {
  await using tm = await connect(cluster.addresses)
  await tm.admin.createTopic(topic, { partitions: 1, replicas: 3, durability: 'replicated' })
  const leaderId = (await tm.admin.describeTopic(topic)).partitions[0]?.leader
  const leader = cluster.nodes.find((_, at) => at + 1 === leaderId) as NodeProcess
  const followers = cluster.nodes.filter((node) => node !== leader)
  const cleanups: (() => unknown)[] = []
  try {
    const defer = (cleanup: () => unknown): void => void cleanups.unshift(cleanup)
    const step = await workload.open({ tm, topic, leader: leader.address, follower: (followers[0] as NodeProcess).address, defer })
    const samples: number[][] = []
    for (let window = 1; window <= WARM_UP_WINDOWS + WINDOWS; window++) {
      for (let event = 0; event < events; event++) await step()
      if (window >= WARM_UP_WINDOWS)
        samples.push([await ownHeapKib(), ...(await Promise.all([leader, ...followers].map((node) => heapKib(node))))])
    }
    const growthOf = (process: number): number => {
      const kib = samples.map((sample) => sample[process] as number)
      return Math.round((median(kib.slice(1).map((after, at) => after - (kib[at] as number))) * 1024) / events)
    }
    return { client: growthOf(0), leader: growthOf(1), followers: Math.max(growthOf(2), growthOf(3)) }
  } finally {
    for (const cleanup of cleanups) await cleanup()
  }
}

const { values, positionals } = flagsOf({ options: { events: { type: 'string', default: '2000' } }, allowPositionals: true })
const events = Number(values.events)
if (!Number.isInteger(events) || events < 1) refuse(`--events is ${values.events}, expected the number of events in a window`)
const chosen = SOAK_WORKLOADS.filter(({ name }) => positionals.length === 0 || positionals.some((word) => name.includes(word)))
if (chosen.length === 0) refuse(`no workload has such a name: ${SOAK_WORKLOADS.map(({ name }) => name).join('; ')}`)
console.log(`${beginReport().heading}; ${WINDOWS} windows of ${events} events\n`)
const rows: string[][] = []
await inDirectory(async (directory) => {
  const cluster = await ClusterProcess.start(directory, 3, SETTINGS)
  try {
    for (const [at, workload] of chosen.entries()) {
      const { leader, followers, client } = await measure(cluster, workload, `soak-${at}`, events)
      const grows = Math.max(leader, followers, client) > GROWTH_BYTES_MAX
      if (grows) process.exitCode = 1
      const row = [workload.name, ...[leader, followers, client].map(String), grows ? 'GROWS' : 'flat']
      rows.push(row)
      process.stderr.write(`${row.join('; ')}\n`)
    }
  } finally {
    await cluster.stop()
  }
})
console.log(markdown(['bytes retained per event', 'leader', 'followers', 'client', 'verdict'], rows))
