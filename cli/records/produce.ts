/** `tidemark produce`: sends each line, or each whole file, as a record. */
import { createReadStream } from 'node:fs'
import { type Command, Option } from 'commander'
import type { Acks, CompressionName, OutgoingRecord, Producer } from '../../client/index.ts'
import { TidemarkError } from '../../protocol/errors.ts'
import { ACKS, asUsage, collect, COMPRESSIONS, durationOf, headersOf, plural, wholeNumber } from '../terminal/arguments.ts'
import { parseTime } from '../../protocol/times.ts'
import { type GlobalOptions, interruptSignal, withClient } from '../connection/connect.ts'
import { isBlank, withoutBlankJsonLines } from './json-lines.ts'
import { hasReturn, RECORD_BYTES_MAX, splitLines } from './lines.ts'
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
  readonly quiet?: boolean
}

export function addProduce(program: Command): void {
  program
    .command('produce <topic> [files...]')
    .description('send the lines of standard input, or of --file, as records; or whole files, each as one (-: standard input)')
    .option('-k, --key <key>', 'the key of every record')
    .option('--key-separator <text>', "what stands between key and value in a line, such as : or '\\t'")
    .option('-H, --header <name=value>', 'a header of every record; may be repeated', collect)
    .option('-Z, --tombstone', 'an empty value is none: it deletes its key where the topic is compacted')
    .option('-f, --file <path>', 'read the lines of this file instead of standard input')
    .option(
      '--encoding <name>',
      `how the lines are written, such as utf-16le or windows-1252; ${BYTES}: send them as they are (default: UTF-8, or as a byte order mark says)`,
    )
    .option('-p, --partition <number>', 'the partition of every record, whatever its key')
    .option('--delay <duration>', 'write the records so much later, such as 15m')
    .option('--deliver-at <time>', 'write the records at this time, such as 2027-01-31T08:00:00+01:00')
    .option('--delivery-timeout <duration>', 'give a record up that is not acknowledged by then', '2m')
    .option('--rate <count>', 'at most so many records a second')
    .addOption(new Option('--acks <acks>', 'when a record counts as sent').choices(ACKS).default('all'))
    .addOption(new Option('--compression <codec>', 'how batches are compressed').choices(COMPRESSIONS).default('none'))
    .option('-q, --quiet', 'no summary')
    .action((topic: string, files: readonly string[], flags: ProduceFlags, command: Command) =>
      produce(topic, files, flags, command.optsWithGlobals()),
    )
}

function produce(topic: string, files: readonly string[], flags: ProduceFlags, options: GlobalOptions): Promise<void> {
  checkInput(files, flags)
  const toRecord = recordMaker(flags)
  const pace = paceOf(flags.rate)
  const { acks, compression } = flags
  const deliveryTimeout = durationOf(flags.deliveryTimeout, '--delivery-timeout')
  return withClient(options, async (tm) => {
    const signal = interruptSignal()
    const producer = tm.producer({ acks, idempotent: acks === 'all', compression, deliveryTimeout, onFailure: endUnless(signal) })
    const startedMs = performance.now()
    let number = 0
    let count = 0
    await producer.ready({ topic, signal })
    for await (const texts of files.length > 0 ? wholeFiles(files, signal) : linesOf(flags, signal)) {
      for (const text of texts) {
        const record = toRecord(text, ++number)
        if (record === undefined) continue
        await offer(producer, topic, record, signal)
        await pace(++count)
      }
    }
    await producer.flush({ signal })
    const seconds = (performance.now() - startedMs) / 1000
    if (!flags.quiet) note(`${plural(count, 'record')} sent to ${topic} in ${seconds.toFixed(2)} s`)
  })
}

/**
 * Ends the process when a record is lost, even while it waits for input. An orderly end would first send the records that were read after
 * the lost one.
 */
function endUnless(interrupted: AbortSignal): (error: TidemarkError) => void {
  return (error) => {
    if (!interrupted.aborted) throw error
  }
}

async function offer(producer: Producer, topic: string, record: OutgoingRecord<Buffer, Buffer>, signal: AbortSignal): Promise<void> {
  signal.throwIfAborted()
  while (!producer.enqueue(topic, record)) await producer.ready({ topic, signal })
}

function checkInput(files: readonly string[], { file, keySeparator, encoding }: ProduceFlags): void {
  if (encoding !== undefined && encoding !== BYTES) decoderOf(encoding)
  if (files.length > 0 && (file ?? keySeparator ?? encoding) !== undefined)
    throw new TidemarkError(
      'USAGE',
      `${files.join(' ')}: each of these files is one record as it is; --file, --key-separator and --encoding are for lines`,
    )
}

/** Reports on standard error where the input is ambiguous. */
async function* linesOf(flags: ProduceFlags, signal: AbortSignal): AsyncGenerator<Buffer[], void, undefined> {
  const { file, encoding, keySeparator, tombstone, quiet } = flags
  const name = file ?? 'standard input'
  const isBinary = encoding === BYTES
  const all = splitLines(decodeLines(readInput(file, signal), name, encoding), { isBinary })
  const mayBeJson = !isBinary && !tombstone && keySeparator === undefined
  let skippedCount = 0
  let checksReturns = !isBinary
  for await (const lines of mayBeJson ? withoutBlankJsonLines(all, (count) => (skippedCount += count)) : all) {
    if (checksReturns && lines.some(hasReturn)) {
      checksReturns = false
      note(`warning: ${name} has a carriage return inside a line; it is kept as part of the record`)
    }
    yield lines
  }
  if (skippedCount > 0 && !quiet) note(`${plural(skippedCount, 'blank line')} skipped, because the input is NDJSON`)
}

/** Yields the content of each file, unchanged. */
async function* wholeFiles(files: readonly string[], signal: AbortSignal): AsyncGenerator<Buffer[], void, undefined> {
  for (const file of files) {
    const pieces: Buffer[] = []
    let bytes = 0
    for await (const piece of readInput(file === '-' ? undefined : file, signal)) {
      pieces.push(piece)
      bytes += piece.length
      if (bytes > RECORD_BYTES_MAX)
        throw new TidemarkError('USAGE', `${file} has more than ${RECORD_BYTES_MAX} bytes, the most of a record`)
    }
    yield [Buffer.concat(pieces)]
  }
}

/** Throws `USAGE` when the input cannot be read, and `CANCELLED` after an interrupt, even while no input comes. */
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
 * Makes the function that turns a line or a file into a record. If lines have keys, a blank line is skipped: files often end with one.
 */
export function recordMaker(
  flags: Pick<ProduceFlags, 'key' | 'keySeparator' | 'header' | 'partition' | 'tombstone' | 'delay' | 'deliverAt'>,
): (text: Buffer, number: number) => OutgoingRecord<Buffer, Buffer> | undefined {
  if (flags.key !== undefined && flags.keySeparator !== undefined) throw new TidemarkError('USAGE', 'either --key or --key-separator')
  if (flags.delay !== undefined && flags.deliverAt !== undefined) throw new TidemarkError('USAGE', 'either --delay or --deliver-at')
  if (flags.keySeparator === '') throw new TidemarkError('USAGE', '--key-separator is empty')
  const common = {
    ...(flags.header !== undefined && { headers: headersOf(flags.header) }),
    ...(flags.partition !== undefined && { partition: wholeNumber(flags.partition, '--partition') }),
    ...(flags.key !== undefined && { key: Buffer.from(flags.key) }),
    ...(flags.delay !== undefined && { delay: durationOf(flags.delay, '--delay') }),
    ...(flags.deliverAt !== undefined && { deliverAt: asUsage(() => parseTime(flags.deliverAt as string, Date.now()), '--deliver-at: ') }),
  }
  const valueOf = (bytes: Buffer): Buffer | null => (flags.tombstone && bytes.length === 0 ? null : bytes)
  if (flags.keySeparator === undefined) return (text) => ({ ...common, value: valueOf(text) })
  // Shells pass on the two characters that people type for a tab.
  const separator = Buffer.from(flags.keySeparator === '\\t' ? '\t' : flags.keySeparator)
  return (line, number) => {
    const at = line.indexOf(separator)
    if (at < 0 && isBlank(line)) return undefined
    if (at < 0)
      throw new TidemarkError(
        'USAGE',
        `line ${number} has no ${JSON.stringify(flags.keySeparator)}: ${JSON.stringify(line.toString('utf8', 0, 80))}`,
      )
    return { ...common, key: line.subarray(0, at), value: valueOf(line.subarray(at + separator.length)) }
  }
}

/** Returns a function that waits, so that no more than `rate` records are sent in a second. */
function paceOf(rate: string | undefined): (count: number) => Promise<void> {
  if (rate === undefined) return async () => {}
  const perSecond = wholeNumber(rate.replace(/\/s$/, ''), '--rate')
  if (perSecond === 0) throw new TidemarkError('USAGE', '--rate must be at least 1')
  const startedMs = performance.now()
  return async (count) => {
    const earlyMs = (count / perSecond) * 1000 - (performance.now() - startedMs)
    if (earlyMs > 1) await new Promise((resolve) => setTimeout(resolve, earlyMs))
  }
}
