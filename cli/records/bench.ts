/** `tidemark bench`: measures a cluster's throughput and latency from this machine. */
import { randomBytes } from 'node:crypto'
import { type Command, Option } from 'commander'
import type { Histogram } from 'hdr-histogram-js'
import { gapsIn } from '../../client/admin/offset-gaps.ts'
import type { CompressionName, Durability, Producer, Tidemark } from '../../client/index.ts'
import { TidemarkError } from '../../protocol/errors.ts'
import { countOffsets } from '../../protocol/records/offset-gaps.ts'
import { COMPRESSIONS, DURABILITIES, durationOf, sizeOf, wholeNumber } from '../terminal/arguments.ts'
import { encoderOf } from '../schemas/schema-options.ts'
import { type GlobalOptions, interruptSignal, withClient } from '../connection/connect.ts'
import { printOne, type Row } from '../terminal/output.ts'
import { startProgress } from '../terminal/progress.ts'

interface BenchFlags {
  readonly topic: string
  readonly keep?: boolean
  readonly records: string
  readonly size: string
  readonly partitions: string
  readonly durability: Durability
  readonly compression: CompressionName
  readonly batch: string
  readonly rate: string
  readonly duration: string
}

/** Latency is sampled for one record in this many. */
const SAMPLE_EVERY = 100
/** The highest latency that the histogram tracks, in microseconds. Higher latencies are clamped to this value. */
const LATENCY_MAX_US = 600_000_000

type Bench = (tm: Tidemark, flags: BenchFlags, signal: AbortSignal, topic: BenchTopic) => Promise<Row>

interface BenchTopic {
  /** True if the topic already existed and may contain records. */
  readonly isPresent: boolean
}

const BENCHES: Readonly<Record<string, { readonly text: string; readonly run: Bench }>> = {
  produce: {
    text: 'measure produce throughput and acknowledgement latency at full speed, so the latency is mostly queueing time',
    run: produce,
  },
  consume: { text: 'fill the topic, then measure consume throughput, reading from the earliest offset', run: consume },
  e2e: { text: 'measure end-to-end latency at a fixed produce rate, from the scheduled send time of each record', run: endToEnd },
}

export function addBench(program: Command): void {
  const bench = program.command('bench').description('measure throughput and latency')
  for (const [name, { text, run }] of Object.entries(BENCHES)) {
    const command = bench
      .command(name)
      .description(text)
      .addOption(
        new Option('--topic <name>', 'topic to create for the benchmark and delete afterwards').default(
          `bench-${process.pid}`,
          'bench-PID',
        ),
      )
      .option('--keep', 'use the topic if it exists, and do not delete it')
      .option('--size <size>', 'size of each record value', '1KiB')
      .option('-p, --partitions <count>', 'number of partitions', '1')
      .addOption(new Option('--durability <durability>', 'durability setting of the topic').choices(DURABILITIES).default('fsync'))
      .addOption(new Option('--compression <codec>', 'compression codec').choices(COMPRESSIONS).default('none'))
      .option('--batch <size>', 'batch size', '256KiB')
      .action((flags: BenchFlags, command: Command) => measure(run, flags, command.optsWithGlobals()))
    if (run === endToEnd)
      command.option('--rate <count>', 'records per second', '1000').option('--duration <duration>', 'how long to produce', '10s')
    else command.option('--records <count>', 'number of records', '200000')
  }
}

function measure(run: Bench, flags: BenchFlags, options: GlobalOptions): Promise<void> {
  return withClient(options, async (tm) => {
    const signal = interruptSignal()
    const topic = await prepare(tm, flags, signal)
    if (topic.isPresent) await (await encoderOf(tm, flags.topic, {}))?.checkPlain('bench', ['value'], 'use another topic')
    try {
      await printOne(await run(tm, flags, signal, topic), options.output)
    } finally {
      if (!flags.keep) await tm.admin.deleteTopic(flags.topic)
    }
  })
}

/** Creates the topic, unless it exists and `--keep` allows reusing it. */
async function prepare(tm: Tidemark, flags: BenchFlags, signal: AbortSignal): Promise<BenchTopic> {
  const isPresent = (await tm.admin.listTopics({ signal })).some((topic) => topic.name === flags.topic)
  if (isPresent && flags.keep) return { isPresent }
  await tm.admin.createTopic(flags.topic, {
    partitions: wholeNumber(flags.partitions, '--partitions'),
    durability: flags.durability,
    signal,
  })
  return { isPresent: false }
}

/** Produces as fast as backpressure allows, and samples the acknowledgement latency. */
async function produce(tm: Tidemark, flags: BenchFlags, signal: AbortSignal): Promise<Row> {
  const histogram = await createHistogram()
  const total = recordCount(flags)
  const value = randomBytes(sizeOf(flags.size, '--size'))
  await using producer = tm.producer({ compression: flags.compression, batchBytes: sizeOf(flags.batch, '--batch') })
  await producer.ready({ topic: flags.topic, signal })
  const progress = await startProgress('produce', total)
  const sampled: Promise<void>[] = []
  const startedMs = performance.now()
  for (let count = 0; count < total; count++) {
    if (count % SAMPLE_EVERY === 0) {
      const sentMs = performance.now()
      const sample = producer.send(flags.topic, { value }, { signal }).then(() => record(histogram, performance.now() - sentMs))
      sample.catch(() => {}) // rethrown by `Promise.all` below
      sampled.push(sample)
      continue
    }
    while (!producer.enqueue(flags.topic, { value })) {
      await producer.ready({ topic: flags.topic, signal })
      progress.update(count)
    }
  }
  await producer.flush({ signal })
  await Promise.all(sampled)
  progress.stop()
  return { ...throughput(total, total * value.length, performance.now() - startedMs), ...latencies(histogram) }
}

function recordCount(flags: BenchFlags): number {
  const total = wholeNumber(flags.records, '--records')
  if (total === 0) throw new TidemarkError('USAGE', '--records must be at least 1')
  return total
}

/** Reads the whole topic. A newly created topic is filled first. */
async function consume(tm: Tidemark, flags: BenchFlags, signal: AbortSignal, { isPresent }: BenchTopic): Promise<Row> {
  if (!isPresent) await produce(tm, flags, signal)
  const offsets = await tm.admin.offsets(flags.topic, { signal })
  const gaps = new Map(offsets.map((log) => [log.partition, gapsIn(log)]))
  const total = offsets.reduce((sum, log) => sum + countOffsets(gapsIn(log), Number(log.earliest), Number(log.highWatermark)), 0)
  const progress = await startProgress('consume', total)
  // Progress is measured in offsets, because compaction and transactions leave offsets without records.
  const positions = new Map(offsets.map(({ partition, earliest }) => [partition, earliest]))
  let passedCount = 0
  let count = 0
  let bytes = 0
  const startedMs = performance.now()
  for await (const { partition, messages } of tm.consumer(flags.topic, { start: 'earliest', end: 'now', signal }).batches()) {
    count += messages.length
    bytes += messages.reduce((sum, { raw }) => sum + (raw?.length ?? 0), 0)
    const position = (messages.at(-1)?.offset ?? 0n) + 1n
    passedCount += countOffsets(gaps.get(partition), Number(positions.get(partition) ?? 0n), Number(position))
    positions.set(partition, position)
    progress.update(passedCount)
  }
  progress.stop()
  return throughput(count, bytes, performance.now() - startedMs)
}

/**
 * Measures the latency from produce to consume at a fixed rate. Each record carries its scheduled send time instead of the actual one, so
 * the results include delays in the producer. This avoids coordinated omission.
 */
async function endToEnd(tm: Tidemark, flags: BenchFlags, signal: AbortSignal): Promise<Row> {
  const histogram = await createHistogram()
  const perSecond = wholeNumber(flags.rate, '--rate')
  const total = Math.round((perSecond * durationOf(flags.duration, '--duration')) / 1000)
  if (total === 0) throw new TidemarkError('USAGE', '--rate and --duration result in no records to send')
  // The producer is closed before the topic is deleted, even after an interrupt. Otherwise its buffered records would target a deleted
  // topic.
  await using producer = tm.producer({ compression: flags.compression, batchBytes: sizeOf(flags.batch, '--batch') })
  const consumer = tm.consumer(flags.topic, { start: 'latest', signal })
  await consumer.positions()
  const progress = await startProgress('e2e', total)
  const receive = async (): Promise<void> => {
    let count = 0
    for await (const { messages } of consumer.batches()) {
      const nowMs = performance.now()
      for (const { raw } of messages) record(histogram, nowMs - (raw as Buffer).readDoubleBE(0))
      count += messages.length
      progress.update(count)
      if (count >= total) return
    }
  }
  await Promise.all([receive(), sendAtRate(producer, flags, { total, perSecond }, signal)])
  progress.stop()
  return { records: total, recordsPerSecond: perSecond, ...latencies(histogram) }
}

async function sendAtRate(
  producer: Producer,
  flags: BenchFlags,
  { total, perSecond }: { readonly total: number; readonly perSecond: number },
  signal: AbortSignal,
): Promise<void> {
  const padding = randomBytes(Math.max(0, sizeOf(flags.size, '--size') - 8))
  const startedMs = performance.now()
  for (let count = 0; count < total; count++) {
    const dueMs = startedMs + (count / perSecond) * 1000
    const earlyMs = dueMs - performance.now()
    if (earlyMs > 0.5) await new Promise((resolve) => setTimeout(resolve, earlyMs))
    const due = Buffer.alloc(8)
    due.writeDoubleBE(dueMs)
    while (!producer.enqueue(flags.topic, { value: Buffer.concat([due, padding]) })) await producer.ready({ topic: flags.topic, signal })
  }
  await producer.flush({ signal })
}

async function createHistogram(): Promise<Histogram> {
  const { build } = await import('hdr-histogram-js')
  return build({ lowestDiscernibleValue: 1, highestTrackableValue: LATENCY_MAX_US, numberOfSignificantValueDigits: 3 })
}

function record(histogram: Histogram, latencyMs: number): void {
  histogram.recordValue(Math.min(LATENCY_MAX_US, Math.max(1, Math.round(latencyMs * 1000))))
}

function latencies(histogram: Histogram): Row {
  const ms = (percentile: number): number => histogram.getValueAtPercentile(percentile) / 1000
  return { p50Ms: ms(50), p90Ms: ms(90), p99Ms: ms(99), p999Ms: ms(99.9), maxMs: histogram.maxValue / 1000 }
}

function throughput(records: number, bytes: number, elapsedMs: number): Row {
  const seconds = elapsedMs / 1000
  return {
    records,
    seconds: Number(seconds.toFixed(3)),
    recordsPerSecond: Math.round(records / seconds),
    megabytesPerSecond: Number((bytes / 1e6 / seconds).toFixed(1)),
  }
}
