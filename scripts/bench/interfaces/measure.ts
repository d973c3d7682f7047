/** Measures one row of the table: prepares the topics of each cell, runs its driver, and checks the outcome. */
import type { Tidemark } from '../../../client/index.ts'
import type { NodeProcess } from '../../../test/support/node-process.ts'
import type { Cell, Driver, FeatureName, Interface, Mode } from './cell.ts'
import { FEATURES } from './features.ts'
import { type Measurement, Meter } from './meter.ts'

/** In bulk, every interface has `LANES` times `batchSize` records in flight. `backlogMax` is per second of a cell. */
export const SIZES = {
  '100B': { bytes: 100, batchSize: 250, backlogMax: Number.POSITIVE_INFINITY },
  '100KB': { bytes: 100_000, batchSize: 10, backlogMax: 1500 },
} as const
const LANES = 4

export interface Row {
  readonly feature: FeatureName
  readonly size: keyof typeof SIZES
  readonly mode: Mode
}

export interface Bench {
  readonly tm: Tidemark
  readonly nodes: readonly NodeProcess[]
  readonly program: string
  readonly seconds: number
}

let nameCount = 0
const newName = (): string => `cell-${nameCount++}`

export async function measureRow(bench: Bench, row: Row, interfaces: readonly Interface[]): Promise<Measurement[]> {
  const { backlog, consumesBacklog } = FEATURES[row.feature]
  const shared = backlog === undefined || consumesBacklog === true ? undefined : await prepareTopic(bench, row)
  const measurements: Measurement[] = []
  for (const via of interfaces) {
    const topic = shared ?? (await prepareTopic(bench, row, via))
    measurements.push(await measureCell(bench, row, via, topic))
    if (shared === undefined) await bench.tm.admin.deleteTopic(topic)
  }
  if (shared !== undefined) await bench.tm.admin.deleteTopic(shared)
  return measurements
}

async function measureCell(bench: Bench, row: Row, via: Interface, topic: string): Promise<Measurement> {
  const { tm, nodes, program, seconds } = bench
  const { hasOtherTopic, countDone, mayExceed } = FEATURES[row.feature]
  const isBulk = row.mode === 'bulk'
  const leaderId = (await tm.admin.describeTopic(topic)).partitions[0]?.leader ?? 0
  const pids = nodes.map(({ pid }) => pid)
  const meter = new Meter(pids, seconds, backlogOf(bench, row) || Number.POSITIVE_INFINITY)
  const cell: Cell = {
    tm,
    program,
    // Node n is at index n - 1, so this is the node after the leader.
    port: (nodes[leaderId % nodes.length] as NodeProcess).port,
    topic,
    otherTopic: hasOtherTopic === true ? await createTopic(bench, via) : '',
    group: via.groupOf?.(topic) ?? newName(),
    value: valueOf(row),
    isBulk,
    batchSize: isBulk ? SIZES[row.size].batchSize : 1,
    lanes: isBulk ? LANES : 1,
    meter,
  }
  await (via.drivers[row.feature] as Driver)(cell)
  const done = (await countDone?.(cell)) ?? meter.count
  if (mayExceed === true ? done < meter.count : done !== meter.count)
    throw new Error(`the client counted ${meter.count} records in ${topic}, but the cluster has done ${done}`)
  if (hasOtherTopic === true) await tm.admin.deleteTopic(cell.otherTopic)
  return meter.result()
}

async function createTopic({ tm, nodes }: Bench, via?: Interface): Promise<string> {
  const topic = newName()
  await (via?.createTopic?.((nodes[0] as NodeProcess).port, topic) ?? tm.admin.createTopic(topic, { partitions: 1 }))
  return topic
}

/** Creates a topic with the row's backlog. */
async function prepareTopic(bench: Bench, row: Row, via?: Interface): Promise<string> {
  const topic = await createTopic(bench, via)
  const isSingly = row.mode === 'singly' && FEATURES[row.feature].storesSingly === true
  await using producer = bench.tm.producer(isSingly ? { batchBytes: 1 } : {})
  const value = valueOf(row)
  for (let left = backlogOf(bench, row); left > 0; left--) while (!producer.enqueue(topic, { value })) await producer.ready()
  await producer.flush()
  return topic
}

function backlogOf({ seconds }: Bench, { feature, size, mode }: Row): number {
  return Math.ceil(seconds * Math.min(FEATURES[feature].backlog?.[mode === 'bulk' ? 1 : 0] ?? 0, SIZES[size].backlogMax))
}

function valueOf({ size }: Row): Buffer {
  const json = (text: string): string => JSON.stringify({ kind: 'order', text })
  return Buffer.from(json(''.padEnd(SIZES[size].bytes - json('').length, 'one lamp to Lisbon, ')))
}
