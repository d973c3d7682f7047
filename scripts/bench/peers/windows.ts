/**
 * Compares a tumbling count by `tm.processor` with one by Kafka Streams, on the same tidemark node. Both process exactly once, in one
 * thread, with their default store, and send only final results. Needs Java and Kafka's jars.
 *
 *   node scripts/run.mjs scripts/bench/peers/windows.ts [--records 2000000] [--rounds 1]
 */
import { join } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import { isDeepStrictEqual } from 'node:util'
import { type Tidemark, topic } from '../../../client/index.ts'
import { chanceOf } from '../../../test/support/random.ts'
import { countOf, flagsOf } from '../../flags.ts'
import { inDirectory, median, reportGoal, withNode } from '../harness.ts'
import { JavaProgram } from './kafka.ts'
import { turns } from './peer.ts'
import { type WindowCounter, windowClient } from './window-client.ts'

const GOAL = 1.5
const PARTITIONS = 4
const KEYS = 10_000
const RECORDS_PER_WINDOW = 100_000
const WINDOW_MS = 60_000
const GRACE_MS = 5000
const RECORDS_PER_SEND = 10_000
const POLL_MS = 25
const STALL_MS = 60_000

interface Input {
  readonly name: string
  readonly recordCount: number
  /** The results that a counter must send, sorted. */
  readonly expected: readonly string[]
}

const { values } = flagsOf({ options: { records: { type: 'string', default: '2000000' }, rounds: { type: 'string', default: '1' } } })
const [recordCount, rounds] = [countOf('records', values.records, 200_000), countOf('rounds', values.rounds, 1)]
const textTopic = (name: string) => topic(name, { key: 'string', value: 'string' })

await inDirectory((directory) =>
  withNode(async (tm, { address }) => {
    const [warmUp, input] = [await fill(tm, 'warm-up', Math.ceil(recordCount / 4)), await fill(tm, 'events', recordCount)]
    const [ours, java] = [await windowClient(address), new JavaProgram('WindowCount.java')]
    const theirs: WindowCounter = {
      start: (job) => java.run('start', address, job.group, job.input, job.output, job.directory, job.windowMs, job.graceMs),
      stop: () => java.run('stop'),
    }
    const sides = [
      { name: 'tidemark', counter: ours, rates: [] as number[] },
      { name: 'kafka-streams', counter: theirs, rates: [] as number[] },
    ]
    try {
      // Round 0 is the warm-up.
      for (let round = 0; round <= rounds; round++)
        for (const { name, counter, rates } of turns(sides, round)) {
          const rate = await rateOf(tm, counter, `${name}-${round}`, round === 0 ? warmUp : input, directory)
          console.log(`${round === 0 ? 'warm-up' : `round ${round}`}, ${name}: ${Math.round(rate)} records/s`)
          if (round > 0) rates.push(rate)
        }
    } finally {
      ours.close()
      java.close()
    }
    const [rate = 0, baseline = 0] = sides.map(({ rates }) => Math.round(median(rates)))
    console.log(`both send the same ${input.expected.length} results`)
    const ratio = `${(rate / baseline).toFixed(2)} × Kafka Streams (${baseline} records/s), goal ≥ ${GOAL}`
    reportGoal(`tumbling count: ${rate} records/s, ${ratio}`, rate >= GOAL * baseline)
  }),
)

/** Writes records with random keys in the order of their timestamps, and then one to each partition that closes all their windows. */
async function fill(tm: Tidemark, name: string, records: number): Promise<Input> {
  await tm.admin.createTopic(name, { partitions: PARTITIONS })
  const [producer, chance, counts] = [tm.producer(), chanceOf(1), new Map<string, number>()]
  const windows = Math.ceil(records / RECORDS_PER_WINDOW)
  const startMs = (Math.floor(Date.now() / WINDOW_MS) - windows - 2) * WINDOW_MS
  for (let sent = 0; sent < records; sent += RECORDS_PER_SEND) {
    const batch = Array.from({ length: Math.min(RECORDS_PER_SEND, records - sent) }, (_, at) => {
      const timestamp = startMs + Math.floor(((sent + at) * WINDOW_MS) / RECORDS_PER_WINDOW)
      return { key: `user-${Math.floor(chance() * KEYS)}`, value: `click-${sent + at}`, timestamp }
    })
    for (const { key, timestamp } of batch) {
      const start = timestamp - (timestamp % WINDOW_MS)
      const window = `${key} {"start":${start},"end":${start + WINDOW_MS}`
      counts.set(window, (counts.get(window) ?? 0) + 1)
    }
    await producer.send(textTopic(name), batch)
  }
  const closing = { key: 'closing', value: '', timestamp: startMs + (windows + 1) * WINDOW_MS }
  for (let partition = 0; partition < PARTITIONS; partition++) await producer.send(textTopic(name), { ...closing, partition })
  const expected = Array.from(counts, ([window, count]) => `${window},"value":${count}}`).sort()
  return { name, recordCount: records + PARTITIONS, expected }
}

/** Returns the records per second between the group's first and last commit. Throws if its results are wrong. */
async function rateOf(tm: Tidemark, counter: WindowCounter, group: string, input: Input, directory: string): Promise<number> {
  const output = `${group}.counts`
  await tm.admin.createTopic(output, { partitions: PARTITIONS })
  await counter.start({ group, input: input.name, output, directory: join(directory, group), windowMs: WINDOW_MS, graceMs: GRACE_MS })
  let last = { count: 0, ms: performance.now() }
  let first: typeof last | undefined
  while (last.count < input.recordCount) {
    await sleep(POLL_MS)
    const [count, ms] = [(await tm.admin.groups.offsets(group)).reduce((sum, { offset }) => sum + Number(offset), 0), performance.now()]
    if (count > last.count) last = { count, ms }
    else if (ms - last.ms > STALL_MS) throw new Error(`${group} has stalled after ${last.count} records`)
    if (count > 0) first ??= last
  }
  await counter.stop()
  if (first === undefined || first === last) throw new Error(`${group} has committed only once; use more records`)
  const consumer = tm.consumer(textTopic(output), { start: 'earliest', end: 'now' })
  const results = await Array.fromAsync(consumer, ({ key, value }) => `${key} ${value}`)
  if (!isDeepStrictEqual(results.sort(), input.expected))
    throw new Error(`the ${results.length} results of ${group} differ from the ${input.expected.length} expected ones`)
  return ((last.count - first.count) * 1000) / (last.ms - first.ms)
}
