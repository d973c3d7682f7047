/** `tidemark consume`: prints records. */
import type { Command } from 'commander'
import { gapsIn } from '../../client/admin/offset-gaps.ts'
import type { Consumer, ConsumerOptions, PartitionOffsets, StartPosition, Tidemark } from '../../client/index.ts'
import { TidemarkError } from '../../protocol/errors.ts'
import { Filter } from '../../protocol/records/filter.ts'
import { stepForward } from '../../protocol/records/offset-gaps.ts'
import { collect, wholeNumber } from '../terminal/arguments.ts'
import { consumeAsMember } from './consume-group.ts'
import { parseConsumeFormat, type Render, renderJsonValues } from './consume-format.ts'
import { type Printer, type PrintFlags, printerOf } from './consume-print.ts'
import { includesTime, type OffsetBound, type OffsetRange, parseOffsetRange, describeTimes } from './consume-offset.ts'
import { type GlobalOptions, interruptSignal, withClient } from '../connection/connect.ts'
import { note } from '../terminal/output.ts'

interface ConsumeFlags extends PrintFlags {
  readonly offset?: string
  readonly partitions?: string
  readonly format?: string
  readonly json?: boolean
  readonly jsonValues?: boolean
  readonly regex?: boolean
  readonly num?: string
  readonly exitAtEnd?: boolean
  readonly follow?: boolean
  readonly group?: string
  readonly quiet?: boolean
  readonly uncommitted?: boolean
}

export function addConsume(program: Command): void {
  program
    .command('consume <topics...>')
    .description('print the records of topics and wait for new ones')
    .addHelpText(
      'after',
      `
A time is an ISO 8601 date or timestamp (UTC by default), Unix time in milliseconds (seconds if it has ten
digits), or a duration before now, such as -1h. Times select records by timestamp. A time range is read
to the end of the partitions, because records can arrive late. Without --uncommitted, reading waits at the
first open transaction, or ends there with -e.

With --group, --offset applies only to partitions without a committed offset, and is required for them.
--uncommitted is not available in a group.`,
    )
    .option(
      '--offset <range>',
      'start position or range: start, end, 5 (an offset), +5 (after the start), -5 (before the end), 5:10 (offsets 5 to 9), :end, @-1h (a time), @time:time (default: end, or start with -e)',
    )
    .option('-r, --regex', 'treat the topic arguments as unanchored regular expressions')
    .option('-p, --partitions <numbers>', 'read only these partitions, separated by commas')
    .option(
      '--filter <condition>',
      "print only matching records, such as header.type=order.*, key=c1 or 'value.total>=100'; may be repeated",
      collect,
    )
    .option('--skip-malformed', 'with a filter on fields, skip malformed values instead of stopping at them')
    .option(
      '-f, --format <format>',
      "output format, such as '%t %p %o %k %v\\n' (topic, partition, offset, key, value); also %T timestamp, %h headers, %K and %S key and value length, %%",
    )
    .option('-J, --json', 'print one JSON object per record; data that is not UTF-8 is in keyBase64, valueBase64 or headersBase64')
    .option('--json-values', 'like --json, but print values that are JSON objects or arrays as JSON instead of strings')
    .option('--decode', 'print Avro, Protobuf and JSON Schema keys and values as JSON')
    .option('--registry <url>', 'decode and filter with this external schema registry')
    .option('-n, --num <count>', 'exit after printing this many records')
    .option('-e, --exit-at-end', 'exit at the current end of the partitions')
    .option('-g, --group <group>', 'join this consumer group, start at its committed offsets and commit the printed records')
    .option('--uncommitted', 'also print the records of open and aborted transactions')
    .option('-q, --quiet', 'print only the records')
    .option('--follow', 'keep waiting for new records (the default without -e)')
    .action((topics: readonly string[], flags: ConsumeFlags, command: Command) => consume(topics, flags, command.optsWithGlobals()))
}

function consume(names: readonly string[], flags: ConsumeFlags, options: GlobalOptions): Promise<void> {
  if (flags.exitAtEnd && flags.follow) throw new TidemarkError('USAGE', '--exit-at-end and --follow cannot be combined')
  if ((flags.json || flags.jsonValues) && flags.format !== undefined)
    throw new TidemarkError('USAGE', `${flags.json ? '--json' : '--json-values'} and --format cannot be combined`)
  const topics = topicsOf(names, flags.regex ?? false)
  // Report an invalid filter before connecting.
  const { needsFields } = Filter.from(flags.filter)
  if (flags.registry !== undefined && !flags.decode && !needsFields) throw new TidemarkError('USAGE', '--registry needs --decode')
  if (flags.group !== undefined) return consumeInGroup(flags.group, topics, flags, options)
  const range = parseOffsetRange(flags.offset ?? (flags.exitAtEnd ? 'start' : 'end'), Date.now())
  const partitions = flags.partitions?.split(',').map((text) => wholeNumber(text.trim(), '--partitions'))
  const maxRecords = numberOf(flags.num)
  const render = rendererOf(flags, topics, options)
  if (!isQuiet(flags, options)) reportTimeRange(range)
  return withClient(options, async (tm) => {
    const signal = interruptSignal()
    const target = { topics: await resolveTopics(tm, topics, signal), partitions, uncommitted: flags.uncommitted ?? false, signal }
    if (target.topics.length === 0) throw new TidemarkError('UNKNOWN_TOPIC', `no topic matches ${names.join(' ')}`)
    const printer = await printerOf(tm, flags, render)
    await print(await openConsumer(tm, target, range, { ...flags, filter: printer.filter }), range, maxRecords, printer)
  })
}

/** Consumes as a member of a consumer group. `--offset` sets the start position only for partitions without a committed offset. */
function consumeInGroup(group: string, topics: Topics, flags: ConsumeFlags, options: GlobalOptions): Promise<void> {
  if (flags.partitions !== undefined || flags.exitAtEnd)
    throw new TidemarkError(
      'USAGE',
      '--group cannot be combined with --partitions or --exit-at-end: a group assigns the partitions and reads indefinitely',
    )
  if (flags.uncommitted)
    throw new TidemarkError('USAGE', '--group cannot be combined with --uncommitted: a group reads only committed records')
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
    const printer = await printerOf(tm, flags, render)
    const conditions = flags.filter ?? []
    await consumeAsMember(tm, { group, topics, start, conditions, most: maxRecords, signal, isQuiet: isQuiet(flags, options), ...printer })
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

async function print(consumer: Consumer<Buffer, Buffer>, range: OffsetRange, maxRecords: number, printer: Printer): Promise<void> {
  let left = maxRecords
  if (left === 0) return
  for await (const { messages } of consumer.batches()) {
    const selected = messages.filter(({ timestamp }) => includesTime(range, timestamp))
    left -= (await printer.print(selected, left)).length
    if (left <= 0) return
  }
}

/**
 * Returns the function that formats each record. By default it prints the value. On a terminal, it also prints the topic if several topics
 * can be read.
 */
function rendererOf({ format, json, jsonValues }: ConsumeFlags, topics: Topics, { output }: GlobalOptions): Render {
  const isTerminal = process.stdout.isTTY === true
  if (format !== undefined) return parseConsumeFormat(format, isTerminal)
  if (jsonValues) return renderJsonValues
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
  readonly uncommitted?: boolean
  readonly signal: AbortSignal
}

function optionsOf({
  partitions,
  uncommitted = false,
  signal,
}: ReadTarget): Pick<ConsumerOptions, 'partitions' | 'uncommitted' | 'signal'> {
  return { ...(partitions !== undefined && { partitions }), uncommitted, signal }
}

async function openConsumer(tm: Tidemark, target: ReadTarget, range: OffsetRange, flags: ConsumeFlags): Promise<Consumer<Buffer, Buffer>> {
  const { exitAtEnd = false, filter = [] } = flags
  const to = range.to ?? (exitAtEnd ? ({ kind: 'end' } as const) : undefined)
  const start = await startOf(tm, target, range.from)
  // Timestamps are not ordered, so a record of a time range can be anywhere after the first one.
  const end = to && (to.kind === 'end' || to.kind === 'time' ? 'now' : { offset: await resolve(tm, target, to, exitAtEnd) })
  return tm.consumer<Buffer, Buffer>(target.topics, { ...optionsOf(target), start, filter, ...(end !== undefined && { end }) })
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
 * Resolves a bound to an offset for each partition. With `isWithinLog`, offsets are capped at the end of the readable records. A topic that
 * does not exist yet starts at 0, because a pattern may match it later or a node may create it automatically.
 */
async function resolve(tm: Tidemark, target: ReadTarget, bound: OffsetBound, isWithinLog: boolean): Promise<OffsetOf> {
  const found = new Map<string, bigint>()
  for (const topic of target.topics) {
    const ranges = await rangesOf(tm, topic, target)
    if (ranges.length === 0) continue
    const ends = await offsetsAt(tm, topic, target, 'latest')
    const start =
      bound.kind === 'time' ? { at: new Date(bound.timestampMs) } : bound.kind === 'beforeEnd' ? { last: bound.count } : undefined
    const resolved = start === undefined ? ends : await offsetsAt(tm, topic, target, start)
    for (const range of ranges) {
      const { partition } = range
      const offset = offsetOf(bound, range) ?? resolved.get(partition) ?? 0n
      const end = ends.get(partition) ?? offset
      found.set(`${partition} ${topic}`, isWithinLog && offset > end ? end : offset)
    }
  }
  return (topic, partition) => found.get(`${partition} ${topic}`) ?? 0n
}

/**
 * Fetches the offset range of each partition. Returns an empty list if the topic does not exist; the consumer reports that error later,
 * unless the topic has been created by then.
 */
async function rangesOf({ admin }: Tidemark, topic: string, { partitions, signal }: ReadTarget): Promise<readonly PartitionOffsets[]> {
  try {
    return await admin.offsets(topic, { signal, ...(partitions !== undefined && { partitions }) })
  } catch (error) {
    if (TidemarkError.is(error) && error.code === 'UNKNOWN_TOPIC') return []
    throw error
  }
}

/** The offsets at which a consumer would start, by partition. They depend on its isolation level. */
async function offsetsAt(tm: Tidemark, topic: string, target: ReadTarget, start: StartPosition): Promise<ReadonlyMap<number, bigint>> {
  // With an end offset of 0, the consumer fetches no records.
  await using consumer = tm.consumer(topic, { ...optionsOf(target), start, end: { offset: () => 0n } })
  return new Map((await consumer.positions()).map(({ partition, offset }) => [partition, offset]))
}

/** Resolves the bounds that depend only on the log start offset. */
function offsetOf(bound: OffsetBound, range: PartitionOffsets): bigint | undefined {
  const { earliest } = range
  if (bound.kind === 'start') return earliest
  if (bound.kind === 'absolute') return bound.offset < earliest ? earliest : bound.offset
  return bound.kind === 'afterStart' ? BigInt(stepForward(gapsIn(range), Number(earliest), bound.count)) : undefined
}
