/** `tidemark produce`: sends each line, or each whole file, as a record. */
import { createReadStream } from 'node:fs'
import { type Command, Option } from 'commander'
import type { Acks, CompressionName, OutgoingRecord, Producer } from '../../client/index.ts'
import { TidemarkError } from '../../protocol/errors.ts'
import { ACKS, asUsage, collect, COMPRESSIONS, durationOf, headersOf, plural, wholeNumber } from '../terminal/arguments.ts'
import { parseTime } from '../../protocol/times.ts'
import { type GlobalOptions, interruptSignal, withClient } from '../connection/connect.ts'
import { isBlank, isTruncatedJson, withoutBlankJsonLines } from './json-lines.ts'
import { hasReturn, RECORD_BYTES_MAX, splitLines } from './lines.ts'
import { checkUnterminated, produceAtomically } from './produce-atomic.ts'
import { note } from '../terminal/output.ts'
import { BYTES, decodeLines, decoderOf } from './text-input.ts'

interface ProduceFlags {
  readonly key?: string
  readonly keySeparator?: string
  readonly header?: readonly string[]
  readonly file?: string
  readonly encoding?: string
  readonly tombstone?: boolean
  readonly partition?: string
  readonly delay?: string
  readonly deliverAt?: string
  readonly rate?: string
  readonly acks: Acks
  readonly deliveryTimeout: string
  readonly compression: CompressionName
  readonly atomic?: boolean
  readonly quiet?: boolean
}

export function addProduce(program: Command): void {
  program
    .command('produce <topic> [files...]')
    .description(
      'produce each line of standard input or --file as a record, or each of the given files as one record (- is standard input)',
    )
    .option('-k, --key <key>', 'key for every record')
    .option('--key-separator <text>', "separator between key and value in each line, such as : or '\\t'")
    .option('-H, --header <name=value>', 'header to add to every record; may be repeated', collect)
    .option('-Z, --tombstone', 'send empty values as null, which deletes the key in a compacted topic')
    .option('-f, --file <path>', 'read lines from this file instead of standard input')
    .option(
      '--encoding <name>',
      `input encoding, such as utf-16le or windows-1252; \`${BYTES}\` sends the input unchanged (default: from the byte order mark, or UTF-8)`,
    )
    .option('-p, --partition <number>', 'send every record to this partition, regardless of its key')
    .option('--atomic', 'write all records in one transaction, so that consumers get all of them or none')
    .option('--delay <duration>', 'deliver the records after this delay, such as 15m')
    .option('--deliver-at <time>', 'deliver the records at this time, such as 2027-01-31T08:00:00+01:00')
    .option('--delivery-timeout <duration>', 'fail if a record is not acknowledged within this time', '2m')
    .option('--rate <count>', 'maximum records per second')
    .addOption(new Option('--acks <acks>', 'acknowledgements to wait for').choices(ACKS).default('all'))
    .addOption(new Option('--compression <codec>', 'compression codec').choices(COMPRESSIONS).default('none'))
    .option('-q, --quiet', 'do not print the summary')
    .action((topic: string, files: readonly string[], flags: ProduceFlags, command: Command) =>
      produce(topic, files, flags, command.optsWithGlobals()),
    )
}

function produce(topic: string, files: readonly string[], flags: ProduceFlags, options: GlobalOptions): Promise<void> {
  checkInput(files, flags)
  if (flags.atomic) checkAtomic(flags)
  const toRecord = recordMaker(flags)
  const pace = createRateLimiter(flags.rate)
  const { acks, compression } = flags
  const deliveryTimeout = durationOf(flags.deliveryTimeout, '--delivery-timeout')
  const read = (signal: AbortSignal): AsyncIterable<Buffer[]> =>
    files.length > 0 ? wholeFiles(files, flags, signal) : linesOf(flags, signal)
  let number = 0
  async function* readRecords(signal: AbortSignal): AsyncGenerator<OutgoingRecord<Buffer, Buffer>[], void, undefined> {
    for await (const texts of read(signal)) yield texts.flatMap((text) => toRecord(text, ++number) ?? [])
  }
  return withClient(options, async (tm) => {
    const signal = interruptSignal()
    const startedMs = performance.now()
    let count = 0
    if (flags.atomic) count = await produceAtomically(tm, topic, readRecords, { compression, deliveryTimeout, signal })
    else {
      const onFailure = throwUnlessInterrupted(signal)
      const producer = tm.producer({ acks, idempotent: acks === 'all', compression, deliveryTimeout, onFailure })
      await producer.ready({ topic, signal })
      for await (const texts of read(signal)) {
        for (const text of texts) {
          const record = toRecord(text, ++number)
          if (record === undefined) continue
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

function checkInput(files: readonly string[], { file, keySeparator, encoding }: ProduceFlags): void {
  if (encoding !== undefined && encoding !== BYTES) decoderOf(encoding)
  if (files.length > 0 && (file ?? keySeparator ?? encoding) !== undefined)
    throw new TidemarkError(
      'USAGE',
      `${files.join(' ')}: each file argument is sent unchanged as one record; --file, --key-separator and --encoding apply only to line input`,
    )
}

function checkAtomic({ acks, delay, deliverAt, rate }: ProduceFlags): void {
  const others = { '--delay': delay, '--deliver-at': deliverAt, '--rate': rate, [`--acks ${acks}`]: acks === 'all' ? undefined : acks }
  const [flag] = Object.entries(others).find(([, value]) => value !== undefined) ?? []
  if (flag !== undefined) throw new TidemarkError('USAGE', `--atomic and ${flag} cannot be combined`)
}

/** Yields the input lines, and warns on standard error about ambiguous input. */
async function* linesOf(flags: ProduceFlags, signal: AbortSignal): AsyncGenerator<Buffer[], void, undefined> {
  const { file, encoding, keySeparator, tombstone, quiet } = flags
  const name = file ?? 'standard input'
  const isBinary = encoding === BYTES
  const mayBeJson = !isBinary && !tombstone && keySeparator === undefined
  const splitLine = lineSplitter(flags)
  let firstLine: Buffer | undefined
  const valueOf = (line: Buffer | undefined): Buffer | null => (line === undefined ? null : (splitLine(line)?.value ?? null))
  const onUnterminated = flags.atomic ? (line: Buffer) => checkUnterminated(name, valueOf(line), valueOf(firstLine)) : undefined
  const all = splitLines(decodeLines(readInput(file, signal), name, encoding), { isBinary, onUnterminated })
  let skippedCount = 0
  let checksReturns = !isBinary
  for await (const lines of mayBeJson ? withoutBlankJsonLines(all, (count) => (skippedCount += count)) : all) {
    firstLine ??= lines[0]
    if (checksReturns && lines.some(hasReturn)) {
      checksReturns = false
      note(`warning: ${name} has a carriage return inside a line; it is kept as part of the record`)
    }
    yield lines
  }
  if (skippedCount > 0 && !quiet) note(`${plural(skippedCount, 'blank line')} skipped, because the input is NDJSON`)
}

/** Yields the content of each file, unchanged. */
async function* wholeFiles(
  files: readonly string[],
  { atomic }: ProduceFlags,
  signal: AbortSignal,
): AsyncGenerator<Buffer[], void, undefined> {
  for (const file of files) {
    const pieces: Buffer[] = []
    let bytes = 0
    for await (const piece of readInput(file === '-' ? undefined : file, signal)) {
      pieces.push(piece)
      bytes += piece.length
      if (bytes > RECORD_BYTES_MAX) throw new TidemarkError('USAGE', `${file} exceeds the maximum record size of ${RECORD_BYTES_MAX} bytes`)
    }
    const content = Buffer.concat(pieces)
    if (atomic && isTruncatedJson(content))
      note(`warning: ${file === '-' ? 'standard input' : file} may be truncated: it is incomplete JSON, and is sent unchanged`)
    yield [content]
  }
}

/**
 * Yields the chunks of a file, or of standard input. Throws `USAGE` if the input is unreadable, and `CANCELLED` on an interrupt, even while
 * waiting for input.
 */
async function* readInput(file: string | undefined, signal: AbortSignal): AsyncGenerator<Buffer, void, undefined> {
  const input = file === undefined ? process.stdin : createReadStream(file)
  const stop = (): void => void input.destroy(new TidemarkError('CANCELLED', 'interrupted'))
  signal.addEventListener('abort', stop, { once: true })
  try {
    for await (const chunk of input) yield chunk as Buffer
  } catch (error) {
    if (TidemarkError.is(error)) throw error
    throw new TidemarkError(
      'USAGE',
      `${file ?? 'standard input'} cannot be read: ${error instanceof Error ? error.message : String(error)}`,
      {
        cause: error,
      },
    )
  } finally {
    signal.removeEventListener('abort', stop)
  }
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

/** Returns a function that finds the key and the value of a line. Its result is undefined if the line lacks the key separator. */
function lineSplitter(
  flags: Pick<ProduceFlags, 'keySeparator' | 'tombstone'>,
): (line: Buffer) => { readonly key?: Buffer; readonly value: Buffer | null } | undefined {
  const valueOf = (bytes: Buffer): Buffer | null => (flags.tombstone && bytes.length === 0 ? null : bytes)
  if (flags.keySeparator === undefined) return (line) => ({ value: valueOf(line) })
  // Shells pass `\t` as a backslash and a `t`, not as a tab.
  const separator = Buffer.from(flags.keySeparator === '\\t' ? '\t' : flags.keySeparator)
  return (line) => {
    const at = line.indexOf(separator)
    return at < 0 ? undefined : { key: line.subarray(0, at), value: valueOf(line.subarray(at + separator.length)) }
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
