/** The time to load a table of a million keys, compared with a consumer that decodes the same records and keeps nothing. */
import { json, type Tidemark, topic } from '../../client/index.ts'
import { collectGarbage } from '../../test/support/garbage.ts'
import { type Case, MIB, median, ratioResult, timed, withNode } from './harness.ts'

const RUNS = 5
const KEYS = 1_000_000

const Users = topic('users', { key: 'string', value: json<{ id: number; plan: string; active: boolean }>() })

export const tableLoad: Case = {
  name: 'table',
  run: () =>
    withNode(async (tm) => {
      await fill(tm)
      const rounds: { readonly load: number; readonly batches: number }[] = []
      // Round 0 is a warm-up. The measurements alternate, so that changes in machine load affect them equally.
      for (let round = 0; round <= RUNS; round++) {
        const rates = { load: await rateOf(tm, load), batches: await rateOf(tm, readBatches) }
        if (round > 0) rounds.push(rates)
      }
      const loads = rounds.map((rates) => rates.load)
      return [
        ratioResult({
          name: 'table: load 1,000,000 keys',
          ours: median(loads),
          range: [Math.min(...loads), Math.max(...loads)],
          baseline: median(rounds.map((rates) => rates.batches)),
          unit: 'records/s',
          against: 'a consumer of the same topic, with `batches()`',
          budget: '≥ 0.50',
          atLeast: 0.5,
          figures: await memoryFigures(tm),
        }),
      ]
    }),
}

async function fill(tm: Tidemark): Promise<void> {
  await tm.admin.createTopic(Users, { partitions: 1, durability: 'replicated', configs: { 'cleanup.policy': 'compact' } })
  const producer = tm.producer()
  for (let id = 0; id < KEYS; id++) {
    const record = { key: `user-${id}`, value: { id, plan: id % 10 === 0 ? 'business' : 'free', active: id % 3 !== 0 } }
    while (!producer.enqueue(Users, record)) await producer.ready()
  }
  await producer.flush()
}

/** Times `read`, which returns the number of records that it saw. */
async function rateOf(tm: Tidemark, read: (tm: Tidemark) => Promise<number>): Promise<number> {
  await collectGarbage()
  let count = 0
  const ms = await timed(async () => {
    count = await read(tm)
  })
  if (count !== KEYS) throw new Error(`${read.name} saw ${count} of ${KEYS} records`)
  return (KEYS / ms) * 1000
}

async function load(tm: Tidemark): Promise<number> {
  await using table = await tm.table(Users)
  return table.size
}

async function readBatches(tm: Tidemark): Promise<number> {
  let count = 0
  for await (const { messages } of tm.consumer(Users, { start: 'earliest', end: 'now' }).batches()) count += messages.length
  return count
}

/** Compares the table's estimate, which `maxBytes` limits, with the growth of the heap and of array buffers. */
async function memoryFigures(tm: Tidemark): Promise<Record<string, number>> {
  const heapBytes = (): Promise<number> =>
    collectGarbage()
      .then(collectGarbage)
      .then(() => process.memoryUsage().heapUsed + process.memoryUsage().arrayBuffers)
  const before = await heapBytes()
  await using table = await tm.table(Users)
  return { 'measured MiB': ((await heapBytes()) - before) / MIB, 'estimated MiB': table.bytes / MIB }
}
