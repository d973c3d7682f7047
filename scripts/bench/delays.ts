/** Measures the memory and CPU cost of a million pending delayed records, and how late other delayed records are delivered meanwhile. */
import type { Tidemark } from '../../client/index.ts'
import type { NodeProcess } from '../../test/support/node-process.ts'
import { type Case, cpuSeconds, differenceResult, median, ratioResult, residentMib, withNode } from './harness.ts'
import { valuesOf } from './workload.ts'

const WAITING = 1_000_000
const RECORD_BYTES = 100

/** The number of records that become due during the measurement, and the period over which they are spread. */
const DUE = 5000
const DUE_WITHIN_MS = 10_000

/** Idle time after which a node has released the memory that it needed for start-up. */
const SETTLED_MS = 25_000
const WATCH_MS = 5000
const SAMPLE_COUNT = 3

export const delays: Case = {
  name: 'delayed records',
  run: () =>
    withNode(async (tm, node) => {
      await tm.admin.createTopic('t', { partitions: 4 })
      // Send one delayed record first, so that the node loads its delay code and the baseline includes that memory.
      await tm.producer().send('t', { value: 'x', delay: '1d' })
      const without = await idle(node)
      await sendAll(tm, WAITING, () => ({ delay: 86_400_000 + Math.random() * 86_400_000 }))
      const withMillion = await idle(node)
      const lateMs = await lateness(tm)
      return [
        differenceResult({
          name: `memory of ${WAITING.toLocaleString('en')} delayed records`,
          ours: withMillion.mib,
          baseline: without.mib,
          unit: 'MiB',
          against: 'the same node with one',
          budget: '≤ 95 MiB above (100 MB)',
          atMost: 95,
        }),
        differenceResult({
          name: 'CPU while they wait',
          ours: withMillion.cpuPercent,
          baseline: without.cpuPercent,
          unit: '% of a core',
          against: 'the same node with one',
          budget: 'no measurable difference (≤ 0.2)',
          atMost: 0.2,
        }),
        ratioResult({
          name: `how late ${DUE.toLocaleString('en')} others come within ${DUE_WITHIN_MS / 1000} s, slowest percent`,
          ours: lateMs[Math.floor(lateMs.length * 0.99)] as number,
          baseline: 50,
          unit: 'ms',
          against: 'the budget',
          budget: '≤ 50 ms',
          atMost: 1,
          figures: { 'median ms': median(lateMs), 'latest ms': lateMs.at(-1) as number },
        }),
      ]
    }),
}

/** Measures the memory and CPU usage of the idle node. Restarts it first, to exclude the cost of producing the records. */
async function idle(node: NodeProcess): Promise<{ readonly mib: number; readonly cpuPercent: number }> {
  await node.stop()
  await node.start()
  await pause(SETTLED_MS)
  const samples: number[] = []
  for (let sample = 0; sample < SAMPLE_COUNT; sample++) {
    const before = cpuSeconds(node.pid)
    await pause(WATCH_MS)
    samples.push(((cpuSeconds(node.pid) - before) / WATCH_MS) * 100_000)
  }
  return { mib: residentMib(node.pid), cpuPercent: median(samples) }
}

/** The time from each record's due time to its arrival at a consumer, sorted. */
async function lateness(tm: Tidemark): Promise<number[]> {
  const firstMs = Date.now() + 3000
  const dueMs = Array.from({ length: DUE }, (_, at) => Math.floor(firstMs + (at * DUE_WITHIN_MS) / DUE))
  const lateMs: number[] = []
  const consumer = tm.consumer('t', { start: 'latest' })
  const read = (async () => {
    for await (const { value } of consumer) if (lateMs.push(Date.now() - Number(value)) === DUE) return
  })()
  await Promise.all(dueMs.map((atMs) => tm.producer().send('t', { value: `${atMs}`, deliverAt: atMs })))
  await read
  return lateMs.sort((a, b) => a - b)
}

async function sendAll(tm: Tidemark, count: number, when: () => { readonly delay: number }): Promise<void> {
  const producers = Array.from({ length: 8 }, () => tm.producer({}))
  const [value = ''] = valuesOf(RECORD_BYTES)
  await producers[0]?.ready({ topic: 't' })
  await Promise.all(
    producers.map(async (producer) => {
      for (let sent = 0; sent < count / producers.length; sent++)
        while (!producer.enqueue('t', { value, ...when() })) await producer.ready({ topic: 't' })
      await producer.close()
    }),
  )
}

function pause(ms: number): Promise<void> {
  return new Promise((resolve) => setTimeout(resolve, ms))
}
