/**
 * Compares a three-node cluster (three replicas, acks=all) with a single node. The three nodes share this machine's cores and disk. The
 * single node is measured before and after the cluster, while the cluster is not running.
 */
import { connect, type Durability, type Tidemark } from '../../client/index.ts'
import { ClusterProcess } from '../../test/support/cluster-process.ts'
import { type Case, cpuSeconds, inDirectory, MIB, measured, median, type Result, ratioResult, withCost, withNode } from './harness.ts'
import { asFigures, latenciesOf, type Percentiles } from './latencies.ts'
import { type Load, nameOf, produceMbs } from './workload.ts'

const RUNS = 5
const TOTAL_BYTES = 128 * MIB
const SENDS = 1000
const REPLICAS = 3
const TOPIC = 't'

interface Workload {
  readonly name: string
  readonly durability: Durability
  readonly load: Load
  /** Whether the workload has a performance target. Small records have none, because per-record overhead dominates their cost. */
  readonly hasBudget: boolean
}

const KIB = 1024

const WORKLOADS: readonly Workload[] = [
  ...(['fsync', 'replicated'] as const).flatMap((durability) =>
    [64 * KIB, MIB - 2048].map((batchBytes) => workload(durability, { recordBytes: KIB, batchBytes })),
  ),
  workload('fsync', { recordBytes: 100, batchBytes: 64 * KIB }),
  workload('fsync', { recordBytes: KIB, batchBytes: 64 * KIB, compression: 'zstd' }),
]

function workload(durability: Durability, load: Omit<Load, 'recordCount'>): Workload {
  const hasBudget = load.recordBytes === KIB && load.compression === undefined
  return {
    name: `${REPLICAS} nodes, acks=all, ${nameOf(durability, load)}`,
    durability,
    load: { ...load, recordCount: Math.floor(TOTAL_BYTES / load.recordBytes) },
    hasBudget,
  }
}

/** The single-node baseline: the MB/s of each run of each workload, and the median send latency. */
interface Alone {
  readonly mbs: readonly (readonly number[])[]
  readonly sendMs: number
}

export const replication: Case = {
  name: 'replication',
  run: async () => {
    const before = await alone()
    const { sendMs, ...together } = await withCluster(async (tm, pids) => {
      const throughput = []
      for (const each of WORKLOADS) throughput.push(await copied(tm, pids, each))
      return { throughput, sendMs: await oneAtATime(tm, REPLICAS) }
    })
    const after = await alone()
    return [
      ...WORKLOADS.map(({ name, hasBudget }, at) =>
        ratioResult({
          name,
          ...(together.throughput[at] as Copied),
          baseline: median([before, after].flatMap(({ mbs }) => mbs[at] ?? [])) / REPLICAS,
          unit: 'MB/s',
          against: `one node alone ÷ ${REPLICAS}`,
          ...(hasBudget && { budget: '≥ 0.80', atLeast: 0.8 }),
          note: 'CPU of the three together',
        }),
      ),
      ratioResult({
        name: `durable send of 1 KiB to ${REPLICAS} nodes, p50`,
        ours: sendMs.p50,
        baseline: (before.sendMs + after.sendMs) / 2,
        unit: 'ms',
        against: 'the same to one node',
        figures: asFigures(sendMs),
      }),
    ]
  },
}

const IDLE_PARTITIONS = 2000
const IDLE_PARTITIONS_PER_TOPIC = 50

/** The server CPU time of a replicated send, before and after the cluster gets many partitions that nobody uses. */
export const idlePartitions: Case = {
  name: 'send beside idle partitions',
  run: () =>
    withCluster(async (tm, pids) => {
      const cpuMs = (): number => 1000 * pids.reduce((sum, pid) => sum + cpuSeconds(pid), 0)
      const sendTo = (topic: string): Promise<unknown> => tm.producer().send(topic, { value: 'x' })
      const cpuMsPerSend = async (): Promise<number> => {
        const before = cpuMs()
        for (let sent = 0; sent < SENDS / 2; sent++) await sendTo(TOPIC)
        return (cpuMs() - before) / (SENDS / 2)
      }
      await tm.admin.createTopic(TOPIC, { partitions: 1, replicas: REPLICAS })
      // The first runs are a warm-up.
      await measured(3, cpuMsPerSend)
      const baseline = (await measured(RUNS, cpuMsPerSend)).ours
      for (let at = 0; at < IDLE_PARTITIONS / IDLE_PARTITIONS_PER_TOPIC; at++) {
        await tm.admin.createTopic(`idle-${at}`, { partitions: IDLE_PARTITIONS_PER_TOPIC, replicas: REPLICAS })
        // An acknowledgement shows that the followers have started to open the topic's partitions.
        await sendTo(`idle-${at}`)
      }
      await cpuMsPerSend()
      return [
        ratioResult({
          name: `CPU time of a send to ${REPLICAS} nodes beside ${IDLE_PARTITIONS} idle partitions`,
          ...(await measured(RUNS, cpuMsPerSend)),
          baseline,
          unit: 'ms',
          against: 'the same without them',
          budget: '≤ 1.30',
          atMost: 1.3,
        }),
      ]
    }),
}

function alone(): Promise<Alone> {
  return withNode(async (tm) => {
    const mbs: number[][] = []
    for (const { load, durability } of WORKLOADS) {
      const runs: number[] = []
      for (let run = 0; run <= RUNS / 2; run++) runs.push(await produceMbs(tm, TOPIC, load, { durability }))
      // The first run is a warm-up.
      mbs.push(runs.slice(1))
    }
    return { mbs, sendMs: (await oneAtATime(tm, 1)).p50 }
  })
}

function withCluster<T>(work: (tm: Tidemark, pids: readonly number[]) => Promise<T>): Promise<T> {
  return inDirectory(async (directory) => {
    const cluster = await ClusterProcess.start(directory, REPLICAS, { TIDEMARK_LOG_LEVEL: 'warn' })
    const tm = await connect(cluster.addresses)
    try {
      return await work(
        tm,
        cluster.nodes.map(({ pid }) => pid),
      )
    } finally {
      await tm.close()
      await cluster.stop()
    }
  })
}

type Copied = Pick<Result, 'ours' | 'range' | 'figures'>

async function copied(tm: Tidemark, pids: readonly number[], { load, durability }: Workload): Promise<Copied> {
  const run = (): Promise<number> => produceMbs(tm, TOPIC, load, { durability, replicas: REPLICAS })
  await run()
  const { done, figures } = await withCost(pids, { count: RUNS * load.recordCount, bytes: load.recordBytes }, () => measured(RUNS, run))
  return { ...done, figures }
}

/** Latency of sequential sends. Each resolves when all in-sync replicas have fsynced the record. */
async function oneAtATime(tm: Tidemark, replicas: number): Promise<Percentiles> {
  await tm.admin.createTopic('one', { partitions: 1, replicas })
  const value = Buffer.alloc(KIB)
  const send = (): Promise<unknown> => tm.producer().send('one', { value })
  await latenciesOf(SENDS, send)
  return await latenciesOf(SENDS, send)
}
