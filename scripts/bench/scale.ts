/**
 * Measures how cost scales with partitions, clients, batch size, parked fetches, connections and stored data.
 *
 *   node scripts/run.mjs scripts/bench/scale.ts [study] [--json out.json] [--svg directory]
 *   node scripts/run.mjs scripts/bench/scale.ts --publish             run all studies and write docs/benchmarks/scale.json
 *
 * Each throughput is the median of three runs. Superlinear growth is a bug.
 */
import { mkdirSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { connect, type Tidemark } from '../../client/index.ts'
import { flagsOf, knownOf, refuse } from '../flags.ts'
import type { NodeProcess } from '../../test/support/node-process.ts'
import { MIB, median, medianOf, residentMib, timed, withNode } from './harness.ts'
import { heapOfEach } from './heap.ts'
import { parkMany } from './parked.ts'
import { type Plot, svgOf } from './plot.ts'
import { recoveryTimes } from './recovery.ts'
import { beginReport, saveReport, show } from './report.ts'
import { fill, produceMbs } from './workload.ts'

type Point = Plot['points'][number]

const RUNS = 3
const TOTAL_BYTES = 128 * MIB
const RECORD_BYTES = 1024
const RECORD_COUNT = TOTAL_BYTES / RECORD_BYTES
const BATCH_BYTES = 64 * 1024
const SINGLE_RECORDS = 1000
const SETTLE_MS = 2000
const CALL_TIMEOUT = { requestTimeout: '5m' } as const

interface Study extends Omit<Plot, 'points'> {
  readonly name: string
  readonly measure: () => Promise<Point[]>
}

const STUDIES: readonly Study[] = [
  {
    name: 'partitions',
    title: 'Produce against partitions, durability replicated, one client',
    x: 'partitions',
    y: 'MB/s',
    measure: () => each([1, 10, 100, 1000, 10_000], (partitions) => withNode((_, node) => acrossPartitions(node, partitions))),
  },
  {
    name: 'subscribed',
    title: 'From a send to its consumer against partitions of that consumer, durability replicated',
    x: 'partitions',
    y: 'ms',
    measure: () => each([1, 10, 100, 1000, 10_000], (partitions) => withNode((tm) => deliveryMs(tm, partitions))),
  },
  {
    name: 'clients',
    title: 'Produce against clients, durability replicated, ten partitions',
    x: 'clients',
    y: 'MB/s',
    measure: () => each([1, 10, 100, 1000], (clients) => withNode((tm, node) => fromClients(tm, node, clients))),
  },
  {
    name: 'batch',
    title: 'Produce against batch size, durability fsync, one client',
    x: 'KiB of a batch',
    y: 'MB/s',
    measure: () =>
      each([4, 16, 64, 256, 1000], (kib) =>
        withNode((tm) => {
          const load = { recordBytes: RECORD_BYTES, recordCount: RECORD_COUNT / 2, batchBytes: kib * 1024 }
          return medianOf(RUNS, () => produceMbs(tm, 't', load))
        }),
      ),
  },
  {
    name: 'parked',
    title: 'Heap against parked fetches, 1,000 to a stream',
    x: 'parked fetches',
    y: 'KiB each',
    measure: () => each([1000, 5000, 10_000, 50_000], (count) => heapOfEach(count, (tm, node) => parkMany(tm, node, count))),
  },
  {
    name: 'beside-parked',
    title: 'Produce against fetches parked on another topic, durability replicated, one client',
    x: 'parked fetches',
    y: 'MB/s',
    measure: () =>
      each([0, 1000, 10_000, 50_000], (count) =>
        withNode(async (tm, node) => {
          const release = await parkMany(tm, node, count)
          const load = { recordBytes: RECORD_BYTES, recordCount: RECORD_COUNT, batchBytes: BATCH_BYTES }
          const mbs = await medianOf(RUNS, () => produceMbs(tm, 't', load, { durability: 'replicated' }))
          release()
          return mbs
        }),
      ),
  },
  {
    name: 'idle-partitions',
    title: 'Heap against partitions, idle, just made',
    x: 'partitions',
    y: 'KiB each',
    measure: () => each([100, 1000, 10_000], (count) => heapOfEach(count, (tm) => tm.admin.createTopic('t', { partitions: count }))),
  },
  {
    name: 'connections',
    title: 'Memory against connections, idle',
    x: 'connections',
    y: 'KiB each',
    measure: () => each([10, 100, 1000], (count) => withNode((_, node) => connectionKib(node, count))),
  },
  {
    name: 'stopping',
    title: 'Clean stop against partitions, each written to since the start',
    x: 'partitions',
    y: 'ms',
    measure: () => each([10, 100, 1000, 10_000], async (partitions) => (await restartMs(partitions)).stop),
  },
  {
    name: 'starting',
    title: 'Ready after a clean stop against partitions, each with a record',
    x: 'partitions',
    y: 'ms',
    measure: () => each([10, 100, 1000, 10_000], async (partitions) => (await restartMs(partitions)).start),
  },
  {
    name: 'recovery',
    title: 'Ready after kill -9, against data',
    x: 'MiB held',
    y: 'ms',
    measure: () => each([16, 64, 256, 1024], async (mebibytes) => (await recoveryTimes(mebibytes * MIB, RUNS)).firstMs),
  },
]

async function each(values: readonly number[], measure: (value: number) => Promise<number>): Promise<Point[]> {
  const points: Point[] = []
  for (const x of values) {
    points.push({ x, y: await measure(x) })
    process.stderr.write(`  ${x}: ${points.at(-1)?.y.toFixed(2)}\n`)
  }
  return points
}

/**
 * Measures produce throughput to a topic with this many partitions. Records without keys fill one batch per partition in turn, so enough
 * are sent to reach every partition. Topic creation is not timed.
 */
async function acrossPartitions(node: NodeProcess, partitions: number): Promise<number> {
  await using tm = await connect(node.address, CALL_TIMEOUT)
  await tm.admin.createTopic('t', { partitions, durability: 'replicated' })
  const totalBytes = Math.max(TOTAL_BYTES, partitions * BATCH_BYTES)
  const load = { recordBytes: RECORD_BYTES, recordCount: totalBytes / RECORD_BYTES, batchBytes: BATCH_BYTES }
  const send = (): Promise<void> => fill(tm, 't', load)
  await send()
  // The `await` keeps the client open until the last run has finished.
  return await medianOf(RUNS, async () => totalBytes / 1e3 / (await timed(send)))
}

interface Restart {
  readonly stop: number
  readonly start: number
}

/** The measured restart times, by partition count. They are cached because two benchmarks report them. */
const restarts = new Map<number, Restart>()

async function restartMs(partitions: number): Promise<Restart> {
  const known = restarts.get(partitions) ?? (await restart(partitions))
  restarts.set(partitions, known)
  return known
}

/** Writes one record to each partition, then times the node's shutdown and start-up. */
function restart(partitions: number): Promise<Restart> {
  return withNode(async (tm, node) => {
    await tm.admin.createTopic('t', { partitions })
    const rounds: Restart[] = []
    for (let round = 0; round < RUNS; round++) {
      const producer = tm.producer()
      for (let partition = 0; partition < partitions; partition++)
        while (!producer.enqueue('t', { value: 'x', partition })) await producer.ready()
      await producer.close()
      rounds.push({ stop: await timed(() => node.stop()), start: await timed(() => node.start()) })
    }
    return { stop: median(rounds.map(({ stop }) => stop)), start: median(rounds.map(({ start }) => start)) }
  })
}

/** Median end-to-end latency of single records, spread over partitions that have already received a record. */
async function deliveryMs(tm: Tidemark, partitions: number): Promise<number> {
  await tm.admin.createTopic('t', { partitions, durability: 'replicated' })
  await using producer = tm.producer()
  await using consumer = tm.consumer('t', { start: 'earliest' })
  const messages = consumer[Symbol.asyncIterator]()
  const partitionOf = (n: number): number => Math.floor((n * partitions) / SINGLE_RECORDS) % partitions
  const deliver = async (n: number): Promise<void> => {
    await Promise.all([messages.next(), producer.send('t', { value: 'x', partition: partitionOf(n) })])
  }
  for (let n = 0; n < SINGLE_RECORDS; n++) await deliver(n)
  let next = 0
  return median(await Array.fromAsync({ length: SINGLE_RECORDS }, () => timed(() => deliver(next++))))
}

async function fromClients(tm: Tidemark, node: NodeProcess, count: number): Promise<number> {
  await tm.admin.createTopic('t', { partitions: 10, durability: 'replicated' })
  const clients = await Promise.all(Array.from({ length: count }, () => connect(node.address, CALL_TIMEOUT)))
  const load = { recordBytes: RECORD_BYTES, recordCount: Math.ceil(RECORD_COUNT / count), batchBytes: BATCH_BYTES }
  const send = (): Promise<unknown> => Promise.all(clients.map((client) => fill(client, 't', load)))
  await send()
  const mbs = await medianOf(RUNS, async () => TOTAL_BYTES / 1e3 / (await timed(send)))
  await Promise.all(clients.map((client) => client.close()))
  return mbs
}

function settle(): Promise<void> {
  return new Promise((resolve) => setTimeout(resolve, SETTLE_MS))
}

async function connectionKib(node: NodeProcess, count: number): Promise<number> {
  await settle()
  const before = residentMib(node.pid)
  const clients = await Promise.all(Array.from({ length: count }, () => connect(node.address, CALL_TIMEOUT)))
  await settle()
  const grownKib = (residentMib(node.pid) - before) * 1024
  await Promise.all(clients.map((client) => client.close()))
  return grownKib / count
}

const { values, positionals } = flagsOf({
  options: { json: { type: 'string' }, svg: { type: 'string' }, publish: { type: 'boolean' } },
  allowPositionals: true,
})
if (values.publish === true && positionals.length > 0) refuse('only a whole run can be published')
const { svg } = values
knownOf(
  'study',
  positionals,
  STUDIES.map(({ name }) => name),
)
const report = beginReport()
console.log(report.heading)
if (svg !== undefined) mkdirSync(svg, { recursive: true })
const plots: (Plot & { readonly name: string })[] = []
for (const { name, measure, ...labels } of STUDIES) {
  if (positionals.length > 0 && !positionals.includes(name)) continue
  process.stderr.write(`${name} …\n`)
  const points = await measure()
  plots.push({ name, ...labels, points })
  if (svg !== undefined) writeFileSync(join(svg, `scale-${name}.svg`), svgOf({ ...labels, points }))
  console.log(`${name}, ${labels.y}: ${pointsText(points)}`)
}
const found = report.finish({ plots })
saveReport('scale', found, values)

function pointsText(points: readonly Point[]): string {
  return points.map(({ x, y }) => `${x.toLocaleString('en')}: ${show(y)}`).join(', ')
}
