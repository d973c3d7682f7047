/** `tidemark queue add`: adds one job, and prints its id. */
import { type Command, Option } from 'commander'
import type { QueueName } from '../../client/index.ts'
import { TidemarkError } from '../../protocol/errors.ts'
import { qualifiedId } from '../../protocol/jobs/custom-ids.ts'
import { decodeText } from '../../protocol/text/text-files.ts'
import { parseTime } from '../../protocol/text/times.ts'
import { textContent } from '../../protocol/json/record-input.ts'
import { type EncodeFlags, encodeOne, withEncodeOptions } from '../schemas/schema-options.ts'
import { decodeFile, FILE_ENCODING } from '../records/text-input.ts'
import { type GlobalOptions, interruptSignal, withClient } from '../connection/connect.ts'
import { RECORD_BYTES_MAX } from '../records/lines.ts'
import { asUsage, collect, durationOf, headersOf, wholeNumber } from '../terminal/arguments.ts'
import { readInput } from '../terminal/file-input.ts'
import { printOne, write } from '../terminal/output.ts'

interface AddFlags extends EncodeFlags {
  readonly encoding?: string
  readonly group: string
  readonly file?: string
  readonly key?: string
  readonly header?: readonly string[]
  readonly partition?: string
  readonly delay?: string
  readonly deliverAt?: string
  readonly id?: string
  readonly priority?: string
  readonly dedupe?: string
  readonly expires?: string
  readonly after?: readonly string[]
  readonly afterFile?: readonly string[]
  readonly ifDependencyFails: 'fail' | 'run'
}

export function addQueueAdd(queue: Command): void {
  withEncodeOptions(queue.command('add <topic> [value]'))
    .description('add a job, and print its id')
    .requiredOption('-g, --group <group>', 'the worker group (required)')
    .option('-f, --file <path>', 'use this file as the value (- is standard input)')
    .option(...FILE_ENCODING)
    .option('-k, --key <key>', 'the key of the job')
    .option('-H, --header <name=value>', 'a header of the job; may be repeated', collect)
    .option('-p, --partition <number>', 'add the job to this partition, regardless of its key')
    .option('--id <text>', 'your own id for the job; adding it again changes nothing')
    .option('--priority <number>', 'from 0 (default) to 255; jobs with higher numbers start first')
    .option('--delay <duration>', 'run the job after this delay, such as 15m')
    .option('--deliver-at <time>', 'run the job at this time, such as 2027-01-31T08:00:00+01:00')
    .option('--dedupe <text>', "jobs with the same text run once within the topic's jobs.dedupe.window.ms")
    .option('--expires <duration|date>', 'fail the job unless it starts within this duration, or by this date')
    .option('--after <id>', 'a job that must complete first; may be repeated', collect)
    .option('--after-file <path>', 'a file with one such id per line (- is standard input); may be repeated', collect)
    .addOption(new Option('--if-dependency-fails <action>', 'whether the job then fails or runs').choices(['fail', 'run']).default('fail'))
    .action((topic: string, value: string | undefined, flags: AddFlags, command: Command) =>
      add(topic, value, flags, command.optsWithGlobals()),
    )
}

async function add(topic: string, text: string | undefined, flags: AddFlags, options: GlobalOptions): Promise<void> {
  const { group, file, key, partition, delay, deliverAt, dedupe, expires, afterFile = [], ifDependencyFails } = flags
  if ((text === undefined) === (file === undefined))
    throw new TidemarkError('USAGE', "give the job's value either as an argument or with --file; `--file -` reads standard input")
  if ([file, ...afterFile].filter((path) => path === '-').length > 1)
    throw new TidemarkError('USAGE', 'only one --file or --after-file can be standard input')
  if (delay !== undefined && deliverAt !== undefined) throw new TidemarkError('USAGE', '--delay and --deliver-at cannot be combined')
  const job = {
    id: flags.id,
    ...(flags.priority !== undefined && { priority: wholeNumber(flags.priority, '--priority') }),
    dedupe,
    ifDependencyFails,
    headers: headersOf(flags.header ?? []),
    ...(key !== undefined && { key }),
    ...(partition !== undefined && { partition: wholeNumber(partition, '--partition') }),
    ...(delay !== undefined && { delay: durationOf(delay, '--delay') }),
    ...(deliverAt !== undefined && { deliverAt: dateOf(deliverAt, '--deliver-at') }),
    ...(expires !== undefined && { expires: (/^\d{4}-/.test(expires) ? dateOf : durationOf)(expires, '--expires') }),
    after: [flags.after ?? [], ...(await Promise.all(afterFile.map((path) => readIds(path, { topic, group }))))].flat(),
  }
  const { checkJobOptions } = await import('../../protocol/jobs/job-options.ts')
  asUsage(() => checkJobOptions(job, { topic, group }, Date.now()))
  const value = text ?? decodeFile(await readFile(file as string, `--file ${file}`), `--file ${file}`, flags.encoding)
  await withClient(options, async (tm) => {
    const encoded = await encodeOne(tm, topic, textContent({ key, value }, flags.message), flags)
    const id = await tm
      .queue(topic, { group })
      .add(encoded.value as Buffer, { ...job, ...(encoded.key !== null && { key: encoded.key }), signal: interruptSignal() })
    await (options.output === 'table' ? write(`${id}\n`) : printOne({ id }, options.output))
  })
}

function dateOf(text: string, label: string): Date {
  return new Date(asUsage(() => parseTime(text, Date.now()), `${label}: `))
}

/** A file without ids is an error, because it usually means that adding the dependencies has failed, and the job would run without them. */
async function readIds(path: string, queue: QueueName): Promise<string[]> {
  const name = `--after-file ${path}`
  const bytes = await readFile(path, name)
  const lines = asUsage(() => decodeText(bytes, name)).split('\n')
  const ids = lines.flatMap((line, at) => {
    const id = line.trim()
    if (id === '') return []
    asUsage(() => qualifiedId(queue, id), `${name}, line ${at + 1}: `)
    return id
  })
  if (ids.length === 0) throw new TidemarkError('USAGE', `${name} contains no job ids`)
  return ids
}

async function readFile(path: string, name: string): Promise<Buffer> {
  const bytes = await readInput(path, name, RECORD_BYTES_MAX)
  if (bytes === undefined) throw new TidemarkError('USAGE', `${name} is larger than ${RECORD_BYTES_MAX} bytes`)
  return bytes
}
