/** The cost of transactions on one node with fsync, compared with the same work without them. The two variants run in alternation. */
import type { Tidemark } from '../../client/index.ts'
import { type Case, median, type Result, ratioResult, timed, withNode } from './harness.ts'
import { latenciesOf } from './latencies.ts'
import { valuesOf } from './workload.ts'

const ROUNDS = 5
const SEQUENTIAL_COUNT = 400
const CALLERS = 50
const PER_CALLER = 100
const PROCESSED_RECORDS = 30_000
const PROCESSED_PARTITIONS = 12
const PROCESSED_CONCURRENCY = 256

interface GroupOptions {
  readonly group: string
  readonly start: 'earliest'
  readonly signal: AbortSignal
}

const [value] = valuesOf(200)

export const transactions: Case = {
  name: 'transactions',
  run: () => withNode(async (tm) => [...(await oneAtATime(tm)), await concurrent(tm), await processing(tm)]),
}

/** Runs each measurement `ROUNDS` times in alternation, after a warm-up round, and returns the medians. */
async function inTurns(measurements: readonly (() => Promise<number>)[]): Promise<number[]> {
  const results = measurements.map((): number[] => [])
  for (let round = 0; round <= ROUNDS; round++) for (const [at, measure] of measurements.entries()) results[at]?.push(await measure())
  return results.map((values) => median(values.slice(1)))
}

function inTwoPartitions(tm: Tidemark, topic: string): Promise<void> {
  return tm.transaction((tx) =>
    tx.send(
      topic,
      [0, 1].map((partition) => ({ partition, value })),
    ),
  )
}

async function oneAtATime(tm: Tidemark): Promise<Result[]> {
  await tm.admin.createTopic('sequential', { partitions: 2 })
  const producer = tm.producer()
  const p50 = (work: () => Promise<unknown>) => async () => (await latenciesOf(SEQUENTIAL_COUNT, work)).p50
  const [baseline = 0, two = 0, one = 0] = await inTurns([
    p50(() => producer.send('sequential', { partition: 0, value })),
    p50(() => inTwoPartitions(tm, 'sequential')),
    p50(() =>
      tm.transaction((tx) =>
        tx.send(
          'sequential',
          [0, 0].map((partition) => ({ partition, value })),
        ),
      ),
    ),
  ])
  const common = { baseline, unit: 'ms', against: 'one durable send' }
  return [
    ratioResult({ name: 'transaction in two partitions, p50', ours: two, ...common, budget: '≤ 3.3 ×', atMost: 3.3 }),
    ratioResult({ name: 'transaction in one batch, p50', ours: one, ...common, budget: '≤ 1.1 ×', atMost: 1.1 }),
  ]
}

async function concurrent(tm: Tidemark): Promise<Result> {
  await tm.admin.createTopic('concurrent', { partitions: 2 })
  const caller = async (): Promise<void> => {
    for (let count = 0; count < PER_CALLER; count++) await inTwoPartitions(tm, 'concurrent')
  }
  const rate = async (): Promise<number> =>
    (1000 * CALLERS * PER_CALLER) / (await timed(() => Promise.all(Array.from({ length: CALLERS }, caller))))
  const [ours = 0] = await inTurns([rate])
  const name = `transactions in two partitions, ${CALLERS} callers`
  return ratioResult({ name, ours, baseline: 1000, unit: 'transactions/s', against: 'the budget', budget: '≥ 1.00', atLeast: 1 })
}

/** A consumer group that writes one record for each record that it reads. */
async function processing(tm: Tidemark): Promise<Result> {
  for (const topic of ['input', 'output']) await tm.admin.createTopic(topic, { partitions: PROCESSED_PARTITIONS })
  const producer = tm.producer()
  await producer.send(
    'input',
    Array.from({ length: PROCESSED_RECORDS }, (_, at) => ({ key: `${at}`, value })),
  )
  let groupCount = 0
  /** Runs a new group until `handled` was called for every record. The time includes joining and the last commit. */
  const rateOf = (run: (options: GroupOptions, handled: () => void) => Promise<void>) => async () => {
    const done = new AbortController()
    let count = 0
    const handled = (): void => (++count === PROCESSED_RECORDS ? done.abort() : undefined)
    const options = { group: `g${groupCount++}`, start: 'earliest', signal: done.signal } as const
    return (1000 * PROCESSED_RECORDS) / (await timed(() => run(options, handled)))
  }
  const concurrency = { concurrency: PROCESSED_CONCURRENCY, ordering: 'key' } as const
  const [baseline = 0, ours = 0] = await inTurns([
    rateOf((options, handled) =>
      tm.consumer('input', options).run(({ key }) => producer.send('output', { key, value }).then(handled), concurrency),
    ),
    rateOf((options, handled) =>
      tm
        .consumer('input', { ...options, delivery: 'effectively-once' })
        .run(({ key }, { tx }) => tx.send('output', { key, value }).then(handled), concurrency),
    ),
  ])
  const against = 'at-least-once with awaited sends'
  return ratioResult({ name: 'effectively-once run', ours, baseline, unit: 'records/s', against, budget: '≥ 0.80', atLeast: 0.8 })
}
