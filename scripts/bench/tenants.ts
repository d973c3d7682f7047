/**
 * Measures the queue features for many tenants on one node with default settings. Exits with status 1 if a goal is missed.
 *
 *   node scripts/run.mjs scripts/bench/tenants.ts [turns] [keys] [ids] [--percent 100]
 */
import type { AddOptions, Tidemark } from '../../client/index.ts'
import type { NodeProcess } from '../../test/support/node-process.ts'
import { countOf, flagsOf, knownOf } from '../flags.ts'
import { medianOf, timed, withNode } from './harness.ts'
import { heapKib, INSPECTED } from './heap.ts'

const TOPIC = 'jobs'
const STEP = 5000
const SMALL_KEYS = 1000
const LOOKUPS = 300
const LOOKUP_GROWTH_MAX = 2

/** The default of `limits.state_memory` with a heap of 2 GiB. */
const BUDGET_MIB = 1200

type Jobs = ReturnType<typeof queueOf>
type Study = (tm: Tidemark, node: NodeProcess) => Promise<void>

const STUDIES: Readonly<Record<string, Study>> = {
  turns,
  keys: (tm, node) => {
    const queue = queueOf(tm)
    void queue.work(() => {}, { concurrency: 1000, limits: { ratePerKey: '1/d' } })
    let next = 0
    const runOne = async (): Promise<unknown> => queue.result(await queue.add('job', { key: `new-${next++}` }))
    return grow('keys under a rate per key', 1_000_000, { queue, node, optionsOf: (at) => ({ key: `tenant-${at}` }), lookUp: runOne })
  },
  ids: (tm, node) => {
    const queue = queueOf(tm)
    void queue.work(() => {}, { concurrency: 1000 })
    const lookUp = (count: number): Promise<unknown> => queue.status(`order-${Math.floor(Math.random() * count)}`)
    return grow('retained ids', 10_000_000, { queue, node, optionsOf: (at) => ({ id: `order-${at}` }), lookUp })
  },
}

const { values, positionals } = flagsOf({ allowPositionals: true, options: { percent: { type: 'string', default: '100' } } })
const share = countOf('percent', values.percent, 1) / 100
const selected = knownOf('study', positionals, Object.keys(STUDIES))
for (const [name, study] of Object.entries(STUDIES)) {
  if (selected.length > 0 && !selected.includes(name)) continue
  await withNode((tm, node) => tm.admin.createTopic(TOPIC, { partitions: 1 }).then(() => study(tm, node)), [], INSPECTED)
}

function queueOf(tm: Tidemark) {
  return tm.queue(TOPIC, { group: 'workers' })
}

function report(text: string, isMet: boolean): void {
  console.log(isMet ? text : `${text} MISSED`)
  if (!isMet) process.exitCode = 1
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
    report(`behind ${count} jobs, the first to start is ${String(job.value)}, after ${ms} ms`, String(job.value) === 'urgent')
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
  report(`${SMALL_KEYS} small keys have run after ${ms} ms, and after ${largeCount} jobs of the large key`, largeCount <= 1)
}

interface Growth {
  readonly queue: Jobs
  readonly node: NodeProcess
  readonly optionsOf: (at: number) => AddOptions<string>
  readonly lookUp: (count: number) => Promise<unknown>
}

/** Runs jobs, and measures the node's memory and a lookup at a tenth and at the full count. */
async function grow(items: string, fullCount: number, { queue, node, optionsOf, lookUp }: Growth): Promise<void> {
  let [added, tenthMs] = [0, 0]
  for (const count of [(fullCount * share) / 10, fullCount * share]) {
    let running: Promise<unknown> = Promise.resolve()
    for (let from = added; from < count; from += STEP) {
      const length = Math.min(STEP, count - from)
      const ids = await Promise.all(Array.from({ length }, (_, at) => queue.add('job', optionsOf(from + at))))
      await running
      running = queue.result(ids.at(-1) as string)
    }
    await running
    added = count
    const mib = Math.round((await heapKib(node)) / 1024)
    const lookUpAll = async (): Promise<void> => {
      for (let done = 0; done < LOOKUPS; done++) await lookUp(count)
    }
    const ms = (await medianOf(5, () => timed(lookUpAll))) / LOOKUPS
    tenthMs ||= ms
    report(`${count} ${items}: ${mib} MiB, ${ms.toFixed(2)} ms per lookup`, mib <= BUDGET_MIB && ms <= LOOKUP_GROWTH_MAX * tenthMs)
  }
}
