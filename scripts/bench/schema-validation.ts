/** Produce throughput with `schema.required`, compared with the same records in a topic without it. */
import type { CompressionName, OutgoingRecord, Tidemark } from '../../client/index.ts'
import { registryOf } from '../../client/schemas/registry.ts'
import { framePrefix, SCHEMA_ID_HEADERS } from '../../schemas/framing.ts'
import { type Case, median, type Result, ratioResult, timed, withNode } from './harness.ts'
import { valuesOf } from './workload.ts'

const ROUNDS = 41
const WARM_UP_ROUNDS = 2
const RECORD_BYTES = 1024

interface Variant {
  readonly name: string
  readonly records: readonly OutgoingRecord<Buffer, Buffer>[]
  readonly compression: CompressionName
  /** How often one round sends `records`. */
  readonly repeats: number
}

export const schemaValidation: Case = {
  name: 'schema validation',
  run: () =>
    withNode(async (tm) => {
      const registry = registryOf(tm)
      await registry.call('POST', '/subjects/validated-value/versions', { schema: '"bytes"' })
      const { id, guid } = await registry.call<{ id: number; guid: string }>('GET', '/subjects/validated-value/versions/1')
      const headers = { [SCHEMA_ID_HEADERS.value]: Buffer.from(`01${guid.replaceAll('-', '')}`, 'hex') }
      const prefixed = valuesOf(RECORD_BYTES).map((value) => ({ value: Buffer.concat([framePrefix(id), value], RECORD_BYTES) }))
      const withHeader = valuesOf(RECORD_BYTES).map((value) => ({ value, headers }))
      return [
        await compare(tm, { name: 'id prefix', records: prefixed, compression: 'none', repeats: 16 }),
        await compare(tm, { name: 'GUID header', records: withHeader, compression: 'none', repeats: 16 }),
        await compare(tm, { name: 'id prefix, zstd', records: prefixed, compression: 'zstd', repeats: 6 }),
      ]
    }),
}

async function compare(tm: Tidemark, variant: Variant): Promise<Result> {
  const rates = { validated: [] as number[], plain: [] as number[] }
  const topics: (keyof typeof rates)[] = ['validated', 'plain']
  for (let round = -WARM_UP_ROUNDS; round < ROUNDS; round++)
    for (const topic of topics.reverse()) {
      const rate = await mbsOf(tm, topic, variant)
      if (round >= 0) rates[topic].push(rate)
    }
  const name = `produce with schema.required, 1 KiB records, ${variant.name}`
  // The two runs of a round see the same load on the machine, so report the round with the median ratio.
  const ratios = rates.validated.map((rate, round) => rate / (rates.plain[round] as number))
  const typical = ratios.indexOf(median(ratios))
  const medians = { ours: rates.validated[typical] as number, baseline: rates.plain[typical] as number, unit: 'MB/s' }
  return ratioResult({ name, ...medians, against: 'without the setting', budget: '≥ 0.85', atLeast: 0.85 })
}

/** Uses a new topic without fsync, so that the disk does not hide the cost. */
async function mbsOf(tm: Tidemark, topic: string, { records, compression, repeats }: Variant): Promise<number> {
  const configs = topic === 'validated' ? { 'schema.required': 'value' } : {}
  await tm.admin.createTopic(topic, { partitions: 1, durability: 'replicated', configs })
  await using producer = tm.producer({ compression, bufferBytes: '4MiB' })
  // Loads the producer id and the subject's ids.
  await producer.send(topic, records.slice(0, 1))
  const elapsedMs = await timed(async () => {
    for (let repeat = 0; repeat < repeats; repeat++)
      for (const record of records) while (!producer.enqueue(topic, record)) await producer.ready()
    await producer.flush()
  })
  const { offset } = await producer.send(topic, { value: null })
  if (Number(offset) !== 1 + repeats * records.length) throw new Error(`${topic} has refused records`)
  await tm.admin.deleteTopic(topic)
  return (repeats * records.length * RECORD_BYTES) / 1000 / elapsedMs
}
