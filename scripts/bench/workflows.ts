/**
 * Measures workflows and job output at scale, with default settings. Exits with status 1 if a goal is missed.
 *
 *   node scripts/run.mjs scripts/bench/workflows.ts [steps] [output] [sleeping] [failover] [--percent 100]
 */
import { setTimeout as sleep } from 'node:timers/promises'
import { connect, json, type Tidemark, workflow } from '../../client/index.ts'
import { ClusterProcess } from '../../test/support/cluster-process.ts'
import { countOf, flagsOf, knownOf } from '../flags.ts'
import { cpuPercent, inDirectory, median, percentile, reportGoal, settled, timed, withNode } from './harness.ts'
import { heapKib, INSPECTED, STATE_BUDGET_MIB } from './heap.ts'

const Steps = workflow('steps', { input: json<{ count: number; suspends: boolean }>() })
const Sleeper = workflow('sleeper', { input: json<number>() })

const STUDIES: Readonly<Record<string, () => Promise<void>>> = {
  steps: () => withNode(growth),
  output: () => withNode(output),
  sleeping,
  failover: () => inDirectory(failover),
}

const { values, positionals } = flagsOf({ allowPositionals: true, options: { percent: { type: 'string', default: '100' } } })
const share = countOf('percent', values.percent, 1) / 100
const selected = knownOf('study', positionals, Object.keys(STUDIES))
for (const [name, study] of Object.entries(STUDIES)) if (selected.length === 0 || selected.includes(name)) await study()

/** Returns a function that runs one workflow to its end. */
function stepsOn(tm: Tidemark): (count: number, suspends?: boolean) => Promise<unknown> {
  const flow = tm.workflow(Steps)
  void flow.work(
    async ({ count, suspends }, run) => {
      for (let at = 0; at < count; at++) {
        await run.step(`step ${at}`, () => at)
        if (suspends) await run.sleep(`sleep ${at}`, 1)
      }
    },
    { concurrency: 100, onError() {} },
  )
  return async (count, suspends = false) => flow.result(await flow.start({ count, suspends }))
}

async function growth(tm: Tidemark): Promise<void> {
  const run = stepsOn(tm)
  for (const suspends of [false, true]) {
    const count = (suspends ? 5000 : 10_000) * share
    const tenths: number[] = []
    const timeTenths = async (): Promise<void> => {
      for (let round = 0; round < 3; round++) tenths.push(await timed(() => run(count / 10, suspends)))
    }
    await run(count / 2, suspends)
    await timeTenths()
    const fullMs = await timed(() => run(count, suspends))
    await timeTenths()
    const ratio = fullMs / median(tenths)
    reportGoal(
      `${count} steps${suspends ? ', each with a sleep,' : ''} take ${Math.round(fullMs)} ms, ${ratio.toFixed(1)} times a tenth`,
      ratio <= 12,
    )
  }
}

/** Each job writes the time 20 times a second. The worker and the readers share this process. */
async function output(tm: Tidemark): Promise<void> {
  const [count, warmUpMs, measuredMs] = [1000 * share, 10_000, 15_000]
  await tm.admin.createTopic('answers', { partitions: 1 })
  const queue = tm.queue('answers', { group: 'workers' })
  const fromMs = performance.now() + warmUpMs
  const latencies: number[] = []
  const turns = Array.from({ length: 10 }, () => new Set<{ write(chunk: unknown): void }>())
  let tick = 0
  const timer = setInterval(() => {
    // The chunks are due in ten groups, and a late timer counts towards their latency.
    for (; (tick + 1) * 5 <= performance.now() - fromMs + warmUpMs; tick++)
      for (const job of turns[tick % 10] ?? []) job.write((tick + 1) * 5 - warmUpMs)
  }, 1)
  void queue.work(
    async (job) => {
      const turn = turns[Number(job.offset) % 10]
      turn?.add(job)
      await sleep(fromMs + measuredMs - performance.now())
      turn?.delete(job)
    },
    { concurrency: count },
  )
  const read = async (): Promise<void> => {
    for await (const item of queue.output(await queue.add('question')))
      if (item.type === 'chunk' && Number(item.value) >= 0) latencies.push(performance.now() - fromMs - Number(item.value))
  }
  await Promise.all(Array.from({ length: count }, read))
  clearInterval(timer)
  const [p50 = 0, p99 = 0] = [50, 99].map((rank) =>
    percentile(
      latencies.sort((a, b) => a - b),
      rank,
    ),
  )
  const rate = Math.round((latencies.length * 1000) / measuredMs)
  reportGoal(`${count} jobs write ${rate} chunks/s, which arrive after ${p50.toFixed(0)} ms, and p99 ${p99.toFixed(0)} ms`, p99 < 100)
}

/** Resolves when `count` runs are suspended. The worker keeps running. */
async function putToSleep(tm: Tidemark, count: number): Promise<void> {
  const flow = tm.workflow(Sleeper)
  const suspended = async (): Promise<number> =>
    (await tm.admin.workflows.list()).find(({ name }) => name === 'sleeper')?.runs.suspended ?? 0
  void flow.work((_, run) => run.sleep('month', '30d'), { concurrency: 1000, onError() {} })
  for (let from = 0; from < count; from += 2000) {
    await Promise.all(Array.from({ length: 2000 }, (_, at) => flow.start(at, { id: `order-${from + at}` })))
    while ((await suspended()) < from - 4000) await sleep(20)
  }
  while ((await suspended()) < count) await sleep(100)
}

function sleeping(): Promise<void> {
  const count = 1_000_000 * share
  return withNode(
    async (tm, node) => {
      await putToSleep(tm, 2000)
      await settled()
      const [idle = 0] = await cpuPercent(node.pid)
      const fillMs = await timed(() => putToSleep(tm, count))
      const mib = Math.round((await heapKib(node)) / 1024)
      reportGoal(`${count} sleeping runs: ${mib} MiB, filled at ${Math.round((count * 1000) / fillMs)} runs/s`, mib <= STATE_BUDGET_MIB)
      // V8 compacts a heap once, within a minute after it has stopped growing.
      await sleep(60_000)
      let full = 0
      for (let window = 0; window < 6; window++) full += ((await cpuPercent(node.pid))[0] as number) / 6
      reportGoal(`the node uses ${full.toFixed(1)} % of a core, and ${idle.toFixed(1)} % with 2000`, full < idle + 1)
    },
    [],
    INSPECTED,
  )
}

/** Kills one of three nodes. The probes are runs of another workflow, jobs and records, on all shards and partitions. */
async function failover(directory: string): Promise<void> {
  const count = 1_000_000 * share
  const cluster = await ClusterProcess.start(directory)
  await using tm = await connect(cluster.addresses)
  await putToSleep(tm, count)
  await tm.admin.createTopic('probes', { partitions: 3 })
  const [run, queue] = [stepsOn(tm), tm.queue('probes', { group: 'workers' })]
  void queue.work(() => {}, { concurrency: 100 })
  const probes = { runs: () => run(1), jobs: async () => queue.result(await queue.add('job')) }
  const stalls = async (ms: number): Promise<number[]> => {
    const untilMs = performance.now() + ms
    const repeat = async (probe: () => Promise<unknown>): Promise<number> => {
      let longestMs = 0
      for (; performance.now() < untilMs; await sleep(100)) longestMs = Math.max(longestMs, await timed(probe))
      return longestMs
    }
    return Promise.all(
      Object.values(probes).map(async (probe) => Math.max(...(await Promise.all(Array.from({ length: 10 }, () => repeat(probe)))))),
    )
  }
  await stalls(10_000)
  const [stallsMs] = await Promise.all([stalls(20_000), sleep(1000).then(() => cluster.nodes[2]?.stop('SIGKILL'))])
  const left = (await tm.admin.workflows.list()).find(({ name }) => name === 'sleeper')?.runs.suspended
  reportGoal(`${left} of ${count} sleeping runs survive a failover`, left === count)
  for (const [at, name] of Object.keys(probes).entries())
    reportGoal(`it stalls other ${name} for ${Math.round(stallsMs[at] as number)} ms`, (stallsMs[at] as number) < 5000)
  await tm.close()
  await cluster.stop()
}
