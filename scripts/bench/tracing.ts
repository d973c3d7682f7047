/** The send and consume rates with and without an OpenTelemetry SDK, compared with a client that has `tracing: false`. */
import { context, propagation, trace } from '@opentelemetry/api'
import { AlwaysOffSampler, AlwaysOnSampler, NodeTracerProvider, type Sampler } from '@opentelemetry/sdk-trace-node'
import { connect, type Tidemark } from '../../client/index.ts'
import { type Case, type Result, ratioResult, withNode } from './harness.ts'

const ROUNDS = 6
const RECORD_COUNT = 50_000
const SENDS_IN_FLIGHT = 1000
const VALUE = Buffer.alloc(100)

/** The SDK has no exporter, so the results are the cost of creating spans and propagating them. */
const MODES: Readonly<Record<string, Sampler | undefined>> = {
  'no SDK': undefined,
  'SDK, unsampled': new AlwaysOffSampler(),
  'SDK, sampled': new AlwaysOnSampler(),
}

type Rates = Readonly<Record<'send' | 'consume', number>>

export const tracing: Case = {
  name: 'tracing',
  run: () =>
    withNode(async (tm, node) => {
      await using untraced = await connect(node.address, { tracing: false })
      const results: Result[] = []
      for (const [mode, sampler] of Object.entries(MODES)) {
        const rounds: { ours: Rates; baseline: Rates }[] = []
        // The best round is reported, which filters out the warm-up and other load on the machine.
        for (let round = 0; round < ROUNDS; round++) {
          // Alternate the order between rounds.
          const first = round % 2 === 0 ? await ratesOf(untraced) : undefined
          const ours = await withSdk(sampler, () => ratesOf(tm))
          rounds.push({ ours, baseline: first ?? (await ratesOf(untraced)) })
        }
        for (const operation of ['send', 'consume'] as const) {
          const rate = (side: 'ours' | 'baseline'): number => Math.max(...rounds.map((round) => round[side][operation]))
          const parts = { ours: rate('ours'), baseline: rate('baseline'), unit: 'records/CPU-s', against: 'tracing: false, no SDK' }
          results.push(ratioResult({ name: `tracing: ${operation}, ${mode}`, ...parts }))
        }
      }
      return results
    }),
}

async function withSdk<T>(sampler: Sampler | undefined, work: () => Promise<T>): Promise<T> {
  if (sampler !== undefined) new NodeTracerProvider({ sampler }).register()
  try {
    return await work()
  } finally {
    for (const api of [trace, context, propagation]) api.disable()
  }
}

/** The CPU time that this process spends on `work`. Tracing costs only the client, and other load affects this less than elapsed time. */
async function cpuMsOf(work: () => Promise<void>): Promise<number> {
  const before = process.cpuUsage()
  await work()
  const { user, system } = process.cpuUsage(before)
  return (user + system) / 1000
}

let topicCount = 0

/** Sends each record with its own `send`, and consumes it with its own handler call, so that each has two spans. */
async function ratesOf(tm: Tidemark): Promise<Rates> {
  const topic = `traced-${topicCount++}`
  await tm.admin.createTopic(topic, { partitions: 1, durability: 'replicated' })
  const producer = tm.producer()
  await producer.ready({ topic })
  const sendMs = await cpuMsOf(async () => {
    for (let sent = 0; sent < RECORD_COUNT; sent += SENDS_IN_FLIGHT)
      await Promise.all(Array.from({ length: SENDS_IN_FLIGHT }, () => producer.send(topic, { value: VALUE })))
  })
  const consumeMs = await cpuMsOf(() => tm.consumer(topic, { start: 'earliest', end: 'now' }).run(() => {}))
  await tm.admin.deleteTopic(topic)
  return { send: (RECORD_COUNT * 1000) / sendMs, consume: (RECORD_COUNT * 1000) / consumeMs }
}
