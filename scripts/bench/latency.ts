/** Latency benchmarks: one record at a time, and end to end at a fixed rate. */
import type { CompressionName, Producer, Tidemark } from '../../client/index.ts'
import { roundTripMs, syncMs, withRoundTrip, withSync } from './baselines.ts'
import { type Case, type Result, ratioResult, withNode } from './harness.ts'
import { asFigures, Latencies, latenciesOf, type Percentiles } from './latencies.ts'
import { paced } from './pacer.ts'
import { show } from './report.ts'
import { sizeOf, valuesOf } from './workload.ts'

const COUNT = 1000
const RATE = 1000
const TURNS = 5
const TURN_RECORDS = 2 * RATE

/** A record size and codec, with the client and producer to use. */
interface Sending {
  readonly bytes: number
  readonly compression: CompressionName
  readonly tm: Tidemark
  readonly producer: Producer
}

const KINDS: readonly Pick<Sending, 'bytes' | 'compression'>[] = [
  { bytes: 1024, compression: 'none' },
  { bytes: 100, compression: 'none' },
  { bytes: 1024, compression: 'zstd' },
  { bytes: 100, compression: 'zstd' },
]

/** Benchmarks sequential sends. Each is awaited before the next, and costs one round trip and one fsync. */
export const unpipelined: Case = { name: 'durable send, one at a time', run: () => ofEachKind(oneAtATime) }

/** Latency at 1,000 records/s, from the scheduled send time to receipt by a consumer. */
export const endToEnd: Case = { name: 'end to end at 1,000 records/s', run: () => ofEachKind(atFixedRate) }

/** Runs `measure` for each combination of record size and codec in `KINDS`, each on a new node. */
async function ofEachKind(measure: (sending: Sending) => Promise<Result[]>): Promise<Result[]> {
  const results: Result[] = []
  for (const kind of KINDS)
    results.push(
      ...(await withNode(async (tm) => {
        await tm.admin.createTopic('t')
        return await measure({ ...kind, tm, producer: tm.producer({ compression: kind.compression }) })
      })),
    )
  return results
}

async function oneAtATime(sending: Sending): Promise<Result[]> {
  const [value] = valuesOf(sending.bytes)
  const send = (): Promise<unknown> => sending.producer.send('t', { value })
  for (let round = 0; round < COUNT; round++) await send()
  const baseline = await atLeastMs(sending)
  const times = await latenciesOf(COUNT, send)
  return [resultOf(`durable send of ${kindOf(sending)}`, { sending, times, percentile: 'p50', baseline, atMost: 2 })]
}

/**
 * Measures latency at a fixed send rate. Runs alternate between tidemark and the baseline, because a shared disk may be throttled according
 * to its recent use.
 */
async function atFixedRate(sending: Sending): Promise<Result[]> {
  await oneTurn(sending, { acknowledged: new Latencies(), received: new Latencies() })
  const [bare, acknowledged, received] = [new Latencies(), new Latencies(), new Latencies()]
  for (let turn = 0; turn < TURNS; turn++) {
    await bareTurn(sending, bare)
    await oneTurn(sending, { acknowledged, received })
  }
  const what = `end to end at ${RATE.toLocaleString('en')} records/s of ${kindOf(sending)}`
  const times = received.percentiles
  // Compare each percentile with the same percentile of the baseline, which also suffers from slow wake-ups of idle threads and from disk
  // latency spikes.
  return (['p50', 'p99'] as const).map((percentile) =>
    resultOf(what, {
      sending,
      times,
      percentile,
      baseline: bare.percentiles[percentile],
      against: `write, sync and round trip alone at this rate, ${percentile}`,
      atMost: 2,
      note: `acknowledged after ${show(acknowledged.percentiles[percentile])} ms`,
    }),
  )
}

function kindOf({ bytes, compression }: Sending): string {
  return compression === 'none' ? sizeOf(bytes) : `${sizeOf(bytes)}, ${compression}`
}

/** The lower bound for a durable send on an idle system: one fsync and one round trip. */
async function atLeastMs({ bytes }: Sending): Promise<number> {
  return (await syncMs(bytes, COUNT)) + (await roundTripMs(COUNT))
}

interface Measured {
  readonly sending: Sending
  readonly times: Percentiles
  readonly percentile: 'p50' | 'p99'
  readonly baseline: number
  readonly atMost: number
  /** Describes the baseline, if it is not the lower bound from `atLeastMs`. */
  readonly against?: string
  readonly note?: string
}

/** Builds the result for one latency percentile. Only uncompressed 1 KiB records have a performance target. */
function resultOf(name: string, { sending, times, percentile, baseline, atMost, against, note }: Measured): Result {
  const isLimited = sending.bytes === 1024 && sending.compression === 'none'
  return ratioResult({
    name: `${name}, ${percentile}`,
    ours: times[percentile],
    baseline,
    unit: 'ms',
    against: against ?? 'fdatasync p50 + stream round trip p50',
    ...(isLimited ? { budget: `≤ ${atMost}`, atMost } : {}),
    figures: asFigures(times),
    ...(note === undefined ? {} : { note }),
  })
}

/** Produces and consumes at the fixed rate for two seconds. */
async function oneTurn(
  { bytes, tm, producer }: Sending,
  { acknowledged, received }: Readonly<Record<'acknowledged' | 'received', Latencies>>,
): Promise<void> {
  await using consumer = tm.consumer('t', { start: 'latest' })
  await consumer.positions()
  const allReceived = (async () => {
    let count = 0
    for await (const { messages } of consumer.batches()) {
      for (const message of messages) received.note((message.raw as Buffer).readDoubleBE(0))
      count += messages.length
      if (count >= TURN_RECORDS) return
    }
  })()
  const values = valuesOf(bytes)
  let sent = 0
  await paced(RATE, TURN_RECORDS, (dueMs) => {
    const value = Buffer.from(values[sent++ % values.length] as Buffer)
    value.writeDoubleBE(dueMs)
    producer
      .send('t', { value })
      .then(() => acknowledged.note(dueMs))
      .catch(() => {})
  })
  await allReceived
}

/** The baseline for `oneTurn`, without a node: a write, an fsync and a gRPC round trip for each record in sequence. */
function bareTurn({ bytes }: Sending, latencies: Latencies): Promise<void> {
  return withSync(bytes, (sync) =>
    withRoundTrip(async (roundTrip) => {
      let last: Promise<void> = Promise.resolve()
      await paced(RATE, TURN_RECORDS, (dueMs) => {
        last = last
          .then(sync)
          .then(roundTrip)
          .then(() => latencies.note(dueMs))
      })
      await last
    }),
  )
}
