/** Delayed records: what a million of them cost a node while they wait, and how late others come meanwhile. */
import type { Tidemark } from '../../client/index.ts'
import type { NodeProcess } from '../../test/support/node-process.ts'
import { type Case, cpuSeconds, differenceResult, median, ratioResult, residentMib, withNode } from './harness.ts'
import { valuesOf } from './workload.ts'

const WAITING = 1_000_000
const RECORD_BYTES = 100

/** Records that become due while the others wait, and within which time. */
const DUE = 5000
const DUE_WITHIN_MS = 10_000

/** A node that has been idle for so long has given back what starting took. */
const SETTLED_MS = 25_000
const WATCH_MS = 5000
const LOOKS = 3

export const delays: Case = {
  name: 'delayed records',
  run: () =>
    withNode(async (tm, node) => {
      await tm.admin.createTopic('t', { partitions: 4 })
      // The code for delays is loaded from here on.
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

/** After a restart: what sending the records took would otherwise fall into what is measured. */
async function idle(node: NodeProcess): Promise<{ readonly mib: number; readonly cpuPercent: number }> {
  await node.stop()
  await node.start()
  await pause(SETTLED_MS)
  const looks: number[] = []
  for (let look = 0; look < LOOKS; look++) {
    const before = cpuSeconds(node.pid)
    await pause(WATCH_MS)
    looks.push(((cpuSeconds(node.pid) - before) / WATCH_MS) * 100_000)
  }
  return { mib: residentMib(node.pid), cpuPercent: median(looks) }
}

/** From the time at which each is due to its arrival at a consumer, sorted. */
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
