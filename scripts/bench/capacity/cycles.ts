/**
 * Creates, uses and deletes a topic, a group and a queue again and again on three real nodes, each time with new names. Exits with status 1
 * if the live heap of a node keeps growing. The metadata log grows until its next snapshot, so the lowest values of two periods are compared.
 *
 *   node scripts/run.mjs scripts/bench/capacity/cycles.ts [--cycles 20000]
 */
import { countOf, flagsOf } from '../../flags.ts'
import { inDirectory } from '../harness.ts'
import { heapKib } from '../heap.ts'
import { beginReport } from '../report.ts'
import { Lab, prepareLabs, times } from './lab.ts'

/** A step adds about 0.25 MiB to the metadata log, which is the error of a period's lowest value. */
const STEPS = 200
/** Each period spans more than the 5,000 metadata batches between two snapshots. */
const PERIOD_STEPS = 60
const BYTES_PER_CYCLE_MAX = 200

const { values } = flagsOf({ options: { cycles: { type: 'string', default: '20000' } } })
const perStep = Math.ceil(countOf('cycles', values.cycles, STEPS) / STEPS)
prepareLabs()
console.log(beginReport().heading)
await inDirectory(async (directory) => {
  // The default cache of recent batches would take longer than the run to fill.
  const lab = await Lab.start(directory, { TIDEMARK_LIMITS_TAIL_CACHE: '1MiB' })
  try {
    const samples: number[][] = []
    for (let step = 0; step < STEPS; step++) {
      await times(perStep, 32, (at) => cycle(lab, `cycle-${step}-${at}`))
      const kibs: number[] = []
      for (const node of lab.cluster.nodes) kibs.push(await heapKib(node, false))
      samples.push(kibs)
      console.log(`after ${(step + 1) * perStep} cycles: ${kibs.map((kib) => (kib / 1024).toFixed(1)).join(', ')} MiB`)
    }
    const lowestKib = (node: number, end: number): number =>
      Math.min(...samples.slice(end - PERIOD_STEPS, end).map((kibs) => kibs[node] as number))
    const grownKib = Math.max(...[0, 1, 2].map((node) => lowestKib(node, STEPS) - lowestKib(node, STEPS / 2)))
    const bytes = (grownKib * 1024) / ((STEPS / 2) * perStep)
    console.log(`growth: ${Math.round(bytes)} bytes per cycle, of at most ${BYTES_PER_CYCLE_MAX}`)
    if (bytes > BYTES_PER_CYCLE_MAX) process.exitCode = 1
  } finally {
    await lab.close()
  }
})

async function cycle({ tm }: Lab, topic: string): Promise<void> {
  const [readers, workers] = [`${topic}-readers`, `${topic}-workers`]
  await tm.admin.createTopic(topic, { partitions: 1 })
  await using producer = tm.producer()
  await producer.send(topic, { value: 'v' })
  const [read, worked] = [new AbortController(), new AbortController()]
  await Promise.all([
    tm.consumer(topic, { group: readers, start: 'earliest', signal: read.signal }).run(() => read.abort()),
    tm.queue(topic, { group: workers }).work(() => worked.abort(), { signal: worked.signal }),
  ])
  await tm.admin.groups.delete(readers)
  await tm.admin.queues.delete({ topic, group: workers })
  await tm.admin.deleteTopic(topic)
}
