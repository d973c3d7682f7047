/** `tidemark produce`: sends each line, or each whole file, as a record. */
import { type Command, Option } from 'commander'
import type { Acks, CompressionName, OutgoingRecord, Producer } from '../../client/index.ts'
import { TidemarkError } from '../../protocol/errors.ts'
import { ACKS, asUsage, collect, COMPRESSIONS, durationOf, headersOf, plural, wholeNumber } from '../terminal/arguments.ts'
import { parseTime } from '../../protocol/text/times.ts'
import { type GlobalOptions, interruptSignal, withClient } from '../connection/connect.ts'
import { textInput } from '../../protocol/json/record-input.ts'
import { type EncodeFlags, encoderOf, withEncodeOptions } from '../schemas/schema-options.ts'
import type { TopicEncoder } from '../schemas/topic-encoder.ts'
import { isBlank } from './json-lines.ts'
import { produceAtomically } from './produce-atomic.ts'
import { type InputFlags, lineSplitter, readTexts } from './produce-input.ts'
import { type InputRecord, parseJsonRecord } from './produce-json.ts'
import { note } from '../terminal/output.ts'
import { BYTES, decoderOf } from './text-input.ts'

interface ProduceFlags extends InputFlags, EncodeFlags {
  readonly key?: string
  readonly header?: readonly string[]
  readonly partition?: string
  readonly delay?: string
  readonly deliverAt?: string
  readonly rate?: string
  readonly acks: Acks
  readonly deliveryTimeout: string
  readonly compression: CompressionName
}

export function addProduce(program: Command): void {
  const command = program
    .command('produce <topic> [files...]')
    .description(
      'produce each line of standard input or --file as a record, or each of the given files as one record (- is standard input)',
    )
    .addHelpText(
      'after',
      `
Lines end at LF or CRLF, or at CR if the input has no LF. A blank line becomes an empty record, but is skipped
with --key-separator and in NDJSON. Whole files are converted only with --encoding.

The command stops at the first invalid line, after sending the earlier ones. Only --json, --array and
a topic's schema refuse invalid JSON. If a record is rejected or times out, the records in flight may have been
written.

With --atomic, input beyond 32 MiB is written as it is read, and blocks consumers until the commit. Nothing is
committed if the last line ends inside a JSON object or array. A pipe that breaks between two lines cannot be
detected, so prefer --file.`,
    )
    .option('-k, --key <key>', 'key for every record')
    .option('--key-separator <text>', "split each line into key and value at the first occurrence of this text, such as : or '\\t'")
    .option('-H, --header <name=value>', 'header to add to every record; may be repeated', collect)
    .option('-Z, --tombstone', 'send empty values as null, which deletes the key in a compacted topic')
    .option('-f, --file <path>', 'read lines from this file instead of standard input')
    .option('-J, --json', 'each line is a whole record, as `consume --json` prints it')
    .option('--array', 'the input is one JSON array of up to 64 MiB, and each element takes the place of a line')
    .option(
      '--encoding <name>',
      `input encoding, such as utf-16le or windows-1252; \`${BYTES}\` sends the input unchanged (default: from the byte order mark, or UTF-8)`,
    )
    .option('-p, --partition <number>', 'send every record to this partition, regardless of its key')
    .option(
      '--atomic',
      'write all records in one transaction, so that consumers get all of them or none; excludes --delay, --deliver-at, --rate and any --acks but all',
    )
    .option('--delay <duration>', 'deliver the records after this delay, such as 15m')
    .option('--deliver-at <time>', 'deliver the records at this time, such as 2027-01-31T08:00:00+01:00')
    .option('--delivery-timeout <duration>', 'fail if a record is not acknowledged within this time', '2m')
    .option('--rate <count>', 'maximum records per second')
    .addOption(new Option('--acks <acks>', 'acknowledgements to wait for').choices(ACKS).default('all'))
    .addOption(new Option('--compression <codec>', 'compression codec').choices(COMPRESSIONS).default('none'))
    .option('-q, --quiet', 'do not print the summary')
  withEncodeOptions(command).action((topic: string, files: readonly string[], flags: ProduceFlags) =>
    produce(topic, files, flags, command.optsWithGlobals()),
  )
}

function produce(topic: string, files: readonly string[], flags: ProduceFlags, options: GlobalOptions): Promise<void> {
  checkInput(files, flags)
  if (flags.atomic) checkAtomic(flags)
  const toRecord = inputMaker(flags)
  const pace = createRateLimiter(flags.rate)
  const { acks, compression } = flags
  const deliveryTimeout = durationOf(flags.deliveryTimeout, '--delivery-timeout')
  return withClient(options, async (tm) => {
    const signal = interruptSignal()
    const startedMs = performance.now()
    const encoder = await encoderOf(tm, topic, flags)
    const readRecords = (own: AbortSignal): AsyncIterable<readonly InputRecord[]> =>
      recordsOf(readTexts(files, flags, own), toRecord, encoder)
    let count = 0
    if (flags.atomic) count = await produceAtomically(tm, topic, readRecords, { compression, deliveryTimeout, signal })
    else {
      const onFailure = throwUnlessInterrupted(signal)
      const producer = tm.producer({ acks, idempotent: acks === 'all', compression, deliveryTimeout, onFailure })
      await producer.ready({ topic, signal })
      for await (const records of readRecords(signal)) {
        for (const record of records) {
          await enqueueWhenReady(producer, topic, record, signal)
          await pace(++count)
        }
      }
      await producer.flush({ signal })
    }
    const seconds = (performance.now() - startedMs) / 1000
    if (!flags.quiet) note(`${plural(count, 'record')} ${flags.atomic ? 'committed' : 'sent'} to ${topic} in ${seconds.toFixed(2)} s`)
  })
}

type ToRecord = (text: Buffer, number: number) => InputRecord | undefined

/** Yields the records before the first invalid one, and then throws its error. */
async function* recordsOf(
  input: AsyncIterable<Buffer[]>,
  toRecord: ToRecord,
  encoder: TopicEncoder | undefined,
): AsyncGenerator<readonly InputRecord[], void, undefined> {
  let [number, count] = [0, 0]
  for await (const texts of input) {
    const parsed: InputRecord[] = []
    let invalid: TidemarkError | undefined
    try {
      for (const text of texts) {
        const record = toRecord(text, ++number)
        if (record !== undefined) parsed.push(record)
      }
    } catch (error) {
      invalid = TidemarkError.from(error)
    }
    const { records = parsed, refusal = invalid } = (await encoder?.encode(parsed, count + 1)) ?? {}
    count += records.length
    yield records.map((record) => (record.valueInput === undefined ? record : withoutInputs(record)))
    if (refusal !== undefined) throw refusal
  }
}

function withoutInputs({ keyInput: _key, valueInput: _value, ...record }: InputRecord): InputRecord {
  return record
}

/** Adds what the encoder needs to the records of `recordMaker`. With `--json`, the flags override the fields of each record. */
function inputMaker(flags: ProduceFlags): ToRecord {
  const { header } = flags
  const toRecord = recordMaker(flags) as ToRecord
  const headers = Object.entries(headersOf(header ?? [])).map(([name, value]) => [name, Buffer.from(value)] as const)
  if (flags.json)
    return (text, number) => {
      if (isBlank(text)) return undefined
      const own = parseJsonRecord(text, number)
      return { ...own, ...toRecord(text, number), value: own.value, headers: [...(own.headers ?? []), ...headers] }
    }
  const opaque = { form: 'bytes' } as const
  const common = {
    ...(header !== undefined && { headers }),
    ...(flags.encoding === BYTES && { keyInput: opaque, valueInput: opaque }),
    ...(flags.message !== undefined && { valueInput: textInput(flags.message) }),
  }
  return (text, number) => {
    const record = toRecord(text, number)
    return record && Object.assign(record, common)
  }
}

/**
 * Returns the producer's failure handler. It throws an uncaught exception, which terminates the process even while it is waiting for input.
 * A graceful shutdown is avoided because it would still send the records that follow the failed one.
 */
function throwUnlessInterrupted(interrupted: AbortSignal): (error: TidemarkError) => void {
  return (error) => {
    if (!interrupted.aborted) throw error
  }
}

async function enqueueWhenReady(
  producer: Producer,
  topic: string,
  record: OutgoingRecord<Buffer, Buffer>,
  signal: AbortSignal,
): Promise<void> {
  signal.throwIfAborted()
  while (!producer.enqueue(topic, record)) await producer.ready({ topic, signal })
}

function checkInput(files: readonly string[], flags: ProduceFlags): void {
  const { file, keySeparator, encoding, json, array } = flags
  if (json && (flags.key ?? keySeparator ?? flags.tombstone ?? flags.message) !== undefined)
    throw new TidemarkError('USAGE', '--json cannot be combined with --key, --key-separator, --tombstone or --message')
  if (array && keySeparator !== undefined) throw new TidemarkError('USAGE', '--array and --key-separator cannot be combined')
  if (encoding !== undefined && encoding !== BYTES) decoderOf(encoding)
  if (files.length > 0 && (file ?? keySeparator ?? array ?? json) !== undefined)
    throw new TidemarkError(
      'USAGE',
      `${files.join(' ')}: each file argument is sent as one record; --file, --key-separator, --json and --array apply only to line input`,
    )
}

function checkAtomic({ acks, delay, deliverAt, rate }: ProduceFlags): void {
  const others = { '--delay': delay, '--deliver-at': deliverAt, '--rate': rate, [`--acks ${acks}`]: acks === 'all' ? undefined : acks }
  const [flag] = Object.entries(others).find(([, value]) => value !== undefined) ?? []
  if (flag !== undefined) throw new TidemarkError('USAGE', `--atomic and ${flag} cannot be combined`)
}

/**
 * Returns a function that converts a line or file to a record. With `--key-separator`, blank lines are skipped, because files often end
 * with one.
 */
export function recordMaker(
  flags: Pick<ProduceFlags, 'key' | 'keySeparator' | 'header' | 'partition' | 'tombstone' | 'delay' | 'deliverAt'>,
): (text: Buffer, number: number) => OutgoingRecord<Buffer, Buffer> | undefined {
  if (flags.key !== undefined && flags.keySeparator !== undefined)
    throw new TidemarkError('USAGE', '--key and --key-separator cannot be combined')
  if (flags.delay !== undefined && flags.deliverAt !== undefined)
    throw new TidemarkError('USAGE', '--delay and --deliver-at cannot be combined')
  if (flags.keySeparator === '') throw new TidemarkError('USAGE', '--key-separator is empty')
  const common = {
    ...(flags.header !== undefined && { headers: headersOf(flags.header) }),
    ...(flags.partition !== undefined && { partition: wholeNumber(flags.partition, '--partition') }),
    ...(flags.key !== undefined && { key: Buffer.from(flags.key) }),
    ...(flags.delay !== undefined && { delay: durationOf(flags.delay, '--delay') }),
    ...(flags.deliverAt !== undefined && { deliverAt: asUsage(() => parseTime(flags.deliverAt as string, Date.now()), '--deliver-at: ') }),
  }
  const splitLine = lineSplitter(flags)
  return (line, number) => {
    const fields = splitLine(line)
    if (fields === undefined && !isBlank(line))
      throw new TidemarkError(
        'USAGE',
        `line ${number} has no key separator ${JSON.stringify(flags.keySeparator)}: ${JSON.stringify(line.toString('utf8', 0, 80))}`,
      )
    return fields && { ...common, ...fields }
  }
}

/** Returns a function that sleeps as needed to stay within `rate` records per second. */
function createRateLimiter(rate: string | undefined): (count: number) => Promise<void> {
  if (rate === undefined) return async () => {}
  const perSecond = wholeNumber(rate.replace(/\/s$/, ''), '--rate')
  if (perSecond === 0) throw new TidemarkError('USAGE', '--rate must be at least 1')
  const startedMs = performance.now()
  return async (count) => {
    const earlyMs = (count / perSecond) * 1000 - (performance.now() - startedMs)
    if (earlyMs > 1) await new Promise((resolve) => setTimeout(resolve, earlyMs))
  }
}
