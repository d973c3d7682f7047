/** Produce throughput in MB/s of acknowledged values, compared with plain file writes and with a bare gRPC stream. */
import type { CompressionName, Durability, Producer, Tidemark } from '../../client/index.ts'
import { CODECS } from '../../protocol/compression/compression.ts'
import type { NodeProcess } from '../../test/support/node-process.ts'
import { diskWriteMbs, streamUpMbs, tcpCopyMbs } from './baselines.ts'
import { type Case, MIB, measured, median, medianOf, type Result, ratioResult, timed, withCost, withNode } from './harness.ts'
import { type Load, nameOf, produceMbs, valuesOf } from './workload.ts'

const RUNS = 5
const TOTAL_BYTES = 256 * MIB
/** The metric that counts the node's fsyncs. */
const SYNCS = 'tidemark_storage_syncs_total'
const COMPRESSED_BYTES = 64 * MIB
const KEYED = { recordBytes: 100, recordCount: 600_000, partitions: 12 }
const KEYS = Array.from({ length: 10_000 }, (_, index) => `customer-${index}`)
/** The sends that are awaited together. The next window is filled while the previous one is in flight. */
const SEND_WINDOW = 10_000

export const produceFsync: Case = { name: 'produce, durability fsync', run: () => produceCases('fsync') }
export const produceReplicated: Case = { name: 'produce, durability replicated', run: () => produceCases('replicated') }
export const produceCompressed: Case = { name: 'produce, compression', run: compressedCases }
export const produceWithSend: Case = { name: 'produce, send with keys', run: () => withNode(sendCases) }

async function produceCases(durability: Durability): Promise<Result[]> {
  const results: Result[] = []
  const batches = [64 * 1024, 256 * 1024, MIB - 2048]
  for (const load of [...batches.map((batchBytes) => loadOf(1024, batchBytes)), loadOf(100, 256 * 1024)])
    results.push(await withNode((tm, node) => (durability === 'fsync' ? durable(tm, node, load) : stored(tm, node, load))))
  return results
}

function loadOf(recordBytes: number, batchBytes: number, totalBytes = TOTAL_BYTES): Load {
  return { recordBytes, batchBytes, recordCount: Math.floor(totalBytes / recordBytes) }
}

/**
 * Measures produce throughput with `durability=fsync`. The baseline is plain file writes with as many bytes per fsync as the node achieved
 * through group commit.
 */
async function durable(tm: Tidemark, node: NodeProcess, load: Load): Promise<Result> {
  const bytes = load.recordBytes * load.recordCount
  await warmUp(tm, load, 'fsync')
  const syncsBefore = await node.metric(SYNCS)
  const { done, figures } = await produceRuns(tm, node, load, 'fsync')
  const bytesPerSync = Math.round((RUNS * bytes) / Math.max(1, (await node.metric(SYNCS)) - syncsBefore))
  const against = `the same bytes, fdatasync every ${Math.round(bytesPerSync / 1024)} KiB as the node did`
  const baseline = await medianOf(RUNS, () => diskWriteMbs(bytesPerSync, bytes, true))
  return ratioResult({ name: `produce ${nameOf('fsync', load)}`, ...done, baseline, unit: 'MB/s', against, ...budgetOf(load), figures })
}

/** Measures produce throughput with `durability=replicated`. The baseline sends the same batches through grpc-js without storing them. */
async function stored(tm: Tidemark, node: NodeProcess, load: Load): Promise<Result> {
  const bytes = load.recordBytes * load.recordCount
  await warmUp(tm, load, 'replicated')
  const { done, figures } = await produceRuns(tm, node, load, 'replicated')
  const against = 'grpc-js stream of the same batches, nothing stored'
  const baseline = await medianOf(RUNS, () => streamUpMbs(load.batchBytes, bytes, 16))
  const tcp = await medianOf(3, () => tcpCopyMbs('up', bytes))
  return ratioResult({
    name: `produce ${nameOf('replicated', load)}`,
    ...done,
    baseline,
    unit: 'MB/s',
    against,
    ...budgetOf(load),
    figures: { ...figures, 'TCP copy MB/s': tcp, 'of the TCP copy': done.ours / tcp },
  })
}

/** The performance target for a load. Small records have none, because per-record overhead dominates their cost. */
function budgetOf({ recordBytes }: Load): Partial<Pick<Parameters<typeof ratioResult>[0], 'budget' | 'atLeast'>> {
  return recordBytes === 1024 ? { budget: '≥ 0.60', atLeast: 0.6 } : {}
}

async function warmUp(tm: Tidemark, load: Load, durability: Durability): Promise<void> {
  await produceMbs(tm, 'warm', { ...load, recordCount: Math.floor(load.recordCount / 4) }, { durability })
}

function produceRuns(
  tm: Tidemark,
  node: NodeProcess,
  load: Load,
  durability: Durability,
): ReturnType<typeof withCost<Awaited<ReturnType<typeof measured>>>> {
  return withCost([node.pid], { count: RUNS * load.recordCount, bytes: load.recordBytes }, () =>
    measured(RUNS, () => produceMbs(tm, 't', load, { durability })),
  )
}

/** Measures produce throughput with compression, in uncompressed bytes. The baseline is the codec alone, on one core. */
async function compressedCases(): Promise<Result[]> {
  const results: Result[] = []
  for (const compression of ['zstd', 'lz4'] as const)
    for (const recordBytes of [100, 1024]) {
      const load = { ...loadOf(recordBytes, 256 * 1024, COMPRESSED_BYTES), compression }
      results.push(
        await withNode(async (tm, node) => {
          await warmUp(tm, load, 'fsync')
          const { done, figures } = await produceRuns(tm, node, load, 'fsync')
          const codec = await codecMbs(compression, load)
          return ratioResult({
            name: `produce ${nameOf('fsync', load)}`,
            ...done,
            baseline: codec.mbs,
            unit: 'MB/s',
            against: `${compression} alone over the same values, one core`,
            figures: { ...figures, 'compressed to %': codec.percent },
          })
        }),
      )
    }
  return results
}

async function codecMbs(compression: CompressionName, load: Load): Promise<{ readonly mbs: number; readonly percent: number }> {
  const codec = CODECS[compression]
  const values = valuesOf(load.recordBytes)
  const count = Math.floor(load.batchBytes / load.recordBytes)
  const batch = Buffer.concat(Array.from({ length: count }, (_, index) => values[index % values.length] as Buffer))
  const rounds = Math.ceil(COMPRESSED_BYTES / batch.length)
  let packedBytes = 0
  const mbs = await medianOf(RUNS, async () => {
    const elapsedMs = await timed(async () => {
      for (let round = 0; round < rounds; round++) packedBytes = codec.compress(batch).length
    })
    return (rounds * batch.length) / 1e6 / (elapsedMs / 1000)
  })
  return { mbs, percent: (packedBytes / batch.length) * 100 }
}

/** Writes `KEYED.recordCount` records. */
type Writer = (producer: Producer, topic: string, values: readonly Buffer[]) => Promise<void>

/**
 * Measures `send`, with a promise for each keyed record. The baselines are `enqueue` with the same records, and `enqueue` on its cheapest
 * path. The three alternate, and the first round is a warm-up.
 */
async function sendCases(tm: Tidemark): Promise<Result[]> {
  const [sent, keyed, unkeyed]: [number[], number[], number[]] = [[], [], []]
  for (let round = 0; round <= RUNS; round++) {
    sent.push(await writerMbs(tm, sendAll))
    keyed.push(await writerMbs(tm, enqueueAll))
    unkeyed.push(await produceMbs(tm, 't', { ...KEYED, batchBytes: 256 * 1024 }, { durability: 'replicated' }))
  }
  for (const runs of [sent, keyed, unkeyed]) runs.shift()
  const name = `send with keys, replicated, 100 B records, ${KEYED.partitions} partitions`
  const common = {
    ours: median(sent),
    range: [Math.min(...sent), Math.max(...sent)] as const,
    unit: 'MB/s',
    budget: '≥ 0.67',
    atLeast: 2 / 3,
  }
  return [
    ratioResult({ ...common, name, baseline: median(keyed), against: 'enqueue of the same records' }),
    ratioResult({
      ...common,
      name: `${name}, against one partition`,
      baseline: median(unkeyed),
      against: 'enqueue without keys, one partition',
    }),
  ]
}

async function writerMbs(tm: Tidemark, write: Writer): Promise<number> {
  await tm.admin.createTopic('t', { partitions: KEYED.partitions, durability: 'replicated' })
  const elapsedMs = await timed(async () => {
    await using producer = tm.producer({ batchBytes: '256KiB' })
    await producer.ready({ topic: 't' })
    await write(producer, 't', valuesOf(KEYED.recordBytes))
    await producer.flush()
  })
  await tm.admin.deleteTopic('t')
  return (KEYED.recordBytes * KEYED.recordCount) / 1e6 / (elapsedMs / 1000)
}

function keyedRecord(values: readonly Buffer[], index: number): { readonly key: string; readonly value: Buffer } {
  return { key: KEYS[index % KEYS.length] as string, value: values[index % values.length] as Buffer }
}

async function sendAll(producer: Producer, topic: string, values: readonly Buffer[]): Promise<void> {
  let previous: Promise<unknown> | undefined
  for (let from = 0; from < KEYED.recordCount; from += SEND_WINDOW) {
    const sends: Promise<unknown>[] = []
    for (let index = from; index < from + SEND_WINDOW; index++) sends.push(producer.send(topic, keyedRecord(values, index)))
    await previous
    previous = Promise.all(sends)
  }
  await previous
}

async function enqueueAll(producer: Producer, topic: string, values: readonly Buffer[]): Promise<void> {
  for (let index = 0; index < KEYED.recordCount; index++)
    while (!producer.enqueue(topic, keyedRecord(values, index))) await producer.ready()
}
