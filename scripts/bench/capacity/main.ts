/**
 * Measures each kind of state at a tenth and at full size, on three real nodes. Exits with status 1 if the total CPU time grows more than 15
 * times, that of a request about one item more than twice, or an event loop turn takes more than 200 ms.
 *
 *   node scripts/run.mjs scripts/bench/capacity/main.ts [study ...] [--percent 100]
 */
import { setTimeout as sleep } from 'node:timers/promises'
import { countOf, flagsOf, knownOf } from '../../flags.ts'
import { inDirectory, medianOf } from '../harness.ts'
import { beginReport, markdown } from '../report.ts'
import { Lab, prepareLabs, times } from './lab.ts'
import type { Reading } from './probe.ts'
import { STUDIES, type Study } from './studies.ts'

const TOTAL_GROWTH_MAX = 15
const REQUEST_GROWTH_MAX = 2
const TURN_MAX_MS = 200

const REQUESTS_PER_ROUND = 500
const ROUNDS = 3

interface Measurement {
  readonly totalMs: number
  readonly reloadMs: number
  readonly requestMs: number
  readonly turnMs: number
  readonly memoryMib: number
}

const { values, positionals } = flagsOf({ allowPositionals: true, options: { percent: { type: 'string', default: '100' } } })
const share = countOf('percent', values.percent, 1) / 100
const selected = knownOf('study', positionals, Object.keys(STUDIES))
prepareLabs()
console.log(beginReport().heading)
const rows: string[][] = []
for (const [name, study] of Object.entries(STUDIES)) {
  if (selected.length > 0 && !selected.includes(name)) continue
  const count = Math.ceil(study.count * share)
  const [tenth, full] = [await measure(study, Math.ceil(count / 10)), await measure(study, count)]
  const growth = (field: keyof Measurement, unit: 's' | 'ms', max: number): string => {
    const ratio = full[field] / tenth[field]
    return checked(
      `${unit === 's' ? (full[field] / 1000).toFixed(0) : full[field].toFixed(1)} ${unit} (${ratio.toFixed(1)}×)`,
      ratio <= max,
    )
  }
  rows.push([
    `${count.toLocaleString('en')} ${study.items}`,
    growth('totalMs', 's', TOTAL_GROWTH_MAX),
    growth('reloadMs', 's', TOTAL_GROWTH_MAX),
    growth('requestMs', 'ms', REQUEST_GROWTH_MAX),
    checked(`${Math.round(full.turnMs)} ms`, full.turnMs <= TURN_MAX_MS),
    `${Math.round(full.memoryMib)} MiB`,
  ])
  console.log(rows.at(-1)?.join('; '))
}
console.log(`\n${markdown(['Size', 'Total', 'Reload', 'One request', 'Longest turn', 'Memory'], rows)}`)
process.exit()

function checked(text: string, isMet: boolean): string {
  if (!isMet) process.exitCode = 1
  return isMet ? text : `${text} MISSED`
}

function measure(study: Study, count: number): Promise<Measurement> {
  return inDirectory(async (directory) => {
    const lab = await Lab.start(directory, study.settings?.(directory) ?? {})
    const phases: Reading[] = []
    const phase = async (name: string, work: () => Promise<unknown>): Promise<number> => {
      const startedMs = performance.now()
      const reading = await lab.cost(work)
      phases.push(reading)
      const [wallMs, cpuMs, turnMs] = [performance.now() - startedMs, reading.cpuMs, reading.turnMs].map(Math.round)
      console.log(`${count} ${study.items}, ${name}: ${wallMs} ms, ${cpuMs} ms of CPU time, longest turn ${turnMs} ms`)
      return reading.cpuMs
    }
    try {
      const run = await study.prepare(lab, count)
      await phase('create', () => run.create().then(() => lab.untilBalanced()))
      await phase('metrics and health', () => times(3, 1, (at) => lab.http(at, '/metrics').then(() => lab.http(at, '/healthz'))))
      await phase('list', run.check)
      const requests = await measureRequests(lab, run.request)
      const memoryMib = await lab.memoryMib()
      const reloadMs = await phase('reload', async () => {
        await lab.cluster.stop('SIGKILL')
        await Promise.all(lab.cluster.nodes.map((node) => node.start()))
        await lab.untilBalanced()
        await run.check()
      })
      for (const [name, work] of Object.entries(run.finally ?? {})) await phase(name, work)
      const turnMs = Math.max(requests.turnMs, ...phases.map((one) => one.turnMs))
      return { totalMs: phases.reduce((sum, { cpuMs }) => sum + cpuMs, 0), reloadMs, requestMs: requests.cpuMs, turnMs, memoryMib }
    } finally {
      await lab.close()
    }
  })
}

/** The CPU time per request in the median round, including the background work of that time. */
async function measureRequests(lab: Lab, request: (at: number) => Promise<unknown>): Promise<Reading> {
  let [next, turnMs] = [0, 0]
  const round = async (): Promise<number> => {
    const reading = await lab.cost(() => times(REQUESTS_PER_ROUND, 8, () => request(next++)))
    turnMs = Math.max(turnMs, reading.turnMs)
    return reading.cpuMs / REQUESTS_PER_ROUND
  }
  // Warm up, and let the compiler finish.
  await round()
  await sleep(500)
  return { cpuMs: await medianOf(ROUNDS, round), turnMs }
}
