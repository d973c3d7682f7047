/**
 * Measures the queue features for many tenants on one node with default settings. Exits with status 1 if a goal is missed.
 *
 *   node scripts/run.mjs scripts/bench/tenants.ts [turns] [keys] [ids] [--percent 100]
 */
import { randomInt, randomUUID } from 'node:crypto'
import type { AddOptions, QueueLimits, Tidemark } from '../../client/index.ts'
import type { NodeProcess } from '../../test/support/node-process.ts'
import { countOf, flagsOf, knownOf } from '../flags.ts'
import { median, reportGoal, settled, timed, withNode } from './harness.ts'
import { heapKib, INSPECTED, STATE_BUDGET_MIB } from './heap.ts'

const TOPIC = 'jobs'
const STEP = 5000
const SMALL_KEYS = 1000
const LOOKUPS = 500
const LOOKUP_GROWTH_MAX = 2

type Jobs = ReturnType<typeof queueOf>

interface Growth {
  readonly items: string
  readonly fullCount: number
  readonly limits?: QueueLimits
  readonly optionsOf: (at: number) => AddOptions<string>
  readonly lookUp: (queue: Jobs, count: number) => Promise<unknown>
}

const KEYS: Growth = {
  items: 'keys under a rate per key',
  fullCount: 1_000_000,
  limits: { ratePerKey: '1/d' },
  optionsOf: (at) => ({ key: `tenant-${at}` }),
  lookUp: async (queue) => queue.result(await queue.add('job', { key: randomUUID() })),
}

const IDS: Growth = {
  items: 'retained ids',
  fullCount: 10_000_000,
  optionsOf: (at) => ({ id: `order-${at}` }),
  lookUp: (queue, count) => queue.status(`order-${randomInt(count)}`),
}

const STUDIES: Readonly<Record<string, () => Promise<void>>> = {
  turns: () => withTopic(turns),
  keys: () => compare(KEYS),
  ids: () => compare(IDS),
}

const { values, positionals } = flagsOf({ allowPositionals: true, options: { percent: { type: 'string', default: '100' } } })
const share = countOf('percent', values.percent, 1) / 100
const selected = knownOf('study', positionals, Object.keys(STUDIES))
for (const [name, study] of Object.entries(STUDIES)) if (selected.length === 0 || selected.includes(name)) await study()

function withTopic(work: (tm: Tidemark, node: NodeProcess) => Promise<void>): Promise<void> {
  return withNode((tm, node) => tm.admin.createTopic(TOPIC, { partitions: 1 }).then(() => work(tm, node)), [], INSPECTED)
}

function queueOf(tm: Tidemark) {
  return tm.queue(TOPIC, { group: 'workers' })
}

/** Puts an urgent job, and then one job for each small key, behind the backlog of one key. */
async function turns(tm: Tidemark): Promise<void> {
  const [queue, producer, count] = [queueOf(tm), tm.producer(), 1_000_000 * share]
  const records = Array.from({ length: STEP }, () => ({ key: 'large', value: 'large' }))
  for (let sent = 0; sent < count; sent += STEP) await producer.send(TOPIC, records)
  await queue.add('urgent', { priority: 1 })
  let startedMs = performance.now()
  for await (const job of queue.receive({ max: 1 })) {
    const ms = Math.round(performance.now() - startedMs)
    reportGoal(`behind ${count} jobs, the first to start is ${String(job.value)}, after ${ms} ms`, String(job.value) === 'urgent')
    await job.ack()
    break
  }
  await Promise.all(Array.from({ length: SMALL_KEYS }, (_, at) => queue.add('small', { key: `small-${at}` })))
  let [smallCount, largeCount] = [0, 0]
  startedMs = performance.now()
  for await (const job of queue.receive({ max: 100, fair: true })) {
    await job.ack()
    if (String(job.value) === 'large') largeCount++
    else if (++smallCount === SMALL_KEYS) break
  }
  const ms = Math.round(performance.now() - startedMs)
  reportGoal(`${SMALL_KEYS} small keys have run after ${ms} ms, and after ${largeCount} jobs of the large key`, largeCount <= 1)
}

/** Runs `count` jobs on a new node, and then calls `work` with a lookup among them. */
function withJobs(growth: Growth, count: number, work: (lookUp: () => Promise<unknown>) => Promise<void>): Promise<void> {
  return withTopic(async (tm, node) => {
    const [queue, startedMs] = [queueOf(tm), performance.now()]
    void queue.work(() => {}, { concurrency: 1000, ...(growth.limits && { limits: growth.limits }) })
    let running: Promise<unknown> = Promise.resolve()
    for (let from = 0; from < count; from += STEP) {
      const length = Math.min(STEP, count - from)
      const ids = await Promise.all(Array.from({ length }, (_, at) => queue.add('job', growth.optionsOf(from + at))))
      await running
      running = queue.result(ids.at(-1) as string)
    }
    await running
    const perSecond = Math.round((count * 1000) / (performance.now() - startedMs))
    const mib = Math.round((await heapKib(node)) / 1024)
    reportGoal(`${count} ${growth.items}: ${mib} MiB, filled at ${perSecond} jobs/s`, mib <= STATE_BUDGET_MIB)
    await work(() => growth.lookUp(queue, count))
  })
}

/** Alternates lookups between a node with the full count and one with a tenth of it, so that noise affects both alike. */
function compare(growth: Growth): Promise<void> {
  const count = growth.fullCount * share
  return withJobs(growth, count / 10, (lookUpTenth) =>
    withJobs(growth, count, async (lookUpFull) => {
      await settled()
      const pairs: [number, number][] = []
      for (let done = 0; done < LOOKUPS; done++) pairs.push([await timed(lookUpTenth), await timed(lookUpFull)])
      const [tenthMs, fullMs] = [median(pairs.map(([ms]) => ms)), median(pairs.map(([, ms]) => ms))]
      reportGoal(`a lookup takes ${fullMs.toFixed(2)} ms, and ${tenthMs.toFixed(2)} ms at a tenth`, fullMs <= LOOKUP_GROWTH_MAX * tenthMs)
    }),
  )
}
