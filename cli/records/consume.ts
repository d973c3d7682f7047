/** `tidemark consume`: prints records. */
import type { Command } from 'commander'
import type { Consumer, Message, PartitionOffsets, StartPosition, Tidemark } from '../../client/index.ts'
import { TidemarkError } from '../../protocol/errors.ts'
import { wholeNumber } from '../terminal/arguments.ts'
import { consumeAsMember } from './consume-group.ts'
import { parseConsumeFormat } from './consume-format.ts'
import { type OffsetBound, type OffsetRange, parseOffsetRange, understood } from './consume-offset.ts'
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
    .description('print the records of topics, and go on as new ones come')
    .option('--offset <range>', 'start, end, 5, +5, -5, 5:10, @time, @time:time (default: end, with -e start)')
    .option('-r, --regex', 'every topic whose name one of these regular expressions finds')
    .option('-p, --partitions <numbers>', 'only these partitions, separated by commas')
    .option('-f, --format <format>', "such as '%t %p %o %k %v\\n'; also %T time, %h headers")
    .option('-J, --json', 'an object for each record, one a line')
    .option('-n, --num <count>', 'stop after so many records')
    .option('-e, --exit-at-end', 'stop at the end as it is now')
    .option('-g, --group <group>', 'as a member of this group, from where it has come to; commits what is printed')
    .option('-q, --quiet', 'say nothing beside the records')
    .option('--follow', 'go on as new records come (the default without -e)')
    .action((topics: readonly string[], flags: ConsumeFlags, command: Command) => consume(topics, flags, command.optsWithGlobals()))
}

function consume(names: readonly string[], flags: ConsumeFlags, options: GlobalOptions): Promise<void> {
  if (flags.exitAtEnd && flags.follow) throw new TidemarkError('USAGE', 'either --exit-at-end or --follow')
  if (flags.json && flags.format !== undefined) throw new TidemarkError('USAGE', 'either --json or --format')
  const topics = topicsOf(names, flags.regex ?? false)
  if (flags.group !== undefined) return consumeInGroup(flags.group, topics, flags, options)
  const range = parseOffsetRange(flags.offset ?? (flags.exitAtEnd ? 'start' : 'end'), Date.now())
  const partitions = flags.partitions?.split(',').map((text) => wholeNumber(text.trim(), '--partitions'))
  const most = numberOf(flags.num)
  const render = rendererOf(flags, topics, options)
  if (!isQuiet(flags, options)) sayWhen(range)
  return withClient(options, async (tm) => {
    const signal = interruptSignal()
    const reading = { topics: await presentTopics(tm, topics, signal), partitions, signal }
    if (reading.topics.length === 0) throw new TidemarkError('UNKNOWN_TOPIC', `no topic is found by ${names.join(' ')}`)
    const consumer = await openConsumer(tm, reading, range, flags.exitAtEnd ?? false)
    await print(consumer, most, render)
  })
}

/** `--offset` says where the group begins in partitions for which it has committed no offset. */
function consumeInGroup(group: string, topics: Topics, flags: ConsumeFlags, options: GlobalOptions): Promise<void> {
  if (flags.partitions !== undefined || flags.exitAtEnd)
    throw new TidemarkError(
      'USAGE',
      'a group decides who reads what, and goes on for ever: --group goes with neither --partitions nor --exit-at-end',
    )
  const range = flags.offset === undefined ? undefined : parseOffsetRange(flags.offset, Date.now())
  if (range?.to !== undefined) throw new TidemarkError('USAGE', 'a group reads on for ever: --offset takes no end with --group')
  const most = numberOf(flags.num)
  const render = rendererOf(flags, topics, options)
  if (range !== undefined && !isQuiet(flags, options)) sayWhen(range)
  return withClient(options, async (tm) => {
    const signal = interruptSignal()
    const reading = { topics: await presentTopics(tm, topics, signal), signal }
    const start = range === undefined ? 'committed' : { offset: await resolve(tm, reading, range.from, true) }
    const print = (messages: readonly Bytes[]): Promise<void> => write(Buffer.concat(messages.map(render)))
    await consumeAsMember(tm, { group, topics, start, most, signal, isQuiet: isQuiet(flags, options), print })
  })
}

/** True when only the records are wanted. */
function isQuiet(flags: ConsumeFlags, options: GlobalOptions): boolean {
  return flags.quiet === true || options.output !== 'table'
}

/** Prints the times of a range, because a date is easily meant in another time zone. */
function sayWhen(range: OffsetRange): void {
  const times = understood(range)
  if (times !== undefined) note(`reading ${times}`)
}

function numberOf(num: string | undefined): number {
  return num === undefined ? Number.POSITIVE_INFINITY : wholeNumber(num, '--num')
}

async function print(consumer: Consumer<Buffer, Buffer>, most: number, render: Render): Promise<void> {
  let left = most
  if (left === 0) return
  for await (const { messages } of consumer.batches()) {
    const wanted = messages.slice(0, left)
    await write(Buffer.concat(wanted.map(render)))
    left -= wanted.length
    if (left <= 0) return
  }
}

/** On a terminal the name of the topic is printed before the value, if there may be several topics. */
function rendererOf({ format, json }: ConsumeFlags, topics: Topics, { output }: GlobalOptions): Render {
  const isTerminal = process.stdout.isTTY === true
  if (format !== undefined) return parseConsumeFormat(format, isTerminal)
  if (json || output === 'json' || output === 'jsonl') return parseConsumeFormat('json')
  if (output === 'yaml') throw new TidemarkError('USAGE', 'consume prints lines, jsonl or a format of yours, not yaml')
  const isOne = !(topics instanceof RegExp) && topics.length === 1
  return parseConsumeFormat(isTerminal && !isOne ? '%t: %v\\n' : '%v\\n', isTerminal)
}

/** The names of topics, or an expression that finds them. */
type Topics = readonly string[] | RegExp

function topicsOf(names: readonly string[], isRegex: boolean): Topics {
  if (!isRegex) {
    const pattern = names.find((name) => /[*^$|()[\]+?\\]/.test(name))
    if (pattern === undefined) return names
    throw new TidemarkError('USAGE', `${JSON.stringify(pattern)} names no topic; with --regex it is a regular expression`)
  }
  try {
    return new RegExp(names.length === 1 ? (names[0] ?? '') : names.map((name) => `(?:${name})`).join('|'))
  } catch (cause) {
    throw new TidemarkError('USAGE', (cause as Error).message, { cause })
  }
}

/** The names of the topics that exist now. */
async function presentTopics({ admin }: Tidemark, topics: Topics, signal: AbortSignal): Promise<readonly string[]> {
  if (!(topics instanceof RegExp)) return topics
  const present = await admin.listTopics({ signal })
  return present.filter(({ name, internal }) => !internal && topics.test(name)).map(({ name }) => name)
}

/** What to read. `signal` ends the questions about it. */
interface Reading {
  readonly topics: readonly string[]
  /** Undefined: all partitions. */
  readonly partitions?: readonly number[] | undefined
  readonly signal: AbortSignal
}

async function openConsumer(tm: Tidemark, reading: Reading, range: OffsetRange, exitAtEnd: boolean): Promise<Consumer<Buffer, Buffer>> {
  const { topics, partitions, signal } = reading
  const to = range.to ?? (exitAtEnd ? ({ kind: 'end' } as const) : undefined)
  const start = await startOf(tm, reading, range.from)
  const end = to === undefined ? undefined : to.kind === 'end' ? 'now' : { offset: await resolve(tm, reading, to, exitAtEnd) }
  return tm.consumer<Buffer, Buffer>(topics, {
    start,
    ...(end !== undefined && { end }),
    ...(partitions !== undefined && { partitions }),
    signal,
  })
}

/**
 * The consumer itself can look up the start and the end of partitions. It then asks only about those that it reads: others may have no
 * leader.
 */
async function startOf(tm: Tidemark, reading: Reading, from: OffsetBound): Promise<StartPosition> {
  if (from.kind === 'start') return 'earliest'
  if (from.kind === 'end') return 'latest'
  return { offset: await resolve(tm, reading, from, true) }
}

type OffsetOf = (topic: string, partition: number) => bigint

/**
 * Turns a bound into offsets, by asking where each partition begins and ends. With `isWithinLog` no offset is beyond the end. A topic that
 * does not exist yet begins at 0: an expression may find it later, or a node may create it for its first reader.
 */
async function resolve(tm: Tidemark, reading: Reading, bound: OffsetBound, isWithinLog: boolean): Promise<OffsetOf> {
  const found = new Map<string, bigint>()
  for (const topic of reading.topics) {
    for (const { partition, earliest, highWatermark, atTime } of await boundsOf(tm, topic, reading, bound)) {
      const offset = offsetOf(bound, earliest, highWatermark, atTime)
      found.set(`${partition} ${topic}`, isWithinLog && offset > highWatermark ? highWatermark : offset)
    }
  }
  return (topic, partition) => found.get(`${partition} ${topic}`) ?? 0n
}

type Bounds = Pick<PartitionOffsets, 'partition' | 'earliest' | 'highWatermark'> & { readonly atTime: bigint | undefined }

/** Returns no bounds for a topic that does not exist. The consumer reports that, unless the topic is created then. */
async function boundsOf({ admin }: Tidemark, topic: string, { partitions, signal }: Reading, bound: OffsetBound): Promise<Bounds[]> {
  const asked = { signal, ...(partitions !== undefined && { partitions }) }
  try {
    const times = bound.kind === 'time' ? await admin.offsetsForTimestamp(topic, bound.timestampMs, asked) : []
    const offsets = await admin.offsets(topic, asked)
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
