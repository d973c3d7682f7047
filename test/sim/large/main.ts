/**
 * Runs the real controller with 100 simulated brokers and 200,000 partitions. Durations are virtual. CPU time is real,
 * and includes that of the simulated brokers.
 *
 *   node scripts/run.mjs test/sim/large/main.ts
 */
import { codeThatRuns } from '../../support/figures.ts'
import { threadCpuMs } from '../../support/thread-cpu.ts'
import { LargeCluster } from './cluster.ts'
import { PHASES } from './phases.ts'

console.log(`${codeThatRuns()}\n\n| Phase | Simulated time | CPU time | Longest turn | Result |\n|---|---|---|---|---|`)
const cluster = new LargeCluster()
for (const [name, phase] of Object.entries(PHASES)) {
  let [cpuMs, longestMs] = [0, 0]
  cluster.aroundTurn = async (turn) => {
    const beforeMs = threadCpuMs()
    await turn()
    const tookMs = threadCpuMs() - beforeMs
    cpuMs += tookMs
    longestMs = Math.max(longestMs, tookMs)
  }
  const startedMs = cluster.time.nowMs
  const result = await phase(cluster, { nodes: 100, partitions: 200_000 })
  console.log(
    `| ${name} | ${Math.round((cluster.time.nowMs - startedMs) / 1000)} s | ${(cpuMs / 1000).toFixed(1)} s | ${Math.round(longestMs)} ms | ${result} |`,
  )
}
console.log(`\nThe metadata snapshot has ${Math.round(cluster.log.publisher.encodedSnapshot.length / 2 ** 20)} MiB.`)
