/** `tidemark consume`: prints records. */
import type { Command } from 'commander'
import type { Consumer, Message, PartitionOffsets, StartPosition, Tidemark } from '../../client/index.ts'
import { TidemarkError } from '../../protocol/errors.ts'
import { wholeNumber } from '../terminal/arguments.ts'
import { consumeAsMember } from './consume-group.ts'
import { parseConsumeFormat } from './consume-format.ts'
import { type OffsetBound, type OffsetRange, parseOffsetRange, describeTimes } from './consume-offset.ts'
import { type GlobalOptions, interruptSignal, withClient } from '../connection/connect.ts'
import { note, write } from '../terminal/output.ts'

interface ConsumeFlags {
  readonly offset?: string
  readonly partitions?: string
  readonly format?: string
  readonly json?: boolean
  readonly regex?: boolean
  readonly num?: string
  readonly exitAtEnd?: boolean
  readonly follow?: boolean
  readonly group?: string
  readonly quiet?: boolean
}

type Bytes = Message<Buffer, Buffer>
type Render = (message: Bytes) => Buffer

export function addConsume(program: Command): void {
  program
    .command('consume <topics...>')
    .description('print the records of topics and wait for new ones')
    .option(
      '--offset <range>',
      'start position or range: start, end, 5 (an offset), +5 (after the start), -5 (before the end), 5:10, @-1h (a time), @time:time (default: end, or start with -e)',
    )
    .option('-r, --regex', 'treat the topic arguments as regular expressions')
    .option('-p, --partitions <numbers>', 'read only these partitions, separated by commas')
    .option(
      '-f, --format <format>',
      "output format, such as '%t %p %o %k %v\\n' (topic, partition, offset, key, value); also %T timestamp, %h headers",
    )
    .option('-J, --json', 'print one JSON object per record')
    .option('-n, --num <count>', 'exit after this many records')
    .option('-e, --exit-at-end', 'exit at the current end of the partitions')
    .option('-g, --group <group>', 'join this consumer group, start at its committed offsets and commit the printed records')
    .option('-q, --quiet', 'print only the records')
    .option('--follow', 'keep waiting for new records (the default without -e)')
    .action((topics: readonly string[], flags: ConsumeFlags, command: Command) => consume(topics, flags, command.optsWithGlobals()))
}

function consume(names: readonly string[], flags: ConsumeFlags, options: GlobalOptions): Promise<void> {
  if (flags.exitAtEnd && flags.follow) throw new TidemarkError('USAGE', '--exit-at-end and --follow cannot be combined')
  if (flags.json && flags.format !== undefined) throw new TidemarkError('USAGE', '--json and --format cannot be combined')
  const topics = topicsOf(names, flags.regex ?? false)
  if (flags.group !== undefined) return consumeInGroup(flags.group, topics, flags, options)
  const range = parseOffsetRange(flags.offset ?? (flags.exitAtEnd ? 'start' : 'end'), Date.now())
  const partitions = flags.partitions?.split(',').map((text) => wholeNumber(text.trim(), '--partitions'))
  const maxRecords = numberOf(flags.num)
  const render = rendererOf(flags, topics, options)
  if (!isQuiet(flags, options)) reportTimeRange(range)
  return withClient(options, async (tm) => {
    const signal = interruptSignal()
    const target = { topics: await resolveTopics(tm, topics, signal), partitions, signal }
    if (target.topics.length === 0) throw new TidemarkError('UNKNOWN_TOPIC', `no topic matches ${names.join(' ')}`)
    const consumer = await openConsumer(tm, target, range, flags.exitAtEnd ?? false)
    await print(consumer, maxRecords, render)
  })
}

/** Consumes as a member of a consumer group. `--offset` sets the start position only for partitions without a committed offset. */
function consumeInGroup(group: string, topics: Topics, flags: ConsumeFlags, options: GlobalOptions): Promise<void> {
  if (flags.partitions !== undefined || flags.exitAtEnd)
    throw new TidemarkError(
      'USAGE',
      '--group cannot be combined with --partitions or --exit-at-end: a group assigns the partitions and reads indefinitely',
    )
  const range = flags.offset === undefined ? undefined : parseOffsetRange(flags.offset, Date.now())
  if (range?.to !== undefined)
    throw new TidemarkError('USAGE', '--offset cannot have an end position with --group: a group reads indefinitely')
  const maxRecords = numberOf(flags.num)
  const render = rendererOf(flags, topics, options)
  if (range !== undefined && !isQuiet(flags, options)) reportTimeRange(range)
  return withClient(options, async (tm) => {
    const signal = interruptSignal()
    const target = { topics: await resolveTopics(tm, topics, signal), signal }
    const start = range === undefined ? 'committed' : { offset: await resolve(tm, target, range.from, true) }
    const print = (messages: readonly Bytes[]): Promise<void> => write(Buffer.concat(messages.map(render)))
    await consumeAsMember(tm, { group, topics, start, most: maxRecords, signal, isQuiet: isQuiet(flags, options), print })
  })
}

function isQuiet(flags: ConsumeFlags, options: GlobalOptions): boolean {
  return flags.quiet === true || options.output !== 'table'
}

/** Prints the parsed times, so that the user notices a time zone mistake. */
function reportTimeRange(range: OffsetRange): void {
  const times = describeTimes(range)
  if (times !== undefined) note(`reading ${times}`)
}

function numberOf(num: string | undefined): number {
  return num === undefined ? Number.POSITIVE_INFINITY : wholeNumber(num, '--num')
}

async function print(consumer: Consumer<Buffer, Buffer>, maxRecords: number, render: Render): Promise<void> {
  let left = maxRecords
  if (left === 0) return
  for await (const { messages } of consumer.batches()) {
    const toPrint = messages.slice(0, left)
    await write(Buffer.concat(toPrint.map(render)))
    left -= toPrint.length
    if (left <= 0) return
  }
}

/**
 * Returns the function that formats each record. By default it prints the value. On a terminal, it also prints the topic if several topics
 * can be read.
 */
function rendererOf({ format, json }: ConsumeFlags, topics: Topics, { output }: GlobalOptions): Render {
  const isTerminal = process.stdout.isTTY === true
  if (format !== undefined) return parseConsumeFormat(format, isTerminal)
  if (json || output === 'json' || output === 'jsonl') return parseConsumeFormat('json')
  if (output === 'yaml') throw new TidemarkError('USAGE', 'consume does not support yaml output: use --json or --format')
  const isOne = !(topics instanceof RegExp) && topics.length === 1
  return parseConsumeFormat(isTerminal && !isOne ? '%t: %v\\n' : '%v\\n', isTerminal)
}

/** Topic names, or a pattern that matches them. */
type Topics = readonly string[] | RegExp

function topicsOf(names: readonly string[], isRegex: boolean): Topics {
  if (!isRegex) {
    const pattern = names.find((name) => /[*^$|()[\]+?\\]/.test(name))
    if (pattern === undefined) return names
    throw new TidemarkError('USAGE', `${JSON.stringify(pattern)} is not a topic name; pass --regex to use it as a regular expression`)
  }
  try {
    return new RegExp(names.length === 1 ? (names[0] ?? '') : names.map((name) => `(?:${name})`).join('|'))
  } catch (cause) {
    throw new TidemarkError('USAGE', (cause as Error).message, { cause })
  }
}

/** Expands a pattern to the matching topics that currently exist. */
async function resolveTopics({ admin }: Tidemark, topics: Topics, signal: AbortSignal): Promise<readonly string[]> {
  if (!(topics instanceof RegExp)) return topics
  const present = await admin.listTopics({ signal })
  return present.filter(({ name, internal }) => !internal && topics.test(name)).map(({ name }) => name)
}

/** The topics and partitions to read. `signal` cancels the offset lookups. */
interface ReadTarget {
  readonly topics: readonly string[]
  /** The partitions to read. If undefined, all partitions are read. */
  readonly partitions?: readonly number[] | undefined
  readonly signal: AbortSignal
}

async function openConsumer(tm: Tidemark, target: ReadTarget, range: OffsetRange, exitAtEnd: boolean): Promise<Consumer<Buffer, Buffer>> {
  const { topics, partitions, signal } = target
  const to = range.to ?? (exitAtEnd ? ({ kind: 'end' } as const) : undefined)
  const start = await startOf(tm, target, range.from)
  const end = to === undefined ? undefined : to.kind === 'end' ? 'now' : { offset: await resolve(tm, target, to, exitAtEnd) }
  return tm.consumer<Buffer, Buffer>(topics, {
    start,
    ...(end !== undefined && { end }),
    ...(partitions !== undefined && { partitions }),
    signal,
  })
}

/**
 * Converts the start of an `--offset` range to the consumer's `start` option. `start` and `end` are not resolved to offsets here, because
 * other partitions may have no leader and the consumer looks up only those that it reads.
 */
async function startOf(tm: Tidemark, target: ReadTarget, from: OffsetBound): Promise<StartPosition> {
  if (from.kind === 'start') return 'earliest'
  if (from.kind === 'end') return 'latest'
  return { offset: await resolve(tm, target, from, true) }
}

type OffsetOf = (topic: string, partition: number) => bigint

/**
 * Resolves a bound to an offset for each partition. With `isWithinLog`, offsets are capped at the high watermark. A topic that does not
 * exist yet starts at 0, because a pattern may match it later or a node may create it automatically.
 */
async function resolve(tm: Tidemark, target: ReadTarget, bound: OffsetBound, isWithinLog: boolean): Promise<OffsetOf> {
  const found = new Map<string, bigint>()
  for (const topic of target.topics) {
    for (const { partition, earliest, highWatermark, atTime } of await boundsOf(tm, topic, target, bound)) {
      const offset = offsetOf(bound, earliest, highWatermark, atTime)
      found.set(`${partition} ${topic}`, isWithinLog && offset > highWatermark ? highWatermark : offset)
    }
  }
  return (topic, partition) => found.get(`${partition} ${topic}`) ?? 0n
}

type Bounds = Pick<PartitionOffsets, 'partition' | 'earliest' | 'highWatermark'> & { readonly atTime: bigint | undefined }

/**
 * Fetches the offsets needed to resolve `bound` in each partition. Returns an empty list if the topic does not exist; the consumer reports
 * that error later, unless the topic has been created by then.
 */
async function boundsOf({ admin }: Tidemark, topic: string, { partitions, signal }: ReadTarget, bound: OffsetBound): Promise<Bounds[]> {
  const options = { signal, ...(partitions !== undefined && { partitions }) }
  try {
    const times = bound.kind === 'time' ? await admin.offsetsForTimestamp(topic, bound.timestampMs, options) : []
    const offsets = await admin.offsets(topic, options)
    return offsets.map((one) => ({ ...one, atTime: times.find(({ partition }) => partition === one.partition)?.offset }))
  } catch (error) {
    if (TidemarkError.is(error) && error.code === 'UNKNOWN_TOPIC') return []
    throw error
  }
}

function offsetOf(bound: OffsetBound, earliest: bigint, highWatermark: bigint, atTime: bigint | undefined): bigint {
  switch (bound.kind) {
    case 'start':
      return earliest
    case 'end':
      return highWatermark
    case 'absolute':
      return bound.offset < earliest ? earliest : bound.offset
    case 'afterStart':
      return earliest + BigInt(bound.count)
    case 'beforeEnd': {
      const offset = highWatermark - BigInt(bound.count)
      return offset < earliest ? earliest : offset
    }
    case 'time':
      return atTime ?? highWatermark
  }
}
